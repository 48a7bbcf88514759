"""An ensemble on loopback whose members reach each other through lines that can be cut."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from tests.harness.ensemble import Ensemble, member
from tests.harness.ports import free_port
from tests.harness.slow_line import Line


@contextlib.contextmanager
def wired(
    observers: int = 0, far: tuple[int, ...] = (), **settings: object
) -> Iterator[tuple[Ensemble, dict[int, Line]]]:
    """Three voters, of which 3 leads. The members in `far` reach voter N through `lines[N]`; but
    server 3, if it is among them, reaches the other voters through its own line."""
    ensemble = Ensemble(0)
    sids = range(1, 4 + observers)
    ports = {sid: (free_port(), free_port()) for sid in sids}
    with contextlib.ExitStack() as stack:
        lines = {sid: stack.enter_context(Line()) for sid in (1, 2, 3)}
        for sid, line in lines.items():
            master = settings.get("observerMasterPort")
            for port in (*ports[sid], *([master] if isinstance(master, int) else [])):
                line.carry((f"127.0.1.{sid}", port), (f"127.0.0.{sid}", port))
                lines[3].carry((f"127.0.2.{sid}", port), (f"127.0.0.{sid}", port))
        for sid in sids:
            net = 0 if sid not in far else 2 if sid == 3 else 1
            seen = {
                other: f"127.0.{net if other != sid and other < 4 else 0}.{other}"
                + ":{}:{}:".format(*ports[other])
                + ("participant" if other < 4 else "observer")
                for other in sids
            }
            ensemble.servers[sid] = member(sid, seen, settings)
        stack.push(ensemble)
        ensemble.start(2, 3)
        assert ensemble.leader() == 3
        ensemble.start(1, *sids[3:])
        ensemble.all_serve()
        yield ensemble, lines
