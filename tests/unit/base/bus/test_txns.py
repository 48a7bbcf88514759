"""Transactions on their way between the processes of a server, without what is in them twice."""

from __future__ import annotations

import marshal
from typing import Any

from zkd.base.bus.txns import BODY, are_large, with_data, without_bodies, without_data
from zkd.tree.effects import ACL, CHANGED, CREATED, DELETED, SESSION, STAT

STATS = bytes(68)
VALUE = bytes(range(256)) * 40
HEAD = bytes(32)


def record(path: str, data: bytes) -> bytes:
    raw = path.encode()
    return len(raw).to_bytes(4, "big") + raw + len(data).to_bytes(4, "big") + data


def txn(body: bytes, *effects: Any) -> tuple[Any, ...]:
    return (1, 2, 3, 4, 0, body, list(effects), None)


def test_storage_gets_a_large_value_once() -> None:
    body = HEAD + record("/a/ü", VALUE) + bytes(16)
    batch = [txn(body, (CHANGED, "/a/ü", STATS, VALUE)), txn(body, (STAT, "/a", STATS))]
    sent = without_data(batch)
    assert len(marshal.dumps(sent, 2)) < len(marshal.dumps(batch, 2)) - 0.9 * len(VALUE)
    assert with_data(sent) == batch


def test_what_is_not_where_most_bodies_have_it_is_sent_as_it_is() -> None:
    multi = HEAD + bytes(9) + record("/a", VALUE) + record("/b", VALUE)
    effects: list[Any] = [
        (CREATED, "/a", STATS, VALUE, None),
        (CREATED, "/b", STATS, None, b"acl"),
        (CHANGED, "/b", STATS, b""),
        (ACL, "/b", STATS, b"acl" * 400),
        (DELETED, "/c", 0),
        (SESSION, 7, 4000),
    ]
    batch = [txn(multi, *effects), txn(b"", *effects), txn(HEAD + record("/b", b""), *effects)]
    assert with_data(without_data(batch)) == batch


def test_front_ends_get_only_the_header_of_a_body() -> None:
    batch = [txn(HEAD + record("/a", VALUE), (CHANGED, "/a", STATS, VALUE))]
    (sent,) = without_bodies(batch)
    assert sent == (*batch[0][:BODY], HEAD, *batch[0][BODY + 1 :])


def test_only_large_transactions_are_worth_it() -> None:
    small = [txn(HEAD + record("/a", bytes(100)), (CHANGED, "/a", STATS, bytes(100)))]
    assert not are_large(small * 32)
    assert are_large([txn(HEAD + record("/a", VALUE))] * 2)
