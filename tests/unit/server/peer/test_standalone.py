"""A server alone: what its peer does with requests while storage serves, is away, and is full."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from time import monotonic
from typing import Any

import apsw
import pytest
from peer_support import FRONT_END, LAUNCH, Child, answers, configured, transactions

from tests.harness import wire
from tests.unit.server.peer.peer_support import Exactly, only
from zkd.base.bus import messages as bus
from zkd.base.bus import txns
from zkd.base.bus.txns import BODY, CONN, EFFECTS, ERR, RESULTS, XID, ZXID
from zkd.base.jute import txn as jute
from zkd.base.jute.protocol import Err, Op
from zkd.config.derived import storage_settings
from zkd.server.peer.frontends import EVICT_LIMIT_S
from zkd.server.peer.primary import EXPIRED_AT_ONCE
from zkd.server.peer.process import PeerProcess
from zkd.server.peer.standalone import AWAY_S
from zkd.server.peer.validator import DIGEST_EVERY
from zkd.storage.engine import Engine
from zkd.storage.errors import RowDamaged
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.txnlog.replay import replayer
from zkd.tree.effects import DELETED

NODE = wire.create("/a", b"1", wire.OPEN, 0)


class Server:
    """The peer process of a server alone, with a test in the place of all others."""

    def __init__(self, folder: Path, **keys: str) -> None:
        self.child = Child(configured(folder, **keys))
        self.bus = self.child.bus
        self.peer = PeerProcess(self.child)  # type: ignore[arg-type]
        self.zxid = 0

    def hears(self, *messages: tuple[Any, ...]) -> None:
        for message in messages:
            self.peer.drain(bus.encode(message))

    def launches(self, **launches: int) -> None:
        assert self.child.on_launches is not None
        self.child.on_launches(
            {name.replace("_", " "): launch for name, launch in launches.items()}
        )

    def begin(self) -> None:
        """Storage and one front-end are there."""
        self.launches(storage=3)
        self.hears(bus.JoinMessage("frontend 1", FRONT_END, []))
        self.opened(1, 0)
        self.bus.take("storage")
        self.bus.take("frontend 1")

    def opened(self, incarnation: int, durable: int) -> None:
        self.hears(bus.OpenedMessage(LAUNCH, incarnation, durable, 0, 1, 0, 0, "", durable))

    def asks(self, *items: tuple[Any, ...], launch: int = FRONT_END, age_ms: int = 0) -> None:
        self.hears(bus.RequestsMessage(launch, int(monotonic() * 1000) - age_ms, list(items)))

    def session(self, conn: int, launch: int = FRONT_END) -> tuple[int, int, bytes]:
        """A client connects, and gets a session."""
        self.asks((conn, 0, bus.NEW_SESSION, (10000, [])), launch=launch)
        made = transactions(self.bus.take("storage"))[-1]
        self.bus.take("frontend 1")
        found: tuple[int, int, bytes] = made[RESULTS]
        return found


@pytest.fixture(name="server")
def _server(tmp_path: Path) -> Server:
    server = Server(tmp_path)
    server.begin()
    return server


def test_storage_and_front_ends_get_the_same_transactions(server: Server) -> None:
    session, timeout_ms, password = server.session(5)
    assert (timeout_ms, len(password)) == (10000, 16)
    server.asks((5, 1, Op.CREATE, NODE), (5, 2, Op.CREATE, NODE), (5, 3, Op.SYNC, b"/"))
    stored, seen = server.bus.take("storage"), server.bus.take("frontend 1")
    made, again = transactions(stored)
    assert transactions(seen) == [made, again]
    assert (made[ZXID], made[txns.LAUNCH], made[CONN], made[XID], made[ERR]) == (
        2,
        FRONT_END,
        5,
        1,
        0,
    )
    assert (again[ZXID], again[XID], again[ERR]) == (3, 2, Err.NODE_EXISTS)
    assert answers(seen) == [(5, 3, 3, bus.SYNCED, None)]
    assert type(seen[0]) is bus.AnswersMessage, "before the transactions"
    assert session in server.peer.sessions.owners


def test_an_unreadable_request_uses_no_zxid(server: Server) -> None:
    server.session(5)
    server.asks((5, 1, Op.CREATE, b"\0"), (5, 2, Op.CREATE, NODE))
    seen = server.bus.take("frontend 1")
    assert answers(seen) == [(5, 1, 1, bus.UNREADABLE, None)]
    assert [txn[ZXID] for txn in transactions(seen)] == [2]


def test_one_digest_of_many_transactions_is_kept(server: Server) -> None:
    server.session(5)
    for number in range(2 * DIGEST_EVERY):
        server.asks((5, number, Op.CREATE, wire.create(f"/{number}", b"", wire.OPEN, 0)))
    bodies = {txn[ZXID]: txn[BODY] for txn in transactions(server.bus.take("storage"))}
    expected = [(at, jute.decode(bodies[at]).digest) for at in (DIGEST_EVERY, 2 * DIGEST_EVERY)]
    assert list(server.peer.validator.digests) == expected


def test_no_digest_is_kept_where_transactions_have_none(tmp_path: Path) -> None:
    server = Server(tmp_path, **{"digest.enabled": "false"})
    server.begin()
    server.session(5)
    server.asks(*((5, number, Op.CREATE, NODE) for number in range(DIGEST_EVERY)))
    assert not server.peer.validator.digests


def test_requests_of_a_session_that_has_another_connection_are_refused(server: Server) -> None:
    session, timeout_ms, password = server.session(5)
    server.asks((6, 0, bus.REATTACH, (session, password, timeout_ms, [])))
    seen = server.bus.take("frontend 1")
    assert Exactly(bus.CloseConnMessage(5, "client_reconnect")) in seen
    assert answers(seen) == [(6, 0, 1, bus.ATTACHED, (session, timeout_ms, password))]
    server.asks((5, 1, Op.CREATE, NODE))
    (moved,) = answers(server.bus.take("frontend 1"))
    assert moved[3] == bus.MOVED
    server.asks((7, 0, bus.REATTACH, (session, bytes(16), timeout_ms, [])))
    assert answers(server.bus.take("frontend 1"))[-1][3] == bus.REFUSED


def test_a_session_changes_the_front_end_when_its_old_connection_is_closed(server: Server) -> None:
    session, timeout_ms, password = server.session(5)
    server.hears(bus.JoinMessage("frontend 2", 12, []))
    server.bus.take("frontend 2")
    server.asks((1, 0, bus.REATTACH, (session, password, timeout_ms, [])), launch=12)
    assert Exactly(bus.CloseConnMessage(5, "client_reconnect")) in server.bus.take("frontend 1")
    assert not answers(server.bus.take("frontend 2")), "the old connection may still be served"
    server.hears(bus.ConnClosedMessage(FRONT_END, 5))
    assert answers(server.bus.take("frontend 2"))[0][:4] == (1, 0, 1, bus.ATTACHED)


def test_requests_wait_for_a_storage_process_that_has_died(server: Server) -> None:
    server.session(5)
    server.launches(storage=0)
    server.asks((5, 1, Op.CREATE, NODE))
    assert not server.bus.take("frontend 1")
    server.launches(storage=4)
    assert server.bus.take("storage") == [Exactly(bus.OpenMessage(LAUNCH))]
    server.opened(2, 0)
    again, made = transactions(server.bus.take("storage"))
    assert (again[ZXID], made[ZXID]) == (1, 2), "what was not durable is sent again, and first"
    begin = server.bus.take("frontend 1")[0]
    assert type(begin) is bus.BeginMessage
    assert (begin.incarnation, begin.peer_launch, begin.committed) == (2, LAUNCH, 0)
    assert [txn[ZXID] for txn in begin.pending] == [1]


def test_writes_are_refused_when_storage_stays_away(server: Server) -> None:
    session, _, password = server.session(5)
    server.launches(storage=0)
    server.asks((5, 1, Op.CREATE, NODE))
    server.peer.role.tick(monotonic() + AWAY_S + 1)
    (begin,) = server.bus.take("frontend 1")
    assert (type(begin), begin.writes, begin.forget) == (bus.BeginMessage, bus.REFUSE, True)
    server.asks((5, 2, Op.CREATE, NODE), (6, 0, bus.REATTACH, (session, password, 10000, [])))
    kinds = [answer[3] for answer in answers(server.bus.take("frontend 1"))]
    assert kinds == [bus.MOVED, bus.ATTACHED], "clients may come back and read"


def test_what_is_not_durable_is_forgotten_when_the_disk_is_full(server: Server) -> None:
    server.session(5)
    server.hears(bus.FailedMessage(LAUNCH, 1, 0, "no space"))
    assert server.peer.role.blocker.code == "disk_full"
    assert not server.peer.sessions.owners
    (begin,) = only(bus.BeginMessage, server.bus.take("frontend 1"))
    assert (begin.committed, begin.writes, begin.forget, begin.pending) == (0, bus.REFUSE, True, [])
    server.asks((5, 1, Op.CREATE, NODE))
    assert answers(server.bus.take("frontend 1"))[0][3] == bus.MOVED
    server.peer.role.tick(monotonic() + 10)
    assert server.bus.take("storage")[-1] == Exactly(bus.OpenMessage(LAUNCH)), "it is asked again"


def test_messages_for_an_earlier_peer_are_ignored(server: Server) -> None:
    server.hears(bus.FailedMessage(LAUNCH - 1, 1, 0, "no space"))
    server.hears(bus.OpenedMessage(LAUNCH - 1, 9, 0, 0, 1, 0, 0, "", 0))
    assert server.peer.role.blocker.code == ""
    assert server.peer.parts.storage.incarnation == 1


def test_a_front_end_that_is_not_known_is_asked_to_report(server: Server) -> None:
    server.bus.launches = {"frontend 2": 99}
    server.asks((5, 1, Op.CREATE, NODE), launch=99)
    assert server.bus.take("frontend 2") == [Exactly(bus.RejoinMessage(1))]


def test_requests_that_have_waited_too_long_are_refused(tmp_path: Path) -> None:
    server = Server(tmp_path, **{"throttled_op_wait_time": "100"})
    server.begin()
    server.session(5)
    server.asks((5, 1, Op.CREATE, NODE), (5, 2, Op.CLOSE_SESSION, b""), age_ms=500)
    seen = server.bus.take("frontend 1")
    assert [one[3] for one in answers(seen)] == [bus.THROTTLED]
    assert [txn[XID] for txn in transactions(seen)] == [2], "the end of a session is not refused"


def test_silent_sessions_end(server: Server) -> None:
    session, _, _ = server.session(5)
    now = monotonic()
    for step in range(75):
        server.hears(bus.TouchMessage(FRONT_END, int((now + step / 5) * 1000), []))
    server.peer.role.tick(now + 15)
    (end,) = transactions(server.bus.take("storage"))
    assert (end[txns.LAUNCH], end[CONN], end[ERR]) == (0, 0, 0)
    assert end[BODY][:8] == session.to_bytes(8, "big", signed=True)
    assert session not in server.peer.sessions.owners


def test_many_sessions_that_expire_at_once_end_in_steps(server: Server) -> None:
    made = [server.session(conn) for conn in range(2 * EXPIRED_AT_ONCE + 1)]
    now = monotonic()
    for step in range(75):
        server.hears(bus.TouchMessage(FRONT_END, int((now + step / 5) * 1000), []))
    role = server.peer.role
    role.tick(now + 15)
    assert len(transactions(server.bus.take("storage"))) == EXPIRED_AT_ONCE
    session, _, password = made[-1]
    server.asks((99, 0, bus.REATTACH, (session, password, 10000, [])))
    assert [one[3] for one in answers(server.bus.take("frontend 1"))] == [bus.ATTACHED]
    ended = EXPIRED_AT_ONCE
    while role.expiring:
        role.expire_more()
        role.submit()
        ended += len(transactions(server.bus.take("storage")))
    assert ended == len(made) - 1
    assert list(server.peer.sessions.owners) == [session], "its client has come back in time"


def test_statistics(server: Server) -> None:
    server.session(5)
    server.hears(bus.QueryMessage(1, {"parts": ["sessions", "metrics", "ensemble"]}, ("admin", 1)))
    ((found,),) = server.bus.take("answers")
    assert (found["name"], found["mode"], found["zxid"], found["durable"]) == (
        "peer",
        "standalone",
        1,
        0,
    )
    assert (found["serving"], found["accepting"], found["hindrance"]) == (True, True, "")
    assert (found["session_count"], len(found["sessions"])) == (1, 1)
    assert found["metrics"]["global_sessions"] == 1
    assert found["metrics"]["zkd_queued_txns"] == {"peer": 1}


def test_a_second_incarnation_right_behind_a_write_gives_no_zxid_twice(server: Server) -> None:
    """Storage is asked each second while the disk is full, and may answer several times."""
    server.hears(bus.FailedMessage(LAUNCH, 1, 0, "no space"))
    server.opened(2, 0)
    # In the same drain:
    server.peer._on_requests(
        bus.RequestsMessage(FRONT_END, 0, [(5, 0, bus.NEW_SESSION, (10000, []))])
    )
    server.opened(3, 0)
    server.asks((6, 0, bus.NEW_SESSION, (10000, [])))
    stored = [
        message
        for message in only(bus.TxnsMessage, server.bus.take("storage"))
        if message.incarnation == 3
    ]
    assert [(txn[ZXID], txn[CONN]) for txn in transactions(stored)] == [(1, 5), (2, 6)]
    assert len(server.peer.sessions) == 2


@pytest.mark.parametrize("full", [False, True])
def test_logins_and_ends_of_connections_outlast_the_writes_that_waited_for_storage(
    server: Server, full: bool
) -> None:
    server.session(5)
    server.session(6)
    server.launches(storage=0)
    server.asks((5, 0, bus.IDENTITIES, [("digest", "a:b")]), (6, 0, bus.GONE, None))
    if full:
        server.hears(bus.FailedMessage(LAUNCH, 1, 0, "no space"))
    else:
        server.peer.role.tick(monotonic() + AWAY_S + 1)
    conns = server.peer.frontends.links[FRONT_END].conns.values()
    assert [(conn.number, conn.identities) for conn in conns] == [(5, (("digest", "a:b"),))]


def test_a_full_disk_leaves_no_reader_that_keeps_the_wal_of_the_tree(server: Server) -> None:
    tree: Any = server.peer.validator.tree
    before = tree.nodes.base
    assert before.db.in_transaction
    server.hears(bus.FailedMessage(LAUNCH, 1, 0, "no space"))
    with pytest.raises(apsw.ConnectionClosedError):
        before.db.execute("SELECT 1")


def restart(server: Server, living: list[Any]) -> None:
    """Write the transactions into the tree on disk, and start a peer with an empty cache."""
    config, txns = server.child.config, transactions(server.bus.take("storage"))
    settings = storage_settings(config)
    folders = config.data_dir, config.data_log_dir
    with closing(Engine(*folders, settings, effects_of=replayer(settings))) as engine:
        incarnation = engine.open_incarnation()
        engine.append(txns)
    server.peer.validator.drop()
    server.peer = PeerProcess(server.child)  # type: ignore[arg-type]
    server.launches(storage=3)
    server.hears(bus.JoinMessage("frontend 1", FRONT_END, living))
    server.opened(incarnation, txns[-1][ZXID])


def deleted(server: Server, after_s: float = 0.0) -> list[list[str]]:
    """The paths that each transaction deletes, up to some seconds from now."""
    server.peer.role.tick(monotonic() + after_s)
    txns = transactions(server.bus.take("storage"))
    return [[effect[1] for effect in txn[EFFECTS] if effect[0] == DELETED] for txn in txns]


@pytest.fixture(name="unreadable")
def _unreadable(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """The paths whose rows the disk fails to read."""
    paths: set[str] = set()
    read = TreeReader.node

    def node(reader: TreeReader, path: str) -> Any:
        if path in paths:
            raise RowDamaged("a failed read, by the test", path)
        return read(reader, path)

    monkeypatch.setattr(TreeReader, "node", node)
    return paths


@pytest.fixture(name="reloaded")
def _reloaded(tmp_path: Path) -> Server:
    """Connection 5 has a session with the ephemerals /a and /b, which are only on disk."""
    server = Server(tmp_path)
    server.begin()
    server.asks((5, 0, bus.NEW_SESSION, (10000, [])))
    for path in ("/a", "/b"):
        server.asks((5, 1, Op.CREATE, wire.create(path, b"", wire.OPEN, 1)))
    restart(server, [(5, *server.peer.sessions.owners, [])])
    return server


@pytest.mark.parametrize(
    ("path", "first", "then"), [("/a", ["/b"], ["/a"]), ("/", [], ["/a", "/b"])]
)
def test_an_ephemeral_is_deleted_when_it_can_be_read_again(
    reloaded: Server, unreadable: set[str], path: str, first: list[str], then: list[str]
) -> None:
    unreadable.add(path)
    reloaded.asks((5, 2, Op.CLOSE_SESSION, b""))
    assert deleted(reloaded) == [first]
    assert deleted(reloaded, 1) == [], "lasting damage causes no transactions"
    unreadable.clear()
    assert deleted(reloaded, 4) == [then]
    assert deleted(reloaded, 100) == []


def test_a_replay_that_can_read_everything_gives_the_same_tree(
    reloaded: Server, unreadable: set[str]
) -> None:
    unreadable.add("/a")
    reloaded.asks((5, 2, Op.CLOSE_SESSION, b""))
    unreadable.clear()
    reloaded.peer.role.tick(monotonic())
    validator = reloaded.peer.validator
    with closing(validator.open_tree()) as base:
        replayed = validator.state_over(base)
        for txn in transactions(reloaded.bus.take("storage")):
            replayed.apply(txn[BODY])
    assert validator.tree is not None
    assert replayed.digest == validator.tree.digest


def test_an_ephemeral_that_was_left_is_deleted_after_a_restart(
    reloaded: Server, unreadable: set[str]
) -> None:
    unreadable.add("/a")
    reloaded.asks((5, 2, Op.CLOSE_SESSION, b""))
    restart(reloaded, [])
    unreadable.clear()
    assert deleted(reloaded) == [["/a"]]


def test_the_ephemerals_of_a_live_session_stay(reloaded: Server) -> None:
    assert deleted(reloaded) == []


def test_a_session_is_not_closed_again_for_an_ephemeral_whose_row_is_missing(
    reloaded: Server, unreadable: set[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    unreadable.add("/a")
    reloaded.asks((5, 2, Op.CLOSE_SESSION, b""))
    assert deleted(reloaded) == [["/b"]]
    read = TreeReader.node
    monkeypatch.setattr(TreeReader, "node", lambda at, one: None if one == "/a" else read(at, one))
    assert deleted(reloaded, 100) == []


def test_a_client_that_waits_for_its_old_connection_sets_a_deadline(server: Server) -> None:
    session, timeout_ms, password = server.session(5)
    frontends = server.peer.frontends
    server.hears(bus.JoinMessage("frontend 2", 12, []))
    assert frontends.due_at() == float("inf")
    server.asks((1, 0, bus.REATTACH, (session, password, timeout_ms, [])), launch=12)
    assert frontends.due_at() <= monotonic() + EVICT_LIMIT_S
    frontends.attach_overdue(frontends.due_at())
    assert frontends.due_at() == float("inf")


@pytest.mark.parametrize(("late_s", "given_back_ms"), [(0.05, 0), (0.5, 750)])
def test_a_stall_may_have_begun_with_the_sleep(
    server: Server, late_s: float, given_back_ms: int
) -> None:
    sessions = server.peer.sessions
    assert sessions.overslept(late_s, 0.25) == bool(given_back_ms)
    assert sessions.tracker.given_back_ms == given_back_ms
