"""The dialog of `zkd undo PATH`: pick an action, decide its conflicts, confirm, and undo it."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack, redirect_stdout
from dataclasses import dataclass, field
from itertools import chain, islice
from typing import Any, Final, NamedTuple

import click

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.units import plural
from zkd.cli import options, restore_live, undo_text
from zkd.cli.progress import bar
from zkd.cli.restore_live import FEW_LINES, LINES_SHOWN, warn
from zkd.ops.archive.history import Moment
from zkd.ops.local.processes import folder_of_server
from zkd.ops.restore import aftermath, finding, live, naming, reverting, undoing
from zkd.ops.restore.actions import Action
from zkd.ops.restore.finding import FoundActions, Proposal
from zkd.ops.restore.live import Outcome, Plan, Preview, Request
from zkd.ops.restore.reading import HistoryReader
from zkd.ops.restore.remains import EPHEMERAL
from zkd.ops.restore.reversal import Merge, PartOfMulti
from zkd.ops.restore.selection import EVERYONE, WriteRange
from zkd.ops.restore.sequel import Conflict, ConflictChoices
from zkd.plugins.trees import require_data
from zkd.storage.treefile.named import node_at
from zkd.tree.paths import is_below

KEEP_NEWER: Final = "newer"
TAKE_OLDER: Final = "older"
_EACH: Final = "each"
WARNINGS_SHOWN: Final = 2
PATHS_ADVISED: Final = 3
"""A command that takes the older states of more znodes names their authors instead."""


class Period(NamedTuple):
    """The options --by, --since and --until."""

    author: str
    since: Moment
    until: Moment


class _Essence(NamedTuple):
    """What must not change between the confirmation of a plan and its writes. `overridden` has the
    session whose write is lost in each conflict that takes the older state, so that this session
    may keep writing. All other writes that clients make meanwhile are kept."""

    has_writes: bool
    overridden: dict[str, int | None]

    @classmethod
    def of(cls, plan: Plan, merge: Merge) -> _Essence:
        older = (one for one in merge.conflicts.values() if one.is_older)
        return cls(
            bool(plan.counts),
            {one.path: one.change.session if one.change else None for one in older},
        )


class _NothingToUndo(Exception):
    """The proposed action has left no difference."""


@dataclass(slots=True)
class ActionUndo:
    """One run of the command. `given` has the conflicts for which the options choose the older
    state. `asks_of_conflicts`: a terminal may ask about the others."""

    request: Request
    plan: bool
    yes: bool
    as_json: bool
    given: ConflictChoices
    asks_of_conflicts: bool
    _choices: ConflictChoices = field(default_factory=ConflictChoices)
    _offered: FoundActions | None = None
    _left_out: Sequence[Action] = ()

    def run(self, wanted: Sequence[WriteRange] | Period | None) -> None:
        """Undo the wanted writes, or find an action. Raises OperatorError."""
        server, path = self.request.server, self.request.below
        require_data(server)
        if not self.plan:
            folder_of_server(server)  # fails before the long search if the server is not running
        with aftermath.timeline_of(server) as timeline:
            history = HistoryReader(timeline, server)
            proposal, upto = Proposal(), 0
            action: Action | None
            if isinstance(wanted, Period):
                action = self._of_author(history, wanted)
            elif wanted is not None:
                action, upto = naming.named(history, path, wanted), max(w.last for w in wanted)
            else:
                proposal = finding.propose(history, path)
                if proposal.doubt or not self.yes or self.plan:
                    self._offer(history, proposal)
                action = proposal.action or self._pick(proposal)
            while action is not None:
                try:
                    self._left_out = naming.left_out(history, action, upto, near=path)
                    action = self._undo(history, action, proposal)
                except _NothingToUndo:
                    what = f"{action} has left no difference"
                    proposal = finding.doubt(path, what)
                    self._offer(history, proposal)
                    action = self._pick(proposal)

    @property
    def _may_ask(self) -> bool:
        return not (self.yes or self.plan) and options.has_terminal()

    def _command(self, path: str, action: str, *more: str) -> str:
        return live.undo_command(self.request.server, path, "--action", action, *more)

    # -- the choice of an action -----------------------------------------------------------------

    def _of_author(self, history: HistoryReader, period: Period) -> Action:
        """Return the writes of an author, or what the same command has meant before. If that is in
        doubt, list who has written."""
        path, (author, since, until) = self.request.below, period
        mark = naming.last_undo(history, path, self.request.asked)
        if again := naming.of_mark(history, mark) if mark else None:
            since = Moment(again.newest.zxid + 1)
        if again and not again.undone:
            return again
        action = naming.by_author(history, path, author, since, until)
        if again and action:
            what = f"this was already undone {again.undone}, and {author} has written here since"
            proposal = finding.doubt(path, what, action)
        elif action and since.zxid is None and naming.includes_set_up(action):
            what = (
                f"in this period, {author} has also created znodes that it later overwrote or "
                f"deleted; --action {action.name} would remove them"
            )
            proposal = finding.doubt(path, what)
        elif meant := again or action:
            return meant
        else:
            what = f"the history has no write of {author} at or below this path since {since}"
            if history.unknown:
                what += f", but {plural(len(history.unknown), 'session')} with unknown clients"
            proposal = finding.doubt(path, what, code="no_change_recorded")
        self._offer(history, proposal)
        return self._pick(proposal)

    def _offer(self, history: HistoryReader, proposal: Proposal) -> None:
        """List the recent actions."""
        path = self.request.below
        self._offered = found = finding.choices(history, path, proposal)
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
            notable = (action for action in actions if action.is_notable)
            largest = sorted(notable, key=lambda action: -action.size)
            names = [action.name for action in proposal.related]
            names += [undo_text.joined_name(offered, one) or one.name for one in largest[:1]]
            mend = (
                "nothing was changed; name one of the listed actions, as in "
                f"`{self._command(self.request.below, [*names, 'ACTION'][0])}`, or undo the writes "
                "of one author with --by AUTHOR --since TIME, or of all clients with --before ZXID"
            )
        raise OperatorError(doubt.what, doubt.where, mend, code=doubt.code)

    def _with_wider_command(self, action: Action, error: PartOfMulti) -> OperatorError:
        wider = (one for one in self._left_out if action.zxids <= one.zxids)
        whole = next((one for one in wider if is_below(error.top, one.path)), None)
        path = whole.path if whole and not whole.is_routine else error.top
        name = whole.name if whole and not whole.is_routine else action.name
        mend = (
            f"nothing was changed; run `{self._command(path, name)}`, or return only this "
            f"subtree to its earlier state with --before {action.oldest.zxid:#x}"
        )
        return OperatorError(error.what, self.request.below, mend, code=error.code)

    # -- the undo of one action ------------------------------------------------------------------

    def _undo(self, history: HistoryReader, action: Action, proposal: Proposal) -> Action | None:
        """Show the plan and carry it out. Return the action that the user has picked instead."""
        self._choices = self.given
        with ExitStack() as stack:
            try:
                with bar(self.as_json) as progress:
                    opened = reverting.opened(history.timeline, action, self.request, progress)
                    undo = stack.enter_context(opened)
            except PartOfMulti as error:
                raise self._with_wider_command(action, error) from None
            confirmed = None
            if self.plan or not self.yes or action.undone:
                confirmed = self._preview(undo, proposal)
                if confirmed is None:
                    return None
                if confirmed.has_writes and not self.yes and (other := self._confirm()):
                    return other
            is_confirmed = self.yes or bool(confirmed and confirmed.has_writes)
            job = stack.enter_context(undo.prepared(self._choices, is_confirmed=is_confirmed))
            if confirmed is None:
                preview = Preview(job.past, job.request, job.plan, None)
                self._introduce(action, proposal, preview, job.merge)
                if not self.as_json:
                    self._show(action, preview, job.merge)
            elif not self.yes and confirmed != _Essence.of(job.plan, job.merge):
                raise undoing.outdated(self.request.below)
            self._carry_out(action, job)
        return None

    def _preview(self, undo: reverting.Undo, proposal: Proposal) -> _Essence | None:
        """Show the plan, and let the user decide its conflicts. None: there is no more to do."""
        action = undo.reversal.action
        has_asked = False
        while True:
            with undo.previewed(self._choices) as (preview, merge):
                undecided = [one for one in merge.conflicts.values() if not one.is_older]
                asks = bool(undecided) and self.asks_of_conflicts and self._may_ask
                asks &= not has_asked
                if merge.undone and not (preview.plan.size or asks):
                    self._report_undone(action, preview, merge)
                    return None
                if not has_asked:
                    self._introduce(action, proposal, preview, merge)
                if preview.refusal is not None and not self.plan:
                    raise OperatorError(preview.refusal.text, code=preview.refusal.code)
                with redirect_stdout(sys.stdout if self.plan else sys.stderr):  # beside questions
                    self._show(action, preview, merge)
                    older = self._ask_for_older(merge, undecided) if asks else []
                if not (older or (asks and merge.undone)):
                    return None if self.plan else _Essence.of(preview.plan, merge)
            self._choices, has_asked = ConflictChoices(self._choices.older.union(older)), True

    def _report_undone(self, action: Action, preview: Preview, merge: Merge) -> None:
        plan = preview.plan
        text = f"already undone {merge.undone}: {action}; nothing was changed"
        click.echo(printable(text), err=self.as_json)
        self._warn_of_the_rest(action, Proposal())
        fields = self._fields(action, merge) | {
            "already_undone": undo_text.mark_object(merge.undone)
        }
        if self.as_json and self.plan:
            restore_live.print_plan(preview, True, fields)
        elif self.as_json:
            outcome = Outcome(plan.counts, plan.remains)
            report = restore_live.live_report(preview.past, preview.request, plan, outcome)
            zxids = dict.fromkeys(("first_zxid", "last_zxid"), hex(plan.seen))
            options.print_json(report | zxids | {"undo": None, **fields})
        else:
            restore_live.print_remains("still different:", plan.remains, whole=self.plan)
            self._advise_older(action, merge)

    def _introduce(
        self, action: Action, proposal: Proposal, preview: Preview, merge: Merge
    ) -> None:
        """Name the action, and the related ones that stay. Refuse an undo that cannot be meant."""
        plan, path = preview.plan, self.request.below
        unused = [text for text in self.given.older - {EVERYONE} if text not in merge.conflicts]
        unused = [t for t in unused if not any(c.is_named_by(t) for c in merge.conflicts.values())]
        if unused and not action.undos:
            mend = "nothing was changed; --plan lists the conflicts"
            what = "--take-older names no znode or author of a conflict"
            raise OperatorError(what, min(unused), mend, code="no_conflict")
        is_empty = not (plan.counts or plan.omitted or merge.conflicts or action.undos)
        if action is proposal.action and is_empty:
            if plan.remains.lost or EPHEMERAL in plan.remains.kept.values():
                raise finding.ephemeral_error(path, next(plan.remains.lines(whole=True)))
            raise _NothingToUndo
        verb = "undoing" if self.yes and not self.plan else "would undo"
        rest = "the rest of " * bool(action.undos)
        click.echo(f"{verb} {rest}{printable(str(action))}", err=self.as_json or self._may_ask)
        self._warn_of_the_rest(action, proposal)

    def _warn_of_the_rest(self, action: Action, proposal: Proposal) -> None:
        """Name the other writes that may belong to the mistake."""
        related = proposal.related if action is proposal.action else ()
        others = [*self._larger(action), *related]
        for other in islice({one.name: one for one in others}.values(), WARNINGS_SHOWN):
            what = "this is a part of a larger" if other.zxids & action.zxids else ""
            what = f"{what or 'this does not undo another'} action, which {other.summary}"
            warn(f"{what} in {other.path}: see `{self._command(other.path, other.name)}`")

    def _larger(self, action: Action) -> list[Action]:
        known = (one for one in self._left_out if not (one.is_routine or one.undone))
        return [one for one in known if one.is_notable or one.zxids & action.zxids]

    def _show(self, action: Action, preview: Preview, merge: Merge) -> None:
        if self.as_json and self.plan:
            restore_live.print_plan(preview, True, self._fields(action, merge))
            return
        undo_text.print_authors(undo_text.authors_of(action), whole=self.plan)
        changed = next((path for verb, path in preview.plan.steps() if verb == live.CHANGE), None)
        is_single = preview.plan.counts.total() == 1
        if changed and not merge.conflicts and (is_single or not self._offered):
            now, wanted = (node_at(tree, changed) for tree in (merge.now, merge.wanted))
            values = now and now.data, wanted and wanted.data
            undo_text.print_values(*values, whole=self.plan, example=None if is_single else changed)
        undo_text.print_conflicts(merge, whole=self.plan)
        limit = FEW_LINES if changed or merge.conflicts or self._offered else LINES_SHOWN
        is_last = self.plan or not self.yes
        restore_live.print_plan(
            preview,
            False,
            limit=None if self.plan else limit,
            action=action.name,
            with_remains=is_last,
        )

    def _ask_for_older(self, merge: Merge, undecided: Sequence[Conflict]) -> list[str]:
        """Ask about routine conflicts apart from the others. Return the paths that take the older
        state."""
        older = []
        for is_routine, kind in ((False, "conflict"), (True, "routine conflict")):
            if not (conflicts := [one for one in undecided if one.is_routine == is_routine]):
                continue
            answers = [KEEP_NEWER, TAKE_OLDER, *[_EACH] * (len(conflicts) > 1)]
            question = f"Which state do you want in {plural(len(conflicts), kind)}?"
            answer = options.choose(f"{question} [{'/'.join(answers)}]", answers, KEEP_NEWER)
            for conflict in conflicts:
                own = answer
                if answer == _EACH:
                    undo_text.print_conflict(merge, conflict, whole=False, is_open=True)
                    own = options.choose("Which state? [newer/older]", answers[:2], KEEP_NEWER)
                older += [conflict.path] * (own == TAKE_OLDER)
        return older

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
        self._advise_older(action, job.merge)

    def _advise_older(self, action: Action, merge: Merge) -> None:
        """Print the command for the conflicts that a person may have made. If there are many, it
        has those of the author with the fewest."""
        kept = [one for one in merge.conflicts.values() if not (one.is_older or one.is_routine)]
        names = [conflict.path for conflict in kept]
        if len(kept) > PATHS_ADVISED:
            authors = Counter(one.author for one in kept if one.change and not one.change.by_server)
            names = sorted(authors, key=authors.__getitem__)[:1]
        if names:
            older = chain.from_iterable(("--take-older", name) for name in names)
            command = self._command(self.request.below, action.name, *older)
            click.echo(f"to take the older states instead: {printable(command)}")

    def _fields(self, action: Action, merge: Merge) -> dict[str, Any]:
        return {
            "action": action.name,
            **undo_text.author_fields(undo_text.authors_of(action)),
            "conflicts": undo_text.conflict_objects(merge),
            "already_undone": None,
            "left_out": list(map(undo_text.action_object, self._larger(action)[:WARNINGS_SHOWN])),
            **self._offered_fields(),
        }
