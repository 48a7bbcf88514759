"""Transactions as Apache ZooKeeper 3.9.5 wrote them: decoded, encoded, and read as changes."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from tests.harness.trees import TXN_DIGEST, encode_txn
from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.changes import changes, refusal
from zkd.base.jute.codec import Malformed, Reader, int_
from zkd.base.jute.names import OP_LABELS, OP_NAMES, UNKNOWN_NAME, op_name
from zkd.base.jute.protocol import Err, Op

VECTORS = Path(__file__).parents[3] / "vectors" / "txns.json"


def signed(text: str) -> int:
    value = int(text, 16)
    return value - (1 << 64) if value >> 63 else value


def as_vector(record: rec.Record | None) -> Any:
    """A record in the vectors' way."""
    if record is None:
        return None
    found: dict[str, Any] = {}
    for name in record.names:
        value = getattr(record, name)
        if isinstance(value, bytes):
            value = value.hex()
        elif name == "acl" and value is not None:
            value = [[one.perms, one.id.scheme, one.id.id] for one in value]
        elif name == "txns":
            value = [
                {
                    "type": one.type,
                    "data": one.data.hex(),
                    "decoded": as_vector(txn.decode_record(one.type, Reader(one.data))),
                }
                for one in value
            ]
        elif isinstance(value, tuple):
            value = list(value)
        found[name] = value
    return found


@pytest.mark.parametrize(
    "vector", json.loads(VECTORS.read_text()), ids=lambda one: one["name"].replace(" ", "-")
)
def test_recorded_transactions(vector: dict[str, Any]) -> None:
    entry = bytes.fromhex(vector["entryHex"])
    expected = vector["decoded"]
    decoded = txn.decode(entry)
    header = expected["header"]
    assert decoded.header == txn.TxnHeader(
        signed(header["clientId"]),
        header["cxid"],
        int(header["zxid"], 16),
        header["time"],
        header["type"],
    )
    assert as_vector(decoded.record) == expected["txn"]
    digest = expected.get("digest")
    assert decoded.digest == (None if digest is None else int(digest["treeDigest"], 16))
    assert encode_txn(decoded.header, decoded.record, decoded.digest) == entry


HEADER = txn.TxnHeader(5, 1, 2, 3, Op.CLOSE_SESSION)


@pytest.mark.parametrize(
    ("tail", "record", "digest"),
    [
        (b"", None, None),
        (TXN_DIGEST.pack(2, 1 << 63), None, 1 << 63),
        (int_(0), rec.CloseSessionTxn(()), None),
        (int_(0) + TXN_DIGEST.pack(2, 9), rec.CloseSessionTxn(()), 9),
        (int_(1) + int_(4) + b"/abc", rec.CloseSessionTxn(("/abc",)), None),
        (int_(1) + int_(4) + b"/abc" + TXN_DIGEST.pack(2, 9), rec.CloseSessionTxn(("/abc",)), 9),
    ],
)
def test_forms_of_closesession(tail: bytes, record: rec.Record | None, digest: int | None) -> None:
    assert txn.decode(HEADER.encode() + tail) == txn.DecodedTxn(HEADER, record, digest)


def test_an_old_create_gets_the_counter_of_minus_one() -> None:
    header = txn.TxnHeader(5, 1, 2, 3, Op.CREATE)
    body = encode_txn(header, rec.CreateTxnV0("/a", None, rec.WORLD_ALL, True))
    assert txn.decode(body).record == rec.CreateTxn("/a", None, rec.WORLD_ALL, True, -1)


@pytest.mark.parametrize("kind", [Op.CHECK, Op.GET_DATA, 99])
def test_types_that_no_log_has(kind: int) -> None:
    body = txn.TxnHeader(5, 1, 2, 3, kind).encode() + rec.CheckVersionTxn("/", 1).encode()
    with pytest.raises(Malformed):
        txn.decode(body)


def test_a_digest_of_another_version_is_none() -> None:
    body = encode_txn(txn.TxnHeader(5, 1, 2, 3, Op.DELETE), rec.DeleteTxn("/a"))
    assert txn.decode(body + TXN_DIGEST.pack(1, 5)).digest is None


def read(kind, record, session=-5, cxid=1):
    return changes(txn.decode(encode_txn(txn.TxnHeader(session, cxid, 9, 1000, kind), record)))


def multi(*parts):
    return rec.MultiTxn(tuple(rec.Txn(kind, record.encode()) for kind, record in parts))


def test_a_multi_gives_its_parts() -> None:
    found = read(
        Op.MULTI,
        multi(
            (Op.CREATE2, rec.CreateTxn("/a", None, rec.WORLD_ALL, True, 3)),
            (Op.SET_DATA, rec.SetDataTxn("/a", b"xy", 1)),
            (Op.CHECK, rec.CheckVersionTxn("/a", 1)),
            (Op.DELETE, rec.DeleteTxn("/a")),
        ),
    )
    assert [(one.op, one.version, one.size, one.ephemeral) for one in found] == [
        ("create", 0, 0, True),
        ("setData", 1, 2, False),
        ("check", 1, None, False),
        ("delete", None, None, False),
    ]
    assert {(one.path, one.cause, one.session) for one in found} == {("/a", "multi", 2**64 - 5)}
    assert refusal(found) == 0


def test_a_multi_is_refused_with_the_error_of_the_part_that_failed() -> None:
    errors = [(Op.ERROR, rec.ErrorTxn(code)) for code in (0, Err.RUNTIME_INCONSISTENCY, -101)]
    assert refusal(read(Op.MULTI, multi(*errors))) == Err.NO_NODE


def test_a_part_that_apache_has_retyped_as_an_error_is_no_refusal() -> None:
    found = read(Op.MULTI, multi((Op.ERROR, rec.DeleteTxn("/a")), (Op.ERROR, rec.ErrorTxn(-101))))
    assert [one.error for one in found] == [0, Err.NO_NODE]
    assert refusal(found) == Err.NO_NODE


@pytest.mark.parametrize("kind", [Op.MULTI, Op.GET_DATA, 999])
def test_a_part_of_an_impossible_type_is_malformed(kind: int) -> None:
    with pytest.raises(Malformed):
        read(Op.MULTI, multi((kind, rec.DeleteTxn("/a"))))


def test_the_end_of_a_session_deletes_its_ephemerals_first() -> None:
    found = read(Op.CLOSE_SESSION, rec.CloseSessionTxn(("/a", "/b")), cxid=0)
    assert [(one.op, one.path) for one in found] == [
        ("delete", "/a"),
        ("delete", "/b"),
        ("closeSession", ""),
    ]
    assert all(one.by_server and one.cause == "session expired" for one in found)


def test_every_spelling_leads_to_the_name() -> None:
    for op, name in OP_NAMES.items():
        assert op_name(name) == op_name(name.upper()) == name
        assert op_name(OP_LABELS.get(op, name).lower()) == name
    assert op_name("set_acl") == op_name("setACL") == "setAcl"
    assert op_name("createTTL") == "create"
    assert op_name("NA") == op_name("") == UNKNOWN_NAME
