"""The quick way to decode a transaction for observers gives what the records give."""

from __future__ import annotations

from itertools import product

import pytest

from tests.harness.trees import encode_txn
from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.codec import Malformed
from zkd.base.jute.protocol import Op
from zkd.server.admin.commits import decode, decode_records

NAMED = (*rec.WORLD_ALL, rec.ACL(1, rec.Id("ip", "10.0.0.1")))


def bodies() -> list[bytes]:
    records = [(Op.CREATE_SESSION, rec.CreateSessionTxn(4000)), (Op.ERROR, rec.ErrorTxn(-101))]
    for path, data in product(("/a", "/é/b"), (None, b"", b"\0\xff" * 9)):
        records += [(Op.SET_DATA, rec.SetDataTxn(path, data, 7)), (Op.DELETE, rec.DeleteTxn(path))]
        for kind, acl, own in product((Op.CREATE, Op.CREATE2), (rec.WORLD_ALL, NAMED), (0, 1)):
            records.append((kind, rec.CreateTxn(path, data, acl, bool(own), 3)))
    return [encode_txn(txn.TxnHeader(-5, 2, 9, 1000, kind), record) for kind, record in records]


def test_both_ways_give_the_same_commit() -> None:
    for body in bodies():
        for whole in (body, body + (2).to_bytes(4) + bytes(8)):
            assert decode(9, whole) == decode_records(9, whole)


def test_both_ways_refuse_a_record_that_is_cut() -> None:
    for body in bodies():
        for cut in (body[:end] for end in range(len(body))):
            try:
                wanted = decode_records(9, cut)
            except Malformed:
                with pytest.raises(Malformed):
                    decode(9, cut)
            else:
                assert decode(9, cut) == wanted
