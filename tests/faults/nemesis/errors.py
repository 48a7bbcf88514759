"""Which logged errors, exits and refused requests the faults of an episode explain."""

from __future__ import annotations

import re
from collections.abc import Iterable

from tests.faults.nemesis.plan import Fault

NO_SPACE = -1
"""The error of a write that would grow a tree that fills its volume."""
_REFUSALS = {"disk-fails": -3, "disk-full": NO_SPACE}
_STALLED = r"member\.disk_stalled"
_REFUSED = r"process\.died name=(storage|peer) status=2 "
"""The line before this one has the reason, which must be explained too."""
_NO_SPACE = rf"log\.full|log\.not_accepting|code=disk_full|disk is full|No space left|{_REFUSED}"
_EXPLAINED = {
    "disk-full": _NO_SPACE,
    "disk-slow": _STALLED,
    "disk-fails": r"",
    "power": r"",
    "power-all": r"",
    "power-slow": r"",
    "freeze-process": _STALLED,
    "freeze": _STALLED,
    "freeze-all": _STALLED,
    "pauses": _STALLED,
    "strand": _STALLED,
    "bypass": _STALLED,
}
"""Patterns for the log of the member that is struck. A disk that is gone explains every error."""
_EXPLAINED_ANYWHERE = {"foreign": r"member\.other_ensemble"}


def is_explained(line: str, sid: int, faults: Iterable[Fault]) -> bool:
    """Whether one of these faults explains an error in the log of a member. No fault explains
    `client.failed`, which is always a defect."""
    if " client.failed " in line:
        return False
    for fault in faults:
        own = _EXPLAINED.get(fault.kind) if sid in fault.members else None
        pattern = _EXPLAINED_ANYWHERE.get(fault.kind, own)
        if pattern is not None and re.search(pattern, line):
            return True
    return False


def may_refuse(answer: str, faults: Iterable[Fault]) -> bool:
    """Whether one of these faults explains a violation of the check `answers`. A member refuses a
    request with DATAINCONSISTENCY if its disk cannot read the znode. The ensemble refuses growth
    if a disk is full."""
    codes = (_REFUSALS[fault.kind] for fault in faults if fault.kind in _REFUSALS)
    return any(answer.endswith(f": error {code}") for code in codes)


def is_filled(sid: int, faults: Iterable[Fault]) -> bool:
    """Whether one of these faults has filled a member's disk. Only such a member may exit."""
    return any(fault.kind == "disk-full" and sid in fault.members for fault in faults)
