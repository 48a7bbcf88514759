"""Shows that the nemesis notices when a safeguard of zkd is missing.

Each safeguard is switched off in a temporary copy of the sources. Some episodes of a seed must then
fail in the expected way within five minutes. The same episodes must pass with the safeguard.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from dataclasses import dataclass, replace

from tests.faults.nemesis.plan import Plan, plan
from tests.faults.nemesis.run import Options, run
from tests.faults.nemesis.substitutions import Substitution, changed_sources

NOTICED_WITHIN_S = 300.0


@dataclass(frozen=True, slots=True)
class Safeguard:
    """`expected` is a pattern for a violation that the missing safeguard must cause."""

    seed: int
    episodes: tuple[int, ...]
    expected: str
    substitutions: tuple[Substitution, ...]

    @property
    def plan(self) -> Plan:
        return plan(self.seed).only(self.episodes)


_LEASES, _RESUMPTION = "zkd/zab/sessions/leases.py", "zkd/zab/sessions/resumption.py"
_BROADCAST = "zkd/zab/leading/broadcast.py"
_LOST_WRITE = r"^registers: "
SAFEGUARDS = {
    "leases": Safeguard(
        102,
        (2,),
        r"^locks: .* while client \d+ holds ",
        (
            Substitution(_LEASES, "\nSILENT_SHARE = ", "\nSILENT_SHARE = 1000 * "),
            Substitution(_LEASES, "\nUNCONFIRMED_SHARE = ", "\nUNCONFIRMED_SHARE = 1000 * "),
            Substitution(_LEASES, "\nREPLY_SHARE = ", "\nREPLY_SHARE = 1000 * "),
        ),
    ),
    "fence": Safeguard(
        100,
        (3, 13),
        r"^history: member \d+: twice: ",
        (
            Substitution(_RESUMPTION, "return epoch == earlier_epoch\n", "return False\n"),
            Substitution(_RESUMPTION, "or not (local or relayed)\n", "or True\n"),
        ),
    ),
    "relay-order": Safeguard(
        100,
        (2, 4),
        r"^log: .* client\.failed .*reply \d+ to request \d+",
        (
            Substitution(
                "zkd/zab/leading/observer_master.py",
                "self._inform_upto(zxid)\n",
                "self._inform_upto(self._state.positions.delivered)\n",
            ),
        ),
    ),
    "old-disks": Safeguard(
        202,
        (10,),
        r"member\.(halted|data_put_aside)",
        (
            Substitution("zkd/zab/peer.py", "reached >= mark:", "True:"),
            Substitution("zkd/zab/leading/learner_handler.py", "reached < mark:", "False:"),
        ),
    ),
    "leader-log": Safeguard(
        332,
        (5,),
        _LOST_WRITE,
        (
            Substitution(
                _BROADCAST,
                "self._state, self._state.positions.logged\n",
                "self._state, self.proposed\n",
            ),
            Substitution(
                _BROADCAST,
                "            self.beat_if_due()\n",
                "            self.commit_early()\n            self.beat_if_due()\n",
            ),
        ),
    ),
    "follower-log": Safeguard(
        324,
        (10,),
        _LOST_WRITE,
        (
            Substitution(
                "zkd/zab/learning/following.py",
                "self.deliver(0 if self._early_commits else committed)\n",
                "self.deliver(committed)\n",
            ),
        ),
    ),
    "ensemble-id": Safeguard(
        108,
        (4,),
        r"^recovery: .* with the data of another ensemble",
        (
            Substitution(
                "zkd/base/ensemble_identity.py", "return self.id != other.id\n", "return False\n"
            ),
            Substitution(
                "zkd/zab/leading/learner_handler.py",
                "if own is None or theirs is None:",
                "if True:",
            ),
            Substitution(
                "zkd/zab/learning/catch_up.py", "own.settled and own.id != theirs.id:", "False:"
            ),
        ),
    ),
}


def is_noticed(name: str, options: Options, say: Callable[[str], object]) -> bool:
    """Whether the episodes fail without the safeguard, and pass with it. Raises Outdated."""
    safeguard = SAFEGUARDS[name]
    with changed_sources(safeguard.substitutions) as sources:
        without = replace(options, sources=sources, out=options.out / f"without-{name}")
        began, found = time.monotonic(), ""
        while not found and time.monotonic() - began < NOTICED_WITHIN_S:
            violations = run(safeguard.plan, without).violations
            found = next((one for one in violations if re.search(safeguard.expected, one)), "")
        seconds = time.monotonic() - began
    if not found or seconds > NOTICED_WITHIN_S:
        say(f"FAIL {name} off: no violation {safeguard.expected!r} within {NOTICED_WITHIN_S:g} s")
        return False
    say(f"ok   {name} off: noticed after {seconds:.0f} s: {found}")
    if violations := run(safeguard.plan, options).violations:
        say(f"FAIL {name} on: {violations[0]}; kept in {options.kept(safeguard.seed)}")
        return False
    say(f"ok   {name} on: the same episodes pass")
    return True
