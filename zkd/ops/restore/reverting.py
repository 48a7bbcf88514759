"""Undoes an action on a running server of this host, with the writes of a restore."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace

from zkd.base.errors import OperatorError
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.config.omission import Omission
from zkd.ops.archive.history import Moment
from zkd.ops.archive.omitted_files import stored_paths
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.local import rewriting
from zkd.ops.local.processes import committed_of, folder_of_server
from zkd.ops.restore import aftermath, live, reversal
from zkd.ops.restore.actions import Action, WriteRange
from zkd.ops.restore.live import CREATE, Outcome, Plan, Preview, Request
from zkd.ops.restore.past import PastTree, RestoreSource
from zkd.ops.restore.remains import CONCURRENT
from zkd.ops.restore.reversal import Merge, Reversal
from zkd.storage.repair.check import Progress
from zkd.storage.treefile.named import NamedNode, node_at
from zkd.storage.txnlog.log import MAX_ZXID

TakesOlder = Callable[[str], bool]
"""Decides a conflict: true for the state before the action."""


def present_znodes(server: Config, paths: Iterable[str]) -> list[NamedNode | None]:
    """Return the znodes at some paths, without their data. Raises OperatorError."""
    with live.present_tree(server, committed_of(server)) as present:
        nodes = (node_at(present, path) for path in paths)
        return [node and node._replace(data=None) for node in nodes]


@contextmanager
def opened(
    timeline: ServerTimeline, action: Action, request: Request, progress: Progress
) -> Iterator[Undo]:
    """Read an action and the tree before it. Raises OperatorError."""
    server = request.server
    source = RestoreSource(None, False, Moment(action.first - 1), timeline.name)
    with (
        source.opened(server, action.path, progress, partial=True) as past,
        reversal.opened(
            timeline, action, past.reader, past.reader.zxid, tree_settings(server)
        ) as read,
    ):
        yield Undo(past, request, read)


@dataclass(frozen=True, slots=True)
class Undo:
    """An action that is ready to be undone. `past` is the tree before the action. All methods raise
    OperatorError."""

    past: PastTree
    request: Request
    reversal: Reversal

    @contextmanager
    def previewed(self, takes_older: TakesOlder) -> Iterator[tuple[Preview, Merge]]:
        """Plan the undo, also if the server could not take it now."""
        server = self.request.server
        committed = committed_of(server)
        with self.planned(committed, takes_older) as (plan, merge, _):
            yield Preview(self.past, self.request, plan, live.refusal(server, committed)), merge

    @contextmanager
    def prepared(self, takes_older: TakesOlder) -> Iterator[LiveUndo]:
        """Open a session with the server, and plan the undo."""
        server = self.request.server
        with closing(rewriting.RestoreSession(folder_of_server(server))) as session:
            began = session.zxid
            with self.planned(began, takes_older) as (plan, merge, seen):
                head = self.past, self.request, session, began, plan, self._way_back(plan, began)
                yield LiveUndo(*head, self, merge, takes_older, seen)

    def _way_back(self, plan: Plan, began: int) -> str | None:
        """The command that undoes this undo, whose session wrote the transaction `began`. A
        snapshot is taken only if the undo overwrites a value that the history would not keep."""
        if not plan.counts:
            return None
        server, top = self.request.server, live.top_of(plan)
        omission = Omission([*server.history_omit, *stored_paths(server.data_dir)])
        overwritten = (path for verb, path in plan.steps() if verb != CREATE)
        if any(not server.history_retain or omission.covers(path) for path in overwritten):
            return live.way_back(replace(self.request, below=top), began)
        return live.undo_command(server, top, "--action", str(WriteRange(began, MAX_ZXID)), "--yes")

    @contextmanager
    def planned(
        self, committed: int | None, takes_older: TakesOlder, only: Container[str] | None = None
    ) -> Iterator[tuple[Plan, Merge, int]]:
        """Yield the plan against the server's tree, its merge, and the zxid of that tree."""
        server = self.request.server
        with ExitStack() as stack:
            with live.present_tree(server, committed) as present:
                merge = self.reversal.merge(present, takes_older, only)
                request = replace(self.request, below=merge.top, keeps_types=True)
                plan = stack.enter_context(live.planned(merge.now, merge.wanted, request, None))
                plan = replace(plan, names_counters=False)
                plan = replace(plan, counts=Counter(verb for verb, _ in plan.steps()))
                plan = live.with_consequences(plan, present, merge.wanted, server)
            aftermath.add_addresses(merge.remains, server)
            yield replace(plan, remains=merge.remains), merge, present.zxid


@dataclass(frozen=True, slots=True)
class LiveUndo(live.LiveRestore):
    """An undo that is planned and has written nothing yet. The plan has seen the zxid `seen`."""

    undo: Undo
    merge: Merge
    takes_older: TakesOlder
    seen: int

    def carry_out(self, progress: Progress) -> Outcome:
        """Write the plan. Where a client has come first, decide those znodes again, and write a
        second plan. Raises OperatorError."""
        plan, remains, server = self.plan, self.plan.remains, self.request.server
        live.write(self.session, server, plan, self.merge.wanted, progress)
        try:
            missed, remains.overwritten = self._races(plan, self.seen)
        except OperatorError as error:
            remains.gap = live.unchecked(error)
            return Outcome(plan.counts, remains)
        if not missed:
            return Outcome(plan.counts, remains)
        with self.undo.planned(self.session.zxid, self.takes_older, missed) as (rest, merge, seen):
            live.write(self.session, server, rest, merge.wanted, progress)
            still_missed, overwritten = self._races(rest, seen)
        remains.kept |= merge.remains.kept | dict.fromkeys(still_missed, CONCURRENT)
        remains.more_open |= merge.remains.more_open
        remains.overwritten += overwritten
        unwritten = Counter([*missed.values(), *still_missed.values()])
        return Outcome(plan.counts + rest.counts - unwritten, remains)

    def _races(self, plan: Plan, seen: int) -> tuple[dict[str, str], list[str]]:
        """Return the steps of a written plan that the server has skipped, by path, and the znodes
        in which the plan has overwritten a client's write."""
        if not plan.counts:
            return {}, []
        span = self.request.server, live.top_of(plan), seen, self.session.zxid
        if next(aftermath.writes_since(*span, without=self.session.id), None) is None:
            return {}, []
        pending = {path: verb for verb, path in plan.steps()}
        raced: set[str] = set()
        overwritten: dict[str, None] = {}
        for change in aftermath.writes_since(*span):
            if change.path not in pending:
                continue
            if change.header.session != self.session.id:
                raced.add(change.path)
                continue
            if change.path in raced and change.op != CREATE:
                overwritten[change.path] = None
            if pending[change.path] != CREATE or change.op == CREATE:
                del pending[change.path]
        return pending, list(overwritten)
