"""What is still different after an undo or a restore, for its plan and its result. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import asdict, dataclass, field
from itertools import groupby
from typing import Any, Final

from zkd.base.escape import printable
from zkd.base.units import hexadecimal
from zkd.ops.client.text import some_of
from zkd.ops.restore.consequences import WidenedAcl, gains

NEWER: Final = "newer"
EXISTS: Final = "exists"
NOT_EMPTY: Final = "not_empty"
EPHEMERAL: Final = "ephemeral"
OTHER_TYPE: Final = "type"
CONCURRENT: Final = "concurrent"
_REASONS: Final = {
    NEWER: "another client has written or deleted it since",
    EXISTS: "it has other data or another ACL than before",
    NOT_EMPTY: "it has a child that stays",
    EPHEMERAL: "it or an ancestor is ephemeral, so only its client can write it",
    OTHER_TYPE: "it was created again with another type (persistent, container or TTL)",
    CONCURRENT: "a client has written it while this command ran",
}
"""Why a znode does not get its earlier state."""


@dataclass(frozen=True, slots=True)
class LostEphemeral:
    """An ephemeral znode that another client has deleted, and whose session is still open.
    `address` is the address of that session's client, or None if no member has named one."""

    path: str
    session: int
    address: str | None = None


@dataclass(slots=True)
class Remains:
    """The differences that remain. `kept` has the reason for each znode that does not get its
    earlier state. `more_open` lists the znodes whose ACL grants more than it did then.
    `overwritten` lists the znodes in which a client's write during the undo was lost. `gap` says
    what the history may lack."""

    kept: dict[str, str] = field(default_factory=dict)
    more_open: dict[str, WidenedAcl] = field(default_factory=dict)
    lost: list[LostEphemeral] = field(default_factory=list)
    overwritten: list[str] = field(default_factory=list)
    gap: str | None = None

    def __bool__(self) -> bool:
        return any((self.kept, self.more_open, self.lost, self.overwritten, self.gap))

    def compare_acls(self, path: str, earlier: bytes | None, final: bytes | None) -> None:
        """Record the znode if its final ACL grants more than the earlier one."""
        if earlier != final and (gained := gains(earlier, final)):
            self.more_open[path] = WidenedAcl(path, gained)

    def lines(self) -> Iterator[str]:
        """Yield one line for each difference, and for each session that has lost ephemerals."""
        if self.gap is not None:
            yield self.gap
        by_session = sorted(self.lost, key=lambda lost: (lost.session, lost.path))
        for session, group in groupby(by_session, lambda lost: lost.session):
            own = list(group)
            client = f"session {hexadecimal(session)} ({own[0].address or 'address unknown'})"
            paths = some_of([lost.path for lost in own])
            yield f"{printable(client)} has lost the ephemeral {paths}: restart that client"
        for path, widened in self.more_open.items():
            gained = ", ".join(map(str, widened.gains))
            yield f"{printable(path)} is more open than before: {gained}"
        for path, reason in self.kept.items():
            yield f"kept {printable(path)}: {_REASONS[reason]}"
        for path in self.overwritten:
            yield f"overwrote {printable(path)}: {_REASONS[CONCURRENT]}"

    def fields(self, limit: int | None = None) -> dict[str, Any]:
        """The same facts as JSON fields, with at most `limit` items in each list."""
        lists: dict[str, list[Any]] = {
            "kept": [{"path": path, "reason": reason} for path, reason in self.kept.items()],
            "more_open": [asdict(widened) for widened in self.more_open.values()],
            "lost_ephemerals": [
                asdict(lost) | {"session": hexadecimal(lost.session)} for lost in self.lost
            ],
            "overwritten": self.overwritten,
        }
        return {name: items[:limit] for name, items in lists.items()} | {"history_gap": self.gap}
