"""Undoes an action on a running server of this host, with the writes of a restore."""

from __future__ import annotations

import posixpath
from collections import Counter
from collections.abc import Container, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from itertools import islice, takewhile

from zkd.base.errors import OperatorError
from zkd.config.omission import Omission
from zkd.ops.archive.history import Moment
from zkd.ops.archive.omitted_files import stored_paths
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.local import rewriting
from zkd.ops.local.processes import committed_of, folder_of_server
from zkd.ops.restore import aftermath, live, reversal
from zkd.ops.restore.actions import Action
from zkd.ops.restore.live import CREATE, Outcome, Plan, Preview, Request
from zkd.ops.restore.marks import UndoMark
from zkd.ops.restore.past import PastTree, RestoreSource
from zkd.ops.restore.remains import CONCURRENT
from zkd.ops.restore.reversal import Merge, Reversal
from zkd.ops.restore.selection import RANGES_MAX, WriteRange
from zkd.ops.restore.sequel import ConflictChoices
from zkd.storage.repair.check import Progress
from zkd.storage.txnlog.log import MAX_ZXID


@contextmanager
def opened(
    timeline: ServerTimeline, action: Action, request: Request, progress: Progress
) -> Iterator[Undo]:
    """Read an action and the tree before it. Raises OperatorError."""
    server = request.server
    source = RestoreSource(None, False, Moment(action.oldest.zxid - 1), timeline.name)
    with (
        source.opened(server, action.path, progress, partial=True) as past,
        reversal.opened(timeline, action, past.reader, past.reader.zxid, server) as read,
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
    def previewed(self, choices: ConflictChoices) -> Iterator[tuple[Preview, Merge]]:
        """Plan the undo, also if the server could not take it now."""
        server = self.request.server
        committed = committed_of(server)
        with self.planned(committed, choices) as (plan, merge):
            is_done = merge.undone is not None and not plan.size
            refusal = None if is_done else live.refusal(server, committed)
            yield Preview(self.past, self.request, plan, refusal), merge

    @contextmanager
    def prepared(
        self, choices: ConflictChoices, *, is_confirmed: bool = True
    ) -> Iterator[LiveUndo]:
        """Open a session with the server, and plan the undo. An empty plan needs no confirmation,
        but only a confirmed one marks its action as undone."""
        server = self.request.server
        with closing(rewriting.RestoreSession(folder_of_server(server))) as session:
            began = session.zxid
            with self.planned(began, choices) as (plan, merge):
                head = self.past, self.request, session, began, plan, self._way_back(plan, began)
                yield LiveUndo(*head, self, merge, choices, is_confirmed)

    def _way_back(self, plan: Plan, began: int) -> str | None:
        """The command that undoes this undo, whose session wrote the transaction `began`, and its
        interrupted runs. A snapshot is taken only if the undo overwrites a value that the history
        would not keep."""
        if not plan.counts:
            return None
        server, top = self.request.server, live.top_of(plan)
        omission = Omission([*server.history_omit, *stored_paths(server.data_dir)])
        overwritten = (path for verb, path in plan.steps() if verb != CREATE)
        if any(not server.history_retain or omission.covers(path) for path in overwritten):
            return live.way_back(replace(self.request, below=top), began)
        action = self.reversal.action
        interrupted = takewhile(lambda mark: not mark.is_finished, action.undos)
        firsts = [*(mark.zxid for mark in islice(interrupted, RANGES_MAX - 1)), began]
        name = ",".join(str(WriteRange(first, MAX_ZXID)) for first in sorted(firsts))
        top = posixpath.commonpath([top, action.path]) if firsts[1:] else top
        return live.undo_command(server, top, "--action", name, "--yes")

    @contextmanager
    def planned(
        self, committed: int | None, choices: ConflictChoices, only: Container[str] | None = None
    ) -> Iterator[tuple[Plan, Merge]]:
        """Yield the plan against the server's tree, and its merge."""
        server = self.request.server
        with ExitStack() as stack:
            with live.present_tree(server, committed) as present:
                merge = self.reversal.merge(present, choices, only)
                request = replace(self.request, below=merge.top, keeps_types=True)
                plan = stack.enter_context(live.planned(merge.now, merge.wanted, request, None))
                plan = replace(plan, names_counters=False)
                plan = replace(plan, counts=Counter(verb for verb, _ in plan.steps()))
                plan = live.with_consequences(plan, present, merge.wanted, server)
            aftermath.add_addresses(merge.remains, server)
            yield replace(plan, remains=merge.remains), merge


@dataclass(frozen=True, slots=True)
class LiveUndo(live.LiveRestore):
    """An undo that is planned and has written nothing yet."""

    undo: Undo
    merge: Merge
    choices: ConflictChoices
    is_confirmed: bool

    def carry_out(self, progress: Progress) -> Outcome:
        """Write the plan between two marks. Raises OperatorError."""
        action, path = self.undo.reversal.action, self.request.below
        mark = UndoMark(
            path, tuple(action.ranges), self.session.id, live.user(), self.choices.digest
        )
        mark = replace(mark, action=action.name, asked=self.request.asked)
        if self.plan.size:
            self.leave(mark)
        outcome = self._write(progress)
        is_meant = action.undos or (self.is_confirmed and not self.plan.omitted)
        if not action.unknown and (self.plan.size or (is_meant and self.merge.undone is None)):
            self.leave(replace(mark, is_finished=True))
        return outcome

    def _write(self, progress: Progress) -> Outcome:
        """Write the plan. Where a client has come first, decide those znodes again, and write a
        second plan."""
        plan, remains, server = self.plan, self.plan.remains, self.request.server
        live.write(self.session, server, plan, self.merge.wanted, progress)
        try:
            missed, remains.overwritten = self._races(plan)
        except OperatorError as error:
            remains.gap = live.unchecked(error)
            return Outcome(plan.counts, remains)
        if not missed:
            return Outcome(plan.counts, remains)
        with self.undo.planned(self.session.zxid, self.choices, missed) as (rest, merge):
            live.write(self.session, server, rest, merge.wanted, progress)
            still_missed, overwritten = self._races(rest)
        remains.kept |= merge.remains.kept | dict.fromkeys(still_missed, CONCURRENT)
        remains.authors |= merge.remains.authors
        remains.more_open |= merge.remains.more_open
        remains.overwritten += overwritten
        unwritten = Counter([*missed.values(), *still_missed.values()])
        return Outcome(plan.counts + rest.counts - unwritten, remains)

    def _races(self, plan: Plan) -> tuple[dict[str, str], list[str]]:
        """Return the steps of a written plan that the server has skipped, by path, and the znodes
        in which the plan has overwritten a client's write."""
        if not plan.counts:
            return {}, []
        span = self.request.server, live.top_of(plan), plan.seen, self.session.zxid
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
