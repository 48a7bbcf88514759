"""Transactions of clients as bytes that a test can read: kind, session, base, cxid.

`base` is the cxid with which the client's connection began: of one connection the leader must get
every request, in order, until it gets no more.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, replace

from tests.harness.trees import encode_txn
from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.protocol import Op
from zkd.config.servers import Membership


class Kind(enum.Enum):
    CREATE = b"c"
    WRITE = b"w"
    CLOSE = b"x"
    ERROR = b"e"  # refused: the session is over or has moved
    MOVED = b"m"  # SESSIONMOVED, for the connections of `front_end.py`


_OF = {kind.value: kind for kind in Kind}


@dataclass(frozen=True, slots=True)
class Body:
    kind: Kind
    session: int
    base: int
    """0: of no client's connection, as an expiry."""
    cxid: int
    timeout_ms: int = 0
    connection: int = 0
    """The number of a connection of `front_end.py`. Only the checks may read it."""


def write_body(body: Body) -> bytes:
    return b"%b %x %d %d %d %d" % (
        body.kind.value,
        body.session,
        body.base,
        body.cxid,
        body.timeout_ms,
        body.connection,
    )


def read_body(raw: bytes) -> Body | None:
    """None for what a test has proposed by hand."""
    parts = raw.split()
    if len(parts) != 6 or parts[0] not in _OF:
        return None
    return Body(_OF[parts[0]], int(parts[1], 16), *map(int, parts[2:]))


def reconfiguration(zxid: int, members: Membership) -> bytes:
    """The transaction that makes `members` the configuration, as a log has it."""
    text = replace(members, version=zxid).text().encode()
    header = txn.TxnHeader(0, 0, zxid, 0, Op.RECONFIG)
    return encode_txn(header, rec.SetDataTxn("/zookeeper/config", text, -1))
