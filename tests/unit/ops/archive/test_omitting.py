"""Segments without the values of history.omit, and the paths that the key accepts."""

from __future__ import annotations

import pytest

from tests.harness.trees import encode_txn
from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.changes import changes
from zkd.base.jute.protocol import Op
from zkd.base.omitted import MARK
from zkd.config.omission import Omission, read_paths
from zkd.ops.archive.history import ArchiveHistory
from zkd.ops.archive.omitting import is_same_transaction, without_values
from zkd.ops.archive.segment import Segment
from zkd.ops.archive.store import FolderStore
from zkd.ops.archive.timeline import put_segment, timelines

ACL = (rec.ACL(31, rec.Id("world", "anyone")),)
OMISSION = Omission(["/s"])


def body(zxid, kind, record, digest=7):
    return encode_txn(txn.TxnHeader(1, 1, zxid, 1000 + zxid, kind), record, digest)


def set_data(zxid, path, data):
    return body(zxid, Op.SET_DATA, rec.SetDataTxn(path, data, 1))


def stored(segment):
    return Segment.decode(b"".join(segment.encode()), "here")


@pytest.mark.parametrize("digest", [7, None])
@pytest.mark.parametrize(
    ("kind", "record"),
    [
        (Op.SET_DATA, rec.SetDataTxn("/s2", b"ends like a digest\0\0\0\2....", 1)),
        (Op.SET_DATA, rec.SetDataTxn("/s", b"", 1)),
        (Op.SET_DATA, rec.SetDataTxn("/s", None, 1)),
        (Op.CREATE2, rec.CreateTxn("/a/s", b"/s", ACL, True, 1)),
        (Op.SET_ACL, rec.SetACLTxn("/s", ACL, 1)),
        (Op.DELETE, rec.DeleteTxn("/s")),
        (Op.CLOSE_SESSION, None),
        (Op.CLOSE_SESSION, rec.CloseSessionTxn(("/s/a",))),
        (Op.CREATE_SESSION, rec.CreateSessionTxn(2)),
        (Op.ERROR, rec.ErrorTxn(-101)),
    ],
)
def test_other_transactions_lose_only_their_digest(kind, record, digest):
    segment = without_values(Segment.of(0, [body(1, kind, record, digest)]), OMISSION)
    assert list(stored(segment)) == [body(1, kind, record, None)]
    assert segment.encode()[0].startswith(b'{"format": 1,')


def test_a_failed_multi_is_the_same_in_the_form_of_a_diff_of_apache():
    done, failed = rec.SetDataTxn("/a", b"x", 1).encode(), rec.ErrorTxn(-101).encode()
    proposed, retyped = (
        body(1, Op.MULTI, rec.MultiTxn((rec.Txn(kind, done), rec.Txn(Op.ERROR, failed))))
        for kind in (Op.SET_DATA, Op.ERROR)
    )
    assert is_same_transaction(proposed, retyped)
    (filtered,) = stored(without_values(Segment.of(0, [retyped]), OMISSION))
    assert [one.error for one in changes(txn.decode(filtered))] == [0, -101]


def test_a_value_that_copies_the_mark_of_a_file_is_data():
    first = without_values(Segment.of(0, [set_data(1, "/s/a", b"secret")]), OMISSION)
    content = first.encode()[2]
    assert MARK not in content
    forged = content[-24:-4]
    second = Segment.of(0, [set_data(1, "/s/a", b"secret"), set_data(2, "/b", forged)])
    found = [changes(txn.decode(one))[0] for one in stored(without_values(second, OMISSION))]
    assert [(one.omitted, one.size) for one in found] == [(True, 6), (False, 20)]


def test_a_change_is_listed_once_if_only_one_timeline_omits_it(tmp_path):
    store, whole = FolderStore(tmp_path), Segment.of(0, [set_data(1, "/s", b"secret")])
    put_segment(store, "aaaaaaaa", whole)
    put_segment(store, "bbbbbbbb", without_values(whole, OMISSION))
    assert len(list(ArchiveHistory(timelines(store), "here").changes("/s"))) == 1


def test_the_root_covers_all_but_the_values_of_the_server():
    paths = ("/", "/zookeeper2", "/zookeeper", "/zookeeper/config")
    assert list(map(Omission(read_paths(" /, ")).covers, paths)) == [True, True, False, False]


@pytest.mark.parametrize(
    ("text", "wrong"),
    [
        ("/a/*", "/a/*"),
        ("/a,/{b,c}", "/{b"),
        ("secrets", "secrets"),
        ('"/a"', '"/a"'),
        ("/a /b", "/a /b"),
        ("/a;/b", "/a;/b"),
        ("/a # passwords", "/a # passwords"),
        ("/a/", "/a/"),
        ("/a/../b", "/a/../b"),
        ("/zookeeper/quota", "/zookeeper/quota"),
    ],
)
def test_a_mistake_is_refused(text, wrong):
    assert repr(wrong) in refusal_of(text)


def test_each_kind_of_mistake_has_its_own_explanation():
    kinds = [["/a/*", "/{b"], ["secrets", '"/a"'], ["/a /b", "/a;/b"], ["/a # b"], ["/a/"]]
    kinds += [["/a/../b"], ["/zookeeper/quota"]]
    said = [{refusal_of(text).replace(repr(text), "") for text in texts} for texts in kinds]
    assert len(set.union(*said)) == sum(map(len, said)) == len(kinds)


def refusal_of(text):
    with pytest.raises(ValueError, match=r"\S") as refused:
        read_paths(text)
    return str(refused.value)
