"""The reasons that a server gives for refusing clients or writes, and their lines in `srvr`.

Each reason has a code for programs and a sentence for people. `srvr` shows the sentence after a
label, and the code in the next line. docs/diagnosis.md lists the codes.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from zkd.base.errors import Reason

REASON: Final = "Reason: "
"""The label of the reason why the server serves no clients."""
WRITES_WAIT: Final = "Writes wait: "
"""The label of the reason why a serving server takes no writes."""
PROBLEM: Final = "Problem: "
"""The label of any other problem that must be visible without the metrics."""
CODE: Final = "Code: "
MEMBER: Final = "Member: "
"""The label of the server ID that a problem is about."""
KEPT: Final = "Clients that still read: "
"""The label of the number of clients that a server without a leader still answers."""
MISSING: Final = "Missing process: "
"""The label of a process whose part is missing from the answer."""

NO_LEADER: Final = Reason("no_leader", "no leader: a quorum of the voting servers must be running")
DISK_FULL: Final = Reason("disk_full", "the disk is full")
STALE: Final = Reason("data_too_old", "its data is older than observer.maxStaleness")
LATE: Final = Reason("member_late", "writes take much longer through it than through the others")
REFUSING: Final = frozenset((STALE.code, LATE.code))
"""The codes of a learner that has a role, and refuses all clients even so."""
SYNCHRONIZING: Final = Reason("synchronizing", "it takes over the leader's data")
PEER_SILENT: Final = Reason("process_silent", "the peer process is restarting, or does not answer")
LEADER_ONLY: Final = Reason("leader_only", "it is the leader, and leaderServes=no is set")
"""The reason of a healthy server that takes no clients on purpose."""
STEPS: Final = frozenset(
    ("storage_starting", "connecting", "awaiting_followers", "synchronizing", "catching_up",
     "loading_tree", "awaiting_disk")
)  # fmt: skip
"""The codes of the steps that a healthy server passes on its way into service."""
OWN_FAILURES: Final = frozenset(
    ("snapshot_failed", "join_failed", "process_failing", "duplicate_id")
)
"""The codes of failures that a quorum of other servers does not end."""


class Complaint(NamedTuple):
    """A problem that a serving server states in `srvr`."""

    code: str
    text: str
    member: int | None = None
    """The voter at which the server has found the problem."""

    def lines(self) -> list[str]:
        """Return its lines of `srvr`."""
        about = [] if self.member is None else [f"{MEMBER}{self.member}"]
        return [*as_lines(PROBLEM, Reason(self.code, self.text)), *about]


def as_lines(label: str, reason: Reason) -> list[str]:
    """Return the lines of `srvr` for a reason; none for NO_REASON."""
    return [f"{label}{reason.text}", f"{CODE}{reason.code}"] if reason.text else []


def reasons_in(srvr: str, label: str) -> list[Reason]:
    """Return the reasons with this label in an answer to `srvr`."""
    found = re.finditer(rf"^{label}(.*)(?:\n{CODE}(.*))?", srvr, re.MULTILINE)
    return [Reason(match[2] or "", match[1]) for match in found]


def complaints_in(srvr: str) -> list[Complaint]:
    """Return the complaints in an answer to `srvr`."""
    lines = rf"^{PROBLEM}(.*)(?:\n{CODE}(.*))?(?:\n{MEMBER}(\d{{1,19}})$)?"
    found = re.findall(lines, srvr, re.MULTILINE)
    return [Complaint(code, text, int(sid) if sid else None) for text, code, sid in found]


def kept_in(srvr: str) -> int:
    """Return how many clients a server without a leader still answers, according to `srvr`."""
    match = re.search(rf"^{KEPT}(\d{{1,9}})$", srvr, re.MULTILINE)
    return int(match[1]) if match else 0


def missing_in(srvr: str) -> list[str]:
    """Return the processes whose parts are missing from an answer to `srvr`."""
    return re.findall(rf"^{MISSING}(.*)", srvr, re.MULTILINE)
