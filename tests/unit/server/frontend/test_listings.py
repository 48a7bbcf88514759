"""Listings that are built once and then edited: against a model, and by the work that they take."""

from __future__ import annotations

import random
import tracemalloc
from collections.abc import Callable, Iterable
from itertools import pairwise
from typing import Any

import pytest
from one_process import Client, InOneProcess

from tests.harness import wire
from tests.integration.clickhouse import keeper
from zkd.base.jute.protocol import Err, Op
from zkd.server.frontend.connections import states
from zkd.server.frontend.reading.reads import SLICE_NAMES, STREAMED_REQUEST
from zkd.server.frontend.replica.listings import FEW_CHANGES, Listings
from zkd.server.frontend.replica.sorted_names import CHUNK_NAMES, SortedNames
from zkd.storage.errors import RowDamaged

Begin = Callable[..., InOneProcess]
Request = tuple[int, bytes]
SECRET = ((31, "digest", "ann:hash"), (30, "world", "anyone"))
"""Anyone may do everything but read."""
BEGINNINGS = ("", "a", "a-", "é", "日本", "\uffee", "z" * 300)
LARGE = 3 * SLICE_NAMES
ELSEWHERE = 1 << 40
"""The number of a connection that the front-end does not have."""


def create(path: str, flags: int = 0) -> Request:
    return Op.CREATE, wire.create(path, b"", wire.OPEN, flags)


def delete(path: str) -> Request:
    return Op.DELETE, wire.versioned(path, -1)


def listing(path: str) -> Request:
    return Op.GET_CHILDREN, wire.watched(path)


def multi_read(*parts: Request) -> Request:
    return Op.MULTI_READ, wire.multi(parts)


def result(op: int, body: bytes) -> bytes:
    """The result of a successful read in a multiRead."""
    return wire.int_(op) + b"\0" + wire.int_(0) + body


def commit(front: InOneProcess, *requests: Request, session: int = 1) -> None:
    """Apply transactions, while the event loop stands still."""
    front.peer.callers[ELSEWHERE] = session, ()
    front.peer.work([(ELSEWHERE, 0, *request) for request in requests])


def multi(parts: Iterable[Request]) -> Request:
    return Op.MULTI, wire.multi(list(parts))


def flush(front: InOneProcess) -> None:
    front.peer.store(flush=True)
    replica = front.frontend.replica
    assert replica.advance()
    while replica.view.unpin():
        pass


def body_of(client: Client) -> bytes:
    """Wait for the only reply of a client."""
    while client.connection.pending:
        client.front.turn()
    ((_, _, err, body),) = client.replies()
    assert err == 0
    return body


def read(client: Client, request: Request) -> bytes:
    client.batch(request)
    return body_of(client)


class World:
    """Random writes and reads, and the reply that each unanswered read must get."""

    def __init__(self, front: InOneProcess, seed: int) -> None:
        self.front, self.chance = front, random.Random(seed)
        self.view = front.frontend.replica.view
        self.children: dict[str, dict[str, int]] = {"/small": {}, "/é": {}, "/large": {}}
        """By parent and name: the session that owns the child, or 0."""
        self.secret: set[str] = set()
        self.clients = [front.client() for _ in range(6)]
        self.expected: dict[Client, tuple[int, int, bytes]] = {}
        self.answered = self.overlaps = 0
        commit(front, *map(create, self.children))
        self.change("/large", SLICE_NAMES + 300, creates=1)

    def parts(self, parent: str, count: int, creates: float, session: int) -> list[Request]:
        chance, children = self.chance, self.children[parent]
        names, parts = list(children), []
        for _ in range(count):
            if names and chance.random() >= creates:
                name = names.pop(chance.randrange(len(names)))
                del children[name]
                parts.append(delete(f"{parent}/{name}"))
                continue
            name = chance.choice(BEGINNINGS) + str(chance.randrange(4 * len(names) + 4))
            if name not in children:
                is_ephemeral = chance.random() < 0.2
                children[name] = session if is_ephemeral else 0
                names.append(name)
                parts.append(create(f"{parent}/{name}", wire.EPHEMERAL if is_ephemeral else 0))
        return parts

    def change(self, parent: str, count: int, creates: float = 0.55) -> None:
        session = self.chance.choice(self.clients).connection.session
        parts = self.parts(parent, count, creates, session)
        commit(self.front, *(parts if count < 5 else [multi(parts)]), session=session)

    def fail(self, parent: str) -> None:
        commit(self.front, multi([create(f"{parent}/never"), delete("/missing")]))

    def recreate(self, parent: str) -> None:
        parent = "/small" if parent == "/large" else parent
        gone = [delete(f"{parent}/{name}") for name in self.children[parent]]
        commit(self.front, multi([*gone, delete(parent), create(parent)]))
        self.children[parent] = {}
        self.secret.discard(parent)

    def protect(self, parent: str) -> None:
        self.secret ^= {parent}
        acl = SECRET if parent in self.secret else wire.OPEN
        commit(self.front, (Op.SET_ACL, wire.set_acl(parent, acl, -1)))

    def end_session(self, parent: str) -> None:
        client = self.clients.pop(self.chance.randrange(len(self.clients)))
        session = client.connection.session
        self.expected.pop(client, None)
        client.protocol.connection_lost(None)
        commit(self.front, (Op.CLOSE_SESSION, b""), session=session)
        for path, children in self.children.items():
            self.children[path] = {name: of for name, of in children.items() if of != session}
        self.clients.append(self.front.client())

    def restart(self, parent: str) -> None:
        """The front-end misses changes, and gets them from the files."""
        peer = self.front.peer
        peer.prepare([(0, 0, *multi(self.parts(parent, 9, 0, 0)))])
        peer.store(flush=self.chance.random() < 0.5)
        peer.begin_again()

    def crowd(self, parent: str) -> None:
        """Other reads fill a small cache with znodes and listings."""
        for _ in range(100):
            path = f"{parent}/{self.chance.random()}".ljust(4000, "x")
            self.view.get(path)
            self.view.children(path, SLICE_NAMES)

    def ask(self, parent: str) -> None:
        client = self.chance.choice(self.clients)
        if client in self.expected:
            return
        names = wire.texts(sorted(self.children[parent]))
        kind = self.chance.random()
        if kind < 0.25:
            prefix = self.chance.choice(("", "/", parent, f"{parent}/a", f"{parent}/é1", "/none"))
            paths = [
                f"{path}/{name}"
                for path, children in self.children.items()
                for name, owner in children.items()
                if owner == client.connection.session and f"{path}/{name}".startswith(prefix)
            ]
            request, reply = (Op.GET_EPHEMERALS, wire.text(prefix)), (0, wire.texts(sorted(paths)))
        elif parent in self.secret:
            request, reply = listing(parent), (Err.NO_AUTH, b"")
        elif kind < 0.35:
            request = multi_read(listing(parent))
            reply = 0, result(Op.GET_CHILDREN, names) + wire.multi([])
        else:
            request, reply = listing(parent), (0, names)
        self.expected[client] = (self.front.peer.zxid, *reply)
        client.batch(request)
        self.overlaps += sum(bool(one.connection.pending) for one in self.clients) > 1

    def collect(self) -> None:
        for client in list(self.expected):
            if not client.connection.pending:
                ((_, *reply),) = client.replies()
                assert tuple(reply) == self.expected.pop(client)
                self.answered += 1

    def run(self, rounds: int) -> None:
        chance, front = self.chance, self.front
        weights: dict[Callable[[str], None], int] = {
            self.ask: 120,
            lambda parent: self.change(parent, chance.choice((1, 1, 2, 4, 10, 50))): 50,
            lambda _: self.change("/large", chance.choice((100, 300))): 5,
            lambda _: front.turn(): 15,
            lambda _: flush(front): 3,
            lambda parent: self.protect(min(self.secret, default=parent)): 6,
            self.crowd: 3,
            self.fail: 2,
            self.recreate: 3,
            self.end_session: 3,
            self.restart: 2,
        }
        for action in chance.choices(list(weights), list(weights.values()), k=rounds):
            action(chance.choice([*self.children, "/large"]))
            self.collect()
            assert self.view.listings.bytes <= self.view.listings.limit
            assert self.view.cache_bytes <= front.frontend.replica.cache_bytes
        front.until(lambda: not self.view.holds)
        self.collect()


@pytest.mark.parametrize(
    ("seed", "settings"),
    [
        (1, {}),
        (2, {}),
        (3, {"cache.bytes": "8MB", "frontends": "16"}),
        (4, {"cache.bytes": "8MB", "frontends": "8"}),
        (5, {"maxGetChildrenResponseCacheSize": "0"}),
    ],
)
def test_edited_listings_are_those_of_the_model(begin: Begin, seed: int, settings: Any) -> None:
    """The smaller caches are full, and do not always have room for the large listing."""
    world = World(begin(**settings), seed)
    world.run(500)
    assert not world.expected
    assert world.answered > 150
    assert world.overlaps > 0


@pytest.mark.parametrize("seed", range(4))
def test_sorted_names_are_those_of_a_set(seed: int) -> None:
    """Names are also added twice and removed twice, as a replay after a fuzzy snapshot does."""
    chance, names, model = random.Random(seed), SortedNames(), set()
    for _ in range(60):
        count, exists = chance.choice((1, 3, 50, 600)), chance.choice((0.0, 0.5, 1.0))
        beginning, first = chance.choice(BEGINNINGS), chance.randrange(600)
        numbers = [first + chance.randrange(count) for _ in range(count)]
        changes = {f"{beginning}{number:04}": chance.random() < exists for number in numbers}
        before, earlier = names.vector(), wire.texts(sorted(model))
        for _ in names.edit(changes, chance.choice((1, 100, 10_000))):
            pass
        model = {name for name in model | changes.keys() if changes.get(name, True)}
        assert names.reply(b"stat") == wire.texts(sorted(model)) + b"stat"
        assert names.size == len(names.reply(b"")) - 4
        assert b"".join(before) == earlier
        for prefix in (beginning, f"{beginning}0", f"{beginning}03", "b", "\uffff"):
            wanted = sorted(name for name in model if name.startswith(prefix))
            assert names.starting_with(prefix) == wire.texts(wanted)


def test_an_edit_encodes_only_the_chunk_that_it_touches() -> None:
    names = SortedNames()
    list(names.fill(iter([[f"{number:05}" for number in range(50 * CHUNK_NAMES)]]), 1 << 20))
    before = names.vector()[1:]
    list(names.edit({"00200": False}, 1))
    assert sum(new is not old for new, old in zip(names.vector()[1:], before, strict=True)) == 1


@pytest.mark.parametrize("is_edit", [False, True], ids=["build", "edit"])
def test_many_names_take_many_steps(is_edit: bool) -> None:
    many = [str(number) for number in random.Random(1).sample(range(10_000), 10_000)]
    names = SortedNames()
    steps = names.edit(dict.fromkeys(many, True), 500) if is_edit else names.fill(iter([many]), 500)
    counts = [0, *(names.count for _ in steps), names.count]
    assert max(later - earlier for earlier, later in pairwise(counts)) <= 500
    assert names.count == 10_000
    scattered = dict.fromkeys(many[:400], False)
    assert len(list(names.edit(scattered, 500))) >= 10_000 // (500 + CHUNK_NAMES) - 1


class CountingReader:
    """A version of the tree file that counts the queries for names, and can fail one of them."""

    def __init__(self, reader: Any) -> None:
        self.reader, self.queries, self.fails_at = reader, 0, 0

    def __getattr__(self, name: str) -> Any:
        return getattr(self.reader, name)

    def children(self, *place: Any) -> Any:
        self.queries += 1
        if self.queries == self.fails_at:
            raise RowDamaged("the children cannot be read", "tree-1.db")
        return self.reader.children(*place)

    def ephemerals_for_client(self, owner: int) -> Any:
        self.queries += 1
        return self.reader.ephemerals_for_client(owner)


def with_children(front: InOneProcess, count: int, session: int = 1) -> tuple[list[str], Any]:
    """Put /r with ephemeral children into the tree file. Return their names, and its reader."""
    names = [f"{number:05}" for number in range(count)]
    parts = [create(f"/r/{name}", wire.EPHEMERAL) for name in names]
    commit(front, create("/r"), multi(parts), session=session)
    flush(front)
    view: Any = front.frontend.replica.view
    view.reader = CountingReader(view.reader)
    return names, view.reader


@pytest.mark.parametrize("count", [10, SLICE_NAMES + 1])
def test_the_tree_file_is_read_once_for_all_kinds_of_listing(begin: Begin, count: int) -> None:
    front = begin(**{"clickhouse.extensions": "true"})
    client = front.client()
    session = client.connection.session
    names, reader = with_children(front, count, session)
    read(client, (Op.GET_DATA, wire.watched(keeper.FLAGS)))
    ephemerals, padding = (Op.GET_EPHEMERALS, wire.text("/r")), listing("/" * STREAMED_REQUEST)
    for request in (listing("/r"), ephemerals):
        read(client, request)
    queries = reader.queries
    for request, prefix in (
        (listing("/r"), ""),
        ((Op.GET_CHILDREN2, wire.watched("/r")), ""),
        ((Op.FILTERED_LIST, keeper.filtered("/r", keeper.ALL)), ""),
        (multi_read(listing("/r")), ""),
        (multi_read(listing("/r"), padding), ""),
        (ephemerals, "/r/"),
    ):
        names.append(f"new{len(names)}")
        commit(front, create(f"/r/{names[-1]}", wire.EPHEMERAL), session=session)
        assert wire.texts([prefix + name for name in names]) in read(client, request)
    assert reader.queries == queries


def test_a_stream_lists_the_children_of_its_own_moment(begin: Begin) -> None:
    front = begin(**{"clickhouse.extensions": "true"})
    client, view = front.client(), front.frontend.replica.view
    names, _ = with_children(front, 3)
    read(client, (Op.GET_DATA, wire.watched(keeper.FLAGS)))
    client.batch(multi_read(*[(Op.EXISTS, wire.watched("/r"))] * 10_000, listing("/r")))
    while not view.holds:
        front.turn()
    commit(front, create("/r/late"))
    assert body_of(client).endswith(wire.texts(names) + wire.multi([]))


def test_first_readers_share_a_build_and_each_sees_its_own_moment(front: InOneProcess) -> None:
    first, second, third, bystander = (front.client() for _ in range(4))
    names, reader = with_children(front, LARGE)
    first.batch(listing("/r"))
    commit(front, delete("/r/00000"))
    second.batch(listing("/r"))
    commit(front, create("/r/new"))
    third.batch(listing("/r"))
    assert read(bystander, (Op.PING, b"")) == b""
    assert {first.state, second.state, third.state} == {states.HELD}
    assert body_of(first) == wire.texts(names)
    assert body_of(second) == wire.texts(names[1:])
    assert body_of(third) == wire.texts([*names[1:], "new"])
    assert reader.queries == LARGE // SLICE_NAMES + 3  # and one for the estimate of each reply


@pytest.mark.parametrize("leaving", [1, 2])
def test_a_build_lasts_as_long_as_one_of_its_readers(front: InOneProcess, leaving: int) -> None:
    clients, view = [front.client(), front.client()], front.frontend.replica.view
    names, _ = with_children(front, LARGE)
    clients[0].batch(listing("/r"))
    commit(front, create("/other"))
    flush(front)
    clients[1].batch(listing("/r"))
    for client in clients[:leaving]:
        client.protocol.connection_lost(None)
    front.until(lambda: not view.holds)
    assert view.listings.has("/r") == (view.listings.bytes > 0) == (leaving == 1)
    assert leaving == 2 or body_of(clients[1]) == wire.texts(names)
    assert read(front.client(), listing("/r")) == wire.texts(names)


def test_a_damaged_page_fails_all_readers_of_a_build(front: InOneProcess) -> None:
    clients, view = [front.client(), front.client()], front.frontend.replica.view
    names, reader = with_children(front, LARGE)
    reader.fails_at = 5
    for client in clients:
        client.batch(listing("/r"))
    front.until(lambda: not view.holds)
    assert [client.codes() for client in clients] == [[(1, Err.DATA_INCONSISTENCY)]] * 2
    assert read(clients[0], listing("/r")) == wire.texts(names)


def test_a_stream_that_continues_after_a_damaged_page_leaves_the_build(begin: Begin) -> None:
    front = begin(**{"clickhouse.extensions": "true"})
    client, view = front.client(), front.frontend.replica.view
    names, reader = with_children(front, 3)
    read(client, (Op.GET_DATA, wire.watched(keeper.FLAGS)))
    reader.fails_at = 1
    body = read(client, multi_read(listing("/r"), listing("/"), listing("/" * STREAMED_REQUEST)))
    assert body[5:9] == wire.int_(Err.DATA_INCONSISTENCY)
    assert not view.holds
    assert read(front.client(), listing("/r")) == wire.texts(names)


def test_many_unread_changes_are_edited_in_steps_or_end_the_listing(front: InOneProcess) -> None:
    client, listings = front.client(), front.frontend.replica.view.listings
    names, reader = with_children(front, LARGE)
    read(client, listing("/r"))
    queries = reader.queries
    for count, state in ((FEW_CHANGES, states.OPEN), (FEW_CHANGES + 1, states.HELD)):
        commit(front, multi(delete(f"/r/{names.pop(50 * at)}") for at in range(count)))
        client.batch(listing("/r"))
        assert client.state == state
        assert body_of(client) == wire.texts(names)
    assert reader.queries == queries
    commit(front, multi(delete(f"/r/{name}") for name in names[100:]))
    assert listings.bytes == 0


def test_a_listing_ends_with_its_parent_or_its_session(front: InOneProcess) -> None:
    client, listings = front.client(), front.frontend.replica.view.listings
    with_children(front, 1, client.connection.session)
    for request in (listing("/r"), (Op.GET_EPHEMERALS, wire.text(""))):
        read(client, request)
    assert listings.has("/r")
    assert listings.has(client.connection.session)
    client.ask(Op.CLOSE_SESSION)
    commit(front, delete("/r"))
    assert listings.bytes == 0


def test_the_listing_that_was_read_longest_ago_makes_room() -> None:
    listings = Listings()
    listings.limit = 25_000
    for key in "abc":
        listings.build(key, iter([["n" * 5000]]))
        listings.get("a")
    listings.build("huge", iter([["n" * 25_000]]))
    assert [listings.has(key) for key in ("a", "b", "c", "huge")] == [True, False, True, False]


@pytest.mark.parametrize(("count", "changes"), [(1, 0), (1, 20), (500, 0)])
def test_listings_are_counted_with_the_memory_that_they_take(count: int, changes: int) -> None:
    listings = Listings()
    listings.limit = 200_000
    tracemalloc.start()
    try:
        for number in range(40 + 400 // count):
            path = f"/some/where/{number:06}"
            listings.build(path, iter([[f"{name:08}" for name in range(count)]]))
            for name in range(changes):
                listings.note(path, f"new{name:05}", True)
            listings.shrink()
        taken = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert 0.6 * listings.limit < taken < 1.2 * listings.limit
    assert listings.bytes <= listings.limit
