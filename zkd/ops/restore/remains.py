"""What is still different after an undo or a restore, for its plan and its result. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import asdict, dataclass, field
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
    EXISTS: "it has other data or another ACL than before",
    NOT_EMPTY: "it has a child that stays",
    EPHEMERAL: "it or an ancestor is ephemeral, so only its client can write it",
    OTHER_TYPE: "it was created again with another type (persistent, container or TTL)",
    CONCURRENT: "a client has written it while this command ran",
}
"""Why a znode does not get its earlier state."""
NEWER_NAMED: Final = 3
"""An author's newer states are only counted beyond this number, as they are probably routine."""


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
    what the history may lack. `authors` says who has written each znode that is kept as NEWER."""

    kept: dict[str, str] = field(default_factory=dict)
    more_open: dict[str, WidenedAcl] = field(default_factory=dict)
    lost: list[LostEphemeral] = field(default_factory=list)
    overwritten: list[str] = field(default_factory=list)
    gap: str | None = None
    authors: dict[str, str] = field(default_factory=dict)

    def __bool__(self) -> bool:
        return any((self.kept, self.more_open, self.lost, self.overwritten, self.gap))

    def compare_acls(self, path: str, earlier: bytes | None, final: bytes | None) -> None:
        """Record the znode if its final ACL grants more than the earlier one."""
        if earlier != final and (gained := gains(earlier, final)):
            self.more_open[path] = WidenedAcl(path, gained)

    def lines(self, *, whole: bool) -> Iterator[str]:
        """Yield one line for each kind of difference, or with `whole` for each znode. Lost
        ephemerals are always grouped by session, and newer states by author."""
        if self.gap is not None:
            yield self.gap
        gains = ((path, ", ".join(map(str, acl.gains))) for path, acl in self.more_open.items())
        for gained, paths in _grouped(gains, apart=whole):
            verb = "are" if paths[1:] else "is"
            yield f"{some_of(paths)} {verb} more open than before: {gained}"
        newer = (path for path, reason in self.kept.items() if reason == NEWER)
        by_author = _grouped((path, self.authors[path]) for path in newer)
        for author, paths in sorted(by_author, key=lambda group: len(group[1])):
            them = "them" if paths[1:] else "it"
            which = some_of(paths) if len(paths) <= NEWER_NAMED else f"{len(paths)} znodes"
            yield f"kept {which}: {printable(author)} has written or deleted {them} since"
        others = ((path, reason) for path, reason in self.kept.items() if reason != NEWER)
        for reason, paths in _grouped(others, apart=whole):
            yield f"kept {some_of(paths)}: {_REASONS[reason]}"
        for reason, paths in _grouped(((p, CONCURRENT) for p in self.overwritten), apart=whole):
            yield f"overwrote {some_of(paths)}: {_REASONS[reason]}"
        by_session = sorted(self.lost, key=lambda lost: (lost.session, lost.path))
        owners = ((lost.path, (lost.session, lost.address)) for lost in by_session)
        for (session, address), paths in _grouped(owners):
            client = printable(f"session {hexadecimal(session)} ({address or 'address unknown'})")
            yield f"{client} has lost the ephemeral {some_of(paths)}: restart that client"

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


def _grouped[Key](
    pairs: Iterable[tuple[str, Key]], *, apart: bool = False
) -> list[tuple[Key, list[str]]]:
    """Return each key with its paths. With `apart`, each path is a group."""
    if apart:
        return [(key, [path]) for path, key in pairs]
    groups: dict[Key, list[str]] = {}
    for path, key in pairs:
        groups.setdefault(key, []).append(path)
    return list(groups.items())
