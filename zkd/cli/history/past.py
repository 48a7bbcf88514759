"""The tree that `zkd restore` is to bring back: from a history, a backup or a snapshot."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import Final

from zkd.archive.history import History, Moment, time_text
from zkd.archive.manifest import Origin
from zkd.archive.packing import Damaged
from zkd.archive.replay import write_tree_at
from zkd.archive.server import ServerTimeline
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.config.origin import origin_of
from zkd.ensemble_identity import EnsembleIdentity
from zkd.errors import OperatorError
from zkd.plugins.reading import native_file
from zkd.storage.check import Progress
from zkd.storage.reader import TreeReader
from zkd.storage.recovery import explained
from zkd.storage.rows import Rows, subtree
from zkd.storage.schema import EMPTY_NODES, join
from zkd.storage.snapshot import opened
from zkd.tree.paths import ROOT
from zkd.tree.stat import CTIME, CZXID

COMPARED_NODES: Final = 10_000
"""So many znodes are looked through for one that two trees have in common."""


@dataclass(frozen=True, slots=True)
class PastTree:
    """A tree in a temporary file. `where`: what it was made of. `time_ms`: of its last transaction.
    `origin`: the server that it comes from. Both are None where they are not known.

    `ensemble`, `highest_zxid` and `given_up` are what a history knows for the identity of restored
    data: `ensemble.renewed(highest_zxid, given_up)`."""

    reader: TreeReader
    where: str
    time_ms: int | None = None
    origin: Origin | None = None
    ensemble: EnsembleIdentity = field(default_factory=EnsembleIdentity)
    highest_zxid: int = 0
    given_up: tuple[EnsembleIdentity, ...] = ()

    def __str__(self) -> str:
        when = "" if self.time_ms is None else f", {time_text(self.time_ms)}"
        return f"0x{self.reader.zxid:x}{when}"


@contextmanager
def from_history(
    history: History,
    moment: Moment,
    timeline: str | None,
    below: str,
    server: Config,
    progress: Progress,
) -> Iterator[PastTree]:
    """The tree of a moment, of which only the subtree `below` is right, by the settings of the
    server that is to get it. Raises OperatorError."""
    point = history.find(moment, timeline)
    origin = None
    with suppress(Damaged):  # the trees are compared instead
        if (
            isinstance(point.timeline, ServerTimeline)
            and point.timeline.data_dir == server.data_dir
        ):
            origin = origin_of(server)
        elif (manifest := point.timeline.manifest) is not None:
            origin = manifest.origin
    with tempfile.TemporaryDirectory(prefix="zkd-") as scratch:
        place = point.timeline, point.zxid, Path(scratch)
        path = write_tree_at(*place, tree_settings(server), below=below, progress=progress)
        with closing(TreeReader(path)) as reader:
            line = point.ensemble, history.highest_zxid(), tuple(history.given_up(point))
            yield PastTree(reader, history.where, point.time_ms(), origin, *line)


@contextmanager
def from_snapshot(path: Path, server: Config) -> Iterator[PastTree]:
    """The tree of a snapshot of zkd or Apache ZooKeeper. Raises OperatorError."""
    with (
        tempfile.TemporaryDirectory(prefix="zkd-") as scratch,
        explained(path, "use another snapshot, of the format zkd or apache"),
        native_file(path, server.raw, tree_settings(server)) as file,
        opened(file, Path(scratch), tree_settings(server)) as reader,
    ):
        yield PastTree(reader, str(path))


def require_same_ensemble(past: PastTree, server: Config, present: Rows, nodes: int) -> None:
    """Raises OperatorError if a tree seems to come from another ensemble than the server's, whose
    tree is `present` and has `nodes` znodes. A server without znodes of clients takes any tree."""
    if nodes <= EMPTY_NODES or (past.origin and past.origin.same_ensemble(origin_of(server))):
        return
    for parent, name, _, stat, _ in islice(subtree(past.reader, ROOT), COMPARED_NODES):
        node = present.node(join(parent, name))
        if node is not None and any(_birth(stat)) and _birth(stat) == _birth(node[1]):
            return
    source = f"comes from {past.origin}, and " if past.origin else ""
    raise OperatorError(
        f"this seems to be the data of another ensemble: it {source}has no znode in common with "
        f"{origin_of(server)}",
        past.where,
        "nothing was changed; check both, and add --other-ensemble if this is intended",
    )


def _birth(stat: bytes) -> bytes:
    """The zxid and the time of a znode's creation."""
    return stat[CZXID : CZXID + 8] + stat[CTIME : CTIME + 8]
