"""Creates a subtree from a file or from another subtree, after checking that it can be done."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from posixpath import dirname
from typing import IO, Any, Final, NamedTuple

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.jute.protocol import Err
from zkd.base.jute.records import ACL, WORLD_ALL
from zkd.ops.client.session import Client, ZkError
from zkd.ops.client.subtree import counters, key_values, lines, portable
from zkd.ops.client.subtree.counters import CounterTally
from zkd.ops.client.subtree.lines import SubtreeZnode, joined
from zkd.ops.client.subtree.reading import Found, Progress, is_keeper, read, subtree, total_of
from zkd.ops.client.subtree.writing import SubtreeWriter, request_bytes
from zkd.ops.client.text import checked

AUTO: Final = "auto"
KEEP: Final = "keep"
RESET: Final = "reset"
"""What happens to sequence counters. AUTO is KEEP, but refuses more than `counters.STEPS_MAX`."""


class ImportFile(NamedTuple):
    """A file that can be imported whole. Its paths are relative to `top`."""

    top: str
    znodes: Iterable[SubtreeZnode]
    paths: set[str]
    tally: CounterTally
    has_acls: bool = True
    implied: Container[str] = ()
    """The paths that are only the parents of keys, and have no data in the file."""
    lacks_counters: bool = False
    """Whether the file is an export without counters, so that only its names bound them."""
    lacks_acl: bool = False
    """Whether neither the file nor the user has chosen an ACL, so that new znodes are open."""


@contextmanager
def examined(
    file: IO[bytes],
    name: str,
    form: str,
    top: str | None,
    limit: int,
    *,
    deletes: bool,
    acl: tuple[ACL, ...] = (),
) -> Iterator[ImportFile]:
    """Read a file to its end, and check it. Raises OperatorError.

    `form` is zkd, etcd or consul. `top` replaces the path that the file names. `limit` is the
    servers' jute.maxbuffer. `deletes`: the import will delete the znodes that the file lacks. `acl`
    is for the new znodes of etcd or consul.
    """
    if form != "zkd":
        portable.refuse_masked(acl, "--acl", "specify the user's real hash")
        keys, top = key_values.parse(file.read(), form, name, acl or WORLD_ALL), top or "/"
        tally = CounterTally()
        for znode in map(tally.note, keys.znodes):
            where = f"{name}, key {znode.path!r}"
            if top == "/" and znode.path == "zookeeper":
                mend = "use --into to import the keys under another path"
                raise OperatorError("/zookeeper is reserved for the servers", where, mend)
            require_size(znode, top, limit, where)
        paths = {znode.path for znode in keys.znodes}
        yield ImportFile(top, keys.znodes, paths, tally, False, keys.implied, lacks_acl=not acl)
        return
    with ExitStack() as stack:
        if not file.seekable() or file.tell():
            pipe, file = file, stack.enter_context(tempfile.TemporaryFile())
            shutil.copyfileobj(pipe, file)
            file.seek(0)
        yield _examined(file, name, top, limit, deletes)


def write(
    client: Client,
    contents: ImportFile,
    progress: Progress,
    *,
    deletes: bool,
    mode: str = AUTO,
    **options: Any,
) -> SubtreeWriter:
    """Import an examined file. `mode` is for the counters. `options` are further arguments of the
    writer that is returned."""
    top, znodes, paths, tally, has_acls, implied, _, lacks_acl = contents
    _require_parent(client, top)
    if lacks_acl:
        _require_open_parents(client, sorted(joined(top, path) for path in paths))
    keep_acls = () if has_acls else paths
    writer = SubtreeWriter(client, top, keep_acls=keep_acls, keep_data=implied, **options)
    planned = _plan_counters(writer, tally, mode)
    writer.write(znodes, lambda done: progress("znodes", done, len(paths)))
    if deletes:
        writer.delete_others(paths.__contains__)
    _advance(writer, planned, progress)
    return writer


def copy(
    client: Client,
    source: str,
    top: str,
    progress: Progress,
    *,
    recursive: bool,
    ephemerals: bool,
    mode: str = AUTO,
) -> tuple[SubtreeWriter, list[str]]:
    """Copy `source` to the new path `top`. `mode` is for the counters. Return the writer, and the
    paths that an ACL hides."""
    if f"{top}/".startswith("/" if source == "/" else f"{source}/"):
        what = "the destination is inside the source subtree"
        raise OperatorError(what, top, "choose another path", code="destination_in_source")
    if client.exists(top) is not None:
        mend = f"choose another path, or delete it: zkd shell deleteall {top}"
        raise OperatorError("the destination already exists", top, mend, code="node_exists")
    stat = client.get(source)[1]
    if stat.numChildren and not recursive:
        raise OperatorError(
            "the znode has children", source, "use -R to copy the whole subtree", code="not_empty"
        )
    _require_parent(client, top)
    writer, of_keeper = SubtreeWriter(client, top, ephemerals=ephemerals), is_keeper(client)

    def copied(tally: CounterTally, refused: list[str]) -> Iterator[SubtreeZnode]:
        znodes = (one.relative_to(source, of_keeper) for one in subtree(client, source, refused))
        return portable.from_source(map(tally.note, znodes), client.full(source))

    first = CounterTally()
    for _ in copied(first, []):  # refuse before the first write
        pass
    if mode == AUTO:
        _plan_counters(writer, first, AUTO)
        mode = KEEP
    total = total_of(client, source) if stat.numChildren else 1
    refused: list[str] = []
    tally = CounterTally()
    writer.write(copied(tally, refused), lambda done: progress("znodes", done, total))
    tally.read_again(client, source, of_keeper)
    _advance(writer, _plan_counters(writer, tally, mode), progress)
    return writer, refused


class _CounterPlan(NamedTuple):
    """The counters that a writer's creates leave too low, by path."""

    stated: dict[str, int]
    """The source's values. A copy fails if it does not reach them."""
    wanted: dict[str, int]
    """`stated`, raised above the sequential names."""
    ignored: list[str]
    """The parents whose names would take too many steps."""


def _plan_counters(writer: SubtreeWriter, tally: CounterTally, mode: str) -> _CounterPlan:
    """Return the counters to advance. Raises OperatorError if `mode` forbids the steps that the
    source's counters take."""
    if mode == RESET:
        return _CounterPlan({}, {}, [])
    children = {joined(writer.top, path): count for path, count in tally.children.items()}
    stated = tally.wanted(writer.top, names=False, ephemerals=writer.ephemerals)
    raised = tally.wanted(writer.top, ephemerals=writer.ephemerals)
    raised = {path: counter for path, counter in raised.items() if counter != stated.get(path)}
    steps = counters.lacking(writer.client, stated, children)
    if mode == AUTO:
        _require_few(steps)
    with_names = counters.lacking(writer.client, raised, children)
    is_unlimited = mode == KEEP and tally.has_only_names
    ignored = [] if is_unlimited else counters.too_costly(steps, with_names)
    for path in ignored:
        del with_names[path]
    stated = {path: stated[path] for path in steps}
    return _CounterPlan(stated, stated | {path: raised[path] for path in with_names}, ignored)


def _require_few(steps: Mapping[str, int]) -> None:
    """Raise OperatorError if advancing the counters by these steps would take too long."""
    if (total := sum(steps.values())) > counters.STEPS_MAX:
        path = max(steps, key=steps.__getitem__)
        raise OperatorError(
            f"keeping the sequence counters requires {total:,} creates and deletes, "
            f"{steps[path]:,} of them for this znode; the limit is {counters.STEPS_MAX:,}",
            printable(path),
            "nothing was written; add --counters keep to wait for them, or --counters reset if no "
            "application relies on sequential names in this subtree; `zkd restore --path` sets "
            "counters at once",
        )


def _advance(writer: SubtreeWriter, planned: _CounterPlan, progress: Progress) -> None:
    """Advance the counters, or only name them in a plan."""
    stated, wanted, ignored = planned
    for path in wanted:
        writer.tell("advance the sequence counter of", path)
    refusals: dict[str, ZkError] = {}
    if not writer.plan:
        refusals = counters.advance(writer.client, wanted, writer.max_request, progress)
    required = {path: stated[path] for path in refusals if path in stated}
    behind = counters.lacking(writer.client, required, {})
    writer.counters_behind = [refusals[path] for path in behind]
    writer.counters_below_names = sorted({*ignored, *refusals} - behind.keys())
    writer.counts.counters_advanced = len(wanted) - len(refusals)


def _examined(source: IO[bytes], name: str, to: str | None, limit: int, delete: bool) -> ImportFile:
    """Return the contents of a file, whose znodes are read again. Raises OperatorError if the file
    cannot be written whole, and if `delete` would remove what the export could not read."""
    top = to or checked(lines.top_of(source, name))
    source.seek(0)
    known: set[str] = set()
    childless: set[str] = set()
    last: dict[str, Any] = {}
    tally = CounterTally()
    for number, znode in lines.read(source, name, last):
        parent = znode.path.rpartition("/")[0]
        fault, code = "", "invalid_line"
        if znode.path in known:
            fault, code = f"{printable(znode.path) or 'the root'} appears twice", "duplicate_path"
        elif znode.path and parent not in known:
            fault = f"the parent of {printable(znode.path)} does not appear on an earlier line"
        elif znode.path and parent in childless:
            fault = f"the parent of {printable(znode.path)} is ephemeral and cannot have children"
        if fault:
            raise OperatorError(fault, f"{name}, line {number}", "correct the line", code=code)
        require_size(znode, top, limit, f"{name}, line {number}")
        mend = "write the real hash, or export again as a user with the admin permission"
        portable.refuse_masked(znode.acl, f"{name}, line {number}", mend)
        known.add(tally.note(znode).path)
        if znode.kind == lines.EPHEMERAL:
            childless.add(znode.path)
    if delete and last.get("left_out"):
        raise OperatorError(
            "--delete-others would delete znodes that the export could not read: at least "
            f"{last['left_out']} znodes are missing from the file",
            name,
            "export the subtree as a user who can read all of it, or omit --delete-others",
            code="export_incomplete",
        )
    stated = last.get("counters", {})
    tally.counters = {
        path: stated[path] for path in stated if path in known and path not in childless
    }
    tally.has_only_names = "counters" not in last
    is_old = tally.has_only_names and last["zxid"] is not None
    source.seek(0)
    origin = last["path"] if isinstance(last["path"], str) else top
    znodes = portable.from_source((znode for _, znode in lines.read(source, name)), origin)
    return ImportFile(top, znodes, known, tally, lacks_counters=is_old)


def require_size(znode: SubtreeZnode, top: str, limit: int, where: str) -> None:
    """Raise OperatorError if a request that writes `znode` has more than `limit` bytes."""
    size = request_bytes(znode.below(top), znode)
    if size > limit:
        raise OperatorError(
            f"this znode requires a request of {size} bytes, but the servers' limit is {limit}",
            where,
            "raise jute.maxbuffer on all servers, and specify their CONFIG with -s; an import also "
            "takes the new value with --max-request",
            code="too_large",
        )


def _require_parent(client: Client, path: str) -> None:
    """Raise OperatorError if the parent of a path does not exist."""
    parent = dirname(path)
    if client.exists(parent) is None:
        where = client.full(parent)
        mend = f"create it first: zkd shell create {printable(where)}"
        raise OperatorError("the parent does not exist", where, mend, code="no_node")


def _require_open_parents(client: Client, paths: Sequence[str]) -> None:
    """Raise OperatorError if one of `paths` is missing, and its parent is not open to everyone.
    The parent's ACL is no safe guess for the new znode: it would override the server's default."""
    parents = sorted(set(map(dirname, paths)))
    closed = {
        parent
        for parent, found in zip(parents, read(client, parents, acl=True), strict=True)
        if not _is_open_or_missing(found)
    }
    children = [path for path in paths if dirname(path) in closed]
    for path, found in zip(children, read(client, children, acl=False), strict=True):
        if isinstance(found, ZkError) and found.code == Err.NO_NODE:
            raise OperatorError(
                f"the file has no ACLs, so {printable(path)} could be more open than its parent",
                printable(dirname(path)),
                "nothing was written; give the new znodes an ACL with --acl; world:anyone:cdrwa "
                "selects the server's default ACL, or else opens them to everyone",
                code="acl_required",
            )


def _is_open_or_missing(found: Found | ZkError) -> bool:
    if isinstance(found, ZkError):
        return found.code == Err.NO_NODE
    return WORLD_ALL[0] in (found.acl or WORLD_ALL)  # ClickHouse Keeper reports it as empty
