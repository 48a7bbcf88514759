"""The source of `zkd restore`: a tree from a history, a backup or a snapshot.

Snapshots in Apache ZooKeeper's format have no ensemble ID, and members of a mixed ensemble may have
none. The source and the server's tree must then have a znode in common, unless a snapshot is
restored with `--replace`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from zkd.base import on_disk
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.ops.archive.history import ArchiveHistory, Moment, Point, time_text, timeline_text
from zkd.ops.archive.lineage import comparable, share_a_znode
from zkd.ops.archive.names import ManifestFile, parse
from zkd.ops.archive.replay import tree_at
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.backup.destination import configured_store
from zkd.ops.client.target import Target
from zkd.ops.local.histories import backup_history, history_store, server_history
from zkd.ops.local.server_files import is_configuration
from zkd.ops.snapshots.reading import FindConfig, opened_snapshot
from zkd.storage import identity
from zkd.storage.repair.check import Progress
from zkd.storage.repair.recovery import explained
from zkd.storage.snapshots.renewal import lineage_of, related
from zkd.storage.snapshots.snapshot import ensemble_of
from zkd.storage.treefile.reader import RowSource, TreeReader
from zkd.storage.treefile.schema import EMPTY_NODES


@dataclass(frozen=True, slots=True)
class PastTree:
    """The tree to restore, in a temporary file, and what is known of its origin.

    `where` names the source. `time_ms` is the time of the tree's last transaction, and `timeline`
    the name of its timeline; both are None if they are not known. `passed_over` describes, by name,
    each timeline that may end later. `is_own` means that the tree comes from a timeline of the
    server that will get it. `doubts`: see `Timeline.doubts`. The restored data gets the identity
    `ensemble.renewed(highest_zxid, given_up)`.
    """

    reader: TreeReader
    where: str
    time_ms: int | None = None
    timeline: str | None = None
    ensemble: EnsembleIdentity = field(default_factory=EnsembleIdentity)
    highest_zxid: int = 0
    given_up: tuple[EnsembleIdentity, ...] = ()
    passed_over: Mapping[str, str] = field(default_factory=dict)
    is_own: bool = False
    doubts: Sequence[str] = ()

    def __str__(self) -> str:
        parts = [f"0x{self.reader.zxid:x}"]
        if self.time_ms is not None:
            parts.append(time_text(self.time_ms))
        if self.timeline is not None:
            parts.append(f"timeline {self.timeline}")
        if self.timeline is not None or self.ensemble.known:
            parts.append(f"ensemble ID {self.ensemble.known or 'unknown'}")
        return ", ".join(parts)

    def remarks(self) -> list[str]:
        """Return the lines that name the skipped timelines and the uncertain writes."""
        skipped = [f"skipped timeline {printable(text)}" for text in self.passed_over.values()]
        return [*skipped, *self.doubts]

    def chosen(self) -> dict[str, Any]:
        """Return the JSON fields that describe the chosen source."""
        return {
            "time": None if self.time_ms is None else time_text(self.time_ms),
            "timeline": self.timeline,
            "ensemble_id": self.ensemble.known or None,
            "passed_over": list(self.passed_over),
        }


@dataclass(frozen=True, slots=True)
class RestoreSource:
    """The source of a restore. `path` is the argument SOURCE. Without it, the source is the
    server's own history, or its backup if `from_backup` is set."""

    path: Path | None
    from_backup: bool
    moment: Moment | None
    timeline: str | None
    find_config: FindConfig = lambda: None

    @property
    def snapshot(self) -> Path | None:
        """The path if the source is a snapshot file; otherwise None.

        A directory counts as a snapshot if it is no backup and no moment was given. The error for
        that snapshot then names the right file in the directory.
        """
        path = self.path
        if path is None or self.from_backup:
            return None
        if not on_disk.is_dir(path):
            return None if is_configuration(path) else path
        is_history = self.moment is not None or any(parse(file.name) for file in path.iterdir())
        return None if is_history else path

    @contextmanager
    def opened(
        self, server: Config, below: str, progress: Progress, *, partial: bool = False
    ) -> Iterator[PastTree]:
        """Open the tree with the settings of the server that is to get it. Only the subtree `below`
        is right. `partial`: it may have placeholders for omitted values. Raises OperatorError."""
        with ExitStack() as stack:
            if (path := self.snapshot) is not None:
                mend = "use another snapshot, in zkd or apache format"
                stack.enter_context(explained(path, mend))
                opening = opened_snapshot(path, self.find_config, tree_settings(server))
                reader = stack.enter_context(opening)
                past = PastTree(reader, str(path), ensemble=ensemble_of(path, reader))
            else:
                with self._history(server) as history:
                    point = history.find(self.moment or Moment(), self.timeline)
                    # Without identities, `require_same_ensemble` compares znodes all over the tree.
                    is_compared = bool(self.path or self.from_backup) and (
                        related(point.ensemble, identity.read_or_empty(server.data_dir)) is None
                    )
                    place = point, tree_settings(server), below
                    tree = tree_at(*place, progress, partial=partial, keeps_rest=is_compared)
                    past = _described(stack.enter_context(tree), history, point, server)
            yield past

    def _history(self, server: Config) -> AbstractContextManager[ArchiveHistory]:
        if self.path is not None:
            return Target(given=str(self.path)).history(from_backup=self.from_backup)
        if self.from_backup:
            return nullcontext(backup_history(configured_store(server)))
        return server_history(server)


def _described(
    reader: TreeReader, history: ArchiveHistory, point: Point, server: Config
) -> PastTree:
    """Add to the tree of a point what the history knows of it."""
    present = history.timelines[-1]
    is_own = isinstance(present, ServerTimeline) and present.data_dir == server.data_dir
    ours = identity.read_or_empty(server.data_dir)
    is_related = related(point.ensemble, ours)
    if is_related is False:  # an emptied directory keeps the history of its earlier ensemble
        is_own = is_own and not lineage_of(point.ensemble).isdisjoint(ours.copy_of)
    elif is_related is None:
        recorded = history_store(server).path
        own = (
            timeline
            for timeline in history.timelines
            if on_disk.exists(recorded / ManifestFile(timeline.name).name)
        )
        is_own = is_own or any(comparable(timeline, point.timeline) for timeline in own)
    return PastTree(
        reader,
        history.where,
        point.time_ms(),
        point.timeline.name,
        history.identity_at(point),
        history.highest_zxid(),
        tuple(history.given_up(point)),
        {timeline.name: timeline_text(timeline) for timeline in history.passed_over(point)},
        is_own,
        point.timeline.doubts(point.zxid),
    )


def require_same_ensemble(past: PastTree, server: Config, present: RowSource, nodes: int) -> None:
    """Raise OperatorError if `past` comes from another ensemble than the server's tree `present`,
    which has `nodes` znodes.

    The ensemble identities decide. If one of them is missing, the trees are compared. A server
    without znodes of clients accepts any tree.
    """
    if nodes <= EMPTY_NODES or past.is_own:
        return
    own = identity.read_or_empty(server.data_dir)
    is_related = related(past.ensemble, own)
    if is_related or (is_related is None and share_a_znode(past.reader, present)):
        return
    what = f"this data is from another ensemble: its ensemble ID is {past.ensemble}, not {own}"
    if is_related is None:
        what = "this data seems to be from another ensemble: the trees have no znode in common"
    mend = (
        "nothing was changed; check the source and the target, and add --other-ensemble if this is "
        "intended"
    )
    raise OperatorError(what, past.where, mend, code="other_ensemble")
