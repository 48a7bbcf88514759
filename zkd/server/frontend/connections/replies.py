"""The encoding of replies and watch events (docs/development/client-protocol.md 4 to 8 and 12)."""

from __future__ import annotations

from struct import Struct
from typing import Final

from librt.strings import BytesWriter, write_i32_be, write_i64_be

from zkd.base.bus.messages import Txn
from zkd.base.bus.txns import EFFECTS, ERR, RESULTS, ZXID
from zkd.base.jute.codec import int_, utf8
from zkd.base.jute.names import OP_LABELS
from zkd.base.jute.protocol import Op
from zkd.tree.clickhouse import requests as clickhouse
from zkd.tree.clickhouse.codes import known_code
from zkd.tree.effects import CHANGED, CREATED, DATA, KIND, NEW_STAT, PATH, Effect
from zkd.tree.settings import TreeSettings
from zkd.tree.stat import client_stat

_CONNECT: Final = Struct(">iiiqi")
_EVENT: Final = Struct(">iiqiiii")
_MULTI: Final = Struct(">i?i")
MULTI_END: Final = _MULTI.pack(-1, True, -1)
NULL: Final = b"\xff\xff\xff\xff"
SYNC_CONNECTED: Final = 3
CREATES_WITH_STAT: Final = frozenset({Op.CREATE2, Op.CREATE_CONTAINER, Op.CREATE_TTL})
LAST_OPERATIONS: Final[dict[int, str]] = OP_LABELS | {
    Op.CREATE2: "CREA", Op.CREATE_TTL: "CREA", Op.CREATE_CONTAINER: "CREA",
}  # fmt: skip
"""The names of operations in `cons`, as in Apache ZooKeeper's FinalRequestProcessor.java."""


def write_header(out: BytesWriter, size: int, xid: int, zxid: int, err: int) -> None:
    """Write the length and the ReplyHeader of a reply whose body has `size` bytes."""
    write_i32_be(out, 16 + size)
    write_i32_be(out, xid)
    write_i64_be(out, zxid)
    write_i32_be(out, err)


def header(size: int, xid: int, zxid: int, err: int) -> bytes:
    """Return the length and the ReplyHeader of a reply whose body has `size` bytes."""
    out = BytesWriter()
    write_header(out, size, xid, zxid, err)
    return out.getvalue()


def connect_response(
    timeout_ms: int, session: int, password: bytes, with_read_only: bool, read_only: bool = False
) -> bytes:
    """Return a framed ConnectResponse. It has the field readOnly only if `with_read_only`."""
    body = _CONNECT.pack(37 if with_read_only else 36, 0, timeout_ms, session, 16) + password
    return body + bytes((read_only,)) if with_read_only else body


def string(text: str) -> bytes:
    """Encode a jute ustring."""
    raw = utf8(text)
    return int_(len(raw)) + raw


def strings(texts: list[str]) -> bytes:
    """Encode a jute vector of ustrings."""
    out = BytesWriter()
    write_i32_be(out, len(texts))
    for text in texts:
        raw = text.encode("utf-8")
        write_i32_be(out, len(raw))
        out.write(raw)
    return out.getvalue()


def buffer(data: bytes | None) -> bytes:
    """Encode a jute buffer; None becomes null."""
    return NULL if data is None else int_(len(data)) + data


def data_reply(data: bytes | None, stat: bytes) -> bytes:
    """Return the body of a reply to getData."""
    return NULL + stat if data is None else b"".join((int_(len(data)), data, stat))


def event(kind: int, path: str, zxid: int) -> bytes:
    """Return a framed watch notification, which has the xid -1."""
    raw = utf8(path)
    return _EVENT.pack(28 + len(raw), -1, zxid, 0, kind, SYNC_CONNECTED, len(raw)) + raw


def of_write(
    op: int, xid: int, txn: Txn, settings: TreeSettings, is_clickhouse: bool = False
) -> bytes:
    """Return the framed reply to a write whose transaction has been applied."""
    zxid: int = txn[ZXID]
    err: int = txn[ERR]
    effects: list[Effect] = txn[EFFECTS]
    results = txn[RESULTS]
    if results is not None and op == Op.MULTI:
        body = _multi(_known(results) if is_clickhouse else results, effects, settings)
    elif err:
        return header(0, xid, zxid, known_code(err) if is_clickhouse else err)
    elif op == Op.SET_DATA or op == Op.SET_ACL:
        body = client_stat(effects[0][NEW_STAT], settings)
    elif op == Op.CREATE:
        body = string(effects[0][PATH])
    elif op in CREATES_WITH_STAT:
        body = string(effects[0][PATH]) + client_stat(effects[0][NEW_STAT], settings)
    elif op == Op.RECONFIG:
        body = data_reply(effects[0][DATA], client_stat(effects[0][NEW_STAT], settings))
    else:
        body = b""
    out = BytesWriter()
    write_header(out, len(body), xid, zxid, 0)
    out.write(body)
    return out.getvalue()


def of_extended(
    request: bytes, xid: int, txn: Txn, settings: TreeSettings, is_clickhouse: bool = False
) -> bytes:
    """Return the framed reply to ClickHouse Keeper's writes, which went as the multi `request`."""
    results, effects = clickhouse.outcome(request, txn[RESULTS], txn[EFFECTS])
    if is_clickhouse:
        results = _known(results)
    body, err = _multi(results, effects, settings), 0
    if clickhouse.asked(request) != Op.MULTI:  # the client has sent the only part alone
        err = min([0, *results])
        body = b"" if err else body[_MULTI.size : -_MULTI.size]
    return header(len(body), xid, txn[ZXID], err) + body


def _known(results: list[int]) -> list[int]:
    """Return the results of a multi with only the error codes that ClickHouse knows."""
    return results if results and results[0] > 0 else [known_code(code) for code in results]


def _multi(results: list[int], effects: list[Effect], settings: TreeSettings) -> bytes:
    """Encode a MultiResponse. `results` has each operation's opcode, or its error code if the multi
    failed. Paths and stats come from the transaction's `effects`."""
    out = BytesWriter()
    at = 0
    for result in results:
        done = result > 0
        write_i32_be(out, result if done else Op.ERROR)
        out.append(0)
        write_i32_be(out, 0 if done else result)
        if not done:
            write_i32_be(out, result)
        elif result not in (Op.DELETE, Op.CHECK, Op.CHECK_NOT_EXISTS, Op.REMOVE_RECURSIVE):
            effect = effects[at]
            while effect[KIND] != CREATED and effect[KIND] != CHANGED:
                at += 1
                effect = effects[at]
            at += 1
            if result != Op.SET_DATA:
                raw = utf8(effect[PATH])
                write_i32_be(out, len(raw))
                out.write(raw)
            if result != Op.CREATE and result != Op.CREATE_IF_NOT_EXISTS:
                out.write(client_stat(effect[NEW_STAT], settings))
    out.write(MULTI_END)
    return out.getvalue()
