"""Finds what a restore to a point in time leaves different, and what clients wrote meanwhile."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import replace

from zkd.base.errors import OperatorError
from zkd.base.jute.changes import TxnChange
from zkd.base.jute.codec import long_at
from zkd.base.units import hexadecimal
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.ops.archive import scanning
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.local.histories import present_timeline
from zkd.ops.local.processes import folder_of_server
from zkd.ops.restore.merging import is_same_content, lasting
from zkd.ops.restore.remains import CONCURRENT, EPHEMERAL, LostEphemeral, Remains
from zkd.plugins.trees import CurrentTree
from zkd.storage.database import leaving_no_trace
from zkd.storage.treefile.named import node_at
from zkd.storage.treefile.reader import TreeReader
from zkd.tree.paths import is_below
from zkd.tree.stat import owner


@contextmanager
def timeline_of(server: Config) -> Iterator[ServerTimeline]:
    """Open a server's present timeline. Raises OperatorError."""
    with leaving_no_trace(), closing(present_timeline(server)) as timeline:
        yield timeline


def writes_since(
    server: Config, top: str, after: int, upto: int | None = None, without: int | None = None
) -> Iterator[TxnChange]:
    """Yield the changes of a subtree above the zxid `after`. The session `without` is skipped.
    Raises OperatorError."""
    with timeline_of(server) as timeline:
        last = timeline.committed if upto is None else upto
        found = scanning.transactions(
            timeline, top, after, last, lambda body: long_at(body, 0) != without
        )
        for writes in found:
            yield from (change for change in writes if is_below(change.path, top))


def add_ephemerals(
    remains: Remains, server: Config, top: str, past: TreeReader, present: CurrentTree
) -> None:
    """Add the past ephemerals of open sessions that another client has deleted or changed. Where
    the history does not say who did that, another client is assumed."""
    owners = {
        path: session
        for session in present.sessions()
        for path in past.ephemerals(session)
        if is_below(path, top) and not _is_intact(path, session, past, present)
    }
    blamed, undecided = set(owners), set(owners)
    with suppress(OperatorError):
        for change in writes_since(server, top, past.zxid) if owners else ():
            if change.path in undecided:
                is_own = change.header.session == owners[change.path]
                (blamed.discard if is_own else blamed.add)(change.path)
                if change.op == "delete":
                    undecided.discard(change.path)
            if not undecided:
                break
    for path in sorted(blamed):
        if (now := node_at(present, path)) is not None and owner(now.stat) == owners[path]:
            remains.kept[path] = EPHEMERAL
        else:
            remains.lost.append(LostEphemeral(path, owners[path]))


def _is_intact(path: str, session: int, past: TreeReader, present: CurrentTree) -> bool:
    now = node_at(present, path)
    return bool(now and owner(now.stat) == session and is_same_content(now, node_at(past, path)))


def add_concurrent(
    remains: Remains, paths: set[str], server: Config, past: TreeReader, present: CurrentTree
) -> None:
    """Add the znodes among `paths` that differ from the past tree. Ephemerals do not count."""
    settings = tree_settings(server)
    for path in sorted(paths):
        now, then = (lasting(node_at(tree, path), settings) for tree in (present, past))
        is_retyped = now and then and owner(now.stat) != owner(then.stat)
        if is_retyped or not is_same_content(now, then):
            remains.kept.setdefault(path, CONCURRENT)
            if now and then:
                remains.compare_acls(path, then.acl, now.acl)


def add_addresses(remains: Remains, server: Config) -> None:
    """Ask the members for the clients of the sessions that have lost ephemerals."""
    if remains.lost:
        from zkd.ops.local.sessions import sessions_at  # loads all views of a server

        with suppress(OperatorError):
            rows = sessions_at(folder_of_server(server), of_all=True).rows
            clients = {row.session: row.client or None for row in rows}
            remains.lost = [
                replace(lost, address=clients.get(hexadecimal(lost.session)))
                for lost in remains.lost
            ]
