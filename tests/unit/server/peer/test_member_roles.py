"""What a member does with requests: as a leader, as a learner, and without a leader."""

from __future__ import annotations

import time
from dataclasses import replace
from pathlib import Path

import pytest
from member_support import EPHEMERAL, NODE, Member
from peer_support import FRONT_END, answers, transactions

from tests.faults.zab.hand import ack_epoch, bare, new_leader
from tests.harness import wire
from tests.unit.server.peer.peer_support import Exactly
from zkd.base import budget
from zkd.base.bus import messages as bus
from zkd.base.bus.txns import BODY, CONN, EFFECTS, ERR, RESULTS, XID, ZXID
from zkd.base.jute import codec, quorum
from zkd.base.jute.protocol import Err, Op
from zkd.base.jute.quorum import Kind
from zkd.server.peer.member.clients.pacing import FULL_BATCH, GATHER_MAX_S
from zkd.server.peer.member.clients.replayed import ReplayedTxns
from zkd.server.peer.primary import SUBMIT_BYTES
from zkd.server.peer.sessions import LearnerOwner
from zkd.telemetry import logs
from zkd.tree.prepare import LONG_CHANGES
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.electing.votes import ServerState
from zkd.zab.heartbeats import OPENING

EPOCH = 1 << 32


@pytest.fixture(name="member")
def _member(tmp_path: Path) -> Member:
    return Member(tmp_path)


# -- a leader ----------------------------------------------------------------------------------


def test_a_leaders_clients_hear_of_a_transaction_when_a_quorum_has_it(member: Member) -> None:
    member.lead()
    member.asks((5, 0, bus.NEW_SESSION, (10000, [])), (5, 1, Op.CREATE, NODE))
    (proposed,) = member.carriers.take(o.SendProposals)
    assert [zxid for zxid, _ in proposed.txns] == [EPOCH + 1, EPOCH + 2]
    assert [txn[ZXID] for txn in member.stores()] == [EPOCH + 1, EPOCH + 2]
    assert not member.bus.take("frontend 1"), "no quorum has them"
    member.packets((Kind.ACK, EPOCH + 1, None, None), (Kind.ACK, EPOCH + 2, None, None))
    seen = member.bus.take("frontend 1")
    made = transactions(seen)
    assert [(txn[CONN], txn[XID], txn[ERR]) for txn in made] == [(5, 0, 0), (5, 1, 0)]
    assert seen[-1] == Exactly(bus.CommittedMessage(1, EPOCH + 2))
    assert not member.service.held


def test_a_leader_answers_a_sync_behind_what_was_asked_before(member: Member) -> None:
    member.lead()
    member.asks((5, 0, bus.NEW_SESSION, (10000, [])), (5, 1, Op.CREATE, NODE))
    member.asks((5, 2, Op.SYNC, b"/"), (5, 3, Op.CREATE, b"\0"))
    member.stores()
    member.packets((Kind.ACK, EPOCH + 1, None, None), (Kind.ACK, EPOCH + 2, None, None))
    assert not answers(member.bus.take("frontend 1")), "another server may lead by now"
    member.packets((Kind.PING, EPOCH + 2, b"", None))
    seen = answers(member.bus.take("frontend 1"))
    assert [(one[1], one[3]) for one in seen] == [(2, bus.SYNCED), (3, bus.UNREADABLE)]


def test_a_leader_prepares_what_learners_ask(member: Member) -> None:
    member.lead()
    session = 3 << 56 | 5
    timeout = (10000).to_bytes(4, "big")

    def asks(cxid: int, op: int, body: bytes) -> None:
        member.packets((Kind.REQUEST, -1, quorum.request(session, cxid, op, body), ()))

    asks(0, Op.CREATE_SESSION, timeout)
    asks(1, Op.CREATE, NODE)
    asks(2, Op.CREATE, b"\0")
    made = member.stores() + member.stores()
    errors = [(txn[ZXID], txn[ERR]) for txn in made]
    assert errors == [(EPOCH + 1, 0), (EPOCH + 2, 0), (EPOCH + 3, Err.MARSHALLING_ERROR)]
    assert all(txn[1:4] == (0, 0, 0) for txn in made), "no client of this server's"
    assert member.sessions.check(session, 1) == 0
    assert member.sessions.check(session, 2) == Err.SESSION_MOVED


def test_a_leader_proposes_each_large_request_of_a_learner_at_once(member: Member) -> None:
    member.lead()
    session, large = 3 << 56 | 5, wire.set_data("/", bytes(SUBMIT_BYTES), -1)
    requests = [quorum.request(session, 0, Op.CREATE_SESSION, (10000).to_bytes(4, "big"))]
    requests += [quorum.request(session, cxid, Op.SET_DATA, large) for cxid in (1, 2, 3)]
    member.packets(*[(Kind.REQUEST, -1, request, ()) for request in requests])
    assert [len(output.txns) for output in member.carriers.take(o.SendProposals)] == [2, 1, 1]
    assert [txn[ZXID] - EPOCH for txn in member.stores()] == [1, 2, 3, 4]


def test_a_leader_collects_what_comes_while_a_batch_is_on_its_way(member: Member) -> None:
    member.lead()
    member.hand.join(2, 2, accepted=1)
    member.hand.packets(2, ack_epoch(0, -1))
    member.hand.feed(i.SnapshotStarted(2, 0))
    member.hand.packets(2, (Kind.ACK, EPOCH, None, None))
    session = 3 << 56 | 5

    def asks(cxid: int, op: int, body: bytes) -> None:
        member.packets((Kind.REQUEST, -1, quorum.request(session, cxid, op, body), ()))

    def proposed() -> list[list[int]]:
        outputs = member.carriers.take(o.SendProposals)
        return [[zxid - EPOCH for zxid, _ in output.txns] for output in outputs]

    asks(0, Op.CREATE_SESSION, (10000).to_bytes(4, "big"))
    assert proposed() == [[1]]
    asks(1, Op.CREATE, NODE)
    asks(2, Op.CREATE, NODE)
    assert proposed() == []
    member.stores()
    assert proposed() == [[2, 3]], "its own disk has the first one"
    for cxid in range(3, 3 + FULL_BATCH):
        asks(cxid, Op.CREATE, NODE)
    assert proposed() == [list(range(4, 4 + FULL_BATCH))], "a full batch does not wait"
    asks(999, Op.CREATE, NODE)
    assert proposed() == []
    last = 3 + FULL_BATCH
    for conn in (1, 2):
        acks = [(Kind.ACK, EPOCH + n, None, None) for n in range(1, last + 1)]
        member.driver.feed(i.Received(conn, acks))
    time.sleep(GATHER_MAX_S)
    member.service.submit_paced()
    assert proposed() == [[last + 1]], "a quorum has them, its own disk does not"


def test_a_leader_proposes_a_gathering_batch_if_no_client_comes_back(
    member: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    member.lead()
    now = time.monotonic()
    for module in ("clients.service", "driver"):
        monkeypatch.setattr(f"zkd.server.peer.member.{module}.monotonic", lambda: now)
    member.asks((5, 0, bus.NEW_SESSION, (10000, [])), (6, 0, bus.NEW_SESSION, (10000, [])))
    member.carriers.take(o.SendProposals)
    link = member.parts.frontends.links[FRONT_END]
    member.service.role.handle(link, [(5, 1, Op.CREATE, NODE)])
    now += GATHER_MAX_S  # a slow commit makes the wait for clients long
    member.packets((Kind.ACK, EPOCH + 1, None, None), (Kind.ACK, EPOCH + 2, None, None))
    member.stores()
    assert not member.carriers.take(o.SendProposals)
    now += GATHER_MAX_S
    (timer,) = member.loop.later
    timer()
    assert [len(output.txns) for output in member.carriers.take(o.SendProposals)] == [1]


def test_a_leader_that_hands_over_has_proposed_all_that_it_has_prepared(member: Member) -> None:
    """Otherwise its tree would have to be loaded again."""
    member.lead()
    session = 3 << 56 | 5

    def asks(cxid: int, op: int, body: bytes) -> None:
        member.packets((Kind.REQUEST, -1, quorum.request(session, cxid, op, body), ()))

    asks(0, Op.CREATE_SESSION, (10000).to_bytes(4, "big"))
    asks(1, Op.CREATE, NODE)
    assert member.parts.validator.batch
    member.driver.feed(i.HandOver(3))
    assert not member.parts.validator.batch
    asks(2, Op.CREATE, NODE)
    assert not member.parts.validator.batch
    assert not member.service.prepared


def test_a_leader_tells_its_learners_before_it_begins_long_work(member: Member) -> None:
    state = member.hand.peer.state
    state.settings = replace(state.settings, side_connections=True, heartbeat_timeout_ms=1000)
    member.lead()
    side = (Kind.SIDE, 0, b"side 1 3 1 claims", None)
    member.driver.feed(i.Accepted(2), i.Received(2, [side, OPENING]))
    tree, session = member.parts.validator.tree, 3 << 56 | 5
    assert tree is not None
    seen = []

    def sent(output: o.SendPackets) -> None:
        kind, _, data, _ = output.packets[0]
        if kind == Kind.BEAT and data is not None and quorum.read_beat(data)[1]:
            seen.append(len(tree.ephemerals(session)))

    def asks(op: int, body: bytes) -> None:
        member.driver.feed(i.Tick())
        member.packets((Kind.REQUEST, -1, quorum.request(session, 0, op, body), ()))

    def creates(count: int) -> bytes:
        paths = (f"/{count}-{number}" for number in range(count))
        return wire.multi((Op.CREATE, wire.create(path, b"", wire.OPEN, 1)) for path in paths)

    member.carriers[o.SendPackets] = sent
    asks(Op.CREATE_SESSION, (10000).to_bytes(4, "big"))
    asks(Op.MULTI, creates(10))
    assert not seen
    asks(Op.MULTI, creates(LONG_CHANGES))
    assert seen[0] == 10
    seen.clear()
    asks(Op.CLOSE_SESSION, b"")
    assert seen[0] == 10 + LONG_CHANGES


def test_a_local_session_that_makes_an_ephemeral_becomes_the_ensembles(tmp_path: Path) -> None:
    member = Member(tmp_path, localSessionsEnabled="true", localSessionsUpgradingEnabled="true")
    member.lead()
    member.asks((5, 0, bus.NEW_SESSION, (10000, [])))
    (attached,) = answers(member.bus.take("frontend 1"))
    assert attached[3] == bus.ATTACHED, "without a transaction"
    assert len(member.sessions.local) == 1
    member.asks((5, 1, Op.CREATE, EPHEMERAL))
    upgrade, made = member.stores()
    assert (upgrade[CONN], made[CONN], made[ERR]) == (0, 5, 0)
    assert len(member.sessions.local) == 0


def reconfig(joining: str | None, leaving: str | None = None, version: int = -1) -> bytes:
    return codec.string(joining) + codec.string(leaving) + codec.string(None) + codec.long(version)


def test_a_leader_proposes_one_reconfiguration_at_a_time(tmp_path: Path) -> None:
    member = Member(tmp_path, reconfigEnabled="true", skipACL="yes")
    member.lead()
    present = member.hand.peer.state.committed
    joiner = "server.4=d:2888:3888:observer;2181"
    member.asks(
        (5, 0, bus.NEW_SESSION, (10000, [])),
        (5, 1, Op.RECONFIG, reconfig("server.4=d:2888:3888")),
        (5, 2, Op.RECONFIG, reconfig(joiner, version=present.version + 1)),
        (5, 3, Op.RECONFIG, reconfig("server.4=d:1:2;3,server.5=e:1:2;3", "3")),
        (5, 4, Op.RECONFIG, reconfig(joiner)),
        (5, 5, Op.RECONFIG, reconfig(None, "4")),
    )
    made = member.stores()
    assert {txn[XID]: txn[ERR] for txn in made[1:]} == {
        1: Err.BAD_ARGUMENTS,
        2: Err.BAD_VERSION,
        3: Err.NEW_CONFIG_NO_QUORUM,
        4: 0,
        5: Err.RECONFIG_IN_PROGRESS,
    }
    text = made[4][EFFECTS][0][3].decode()
    assert text.endswith(f"{joiner.replace(';', ';0.0.0.0:')}\nversion={made[4][ZXID]:x}")


def test_who_may_not_write_the_configuration_does_not_hinder_who_may(tmp_path: Path) -> None:
    member = Member(tmp_path, reconfigEnabled="true")
    member.lead()
    wanted = reconfig("server.4=d:2888:3888:observer;2181")
    member.asks((5, 0, bus.NEW_SESSION, (10000, [])), (6, 0, bus.NEW_SESSION, (10000, [])))
    member.asks((6, 0, bus.IDENTITIES, [("super", "")]))
    member.asks((5, 1, Op.RECONFIG, wanted), (6, 1, Op.RECONFIG, wanted))
    assert [txn[ERR] for txn in member.stores()[2:]] == [Err.NO_AUTH, 0]


# -- a learner ---------------------------------------------------------------------------------


def order(member: Member, *prepared: tuple[int, bytes]) -> None:
    """The leader proposes and commits these transactions."""
    member.packets(*[(Kind.PROPOSAL, zxid, body, None) for zxid, body in prepared])
    member.stores()
    member.packets(*[(Kind.COMMIT, zxid, None, None) for zxid, _ in prepared])


def test_a_learners_clients_are_answered_by_what_the_leader_orders(tmp_path: Path) -> None:
    leader, learner = Member(tmp_path / "1"), Member(tmp_path / "2")
    leader.lead()
    learner.learn()
    learner.asks((5, 0, bus.NEW_SESSION, (10000, [])), (5, 1, Op.CREATE, NODE))
    sent = [packet for output in learner.carriers.take(o.SendPackets) for packet in output.packets]
    assert [packet[0] for packet in sent] == [Kind.REQUEST, Kind.REQUEST]
    leader.packets(*sent)
    txns = [(txn[ZXID], txn[5]) for txn in leader.stores()]
    order(learner, *txns)
    created, made = transactions(learner.bus.take("frontend 1"))
    assert created[1:4] == (FRONT_END, 5, 0)
    session, timeout_ms, password = created[RESULTS]
    assert (timeout_ms, len(password)) == (10000, 16)
    assert session in learner.sessions.owners
    assert made[1:4] == (FRONT_END, 5, 1)


def test_a_learner_refuses_in_the_order_of_its_clients_requests(tmp_path: Path) -> None:
    leader, learner = Member(tmp_path / "1"), Member(tmp_path / "2")
    leader.lead()
    role = learner.learn()
    learner.asks((5, 0, bus.NEW_SESSION, (10000, [])))
    role.throttle(learner.parts.frontends.links[FRONT_END], [(5, 1, Op.CREATE, NODE)])
    learner.service.submit()
    assert not answers(learner.bus.take("frontend 1")), "its session is not there yet"
    for output in learner.carriers.take(o.SendPackets):
        leader.packets(*output.packets)
    order(learner, *[(txn[ZXID], txn[5]) for txn in leader.stores()])
    seen = learner.bus.take("frontend 1")
    assert [one[1:4] for one in answers(seen)] == [(1, EPOCH + 1, bus.THROTTLED)]


def test_what_the_leader_could_not_read_is_answered_by_the_learner(tmp_path: Path) -> None:
    leader, learner = Member(tmp_path / "1"), Member(tmp_path / "2")
    leader.lead()
    learner.learn()
    learner.asks((5, 0, bus.NEW_SESSION, (10000, [])), (5, 1, Op.CREATE, b"\0"))
    learner.asks((5, 2, Op.CREATE, NODE))
    sent = [packet for output in learner.carriers.take(o.SendPackets) for packet in output.packets]
    leader.packets(sent[0], sent[2])  # Apache ZooKeeper says nothing about the other one
    order(learner, *[(txn[ZXID], txn[5]) for txn in leader.stores()])
    seen = learner.bus.take("frontend 1")
    assert answers(seen) == [(5, 1, EPOCH + 1, bus.UNREADABLE, None)]
    assert [txn[XID] for txn in transactions(seen)] == [0, 2]


@pytest.mark.parametrize("op", [Op.CREATE, Op.MULTI])
def test_a_late_copy_of_a_write_says_nothing_of_the_writes_before_it(
    tmp_path: Path, op: int
) -> None:
    """The copy came over an earlier link, and the writes that were sent again are still to come."""
    leader, learner = Member(tmp_path / "1"), Member(tmp_path / "2")
    leader.lead()
    learner.learn()
    second = NODE if op == Op.CREATE else wire.multi([(wire.CREATE, NODE)])
    learner.asks((5, 0, bus.NEW_SESSION, (10000, [])), (5, 1, Op.CREATE, NODE), (5, 2, op, second))
    sent = [packet for output in learner.carriers.take(o.SendPackets) for packet in output.packets]
    leader.packets(sent[0])
    made = leader.stores()
    (session,) = leader.sessions.owners
    leader.sessions.owners[session] = LearnerOwner(99)
    leader.packets(sent[2])
    order(learner, *[(txn[ZXID], txn[5]) for txn in made + leader.stores()])
    assert [answer[3] for answer in answers(learner.bus.take("frontend 1"))] == [bus.MOVED]


def test_a_learner_answers_a_sync_by_the_leaders_word(member: Member) -> None:
    member.learn()
    session = 3 << 56 | 5
    password = member.sessions.password(session)
    member.sessions.known = lambda: {session: 10000}
    member.asks((6, 0, bus.REATTACH, (session, password, 10000, [])))
    member.packets((Kind.REVALIDATE, -1, quorum.revalidated(session, True), None))
    member.packets((Kind.SYNC, 0, None, None))
    member.bus.take("frontend 1")
    member.asks((6, 1, Op.SYNC, b"/"))
    assert not answers(member.bus.take("frontend 1"))
    member.packets((Kind.SYNC, 0, None, None))
    assert answers(member.bus.take("frontend 1")) == [(6, 1, 0, bus.SYNCED, None)]


def test_a_learner_asks_the_leader_about_sessions_that_come_back(member: Member) -> None:
    member.learn()
    session = 3 << 56 | 5
    password = member.sessions.password(session)
    member.asks((5, 0, bus.REATTACH, (session, bytes(16), 10000, [])))
    assert answers(member.bus.take("frontend 1"))[0][3] == bus.REFUSED
    member.sessions.known = lambda: {session: 10000}
    member.asks((6, 0, bus.REATTACH, (session, password, 10000, [])))
    asked = [sent.packets[0][0] for sent in member.carriers.take(o.SendPackets)]
    assert asked == [Kind.REVALIDATE, Kind.REQUEST]
    member.packets((Kind.REVALIDATE, -1, quorum.revalidated(session, True), None))
    assert not answers(member.bus.take("frontend 1")), "earlier writes may have the same xids"
    member.packets((Kind.SYNC, 0, None, None))
    attached = answers(member.bus.take("frontend 1"))[0]
    assert (attached[0], attached[3]) == (6, bus.ATTACHED)
    assert attached[4] == (session, 10000, password, 10000)


# -- without a leader --------------------------------------------------------------------------


def test_a_server_without_a_leader_serves_sessions_of_its_own(member: Member) -> None:
    member.read_only()
    begin = member.bus.take("frontend 1")[-1]
    assert (type(begin), begin.writes) == (bus.BeginMessage, bus.READ_ONLY)
    member.asks((5, 0, bus.NEW_SESSION, (10000, [])), (5, 1, Op.CREATE, NODE))
    attached, denied = answers(member.bus.take("frontend 1"))
    assert attached[3] == bus.ATTACHED
    assert denied[3:] == (bus.DENIED, Err.NOT_READONLY)
    session, _, password = attached[4]
    member.asks((6, 0, bus.REATTACH, (session, password, 10000, [])))
    seen = member.bus.take("frontend 1")
    assert Exactly(bus.CloseConnMessage(5, "client_reconnect")) in seen
    assert answers(seen)[0][3] == bus.ATTACHED
    member.asks((6, 1, Op.CLOSE_SESSION, b""))
    assert answers(member.bus.take("frontend 1"))[0][3] == bus.SESSION_CLOSED
    assert not member.sessions.owners


# -- a synchronization -------------------------------------------------------------------------


@pytest.mark.parametrize(("clients_wait", "is_long"), [(False, False), (True, False), (True, True)])
def test_a_short_diff_goes_to_frontends_whose_clients_wait(
    clients_wait, is_long, tmp_path: Path
) -> None:
    """In other cases, the front-ends get the committed part as a replay."""
    for name in ("leader", "learner"):
        (tmp_path / name).mkdir()
    leader, member = Member(tmp_path / "leader"), Member(tmp_path / "learner")
    leader.lead()
    leader.asks(*[(conn, 0, bus.NEW_SESSION, (10000, [])) for conn in (5, 6, 7)])
    proposals = [(Kind.PROPOSAL, txn[ZXID], txn[BODY], None) for txn in leader.stores()]
    member.synchronize()
    member.packets(*proposals, bare(Kind.COMMIT, EPOCH + 1), bare(Kind.COMMIT, EPOCH + 2))
    assert len(member.service.held) == 3
    member.stores()
    if is_long:
        member.parts.storage.backlog.add(EPOCH + 3, budget.RESUMED_DIFF.most)
    if clients_wait:
        member.service.take(member.roles.read_only())  # this role commits nothing
        member.service.end(keep=False)
        member.service.join("frontend 1", FRONT_END, [(5, 1, [])])
    member.packets(new_leader(1))
    member.saves()
    member.packets(bare(Kind.UP_TO_DATE))
    member.service.take(member.roles.learner(), o.Serving(ServerState.FOLLOWING, 1))
    sent = {type(message): message for message in member.bus.take("frontend 1")}
    begin = sent[bus.BeginMessage]
    assert begin.committed == EPOCH + 2
    is_pending = clients_wait and not is_long
    assert sent[bus.TermMessage].after == (0 if is_pending else EPOCH + 2)
    assert [txn[ZXID] - EPOCH for txn in begin.pending] == ([1, 2, 3] if is_pending else [3])
    assert not (is_pending and begin.replayed)
    if not clients_wait:
        generation, after, upto, frames = begin.replayed
        assert (generation, after, upto) == (1, 0, EPOCH + 3)
        assert [txn[ZXID] - EPOCH for txn in transactions(map(bus.decode, frames))] == [1, 2, 3]
    assert member.service.replayed.take() is None


def test_a_replay_beyond_its_bound_is_dropped_whole() -> None:
    replayed = ReplayedTxns(10)
    for sizes, expected in (((4, 6), (7, 20, 22, [bytes(4), bytes(6)])), ((4, 7, 1), None)):
        replayed.start(7, 20)
        for zxid, size in enumerate(sizes, 21):
            replayed.add(zxid, bytes(size))
        assert replayed.take() == expected


# -- a role's end ------------------------------------------------------------------------------


def test_nobody_is_served_when_the_role_is_over(member: Member) -> None:
    member.lead()
    member.asks((5, 0, bus.NEW_SESSION, (10000, [])))
    member.service.end(keep=True)
    assert member.bus.take("frontend 1")[-1] == Exactly(bus.GrantMessage(1, bus.NO_GRANT, bus.HOLD))
    assert not member.parts.frontends.links[FRONT_END].conns
    member.service.end(keep=False)
    assert member.bus.take("frontend 1") == [Exactly(bus.GrantMessage(1, bus.NO_GRANT, bus.REFUSE))]


def test_a_mistake_in_a_validation_costs_a_leader_one_request(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    logs.setup(None, "peer")
    member = Member(tmp_path, reconfigEnabled="true")
    member.lead()
    member.parts.validator.preparer.operations.next_configuration = lambda *_: {}["a mistake"]
    member.asks(
        (5, 0, bus.NEW_SESSION, (10000, [])),
        (5, 1, Op.RECONFIG, reconfig(None, "3")),
        (5, 2, Op.CREATE, EPHEMERAL),
    )
    _, failed, made = member.stores()
    assert (failed[ERR], made[ERR], made[ZXID]) == (Err.MARSHALLING_ERROR, 0, failed[ZXID] + 1)
    assert "request.failed" in capfd.readouterr().err
