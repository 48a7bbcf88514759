"""In every role, the peer has the znodes of a batch read together."""

from __future__ import annotations

from pathlib import Path

import pytest
from member_support import Member
from peer_support import FRONT_END
from test_standalone import Server

from tests.harness import wire
from tests.unit.storage.cold_pages import ColdPages
from zkd.base.bus import messages as bus
from zkd.base.bus.txns import BODY, ZXID
from zkd.base.jute import quorum
from zkd.base.jute.protocol import Op
from zkd.base.jute.quorum import Kind
from zkd.server.peer.gathering import GATHERED_BYTES, gather
from zkd.storage.treefile.prefetch import CREDIT
from zkd.tree import lookups

PARTS = [
    (Op.SET_DATA, wire.set_data("/zookeeper", b"", -1)),
    (Op.CREATE, wire.create("/b", b"", wire.OPEN, 0)),
]
WRITES = [(Op.CREATE, wire.create("/a", b"", wire.OPEN, 0)), (Op.MULTI, wire.multi(PARTS))]
PATHS = {"/", "/a", "/b", "/zookeeper"}


@pytest.fixture(name="pages")
def _pages(monkeypatch: pytest.MonkeyPatch) -> ColdPages:
    monkeypatch.setattr("zkd.storage.treefile.reader.SLOW_S", float("inf"))
    return ColdPages(monkeypatch)


def write(member: Member) -> None:
    member.asks((5, 0, bus.NEW_SESSION, (10000, [])), *[(5, 1, *one) for one in WRITES])


def test_the_writes_of_waiting_messages_are_prefetched_together(tmp_path, pages) -> None:
    server = Server(tmp_path)
    server.begin()
    server.session(5)
    validator = server.peer.validator
    first, second = (
        bus.RequestsMessage(FRONT_END, 0, [(5, 1, Op.SET_DATA, wire.set_data(path, b"", -1))])
        for path in ("/", "/zookeeper")
    )
    waiting = [second, bus.ConnClosedMessage(FRONT_END, 9)]
    read = iter([*map(bus.encode, waiting), b""]).__next__
    assert gather(first, read, validator) == [first, *waiting]
    assert pages.present
    assert len(gather(first, lambda: bus.encode(second), validator)) < GATHERED_BYTES


def test_only_what_is_not_in_memory_is_prefetched(tmp_path: Path, pages: ColdPages) -> None:
    server = Server(tmp_path)
    server.begin()
    server.peer.validator.prefetcher.credit = 1
    server.session(5)
    for is_missing in (True, False):
        server.asks(*[(5, 2, *one) for one in WRITES])
        assert bool(pages.present) == is_missing
        pages.present.clear()
    assert server.peer.validator.prefetcher.credit == CREDIT - len(WRITES)


def test_a_leader_prefetches_for_its_learners(tmp_path: Path, pages: ColdPages) -> None:
    member = Member(tmp_path)
    member.lead()
    member.parts.validator.prefetcher.credit = 1
    member.packets(*[(Kind.REQUEST, -1, quorum.request(5, 1, *one), ()) for one in WRITES])
    assert pages.present


def test_a_learner_prefetches_for_proposals(tmp_path_factory, pages: ColdPages) -> None:
    leader, learner = (Member(tmp_path_factory.mktemp("member")) for _ in range(2))
    leader.lead()
    write(leader)
    txns = leader.stores()
    learner.learn()
    learner.parts.validator.prefetcher.credit = 1
    learner.packets(*[(Kind.PROPOSAL, txn[ZXID], txn[BODY], None) for txn in txns])
    assert pages.present
    expected = [["/", "/a"], ["/zookeeper", "/", "/b"]]
    assert [lookups.of_txn(txn[BODY]) for txn in txns] == [[], *expected]
    assert [lookups.of_request(*one) for one in WRITES] == expected


@pytest.mark.parametrize(("op", "body"), WRITES)
def test_malformed_bytes_only_yield_fewer_paths(op: int, body: bytes) -> None:
    for size in range(len(body)):
        assert set(lookups.of_request(op, body[:size])) <= PATHS
        assert set(lookups.of_txn((bytes(28) + wire.int_(op) + body)[:size])) <= PATHS
