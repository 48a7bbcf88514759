"""A transaction as changes, and the names of operations."""

from __future__ import annotations

import pytest

from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.changes import changes, refusal
from zkd.base.jute.codec import Malformed
from zkd.base.jute.names import OP_LABELS, OP_NAMES, UNKNOWN_NAME, op_name
from zkd.base.jute.protocol import Err, Op


def read(kind, record, session=-5, cxid=1):
    return changes(txn.decode(txn.encode(txn.TxnHeader(session, cxid, 9, 1000, kind), record)))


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
