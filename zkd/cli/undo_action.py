"""The dialog of `zkd undo PATH`: pick an action, decide its conflicts, confirm, and undo it."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from contextlib import ExitStack, redirect_stdout
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import Any, Final, NamedTuple

import click

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.units import plural
from zkd.cli import options, restore_live, undo_text
from zkd.cli.progress import bar
from zkd.cli.restore_live import LINES_SHOWN, warn
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.local.authors import with_authors
from zkd.ops.local.processes import folder_of_server
from zkd.ops.restore import aftermath, finding, live, reverting, undoing
from zkd.ops.restore.actions import Action, WriteRange
from zkd.ops.restore.finding import FoundActions, Proposal
from zkd.ops.restore.live import Plan, Preview, Request
from zkd.ops.restore.remains import EPHEMERAL, NEWER
from zkd.ops.restore.reversal import Merge, PartOfMulti
from zkd.plugins.trees import require_data
from zkd.storage.treefile.named import node_at

KEEP_NEWER: Final = "newer"
TAKE_OLDER: Final = "older"
_EACH: Final = "each"


class _Essence(NamedTuple):
    """What must not change between the confirmation of a plan and its writes. `overridden` has a
    hash of the newer state of each conflict that takes the older one. All other writes that clients
    make meanwhile are kept."""

    has_writes: bool
    overridden: dict[str, int | None]


class _NothingToUndo(Exception):
    """The proposed action has left no difference."""


@dataclass(slots=True)
class ActionUndo:
    """One run of the command. `conflicts` is KEEP_NEWER or TAKE_OLDER, or None to ask on a
    terminal. `older` has the znodes that take their older state in any case."""

    request: Request
    plan: bool
    yes: bool
    as_json: bool
    conflicts: str | None = None
    older: Collection[str] = ()
    _offered: FoundActions | None = None
    _decided: set[str] = field(default_factory=set)
    """The conflicts for which the user has just chosen the older state."""

    def run(self, ranges: Sequence[WriteRange] | None) -> None:
        """Undo the named action, or find one. Raises OperatorError."""
        server, path = self.request.server, self.request.below
        require_data(server)
        if not self.plan:
            folder_of_server(server)  # fails before the long search if the server is not running
        with aftermath.timeline_of(server) as timeline:
            proposal = Proposal()
            action: Action | None
            if ranges is not None:
                action = finding.named(timeline, path, ranges)
            else:
                proposal = finding.propose(
                    timeline, path, partial(reverting.present_znodes, server)
                )
                if proposal.doubt or not self.yes or self.plan:
                    self._offer(timeline, proposal)
                action = proposal.action or self._pick(proposal)
            while action is not None:
                try:
                    action = self._undo(timeline, action, proposal)
                except _NothingToUndo:
                    what = f"{action} has left no difference"
                    proposal = Proposal(None, OperatorError(what, path, code="action_required"))
                    self._offer(timeline, proposal)
                    action = self._pick(proposal)

    @property
    def _may_ask(self) -> bool:
        return not (self.yes or self.plan) and options.has_terminal()

    def _takes_older(self, path: str) -> bool:
        return self.conflicts == TAKE_OLDER or path in self.older or path in self._decided

    def _command(self, path: str, action: str, *more: str) -> str:
        return live.undo_command(self.request.server, path, "--action", action, *more)

    # -- the choice of an action -----------------------------------------------------------------

    def _offer(self, timeline: ServerTimeline, proposal: Proposal) -> None:
        """List the recent actions."""
        path = self.request.below
        self._offered = found = finding.choices(timeline, path, proposal)
        self._find_authors(found.actions)
        if self.as_json and proposal.doubt and not self._may_ask:
            options.print_json({"path": path, **self._offered_fields()})
        elif found.actions and (self._may_ask or not self.as_json):
            with redirect_stdout(sys.stderr if self._may_ask else sys.stdout):
                undo_text.print_actions(path, found)

    def _offered_fields(self) -> dict[str, Any]:
        actions = self._offered.actions if self._offered else None
        return {} if actions is None else {"actions": list(map(undo_text.action_object, actions))}

    def _pick(self, proposal: Proposal) -> Action:
        """Ask for one of the offered actions. Without a terminal, raise the proposal's doubt."""
        doubt, offered = proposal.doubt, self._offered
        assert doubt is not None
        assert offered is not None
        actions = offered.actions
        if actions and self._may_ask:
            click.echo(printable(f"{doubt.where}: {doubt.what}"), err=True)
            numbers = [str(number) for number in range(1, len(actions) + 1)]
            answer = options.choose(
                f"Which action do you want to undo? [1-{len(actions)}]", numbers
            )
            return actions[int(answer) - 1]
        mend = "check the path, or see `zkd history -R`"
        if actions:
            example = finding.likeliest(proposal, offered)
            command = self._command(self.request.below, example.name if example else "ACTION")
            mend = (
                f"nothing was changed; name one of the listed actions, as in `{command}`, or undo "
                "the writes of all clients with --before ZXID"
            )
        raise OperatorError(doubt.what, doubt.where, mend, code=doubt.code)

    def _with_wider_command(
        self, timeline: ServerTimeline, action: Action, error: PartOfMulti
    ) -> OperatorError:
        name = finding.whole(timeline, error.top, action).name
        mend = (
            f"nothing was changed; run `{self._command(error.top, name)}`, or return only this "
            f"subtree to its earlier state with --before {action.first:#x}"
        )
        return OperatorError(error.what, self.request.below, mend, code=error.code)

    def _find_authors(self, actions: Iterable[Action]) -> None:
        """Complete the last change of each part with its client."""
        server = self.request.server
        changes = [last for action in actions for _, last, _ in action.parts]
        list(with_authors(changes, server))

    # -- the undo of one action ------------------------------------------------------------------

    def _undo(self, timeline: ServerTimeline, action: Action, proposal: Proposal) -> Action | None:
        """Show the plan and carry it out. Return the action that the user has picked instead."""
        self._decided = set()
        self._find_authors([action])
        with ExitStack() as stack:
            try:
                with bar(self.as_json) as progress:
                    opened = reverting.opened(timeline, action, self.request, progress)
                    undo = stack.enter_context(opened)
            except PartOfMulti as error:
                raise self._with_wider_command(timeline, action, error) from None
            confirmed = None
            if self.plan or not self.yes:
                confirmed = self._preview(undo, proposal)
                if self.plan:
                    return None
                if confirmed.has_writes and (other := self._confirm()):
                    return other
            job = stack.enter_context(undo.prepared(self._takes_older))
            if confirmed is None:
                preview = Preview(job.past, job.request, job.plan, None)
                self._introduce(action, proposal, preview, job.merge)
                if not self.as_json:
                    self._show(action, preview, job.merge)
            elif confirmed != self._essence(job.plan, job.merge):
                raise undoing.outdated(self.request.below)
            self._carry_out(action, job)
        return None

    def _preview(self, undo: reverting.Undo, proposal: Proposal) -> _Essence:
        """Show the plan, and let the user decide its conflicts."""
        action = undo.reversal.action
        with undo.previewed(self._takes_older) as (preview, merge):
            self._introduce(action, proposal, preview, merge)
            if preview.refusal is not None and not self.plan:
                raise OperatorError(preview.refusal.text, code=preview.refusal.code)
            with redirect_stdout(sys.stdout if self.plan else sys.stderr):  # beside the questions
                self._show(action, preview, merge)
                self._decide_conflicts(merge)
            shown = self._essence(preview.plan, merge)
        if not self._decided:
            return shown
        with undo.previewed(self._takes_older) as (preview, merge), redirect_stdout(sys.stderr):
            self._show(action, preview, merge)
            return self._essence(preview.plan, merge)

    def _essence(self, plan: Plan, merge: Merge) -> _Essence:
        paths = filter(self._takes_older, merge.conflicts)
        nodes = ((path, node_at(merge.newer, path)) for path in paths)
        overridden = {path: node and hash((node.data, node.acl)) for path, node in nodes}
        return _Essence(bool(plan.counts), overridden)

    def _introduce(
        self, action: Action, proposal: Proposal, preview: Preview, merge: Merge
    ) -> None:
        """Name the action, and the related ones that stay. Refuse an undo that cannot be meant."""
        plan, path = preview.plan, self.request.below
        if unknown := sorted(set(self.older) - set(merge.conflicts)):
            mend = "nothing was changed; --plan lists the conflicts"
            what = "--take-older names a znode that has no conflict"
            raise OperatorError(what, unknown[0], mend, code="no_conflict")
        if action is proposal.action and not (plan.counts or plan.omitted or merge.conflicts):
            if plan.remains.lost or EPHEMERAL in plan.remains.kept.values():
                raise finding.ephemeral_error(path, next(plan.remains.lines()))
            raise _NothingToUndo
        verb = "undoing" if self.yes and not self.plan else "would undo"
        click.echo(f"{verb} {printable(str(action))}", err=self.as_json or self._may_ask)
        for other in proposal.related if action is proposal.action else ():
            command = self._command(path, other.name)
            if other.includes(action.newest):
                warn(f"this is a part of a larger action, which {other.summary}: see `{command}`")
            else:
                warn(f"this does not undo another action, which {other.summary}: see `{command}`")

    def _show(self, action: Action, preview: Preview, merge: Merge) -> None:
        if self.as_json and self.plan:
            restore_live.print_plan(preview, True, self._fields(action, merge))
            return
        undo_text.print_authors(_authors(action))
        if list(islice(preview.plan.steps(), 2)) == [(live.CHANGE, action.path)]:
            now, wanted = (node_at(tree, action.path) for tree in (merge.now, merge.wanted))
            undo_text.print_values(now and now.data, wanted and wanted.data, whole=self.plan)
        undo_text.print_conflicts(merge, self._takes_older, whole=self.plan)
        limit, is_last = None if self.plan else LINES_SHOWN, self.plan or not self.yes
        restore_live.print_plan(
            preview, False, limit=limit, action=action.name, with_remains=is_last
        )

    def _decide_conflicts(self, merge: Merge) -> None:
        undecided = [path for path in merge.conflicts if path not in self.older]
        if not (undecided and self.conflicts is None and self._may_ask):
            return
        answers = [KEEP_NEWER, TAKE_OLDER, *[_EACH] * (len(undecided) > 1)]
        question = f"Which state do you want in {plural(len(undecided), 'conflict')}?"
        answer = options.choose(f"{question} [{'/'.join(answers)}]", answers, KEEP_NEWER)
        for path in undecided:
            own = answer
            if answer == _EACH:
                undo_text.print_conflict(merge, path, None, whole=False)
                own = options.choose("Which state? [newer/older]", answers[:2], KEEP_NEWER)
            if own == TAKE_OLDER:
                self._decided.add(path)

    def _confirm(self) -> Action | None:
        """Ask for the confirmation. Return the action that the user has picked instead."""
        actions = self._offered.actions if self._offered else []
        if len(actions) < 2 or not self._may_ask:
            options.confirm("Undo this?", "add --yes to carry out this plan")
            return None
        numbers = [str(number) for number in range(1, len(actions) + 1)]
        question = "Undo this? [y/N, or the number of another action]"
        answer = options.choose(question, ["yes", "no", *numbers], "no")
        if answer == "no":
            raise click.Abort
        return None if answer == "yes" else actions[int(answer) - 1]

    def _carry_out(self, action: Action, job: reverting.LiveUndo) -> None:
        fields = self._fields(action, job.merge)
        outcome = restore_live.carry_out(job, self.as_json, fields, warns=False, action=action.name)
        if self.as_json:
            return
        if outcome.counts[live.CREATE] and job.merge.refills_parents:
            click.echo(
                "a watch ends with the deletion of its znode: restart the clients that watch "
                f"{printable(action.path)} and do not notice its return, such as Kafka's brokers"
            )
        if NEWER in outcome.remains.kept.values():
            command = self._command(self.request.below, action.name, "--conflicts", TAKE_OLDER)
            click.echo(f"to take the older states instead: {printable(command)}")

    def _fields(self, action: Action, merge: Merge) -> dict[str, Any]:
        return {
            "action": action.name,
            **undo_text.author_fields(_authors(action)),
            "conflicts": undo_text.conflict_objects(merge, self._takes_older),
            **self._offered_fields(),
        }


def _authors(action: Action) -> undoing.Authors:
    counts: Counter[int] = Counter()
    for _, last, count in action.parts:
        counts[last.session] += count
    by_session = {last.session: last for _, last, _ in action.parts}
    return undoing.Authors(list(by_session.values()), dict(counts))
