"""Converts between tree files and Apache ZooKeeper's snapshots, in files or after a SNAP packet.

Such a snapshot is fuzzy: it has the tree at the zxid in its name, and some later changes. Its list
of ACLs and its quota usage may therefore disagree with its znodes. The stream after a SNAP packet
has no header, checksum or length, so only parsing finds its end, which is SIGNATURE.

Sources: `DataTree.java`, `Learner.java` and `LearnerHandler.java` of Apache ZooKeeper.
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
from zkd.storage.apache import snapshot_file
from zkd.storage.treefile.generation import GenerationWriter, NodeRow
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.schema import FRESH_NODES, split
from zkd.tree import acl as acls
from zkd.tree import quota
from zkd.tree.settings import TreeSettings

UNKNOWN_ACL: Final = acls.encode([(0, "digest", "unknown:unknown")])
"""The ACL, granting nothing, of a znode whose real ACL is missing from a fuzzy snapshot's list.
Replaying the log sets the real ACL again."""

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
    """Convert an Apache ZooKeeper snapshot (None: the empty tree) to a tree file in `folder`.

    `log_follows` means that the caller will replay the log: the tree gets the zxid at which the
    snapshot began, missing ACLs get a placeholder, and quota usage is recounted. Otherwise the tree
    gets the zxid at which the snapshot ended. `more_sessions` are (session, timeout in ms) to add.
    `watched` wraps the znodes, for a progress bar. Raises OperatorError and apsw errors.
    """
    with GenerationWriter(folder, 0, os.urandom(16), settings) as writer:
        if snapshot is None:
            zxid = 0
            writer.nodes(FRESH_NODES)
        else:
            with snapshot_file.open_snapshot(snapshot) as file:
                unknown_acl = UNKNOWN_ACL if log_follows else None
                reader = snapshot_file.SnapshotReader(file, str(snapshot), unknown_acl=unknown_acl)
                if log_follows:
                    write_nodes(writer, watched(reader.nodes()))
                else:
                    writer.nodes(watched(reader.nodes()))
                writer.sessions(reader.sessions.items())
            zxid = (
                snapshot_file.zxid_of(snapshot.name)
                if log_follows
                else _last_zxid(reader, snapshot)
            )
        writer.sessions(more_sessions)
        writer.finish(zxid)
    return writer.path


def _last_zxid(reader: snapshot_file.SnapshotReader, path: Path) -> int:
    zxid = snapshot_file.zxid_of(path.name) if reader.last_zxid is None else reader.last_zxid
    if zxid < 0:
        raise OperatorError(
            "its zxid is neither in the file nor in its name",
            str(path),
            "give the file its original name, snapshot.ZXID",
        )
    return zxid


def write_nodes(writer: GenerationWriter, nodes: Iterable[NodeRow]) -> int:
    """Write the znodes to a new tree file, recounting the usage of each quota, and return their
    number. Raises OperatorError if a path occurs twice."""
    usages: list[tuple[str, str, bytes, bytes | None]] = []

    def others() -> Iterator[NodeRow]:
        for node in nodes:
            path, _, raw, acl = node
            subtree = path.endswith(_USAGE) and quota.subtree_of(path.removesuffix(_USAGE))
            if subtree:
                usages.append((subtree, path, raw, acl))
            else:
                yield node

    count = writer.nodes(others())
    for subtree, path, raw, acl in usages:
        row: Any = writer.db.execute(_COUNT, (subtree, *split(subtree))).fetchone()
        writer.nodes([(path, quota.render({"count": row[0], "bytes": int(row[1])}), raw, acl)])
    return count + len(usages)


def write_stream(file: snapshot_file.Writable, reader: TreeReader) -> int:
    """Write the tree as the stream that follows a SNAP packet, and return the number of znodes. A
    damaged row raises RowDamaged, because the receiver would give it a valid checksum."""
    sink = snapshot_file.SummingWriter(file)
    count = snapshot_file.write_tree(
        sink, reader.nodes(), sessions=reader.sessions(), acl_lists=reader.acl_lists()
    )
    sink.put(_SIGNED)
    sink.flush()
    return count


@dataclass(frozen=True)
class StreamEnd:
    """The result of reading the snapshot that follows a leader's SNAP packet."""

    nodes: int
    size: int
    """The length of the stream in bytes."""
    rest: bytes
    """The bytes that were read beyond the end of the stream."""


def read_stream(
    file: snapshot_file.Readable, writer: GenerationWriter, *, limit: int = DEFAULT_LIMIT
) -> StreamEnd:
    """Read the snapshot that follows a SNAP packet into `writer`, which the caller then finishes,
    or abandons on an error. Raises FormatError for a malformed stream or a field longer than
    `limit` bytes, and OperatorError for a duplicate path."""
    advice = f"this server accepts {limit} bytes; set jute.maxbuffer as on the other servers"
    source = snapshot_file.SummingReader(file, "the snapshot from the leader", limit, advice)
    try:
        writer.sessions(snapshot_file.read_sessions(source))
    except apsw.ConstraintError as e:
        raise source.error("a session occurs twice") from e
    lists = snapshot_file.read_acls(source)
    nodes = write_nodes(writer, snapshot_file.read_nodes(source, lists, UNKNOWN_ACL))
    if source.text() != SIGNATURE:
        raise source.error("the signature at the end of the snapshot is wrong")
    return StreamEnd(nodes, source.offset, source.rest())
