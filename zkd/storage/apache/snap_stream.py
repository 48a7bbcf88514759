"""The tree as it follows a SNAP packet: sessions, ACLs and nodes as in a snapshot file, then a
signature. No header, no checksum, no length: where it ends is found by reading it.

Both directions hold a few nodes at a time, whatever the size of the tree.
Source: `quorum/Learner.java`, `quorum/LearnerHandler.java`, `DataTree.java` of Apache ZooKeeper;
docs/development/quorum-protocol.md 3.
"""

from __future__ import annotations

from dataclasses import dataclass

import apsw

from zkd.base.jute.codec import DEFAULT_LIMIT
from zkd.storage.apache.apache_format import (
    Readable,
    Sink,
    SummingReader,
    Writable,
    read_acls,
    read_nodes,
    read_sessions,
    write_tree,
)
from zkd.storage.apache.apache_tree import UNKNOWN_ACL, write_nodes
from zkd.storage.treefile.generation import GenerationWriter
from zkd.storage.treefile.reader import TreeReader

SIGNATURE = "BenWasHere"
_SIGNED = len(SIGNATURE).to_bytes(4, "big") + SIGNATURE.encode()


def write_stream(file: Writable, reader: TreeReader) -> int:
    """Write the tree that `reader` holds, and return the number of nodes. The receiver computes new
    checksums, so a damaged row ends the stream with RowDamaged."""
    sink = Sink(file)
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
    """Bytes of the stream."""
    rest: bytes
    """Read beyond its end."""


def read_stream(
    file: Readable, writer: GenerationWriter, *, limit: int = DEFAULT_LIMIT
) -> StreamEnd:
    """Put a stream into the next generation, which the caller finishes at the SNAP's zxid.

    `file.read` may give less than it is asked for. FormatError, with the place, for a stream that
    ends too early, makes no sense or has a string or buffer longer than `limit`; OperatorError
    from the writer. The caller abandons the writer then."""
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
