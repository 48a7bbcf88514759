"""Fits the simulation to the core of release b080f3f, for `earlier_core.py`.

That core has no identities, leases or side connections. Its driver serves every session for as long
as the server has heard of its leader or quorum, as `tests/faults/zab/front.py` does.
"""

from __future__ import annotations

import dataclasses
import sys
import types
from typing import Any

from zkd.zab import inputs, outputs, settings

_LATER = {
    inputs: ("Report",),
    outputs: (
        "Confirmed",
        "ConnectSide",
        "PutAside",
        "SaveIdentity",
        "Stranger",
        "SendDoubt",
        "Suspected",
        "AskNeighbour",
        "AnswerNeighbour",
        "Moved",
    ),
}
"""The inputs and outputs that the driver names, and that this core never uses."""


def _ignoring(base: type, **later: Any) -> type:
    """A dataclass with further fields, which the core does not read."""
    fields = [(name, Any, default) for name, default in later.items()]
    return dataclasses.make_dataclass(base.__name__, fields, bases=(base,), frozen=True)


def install() -> None:
    """To be called before any other module of the simulation is imported."""
    for module, names in _LATER.items():
        for name in names:
            setattr(module, name, type(name, (), {}))
    settings.Standing = _ignoring(settings.Standing, identity=None, new_id="")
    settings.Settings = _ignoring(settings.Settings, behind_master=False, side_connections=False)
    leases = sys.modules["zkd.zab.sessions.leases"] = types.ModuleType("leases")
    leases.NEVER = leases.Leases = None
    neighbours = sys.modules["zkd.base.jute.neighbors"] = types.ModuleType("neighbours")
    neighbours.Status = None
    outputs.Connect.relay = False
    sys.modules["zkd.zab.sessions.resumption"] = types.ModuleType("resumption")

    from tests.faults.simulation import plan

    present = plan.plan
    later = {"identities": False, "upgrade": 0, "leases": False, "side_connections": False}
    plan.plan = lambda seed: dataclasses.replace(present(seed), **later)
