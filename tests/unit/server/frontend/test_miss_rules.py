"""A connection whose read needs the disk waits alone, and keeps its order."""

from __future__ import annotations

import pytest
from one_process import InOneProcess
from test_request_model import World

from tests.harness import wire
from tests.unit.storage.cold_pages import ColdPages
from zkd.base.jute.protocol import Err, Op
from zkd.server.frontend.connections import states
from zkd.server.frontend.reading import misses, reads
from zkd.storage import database
from zkd.storage.treefile.prefetch import CREDIT

OLD = b"o" * 3000
ROOT = Op.GET_DATA, wire.watched("/")


def get(number: int) -> tuple[int, bytes]:
    return Op.GET_DATA, wire.watched(f"/{number}")


@pytest.fixture(name="pages")
def _pages(front: InOneProcess, monkeypatch: pytest.MonkeyPatch) -> ColdPages:
    """The znodes /0 to /39 are only on disk, each on a page of its own. The root is cached."""
    peer, replica = front.peer, front.frontend.replica
    peer.prepare([(0, n, Op.CREATE, wire.create(f"/{n}", OLD, wire.OPEN, 0)) for n in range(40)])
    peer.store(flush=True)
    peer.begin_again()
    peer.tree.refresh()
    database.checkpoint(peer.engine.tree.db)
    front.client().ask(*ROOT)
    monkeypatch.setattr(misses, "PATIENCE_S", 1000.0)
    monkeypatch.setattr("zkd.storage.treefile.reader.SLOW_S", float("inf"))
    pages = ColdPages(monkeypatch)
    replica.prefetcher.fetch_all(["/"])
    return pages


def finish(front: InOneProcess, pages: ColdPages) -> None:
    front.until(lambda: pages.deliver() or all(c.state != states.HELD for c in front.clients))
    front.iterate()


@pytest.mark.parametrize("op", [Op.GET_DATA, Op.EXISTS, Op.GET_ACL, Op.GET_CHILDREN])
def test_others_are_served_while_a_read_waits_for_the_disk(front, pages, op):
    client, other = front.client(), front.client()
    client.request(op, wire.watched("/5"))
    assert other.ask(*ROOT)[0] == other.ask(Op.EXISTS, wire.watched("/", 1))[0] == 0
    assert not client.replies()
    finish(front, pages)
    assert client.codes() == [(1, 0)]


def test_the_misses_of_all_connections_are_fetched_together(front, pages):
    front.client().batch(get(5), get(6))
    front.client().batch((Op.MULTI_READ, wire.multi([get(7), get(8)])))
    assert len(pages.asked) == 4


def test_the_lookups_of_a_read_are_its_first_paths():
    empty, root = (Op.EXISTS, wire.watched("")), (Op.EXISTS, "/")
    multi = wire.multi([get(1), empty, get(2)])
    assert reads.lookups(wire.int_(Op.EXISTS) + empty[1], 2) == [root]
    assert reads.lookups(wire.int_(Op.MULTI_READ) + multi, 2) == [(Op.GET_DATA, "/1"), root]
    assert reads.lookups(wire.int_(Op.MULTI) + multi, 2) == []


def test_each_request_is_examined_once(front, pages, clock, monkeypatch):
    monkeypatch.setattr(misses, "AHEAD", 2)
    client, prefetcher = front.client(), front.frontend.replica.prefetcher
    prefetcher.credit = 6
    client.batch(*[ROOT] * 5)
    assert (len(client.replies()), prefetcher.credit) == (5, 1)
    client.batch(ROOT, ROOT, get(5))
    assert client.xids() == [6, 7]
    finish(front, pages)
    prefetcher.credit = 0
    client.batch(get(6), get(7))
    assert client.xids() == [8, 9, 10]


def test_a_connection_keeps_its_order(front, pages):
    client = front.client()
    client.batch(*map(get, range(40)), (Op.SET_DATA, wire.set_data("/39", b"new", -1)))
    client.batch(get(39), (Op.GET_DATA, b"\0"))
    assert not front.peer.requests()
    finish(front, pages)
    front.peer.work()
    front.until(lambda: not client.connection.pending)
    replies = client.replies()
    assert [reply[0] for reply in replies] == list(range(1, 44))
    assert replies[39][3].startswith(wire.buffer(OLD))
    assert replies[41][3].startswith(wire.buffer(b"new"))
    assert replies[42][2] == Err.MARSHALLING_ERROR


def test_a_read_sees_what_was_written_while_it_waited(front, pages):
    client = front.client()
    client.request(*get(5))
    assert front.client().ask(Op.DELETE, wire.versioned("/5", -1))[0] == 0
    finish(front, pages)
    assert client.codes() == [(1, Err.NO_NODE)]


def test_connections_beyond_the_bound_wait_for_their_turn(front, pages, monkeypatch):
    monkeypatch.setattr(misses, "FETCHES_MAX", 2)
    clients = [front.client() for _ in range(6)]
    for number, client in enumerate(clients, 4):
        client.request(*get(number))
    assert len(pages.asked) == 2
    assert front.client().ask(*ROOT)[0] == 0
    for client in (clients.pop(0), clients.pop(2)):
        client.connection.close("gone")
    finish(front, pages)
    assert [client.codes() for client in clients] == [[(1, 0)]] * 4


def test_a_long_pipeline_does_not_keep_the_room_for_fetches(front, pages, clock, monkeypatch):
    monkeypatch.setattr(misses, "FETCHES_MAX", 1)
    monkeypatch.setattr(misses, "AHEAD", 1)
    busy, other = front.client(), front.client()
    busy.batch(*map(get, range(10, 30)))
    other.batch(get(5))
    front.until(lambda: pages.deliver() or other.replies())
    assert busy.xids() == [1]


@pytest.mark.parametrize("data", [b"", b"x"])
def test_a_sampled_read_that_is_not_cached_is_one_miss(front, data):
    peer, replica = front.peer, front.frontend.replica
    peer.prepare([(0, 1, Op.CREATE, wire.create("/5", data, wire.OPEN, 0))])
    peer.store(flush=True)
    peer.begin_again()
    replica.cache.admits = lambda size: False
    assert front.client().ask(*get(5))[0] == 0
    assert front.frontend.reporters.request_metrics._sampled == ("/5", 70 + len(data))
    assert (replica.view.misses, replica.cache.bytes) == (1, 0)


def test_a_read_is_answered_although_its_page_never_arrives(front, pages, monkeypatch):
    monkeypatch.setattr(misses, "PATIENCE_S", 0.0)
    client = front.client()
    client.batch(get(5))
    assert client.state == states.HELD
    front.until(lambda: client.codes() == [(1, 0)])


def test_no_read_is_answered_after_the_grant_has_lapsed(front, pages, monkeypatch):
    monkeypatch.setattr("zkd.server.frontend.process.GRANT_WAIT_S", 0.0)
    client = front.client()
    client.request(*get(5))
    front.frontend.grant.deadline = 1.0
    finish(front, pages)
    assert (client.state, client.replies()) == (states.CLOSED, [])


def test_prefetching_follows_the_tree_file(front, pages):
    front.frontend.commits.read_newest_tree()
    front.client().batch(get(5))
    assert len(pages.asked) == 1


def test_the_replica_advances_only_to_a_tree_file_that_it_has_reached(front):
    assert front.frontend.replica.advance()
    front.peer.prepare([(0, 1, Op.CREATE, wire.create("/a", b"", wire.OPEN, 0))])
    front.peer.store(flush=True)
    assert not front.frontend.replica.advance()


def test_prefetching_ends_when_the_disk_is_no_longer_needed(front, pages):
    client = front.client()
    client.batch(*[ROOT] * CREDIT)
    finish(front, pages)
    client.replies()
    assert client.ask(*get(5))[0] == 0
    assert not pages.asked


def test_replies_and_events_are_those_of_the_model_if_reads_wait(begin, monkeypatch):
    world = World(begin(frontends="2"), seed=3)
    replica, chance = world.front.frontend.replica, world.chance
    monkeypatch.setattr(reads, "SLICE_NAMES", 1)
    for name, value in {"AHEAD": 2, "FETCHES_MAX": 3, "POLL_S": 0, "TURN_S": 0.01}.items():
        monkeypatch.setattr(misses, name, value)
    replica.prefetcher.credit = 1 << 30
    replica.prefetcher.advance = lambda fetch: chance.random() < 0.4
    replica.view.is_in_memory = lambda path, with_names: False
    world.run(200)
    for user in world.everyone:
        world.verify(user)
