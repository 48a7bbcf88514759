"""The front-end of a member: what the peer commits is applied, a role ends and another begins."""

from __future__ import annotations

import os
import signal
import struct
import time
from collections.abc import Iterator

import pytest

from tests.harness import wire
from tests.harness.process_tree import hold
from tests.harness.scripted_peer import FRONTEND, Member, Tree
from tests.harness.waiting import until
from zkd.base.bus.messages import (
    ACCEPT,
    ATTACHED,
    CLAIM,
    DENIED,
    GONE,
    HOLD,
    NEW_SESSION,
    READ_ONLY,
    REATTACH,
    RESUMED,
    SESSION_CLOSED,
    AnswersMessage,
    CloseConnMessage,
    ConfirmedMessage,
    ConfirmMessage,
    DurableMessage,
    EpochsMessage,
    InstalledMessage,
    InstallMessage,
    JoinMessage,
    RequestsMessage,
    ResumeMessage,
    SavedMessage,
    TruncatedMessage,
    TruncateMessage,
    TxnsMessage,
)
from zkd.base.jute.protocol import Err, Op

SESSION = 0x1_0000_0000_0001
PASSWORD = bytes(range(16))


@pytest.fixture(name="member")
def _member() -> Iterator[Member]:
    with Member("4lw.commands.whitelist=*\nelection.wait=60") as member:
        member.start("storage")
        member.open()
        member.start(FRONTEND)
        member.expect(JoinMessage)
        yield member


@pytest.fixture(name="tree")
def _tree(member: Member) -> Iterator[Tree]:
    """The tree of a peer that has not begun to serve."""
    base = member.read_tree()
    yield Tree(base)
    base.close()


def session_txn(member: Member, tree: Tree, number: int, session: int) -> tuple[object, ...]:
    """createSession for the client on a connection."""
    asked = (member.processes[FRONTEND].launch, number, 0)
    timeout = (30_000).to_bytes(4, "big")
    txn = tree.write(Op.CREATE_SESSION, timeout, session=session, asked=asked)
    return (*txn[:7], (session, 30_000, PASSWORD))


def attach(member: Member, tree: Tree, session: int = SESSION) -> tuple[wire.Wire, int]:
    """A client with a session, and the number of its connection."""
    client = wire.Wire(member.port)
    client.send(wire.connect_request())
    number, *_ = member.request(NEW_SESSION)
    txn = session_txn(member, tree, number, session)
    member.hand_on(txn)
    member.commit(txn[0])  # type: ignore[arg-type]
    answer = client.receive()
    assert answer is not None
    assert wire.connected(answer).session == session
    return client, number


def ask(client: wire.Wire, xid: int, op: int, body: bytes) -> tuple[int, int, int]:
    """xid, zxid and err of the reply to a request."""
    client.send(wire.request(xid, op, body))
    answer = client.receive()
    assert answer is not None
    return struct.unpack_from(">iqi", answer)  # type: ignore[return-value]


def refused(member: Member) -> bool:
    """Whether a client is sent away at once."""
    client = wire.Wire(member.port)
    client.send(wire.connect_request())
    try:
        return client.receive() is None
    finally:
        client.drop()


def closed(client: wire.Wire) -> bool:
    """Whether the server ends the connection without another word."""
    answer = client.receive()
    client.drop()
    return answer is None


def word(member: Member, text: bytes) -> bytes:
    client = wire.Wire(member.port)
    client.send_raw(text)
    answer = client.receive_raw()
    client.drop()
    return answer


def test_without_a_role_clients_are_sent_away_and_words_answered(member: Member) -> None:
    assert refused(member)
    assert word(member, b"ruok") == b"imok"


def test_a_reply_waits_for_the_commit_not_for_the_disk(member: Member, tree: Tree) -> None:
    member.begin(0)
    client, number = attach(member, tree)
    client.send(wire.request(1, wire.CREATE, wire.create("/a", b"", wire.OPEN, 0)))
    _, xid, op, body = member.request(Op.CREATE)
    launch = member.processes[FRONTEND].launch
    member.hand_on(tree.write(op, body, session=SESSION, asked=(launch, number, xid)))
    assert member.nothing_comes(client.socket), "it is durable here, and that is not enough"
    member.commit(tree.zxid)
    answer = client.receive()
    assert answer is not None
    assert struct.unpack_from(">iqi", answer) == (1, tree.zxid, 0)
    client.drop()


def test_what_is_not_committed_when_a_role_begins_is_not_shown(member: Member, tree: Tree) -> None:
    first, *pending = (tree.create("/a"), tree.create("/b"), tree.create("/c"))
    member.hand_on(first, *pending)
    member.commit(1)
    member.begin(1, pending)
    client, _ = attach(member, tree)  # commits all of it
    assert ask(client, 1, wire.EXISTS, wire.watched("/b")) == (1, 4, 0)
    client.drop()


def test_a_role_that_ends_closes_its_clients_and_the_next_serves(
    member: Member, tree: Tree
) -> None:
    """In the same incarnation; what the first had handed out and not committed may be gone."""
    member.begin(0)
    client, _ = attach(member, tree)
    lost = tree.create("/lost")
    member.hand_on(lost)
    member.role_over()
    assert closed(client)
    assert refused(member)
    member.order(TruncateMessage, lost[0] - 1)
    assert member.expect(TruncatedMessage).zxid == lost[0] - 1
    member.begin(lost[0] - 1)
    base = member.read_tree()
    fresh = Tree(base)
    fresh.zxid = 1 << 32
    other, _ = attach(member, fresh, SESSION + 1)
    assert ask(other, 1, wire.EXISTS, wire.watched("/lost"))[2] == Err.NO_NODE
    other.drop()
    base.close()


def local_client(member: Member, session: int, timeout_ms: int) -> tuple[wire.Wire, int]:
    """A client whose session needs no lease, and the number of its connection."""
    client = wire.Wire(member.port)
    client.send(wire.connect_request())
    number, *_ = member.request(NEW_SESSION)
    attached = (number, 0, 0, ATTACHED, (session, timeout_ms, PASSWORD))
    member.send(FRONTEND, AnswersMessage(member.incarnation, member.seq, [attached]))
    assert client.receive()
    return client, number


def test_a_returning_client_is_claimed_before_its_confirmation(member: Member, tree: Tree) -> None:
    member.follow(1)
    first, _ = attach(member, tree)
    client = wire.Wire(member.port)
    try:
        client.send(wire.connect_request(session=SESSION, password=PASSWORD, timeout_ms=30_000))
        number, _, _, payload = member.request(CLAIM)
        assert tuple(payload) == (SESSION, PASSWORD, 30_000, tree.zxid)
        asked = member.expect(ConfirmMessage, where=lambda message: message.returning)
        member.send(FRONTEND, ConfirmedMessage(asked.asked_ms, 0))
        assert member.request(REATTACH)[0] == number
    finally:
        client.drop()
        first.drop()


def test_a_client_that_may_have_given_up_is_not_taken_into_the_next_role(member: Member) -> None:
    member.follow(1)
    silent, _ = local_client(member, SESSION, 1)
    present, number = local_client(member, SESSION + 1, 60_000)
    for client in (silent, present):
        client.send(wire.request(1, wire.DELETE, wire.versioned("/a", -1)))
        member.request(Op.DELETE)
    member.role_over(HOLD)
    member.follow(2)
    request = member.expect(ResumeMessage)
    tag, sessions = request.tag, request.sessions
    assert [one[0] for one in sessions] == [number]
    assert closed(silent)
    member.send(
        FRONTEND, AnswersMessage(member.incarnation, member.seq, [(0, tag, 0, RESUMED, [0])])
    )
    assert member.request(Op.DELETE)[:2] == (number, 1)
    present.drop()


@pytest.mark.parametrize("is_lost", [False, True])
def test_what_was_applied_ahead_of_the_log_stays_unless_the_next_history_lacks_it(
    member: Member, tree: Tree, is_lost: bool
) -> None:
    ahead = [tree.create("/ahead")]
    member.follow(0, pending=ahead)
    client, _ = local_client(member, SESSION, 60_000)
    assert ask(client, 1, wire.EXISTS, wire.watched("/ahead"))[2] == 0
    member.role_over(HOLD)
    member.follow(1, pending=[] if is_lost else ahead)
    if is_lost:
        assert closed(client)
        client, _ = local_client(member, SESSION, 60_000)
    else:
        member.expect(ResumeMessage)
    found = ask(client, 2, wire.EXISTS, wire.watched("/ahead"))
    assert found[1:] == ((0, Err.NO_NODE) if is_lost else (1, 0))
    client.drop()


def test_a_client_whose_write_waits_hears_from_the_server(member: Member) -> None:
    """First without a ping of its own, as a client that keeps sending requests."""
    member.follow(1)
    client, _ = local_client(member, SESSION, 5000)
    member.role_over(HOLD)
    client.send(wire.request(1, wire.DELETE, wire.versioned("/a", -1)))
    assert wire.reply(client.receive()).xid == wire.PING_XID
    client.send(wire.request(wire.PING_XID, wire.PING), wire.request(wire.PING_XID, wire.PING))
    assert [wire.reply(client.receive()).xid for _ in range(2)] == [wire.PING_XID] * 2
    client.drop()


def test_another_tree_is_served_after_a_snapshot(member: Member, tree: Tree) -> None:
    """Also when its zxid is below what was applied here: the rows behind it make up for that."""
    member.begin(0)
    client, _ = attach(member, tree)
    member.hand_on(*tree.creates(0, 9))
    member.commit(10)
    until(lambda: member.tree_zxid() == 10)
    assert ask(client, 1, wire.EXISTS, wire.watched("/n3"))[2] == 0
    member.role_over()
    assert closed(client)
    member.snapshot(6, "/snapped")
    base = member.read_tree()
    other = Tree(base)
    other.zxid = 6
    rows = [(txn[0], txn[5]) for txn in other.creates(100, 4)]
    member.order(InstallMessage, 6, rows, 6, 3, 3)
    member.expect(InstalledMessage)
    member.order(EpochsMessage, 4, 4)
    member.expect(SavedMessage)
    member.commit(10)
    member.begin(10)
    second, _ = attach(member, other, SESSION + 1)
    found = [ask(second, i, wire.EXISTS, wire.watched(p))[2] for i, p in enumerate(PATHS)]
    assert found == [0, 0, 0, Err.NO_NODE]
    until(lambda: member.tree_zxid() == 11)
    second.drop()
    base.close()


PATHS = ("/snapped", "/n100", "/n103", "/n3")


def answer(member: Member, *answers: tuple[object, ...]) -> None:
    """What the peer answers without a transaction: (connection, xid, after, kind, payload)."""
    member.send(FRONTEND, AnswersMessage(member.incarnation, member.seq, list(answers)))


def attach_locally(member: Member, kind: bytes = b"\1") -> tuple[wire.Wire, int, bytes]:
    """A client with a session that no transaction knows; the byte of its ConnectResponse."""
    client = wire.Wire(member.port)
    client.send(wire.connect_request(read_only=kind))
    number, *_ = member.request(NEW_SESSION)
    answer(member, (number, 0, 0, ATTACHED, (SESSION, 30_000, PASSWORD)))
    told = client.receive()
    assert told is not None
    return client, number, wire.connected(told).rest


def test_a_server_that_is_cut_off_serves_reads_to_those_who_want_them(
    member: Member, tree: Tree
) -> None:
    member.hand_on(tree.create("/a"))
    member.commit(1)
    member.begin(1, writes=READ_ONLY)
    assert refused(member), "it did not ask for a read-only server"
    client, number, byte = attach_locally(member)
    assert byte == b"\1"
    assert ask(client, 1, wire.EXISTS, wire.watched("/a")) == (1, 1, 0)
    for xid, (op, body) in enumerate(
        [
            (wire.CREATE, wire.create("/b", b"", wire.OPEN, 0)),
            (wire.SET_DATA, wire.set_data("/a", b"", -1)),
            (wire.MULTI, wire.multi([])),
            (wire.SYNC, wire.text("/a")),
            (Op.CHECK, wire.versioned("/a", -1)),
        ]
    ):
        assert ask(client, xid, op, body) == (xid, 1, Err.NOT_READONLY)
    client.send(wire.request(9, wire.CLOSE_SESSION))
    assert member.request(Op.CLOSE_SESSION)[:2] == (number, 9)
    answer(member, (number, 9, 1, SESSION_CLOSED, None))
    told = client.receive()
    assert told is not None
    assert struct.unpack_from(">iqi", told) == (9, 1, 0)
    assert closed(client)


def test_a_client_that_may_be_read_only_hears_that_it_is_not(member: Member) -> None:
    member.begin(0)
    client, number, byte = attach_locally(member)
    assert byte == b"\0"
    client.send(wire.request(1, wire.CREATE, wire.create("/e", b"", wire.OPEN, 1)))
    member.request(Op.CREATE)
    answer(member, (number, 1, 0, DENIED, Err.EPHEMERAL_ON_LOCAL_SESSION))
    told = client.receive()
    assert told is not None
    assert struct.unpack_from(">iqi", told) == (1, 0, Err.EPHEMERAL_ON_LOCAL_SESSION)
    client.drop()


def test_a_client_hears_of_its_write_over_a_restart_of_storage(member: Member, tree: Tree) -> None:
    """What the dead storage may not have written is handed on again, in a new incarnation."""
    member.begin(0)
    client, number = attach(member, tree)
    client.send(wire.request(1, wire.CREATE, wire.create("/a", b"", wire.OPEN, 0)))
    _, xid, op, body = member.request(Op.CREATE)
    asked = (member.processes[FRONTEND].launch, number, xid)
    member.processes["storage"].kill()
    txn = tree.write(op, body, session=SESSION, asked=asked)
    member.send(FRONTEND, TxnsMessage(member.incarnation, member.seq, [txn]))
    member.start("storage")
    assert member.open()[0] == txn[0] - 1
    member.begin(txn[0] - 1, [txn])
    member.send("storage", TxnsMessage(member.incarnation, 1, [txn]))
    member.expect(DurableMessage, where=lambda message: message.durable == txn[0])
    assert member.nothing_comes(client.socket)
    member.commit(txn[0])
    told = client.receive()
    assert told is not None
    assert struct.unpack_from(">iqi", told) == (1, txn[0], 0)
    client.drop()


def test_a_restarted_front_end_goes_on_in_the_role(member: Member, tree: Tree) -> None:
    member.begin(0)
    client, _ = attach(member, tree)
    pending = tree.creates(0, 3)
    member.hand_on(*pending)
    member.commit(2)
    member.processes[FRONTEND].kill()
    assert closed(client)
    member.start(FRONTEND)
    assert member.expect(JoinMessage).connections == []
    member.begin(2, pending[1:])
    member.commit(3)
    other, _ = attach(member, tree, SESSION + 1)  # commits the rest
    found = [ask(other, i, wire.EXISTS, wire.watched(f"/n{i}"))[2] for i in range(4)]
    assert found == [0, 0, 0, Err.NO_NODE]
    other.drop()


def test_a_lapsed_grant_closes_the_clients(member: Member, tree: Tree) -> None:
    member.begin(0)
    client, _ = attach(member, tree)
    member.grant(0.1)
    assert closed(client)
    member.grant(60)
    until(lambda: not refused_now(member))


def test_what_came_while_the_front_end_stood_still_is_answered(member: Member, tree: Tree) -> None:
    """Its grant has run out meanwhile, and the next one waits beside the client's request."""
    member.begin(0)
    client, _ = attach(member, tree)
    member.grant(2.0)
    over = time.monotonic() + 2.0
    assert ask(client, 1, wire.EXISTS, wire.watched("/"))[0] == 1
    pid = member.processes[FRONTEND].popen.pid
    hold(pid)
    time.sleep(max(0.0, over - time.monotonic()))
    client.send(wire.request(2, wire.EXISTS, wire.watched("/")))
    member.grant(60)
    os.kill(pid, signal.SIGCONT)
    assert client.receive() is not None
    assert ask(client, 3, wire.EXISTS, wire.watched("/"))[0] == 3
    client.drop()


def test_after_a_pause_of_the_whole_machine_the_peer_may_be_later(
    member: Member, tree: Tree
) -> None:
    """The front-end waits a moment for the next grant before it sends its clients away."""
    member.begin(0)

    def kept(session: int) -> bool:
        member.grant(60)
        client, _ = attach(member, tree, session)
        member.grant(0.1)
        time.sleep(0.15)  # the grant runs out
        client.send(wire.request(1, wire.EXISTS, wire.watched("/")))
        time.sleep(0.1)
        member.grant(60)
        answered = client.receive() is not None
        client.drop()
        return answered

    assert any(kept(SESSION + i) for i in range(5))  # this test may be late, too


def refused_now(member: Member) -> bool:
    """Whether a client would be sent away; it is not waited for a session."""
    client = wire.Wire(member.port)
    client.send(wire.connect_request())
    quiet = member.nothing_comes(client.socket)
    client.drop()
    return not quiet


def test_only_the_next_write_waits_while_the_disk_lags_behind(member: Member, tree: Tree) -> None:
    """HOLD: one more write is sent, reads are answered, and the order of a client stays."""
    member.begin(0)
    client, number = attach(member, tree)
    launch = member.processes[FRONTEND].launch
    member.grant(60, HOLD)
    client.send(wire.request(1, wire.CREATE, wire.create("/a", b"", wire.OPEN, 0)))
    _, xid, op, body = member.request(Op.CREATE)
    member.hand_on(tree.write(op, body, session=SESSION, asked=(launch, number, xid)))
    member.commit(tree.zxid)
    assert client.receive() is not None
    assert ask(client, 2, wire.EXISTS, wire.watched("/a"))[2] == 0
    client.send(
        wire.request(3, wire.CREATE, wire.create("/b", b"", wire.OPEN, 0)),
        wire.request(4, wire.CREATE, wire.create("/c", b"", wire.OPEN, 0)),
        wire.request(5, wire.EXISTS, wire.watched("/c")),
    )
    other, _ = attach(member, tree, SESSION + 1)  # its requests would come behind
    assert member.nothing_comes(client.socket)
    member.grant(60, ACCEPT)
    first, second = member.expect(
        RequestsMessage, where=lambda message: message.items[0][1] == 3
    ).items
    for _, xid, op, body in (first, second):
        member.hand_on(tree.write(op, body, session=SESSION, asked=(launch, number, xid)))
    member.commit(tree.zxid)
    answers = [client.receive() for _ in range(3)]
    heads = [struct.unpack_from(">iqi", answer) for answer in answers if answer is not None]
    assert [(xid, err) for xid, _, err in heads] == [(3, 0), (4, 0), (5, 0)]
    assert ask(client, 6, wire.EXISTS, wire.watched("/b"))[2] == 0
    client.drop()
    other.drop()


def test_a_write_that_was_kept_is_not_sent_for_a_connection_that_is_closed(
    member: Member, tree: Tree
) -> None:
    member.begin(0)
    client, number = attach(member, tree)
    member.grant(60, HOLD)
    for xid, path in enumerate(("/a", "/b")):
        client.send(wire.request(xid, wire.CREATE, wire.create(path, b"", wire.OPEN, 0)))
    assert member.request(Op.CREATE)[1] == 0
    assert member.nothing_comes(client.socket)
    member.send(FRONTEND, CloseConnMessage(number, "another connection has its session"))
    assert member.request(GONE)[0] == number
    client.drop()
    member.grant(60, ACCEPT)
    other, _ = attach(member, tree, SESSION + 1)
    other.send(wire.request(7, wire.CREATE, wire.create("/c", b"", wire.OPEN, 0)))
    assert member.request(Op.CREATE)[1] == 7
    other.drop()
