"""How far each voter's disk has got, so that an old copy of a disk is recognized.

    position = max(the start of currentEpoch, the last zxid in the log)
    mark     = max(the start of the epoch, the last committed zxid that the voter has acknowledged)

No truncation or snapshot takes an intact disk's position below a mark. The leader computes the
marks, and every member stores them. A voter below its mark is *rolled back*: it has forgotten
acknowledgments, and counts like an empty voter until it has synchronized (`awaited_voters`).

The rules and their limits: docs/development/zab.md, "Old disks".
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from dataclasses import asdict, dataclass, field

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.zab.zxid import start_of


@dataclass(frozen=True, slots=True)
class DiskMarks:
    """What one member knows about the disks of the voters."""

    ensemble: str = ""
    """The data for which this knowledge is valid (`owner_of`)."""
    marks: Mapping[int, int] = field(default_factory=dict)
    """The mark of each voter, by server ID."""
    rolled_back: bool = False
    """This member was found below its mark. It may have got further than the witness knew, so only
    a complete synchronization clears the flag."""
    loss_accepted: bool = False
    """An operator has accepted this member's shorter log, so its mark is void until it serves."""

    def encode(self) -> bytes:
        """Return the progress as one line of JSON."""
        marks = {str(sid): hex(mark) for sid, mark in sorted(self.marks.items())}
        return json.dumps(asdict(self) | {"marks": marks}).encode() + b"\n"

    @classmethod
    def parse(cls, text: bytes) -> DiskMarks:
        """Parse the result of `encode`. Raises ValueError."""
        try:
            fields = json.loads(text)
            marks = {int(sid): int(mark, 16) for sid, mark in fields["marks"].items()}
            flags = fields["rolled_back"] is True, fields["loss_accepted"] is True
            progress = cls(str(fields["ensemble"]), marks, *flags)
        except (LookupError, TypeError, AttributeError, RecursionError) as error:
            raise ValueError(f"a field is missing or invalid: {error}") from error
        if not all(0 <= number < 1 << 63 for pair in marks.items() for number in pair):
            raise ValueError("a server ID or a zxid is out of range")
        return progress


def owner_of(identity: EnsembleIdentity) -> str:
    """Return a name for the data of `identity` that each restore, recovery and fork changes."""
    return identity.id or identity.text()


def position(epoch: int, zxid: int) -> int:
    """Return the position of a disk with this currentEpoch and this last zxid."""
    return max(start_of(epoch), zxid)


def merged(
    own: Mapping[int, int], leaders: Mapping[int, int], epoch: int, voters: AbstractSet[int]
) -> dict[int, int]:
    """Combine a learner's marks with its leader's marks. For the leader's `epoch` only the leader
    counts, because an undetected old disk can let two leaders use one epoch."""
    earlier = {sid: mark for sid, mark in own.items() if sid in voters and mark < start_of(epoch)}
    return earlier | {sid: max(mark, earlier.get(sid, 0)) for sid, mark in leaders.items()}
