"""Restores a past tree or subtree into a running server or ensemble with ordinary transactions.

What differs is listed in a temporary file first, and then written. So a plan can be shown, nothing
is written if a part cannot be, and the server's tree is read for a short time only. A second pass
gives their data to the znodes that clients have created in the meantime, and to those that a new
child has saved from replacement. What else clients write during the restore stays.
Only `put_back` repeats the passes until nothing differs.

A rewritten znode gets its next version, so a conditional write with an older version fails. To
advance a sequence counter, one transaction creates and deletes a child named `zkd-restore`. A znode
of another type is deleted and created again, and its versions are raised in a later step. If it is
an empty container, its sequence numbers start again.
"""

from __future__ import annotations

import getpass
import hashlib
import os
import posixpath
import shlex
import socket
import tempfile
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from zkd.base.errors import OperatorError, Reason
from zkd.base.jute.codec import int_at
from zkd.base.omitted import is_omitted
from zkd.base.units import plural
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.ops.archive.omitted_files import has_omitted
from zkd.ops.archive.recording import base_of
from zkd.ops.archive.replay import no_such_znode
from zkd.ops.local import rewriting
from zkd.ops.local.acknowledged import current_tree, flush_if_far_behind
from zkd.ops.local.histories import server_history
from zkd.ops.local.processes import committed_of, folder_of_server, may_be_member
from zkd.ops.local.server_files import arguments_for
from zkd.ops.local.tenants import tenants_at
from zkd.ops.local.trusted import HEADER_BYTES
from zkd.ops.restore import aftermath
from zkd.ops.restore.consequences import (
    ExceededLimit,
    WidenedAcl,
    ZnodeChange,
    exceeded_limits,
    gains,
)
from zkd.ops.restore.marks import UndoMark
from zkd.ops.restore.merging import is_same_content
from zkd.ops.restore.past import PastTree, require_same_ensemble
from zkd.ops.restore.remains import EXISTS, OTHER_TYPE, Remains
from zkd.ops.restore.selection import EVERYONE, WriteRange
from zkd.ops.snapshots.taking import DEFAULT_FORMAT, take
from zkd.plugins.trees import CurrentTree, reading_tree
from zkd.storage.database import leaving_no_trace
from zkd.storage.errors import RowDamaged
from zkd.storage.repair.check import Progress
from zkd.storage.repair.recovery import explained
from zkd.storage.snapshots.difference import Difference, Leaves
from zkd.storage.treefile.named import NamedRow, node_at
from zkd.storage.treefile.reader import RowSource
from zkd.storage.txnlog.log import MAX_ZXID
from zkd.tree import ephemeral, rewrite
from zkd.tree.paths import CONFIG, OBSERVERS, ROOT, is_below, parent_and_name
from zkd.tree.quota import is_usage
from zkd.tree.settings import TreeSettings
from zkd.tree.stat import CVERSION, CZXID, MZXID, VERSION, num_children, owner

CREATE: Final = "create"
CHANGE: Final = "change"
DELETE: Final = "delete"
_VERBS: Final = {rewrite.CREATE: CREATE, rewrite.DELETE: DELETE, rewrite.DELETE_EPHEMERAL: DELETE}
PROGRESS_PARTS: Final = 500
ROUNDS: Final = 8
"""The limit of the passes of `put_back`. The second pass finds nothing if no client writes and no
znode has changed its type."""


@dataclass(frozen=True, slots=True)
class Request:
    """The server and the subtree that are restored, and the options of `zkd restore`.
    `keeps_types`: see `Difference`; such a restore needs no second pass. `is_sent`: false if the
    plan only describes the replacement of a stopped server's files. `is_undo`: the command is
    `zkd undo`. `asked`: see `UndoMark`."""

    server: Config
    below: str
    only_missing: bool
    other_ensemble: bool
    delete_ephemerals: bool
    keeps_types: bool = False
    is_sent: bool = True
    is_undo: bool = False
    asked: str | None = None


@dataclass(frozen=True, slots=True)
class Plan:
    """The writes of one pass of a restore, which are kept in `file`.

    `counts` has the numbers of znodes by CREATE, CHANGE and DELETE, and `size` is the number of
    parts. `replaced` are the znodes that are deleted and created again because of their type.
    `ephemerals` maps the live ephemerals that are in the way to their sessions. `omitted` are the
    znodes that are not restored, because the history omits their values. Only `first_plan` fills in
    `widened`, `exceeded`, `remains`, `damage`, which says why the limits could not be checked, and
    `digest`, which covers the steps, the ACLs that they overwrite and the values that they delete,
    in the tree at the zxid `seen`.
    """

    file: Path
    counts: Counter[str]
    size: int
    replaced: frozenset[str]
    ephemerals: dict[str, int]
    omitted: list[str]
    widened: Sequence[WidenedAcl] = ()
    exceeded: Sequence[ExceededLimit] = ()
    damage: str | None = None
    digest: bytes = b""
    seen: int = 0
    remains: Remains = field(default_factory=Remains)
    names_counters: bool = True
    """Whether a znode of which only the sequence counter rises is among the steps."""

    def parts(self) -> Iterator[bytes]:
        """The writes in their order (zkd/tree/rewrite.py)."""
        with self.file.open("rb") as file:
            while length := file.read(4):
                yield file.read(int.from_bytes(length, "big"))

    def steps(self) -> Iterator[tuple[str, str]]:
        """What happens to each znode, and its path."""
        last = None
        for part in self.parts():
            if part[:1] == rewrite.SET_COUNTER and not self.names_counters:
                continue
            path = rewrite.path_of(part)
            if path != last or part[:1] == rewrite.CREATE:
                yield _VERBS.get(part[:1], CHANGE), path
            last = path


@dataclass(frozen=True, slots=True)
class Preview:
    """What a restore would do. `refusal`: a reason to refuse it that lies in the server's present
    state. The last two fields apply only when a stopped server's data is replaced."""

    past: PastTree
    request: Request
    plan: Plan
    refusal: Reason | None
    sessions_expire: bool = False
    rejected_by_members: bool = False


class Outcome(NamedTuple):
    """What a restore has written, like `Plan.counts`, and what is still different."""

    counts: Counter[str]
    remains: Remains


@contextmanager
def present_tree(server: Config, committed: int | None) -> Iterator[CurrentTree]:
    """Open a server's current tree. `committed` is a member's last committed zxid. Raises
    OperatorError."""
    upto = MAX_ZXID if committed is None else committed
    with leaving_no_trace(), explained(server.data_dir, "see `zkd check`"):
        flush_if_far_behind(server)
        tree = current_tree(server, upto)
    with closing(tree):
        yield tree


@dataclass(frozen=True, slots=True)
class LiveRestore:
    """A restore that is planned and has written nothing yet. `began` is the server's zxid, and
    `way_back` the command that returns to it; None if there is nothing to take back."""

    past: PastTree
    request: Request
    session: rewriting.RestoreSession
    began: int
    plan: Plan
    way_back: str | None

    def carry_out(self, progress: Progress) -> Outcome:
        """Write both passes, and compare the znodes that clients have written meanwhile. Raises
        OperatorError."""
        request, plan, past = self.request, self.plan, self.past.reader
        server, counts = request.server, plan.counts
        ranges = (WriteRange(past.zxid + 1, self.began, EVERYONE),)
        mark = UndoMark(request.below, ranges, self.session.id, user())
        if request.is_undo and plan.size:
            self.leave(mark)
        write(self.session, server, plan, past, progress)
        if plan.size and not request.only_missing:
            leaves = _not_left_over(plan, self.began)
            request = replace(request, keeps_types=True)  # what clients have created keeps its type
            with ExitStack() as stack:
                with present_tree(server, self.session.zxid) as present:
                    rest = stack.enter_context(planned(present, past, request, leaves))
                write(self.session, server, rest, past, progress)
            counts = counts + rest.counts
            if request.is_undo:
                self.leave(replace(mark, is_finished=True))
        try:
            span = server, request.below, self.began, self.session.zxid
            paths = {change.path for change in aftermath.writes_since(*span, self.session.id)}
            if paths := {path for path in paths if not request.only_missing or past.node(path)}:
                with present_tree(server, self.session.zxid) as present:
                    aftermath.add_concurrent(plan.remains, paths, server, past, present)
        except OperatorError as error:
            plan.remains.gap = unchecked(error)
        return Outcome(counts, plan.remains)

    def leave(self, mark: UndoMark) -> None:
        """Put a mark into the history. Raises OperatorError."""
        rewriting.write(self.session, mark.parts(), self.request.server.jute_maxbuffer)


def user() -> str:
    """Who runs this command, as USER@HOST."""
    try:
        name = os.environ.get("SUDO_USER") or getpass.getuser()
    except KeyError, OSError:  # a container's user may have no name
        name = str(os.getuid())
    return f"{name}@{socket.gethostname()}"


def write(
    session: rewriting.RestoreSession,
    server: Config,
    plan: Plan,
    wanted: RowSource,
    progress: Progress,
) -> None:
    """Send a plan that leads to the tree `wanted`. Raises OperatorError."""

    def counted() -> Iterator[bytes]:
        for done, part in enumerate(plan.parts()):
            if done % PROGRESS_PARTS == 0:
                progress("writes", done, plan.size)
            yield part

    parts = _with_removable_parents(counted(), wanted, server)
    rewriting.write(session, parts, server.jute_maxbuffer)


def put_back(wanted: RowSource, request: Request, sockets: Path, scratch: Path) -> dict[str, int]:
    """Make the tree equal to `wanted`, also where clients write meanwhile, and return the counts of
    the work. The plans are kept in the directory `scratch`. Raises OperatorError."""
    server, changed = request.server, 0
    with closing(rewriting.RestoreSession(sockets)) as session:
        for rounds in range(1, ROUNDS + 1):
            with ExitStack() as stack:
                # No flush is asked for, so that the tree is usually as it was at the last answer.
                # Clients that only change existing znodes then need not be quiet for this to end.
                with (
                    reading_tree(server.data_dir),
                    closing(current_tree(server, session.zxid)) as now,
                ):
                    plan = stack.enter_context(planned(now, wanted, request, None, scratch))
                write(session, server, plan, wanted, lambda *_: None)
            if not plan.size:
                counts = {
                    "nodes": changed,
                    "rounds": rounds,
                    "ephemerals_kept": len(plan.ephemerals),
                }
                return {"zxid": now.zxid} | counts
            changed += plan.counts.total()
    raise OperatorError(
        f"clients kept writing: the last pass had to revert {plural(plan.counts.total(), 'znode')}",
        "the ensemble",
        f"stop the clients that keep creating znodes, then {rewriting.AGAIN}",
        code="concurrent_writes",
    )


def unchecked(error: OperatorError) -> str:
    """The `Remains.gap` of a restore that cannot read the history of its own time."""
    return f"what clients wrote while this command ran is unknown: {error.what}"


def top_of(plan: Plan) -> str:
    """The lowest znode whose subtree has all steps of a plan that is not empty."""
    top = ""
    for _, path in plan.steps():
        top = top if top and is_below(path, top) else posixpath.commonpath([top or path, path])
    return top


def _with_removable_parents(
    parts: Iterable[bytes], past: RowSource, server: Config
) -> Iterator[bytes]:
    """Yield `parts`, with a create of each container or TTL znode just before its children.

    The server may have removed such a parent since the plan, because it was empty. A create ignores
    an existing znode, which may not be the planned one, so the parent's counter is set after its
    first child.
    """
    settings = tree_settings(server)

    def creates(path: str) -> Iterator[bytes]:
        node = node_at(past, path)
        if node is None or is_omitted(node.data):
            return
        data, stat, acl = node
        if ephemeral.kind(owner(stat), settings) not in (ephemeral.CONTAINER, ephemeral.TTL):
            return
        yield from creates(above := parent_and_name(path)[0])
        counter = int_at(parent.stat, CVERSION) if (parent := node_at(past, above)) else 0
        version = int_at(stat, VERSION)
        part = rewrite.create(
            path, data, acl, raw_owner=owner(stat), version=version, parents_counter=counter
        )
        # The rest of a shortened part would change an existing znode.
        yield (
            part
            if len(part) + HEADER_BYTES <= server.jute_maxbuffer
            else rewrite.shortened(part)[0]
        )

    last = ROOT
    for part in parts:
        parent = parent_and_name(rewrite.path_of(part))[0] if part[:1] == rewrite.CREATE else last
        if parent == last:
            yield part
            continue
        yield from creates(last := parent)
        yield part
        if (node := node_at(past, parent)) is not None:
            yield rewrite.set_counter(parent, int_at(node.stat, CVERSION))


@contextmanager
def prepared(past: PastTree, request: Request) -> Iterator[LiveRestore]:
    """Open a session with the server, and plan the restore. Raises OperatorError."""
    with closing(rewriting.RestoreSession(folder_of_server(request.server))) as session:
        began = session.zxid
        with first_plan(past, request, began) as plan:
            command = way_back(request, began) if plan.counts.keys() - {CREATE} else None
            yield LiveRestore(past, request, session, began, plan, command)


@contextmanager
def previewed(past: PastTree, request: Request) -> Iterator[Preview]:
    """Plan the restore, also if the server could not take it now. Raises OperatorError."""
    committed = committed_of(request.server)
    with first_plan(past, request, committed) as plan:
        yield Preview(past, request, plan, refusal(request.server, committed))


@contextmanager
def first_plan(past: PastTree, request: Request, committed: int | None) -> Iterator[Plan]:
    """Plan the first pass against the server's tree, which is closed again before the plan is
    used. Raises OperatorError."""
    if past.reader.node(request.below) is None:
        raise no_such_znode(request.below, past.reader.zxid)
    settings = tree_settings(request.server)
    remains = Remains()
    leaves = partial(_existing, settings, remains) if request.only_missing else None
    with ExitStack() as stack:
        with present_tree(request.server, committed) as present:
            if not request.other_ensemble:
                require_same_ensemble(past, request.server, present, present.node_count)
            _require_no_ephemeral_above(request.below, present, settings)
            plan = stack.enter_context(planned(present, past.reader, request, leaves))
            plan = with_consequences(plan, present, past.reader, request.server)
            if request.is_sent:
                place = request.server, request.below
                aftermath.add_ephemerals(remains, *place, past.reader, present)
        aftermath.add_addresses(remains, request.server)
        yield replace(plan, remains=remains)


def with_consequences(plan: Plan, present: CurrentTree, past: RowSource, server: Config) -> Plan:
    """Return the plan with the ACLs that it widens, the limits that it exceeds, and its digest."""

    def changes(prefix: str) -> Iterator[ZnodeChange]:
        for verb, path in plan.steps():
            if path.startswith(prefix):
                before = None if verb == CREATE else node_at(present, path)
                yield ZnodeChange(path, before, None if verb == DELETE else node_at(past, path))

    widened = []
    digest = hashlib.sha256()
    for verb, path in plan.steps():
        digest.update(ascii((verb, path)).encode())
        if verb in (CHANGE, DELETE) or (verb == CREATE and plan.replaced):
            now, then = node_at(present, path), None if verb == DELETE else node_at(past, path)
            if now:
                written = CZXID if verb == CHANGE else MZXID
                digest.update(now.stat[written : written + 8] + (now.acl or b""))
            if now and then and (gained := gains(now.acl, then.acl)):
                widened.append(WidenedAcl(path, gained))
    plan = replace(plan, widened=widened, digest=digest.digest(), seen=present.zxid)
    try:
        exceeded = exceeded_limits(changes, present, server.tenants)
    except RowDamaged as error:  # in znodes that the restore does not need
        return replace(plan, damage=error.what)
    return replace(plan, exceeded=exceeded)


@contextmanager
def planned(
    present: RowSource,
    past: RowSource,
    request: Request,
    leaves: Leaves | None,
    within: Path | None = None,
) -> Iterator[Plan]:
    """List the writes that make the requested subtree equal to the past one, in a temporary
    directory below `within` or TMPDIR. Raises OperatorError."""
    server = request.server
    with tempfile.TemporaryDirectory(prefix="zkd-", dir=within) as folder:
        scratch = Path(folder)
        difference = Difference(
            present,
            past,
            tree_settings(server),
            scratch / "gone",
            request.below,
            leaves,
            delete_ephemerals=request.delete_ephemerals,
            keeps_types=request.keeps_types,
        )
        size = 0
        with (scratch / "plan").open("wb") as file:
            for part in difference.parts():
                if request.is_sent:  # nothing is written if one part cannot be
                    rewriting.fitted(part, server.jute_maxbuffer)
                file.write(len(part).to_bytes(4, "big") + part)
                size += 1
        plan = Plan(
            scratch / "plan",
            Counter(),
            size,
            frozenset(difference.replaced),
            difference.ephemerals,
            difference.omitted,
        )
        plan.counts.update(verb for verb, _ in plan.steps())
        yield plan


def _require_no_ephemeral_above(path: str, present: RowSource, settings: TreeSettings) -> None:
    while path != ROOT:
        node = node_at(present, path := parent_and_name(path)[0])
        if node is not None and ephemeral.kind(owner(node.stat), settings) == ephemeral.NORMAL:
            what = "this ancestor is now ephemeral, so it cannot have children"
            raise OperatorError(what, path, "stop its client, or delete it", code="ephemeral_znode")


def _existing(
    settings: TreeSettings, remains: Remains, present: NamedRow | None, wanted: NamedRow | None
) -> bool:
    """The `Leaves` filter of --only-missing, which skips every znode that exists, and records those
    that differ. An ephemeral that is in the way of children is left to the comparison, which keeps
    and reports it."""
    if present is None or wanted is None:
        return present is not None
    is_ephemeral = ephemeral.kind(owner(present.stat), settings) == ephemeral.NORMAL
    if is_ephemeral and num_children(wanted.stat):
        return False
    is_retyped = owner(present.stat) != owner(wanted.stat)
    is_changed = not is_same_content(present.node, wanted.node) and not _is_servers(present.path)
    if is_changed or is_retyped:
        remains.kept[present.path] = EXISTS if is_changed else OTHER_TYPE
        remains.compare_acls(present.path, wanted.acl, present.acl)
    return True


def _is_servers(path: str) -> bool:
    """Whether the servers keep a znode's data: the membership, a quota's usage, or a position."""
    return path == CONFIG or is_usage(path) or is_below(path, OBSERVERS)


def _not_left_over(first: Plan, began: int) -> Leaves:
    """Return the `Leaves` function of the second pass, after a first pass that began at the zxid
    `began`."""

    def leaves(present: NamedRow | None, wanted: NamedRow | None) -> bool:
        if wanted is None or present is None:
            return True
        path = wanted.path
        above = (path[:at] for at in range(len(path) + 1) if path[at : at + 1] in ("/", ""))
        is_replaced = bool(first.replaced) and not first.replaced.isdisjoint(above)
        created, changed = (int.from_bytes(present.stat[at : at + 8]) for at in (CZXID, MZXID))
        if is_replaced and changed <= began:  # a new child has prevented its deletion
            return False
        return created <= began or changed != created

    return leaves


def refusal(server: Config, committed: int | None) -> Reason | None:
    """Why a restore could not write to a server now; None if it could. `committed`: see
    `committed_of`. Asking the leader of a member takes a session, which changes no znode."""
    try:
        sockets = folder_of_server(server)
        if committed is not None:
            rewriting.RestoreSession(sockets, again="").close()
        elif may_be_member(server):
            return Reason("not_serving", "this member is not serving; see `zkd status`")
    except OperatorError as error:
        return Reason(error.code, f"{error.what}; {error.mend}" if error.mend else error.what)
    return None


def has_unknown_tenants(server: Config) -> bool:
    """Whether a running server limits tenants whose subtrees are unknown without its CONFIG."""
    if server.source is None:
        with suppress(OperatorError):
            rows = tenants_at(folder_of_server(server))
            return any(row.znodes_limit or row.bytes_limit for row in rows)
    return False


def way_back(request: Request, zxid: int) -> str:
    """The command that brings back the state of a zxid. If the history cannot, a snapshot is taken
    for it."""
    server = request.server
    with server_history(server) as history:
        present = history.timelines[-1]
        base = base_of(present)
        source = []
        omits = server.history_omit or has_omitted(server.data_dir)
        if base is not None and not omits and base.zxid <= zxid:
            several = len(history.timelines) > 1
            source = ["--at", hex(zxid), *["--timeline", present.name] * several]
    if not source or not server.history_retain:
        source = [str(take(server, DEFAULT_FORMAT, None, committed=zxid, by_hand=True).path)]
    elif request.is_undo:
        return undo_command(server, request.below, *source, "--yes")
    what = ["--live"] if request.below == ROOT else ["--path", request.below]
    return shlex.join(["zkd", "restore", *source, *arguments_for(server), *what])


def undo_command(server: Config, path: str, *options: str) -> str:
    """A command line of `zkd undo`."""
    return shlex.join(["zkd", "undo", path, *arguments_for(server), *options])
