"""Converts between tree files and Apache ZooKeeper's snapshots, in files or after a SNAP packet.

Apache ZooKeeper keeps serving while it writes a snapshot, so the file is fuzzy: it has the tree at
the zxid in its name, and some later changes. Two things in it may not fit its znodes: the list of
ACLs, which was written before them, and the usage of quotas.

The stream after a SNAP packet has the sessions, ACLs and znodes of a snapshot, then SIGNATURE. It
has no header, checksum or length, so only parsing finds its end. All functions hold only a few
znodes at a time.

Sources: `DataTree.java`, `Learner.java` and `LearnerHandler.java` of Apache ZooKeeper;
docs/development/storage-formats.md 3 and quorum-protocol.md 3.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import apsw

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import DEFAULT_LIMIT
from zkd.storage.apache.snapshot_file import (
    Readable,
    SnapshotReader,
    SummingReader,
    SummingWriter,
    Writable,
    open_snapshot,
    read_acls,
    read_nodes,
    read_sessions,
    write_tree,
    zxid_of,
)
from zkd.storage.treefile.generation import GenerationWriter, NodeRow
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.schema import FRESH_NODES, split
from zkd.tree import acl as acls
from zkd.tree import quota
from zkd.tree.settings import TreeSettings

UNKNOWN_ACL: Final = acls.encode([(0, "digest", "unknown:unknown")])
"""The placeholder for an ACL that was first used while the snapshot was written, until a
transaction sets that ACL again. It grants nothing."""
GROUP_NODES: Final = 500
GROUP_BYTES: Final = 1 << 20

_USAGE: Final = f"/{quota.STATS_NODE}"
_COUNT: Final = (
    "SELECT count(*), total(length(data)) FROM node WHERE parent = ?1"
    " OR (parent > ?1 || '/' AND parent < ?1 || '0') OR (parent = ?2 AND name = ?3)"
)

SIGNATURE = "BenWasHere"
_SIGNED = len(SIGNATURE).to_bytes(4, "big") + SIGNATURE.encode()


def write_tree_file(
    snapshot: Path | None,
    folder: Path,
    settings: TreeSettings,
    *,
    log_follows: bool = True,
    more_sessions: Iterable[tuple[int, int]] = (),
    watched: Callable[[Iterable[NodeRow]], Iterable[NodeRow]] = iter,
) -> Path:
    """Convert a snapshot, or the empty tree if `snapshot` is None, to a tree file in `folder`.

    If `log_follows`, the caller applies the server's log, so the tree is at the zxid where the
    snapshot was begun, and ACLs and quotas are repaired as the module's docstring describes.
    Otherwise the znodes are copied as they are, at the zxid where the snapshot was completed.
    `more_sessions` are (session, timeout in ms). `watched` wraps the znodes, for a progress bar.
    Returns the path of the file. Raises OperatorError and apsw errors.
    """
    with GenerationWriter(folder, 0, os.urandom(16), settings) as writer:
        if snapshot is None:
            zxid = 0
            writer.nodes(FRESH_NODES)
        else:
            with open_snapshot(snapshot) as file:
                unknown_acl = UNKNOWN_ACL if log_follows else None
                reader = SnapshotReader(file, str(snapshot), unknown_acl=unknown_acl)
                if log_follows:
                    write_nodes(writer, watched(reader.nodes()))
                else:
                    writer.nodes(watched(reader.nodes()))
                writer.sessions(reader.sessions.items())
            zxid = zxid_of(snapshot.name) if log_follows else _last_zxid(reader, snapshot)
        writer.sessions(more_sessions)
        writer.finish(zxid)
    return writer.path


def _last_zxid(reader: SnapshotReader, path: Path) -> int:
    zxid = zxid_of(path.name) if reader.last_zxid is None else reader.last_zxid
    if zxid < 0:
        raise OperatorError(
            "its zxid is neither in the file nor in its name",
            str(path),
            "give the file its original name, snapshot.ZXID",
        )
    return zxid


def write_nodes(writer: GenerationWriter, nodes: Iterable[NodeRow]) -> int:
    """Write the znodes, with the usage of each quota counted from them; returns their number.

    Raises OperatorError if a path occurs twice.
    """
    usages: list[tuple[str, str, bytes, bytes | None]] = []

    def others() -> Iterator[NodeRow]:
        for node in nodes:
            path, _, raw, acl = node
            subtree = path.endswith(_USAGE) and quota.subtree_of(path.removesuffix(_USAGE))
            if subtree:
                usages.append((subtree, path, raw, acl))
            else:
                yield node

    count = sum(writer.nodes(group) for group in _groups(others()))
    for subtree, path, raw, acl in usages:
        row: Any = writer.db.execute(_COUNT, (subtree, *split(subtree))).fetchone()
        writer.nodes([(path, quota.render({"count": row[0], "bytes": int(row[1])}), raw, acl)])
    return count + len(usages)


def _groups(nodes: Iterator[NodeRow]) -> Iterator[list[NodeRow]]:
    """Yield the znodes in groups that end at GROUP_NODES znodes or GROUP_BYTES of data."""
    group: list[NodeRow] = []
    size = 0
    for node in nodes:
        group.append(node)
        size += len(node[1] or b"")
        if len(group) >= GROUP_NODES or size >= GROUP_BYTES:
            yield group
            group, size = [], 0
    if group:
        yield group


def write_stream(file: Writable, reader: TreeReader) -> int:
    """Write the tree that `reader` holds, and return the number of nodes. The receiver computes new
    checksums, so a damaged row ends the stream with RowDamaged."""
    sink = SummingWriter(file)
    count = write_tree(
        sink, reader.nodes(), sessions=reader.sessions(), acl_lists=reader.acl_lists()
    )
    sink.put(_SIGNED)
    sink.flush()
    return count


@dataclass(frozen=True)
class StreamEnd:
    """The result of reading a stream."""

    nodes: int
    size: int
    """The length of the stream in bytes."""
    rest: bytes
    """The bytes that were read beyond the end of the stream."""


def read_stream(
    file: Readable, writer: GenerationWriter, *, limit: int = DEFAULT_LIMIT
) -> StreamEnd:
    """Read a SNAP stream into a new generation, which the caller then finishes at the SNAP's zxid.

    Raises FormatError if the stream is truncated, is malformed, or has a string or buffer longer
    than `limit`, and OperatorError for a duplicate path. The caller must then abandon the writer.
    """
    advice = f"this server accepts {limit} bytes; set jute.maxbuffer as on the other servers"
    source = SummingReader(file, "the snapshot from the leader", limit, advice)
    try:
        writer.sessions(read_sessions(source))
    except apsw.ConstraintError as e:
        raise source.error("a session occurs twice") from e
    lists = read_acls(source)
    nodes = write_nodes(writer, read_nodes(source, lists, UNKNOWN_ACL))
    if source.text() != SIGNATURE:
        raise source.error("the signature at the end of the snapshot is wrong")
    return StreamEnd(nodes, source.offset, source.rest())
