"""The targets of the ports, and the list of all targets: functions of bytes, with example inputs.

A target raises nothing for any input: what the code under test may raise for bad bytes is caught
here, everything else is a finding. Objects live over many inputs, as a server does.

Except for HTTP (web.py), inputs are chosen by the code that they reach. A parser must return a
result or raise its documented error, within 20 s and 256 MB. Its target renews checksums and
signatures after each change, so that the input reaches the code behind them. Decompression is not
limited, because a valid value may be as large as `jute.maxbuffer` was when it was written.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import ssl
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import cache, partial

from tests.faults.fuzz import archives, imports, members, tokens, web
from tests.faults.fuzz.front import PASSWORD, SESSION, Front
from tests.faults.zab.group import SETTINGS, Group
from tests.faults.zab.hand import Hand, ack_epoch
from tests.faults.zab.rows import rows
from tests.harness import wire
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.jute import election, member_questions, quorum
from zkd.base.jute.codec import Malformed
from zkd.base.jute.quorum import Kind
from zkd.base.sasl.digest import SERVERS, DigestClient, DigestServer, keys
from zkd.server.peer.wire.compression import FRAME_BYTES, Deflater, Inflater, stored
from zkd.server.peer.wire.login import ERROR, IN_PROGRESS, ServerLogin, packet
from zkd.server.peer.wire.remote import Terms
from zkd.server.peer.wire.resumable import SnapshotPosition
from zkd.telemetry.status import four_letter_words
from zkd.zab import inputs
from zkd.zab.electing.votes import Notification as Vote
from zkd.zab.electing.votes import ServerState

NONCE = b"N" * 40
"""Stands for what the server has just made up."""
STATES = frozenset(ServerState)
VOTER = 2
LEADER_LIFE = 500
"""Inputs after which the leader is another one."""


@dataclass(frozen=True, slots=True)
class Target:
    run: Callable[[bytes], None]
    examples: Callable[[], Iterator[bytes]]
    elsewhere: bool = False
    """What reads the inputs is another process: their coverage cannot be seen."""
    cost: int = 1
    """An input counts as this many, because it takes longer."""
    is_json: bool = False
    """Whole JSON values in the inputs are replaced, too."""
    is_parser: bool = False
    """The target runs no server, so it gets little memory (one.py)."""


_parser = partial(Target, is_parser=True)


def pieces(data: bytes) -> Iterator[bytes]:
    """The bytes as they may come: the first one says in pieces of how many."""
    size = data[0] if data else 0
    rest = data[1:]
    yield from [rest[at : at + size] for at in range(0, len(rest), size)] if size else [rest]


# -- the client port -------------------------------------------------------------------------------


@cache
def front() -> Front:
    """One front-end for all inputs."""
    return Front()


def stranger(data: bytes) -> None:
    """Somebody connects and sends this."""
    conn = front().client(attached=False)
    for piece in pieces(data):
        front().feed(conn, piece)
    front().leave(conn)


def strangers_say() -> Iterator[bytes]:
    hello = wire.frame(wire.connect_request())
    back = wire.frame(wire.connect_request(session=SESSION, password=PASSWORD))
    yield b"\0" + hello
    yield b"\x05" + back
    yield b"\0" + wire.frame(wire.connect_request(read_only=b"", password=None))
    yield b"\0" + hello + b"".join(map(wire.frame, requests()))
    yield b"\0GET / HTTP/1.1\r\nHost: x\r\n\r\n"
    yield b"\0\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03" + bytes(32)
    for word in sorted(four_letter_words.WORDS):
        yield b"\0" + word.encode() + bytes(8)


def either(data: bytes) -> None:
    """Somebody sends this to a port that takes TLS and plain clients."""
    front().unknown(piece for piece in pieces(data) if piece)


def either_says() -> Iterator[bytes]:
    for versions in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = context.maximum_version = versions
        out = ssl.MemoryBIO()
        with contextlib.suppress(ssl.SSLWantReadError):
            context.wrap_bio(ssl.MemoryBIO(), out, server_hostname="zk").do_handshake()
        hello = out.read()
        yield b"\0" + hello
        yield b"\x31" + hello + hello
    yield from itertools.islice(strangers_say(), 5)


def client(data: bytes) -> None:
    """A client with a session sends well-framed requests: length (2 bytes), opcode and body."""
    conn = front().client(attached=True)
    at = 0
    while at + 2 <= len(data):
        size = int.from_bytes(data[at : at + 2], "big")
        front().feed(conn, wire.frame(wire.int_(at + 1) + data[at + 2 : at + 2 + size]))
        at += 2 + size
    front().leave(conn)


def requests() -> list[bytes]:
    """One of each, with its header."""
    path, acl = "/a", wire.OPEN
    create = wire.create(path, b"x", acl, 0)
    mine: tuple[wire.Acl, ...] = ((31, "auth", ""), (1, "ip", "10.0.0.0/8"), (1, "digest", "a:b"))
    bodies = [
        (wire.CREATE, create),
        (wire.CREATE2, wire.create("/a/e-", b"", mine, 3)),
        (wire.CREATE_CONTAINER, wire.create("/c", b"", acl, 4)),
        (wire.CREATE_TTL, wire.create_ttl("/t", b"", acl, 5, 1000)),
        (wire.AUTH, wire.auth("digest", b"ann:one")),
        (wire.SET_ACL, wire.set_acl(path, mine, -1)),
        (wire.SET_DATA, wire.set_data(path, b"y", 0)),
        (wire.MULTI, wire.multi([(wire.CREATE, create), (wire.CHECK, wire.versioned(path, 0))])),
        (wire.MULTI_READ, wire.multi([(wire.GET_DATA, wire.watched(path))])),
        (wire.SET_WATCHES, wire.set_watches(1, ((path,), ("/b",), (path,)))),
        (wire.SET_WATCHES2, wire.set_watches(1, ((path,), (), (), (path,), ("/",)))),
        (wire.RECONFIG, wire.text("server.1=a:1:2") + wire.text(None) * 2 + wire.long(-1)),
        (wire.SASL, wire.buffer(b"token")),
        (wire.CREATE_SESSION, wire.int_(30000)),
        *((op, wire.watched(path, 1)) for op in (3, 4, 8, 12)),
        *((op, wire.text(path)) for op in (6, 9, 103, 104)),
        *((op, wire.versioned(path, 1)) for op in (2, 13, 17, 18, 106)),
        *((op, b"") for op in (wire.PING, wire.WHO_AM_I, wire.CLOSE_SESSION)),
    ]
    return [wire.request(1, op, body) for op, body in bodies]


def clients_say() -> Iterator[bytes]:
    told = [len(one[4:]).to_bytes(2, "big") + one[4:] for one in requests()]
    yield from told
    yield b"".join(told)


# -- the ports between servers ---------------------------------------------------------------------


def _leader(made: list[Hand], count: Iterator[int]) -> tuple[Hand, int]:
    """A leader that serves, and the number of a new connection to it."""
    number = next(count)
    if not made or not made[0].peer.serving or number % LEADER_LIFE == 0:
        made[:] = [Hand(3, rows("1:1-2"), accepted=1, current=1)]
        made[0].serve()
    return made[0], number


_leader_of = partial(_leader, [], itertools.count(2))


def learner(data: bytes) -> None:
    """Somebody connects to the quorum port of a leader that serves, and is no server."""
    leader, conn = _leader_of()
    leader.feed(inputs.Accepted(conn))
    decoder = quorum.PacketDecoder(limit=1 << 20)
    with contextlib.suppress(Malformed):
        for piece in pieces(data):
            if packets := decoder.feed(piece):
                leader.packets(conn, *packets)
    leader.disk()
    leader.feed(inputs.Disconnected(conn))


def learners_say() -> Iterator[bytes]:
    info = quorum.LearnerInfo(2).encode()
    packets = [
        quorum.encode(Kind.FOLLOWER_INFO, 1 << 32, info),
        quorum.encode(*ack_epoch((1 << 32) + 2, 1)),
        quorum.encode(Kind.ACK, 2 << 32),
        quorum.encode(Kind.PING, -1, quorum.touches({SESSION: 30000})),
        quorum.encode(Kind.REVALIDATE, -1, quorum.revalidate(SESSION, 30000)),
        quorum.encode(Kind.REQUEST, -1, quorum.request(SESSION, 1, 1, b"x"), (("ip", "::1"),)),
    ]
    yield b"\0" + packets[0]
    yield b"\x07" + b"".join(packets)
    yield b"\0" + b"".join(packets)
    yield b"\0" + quorum.encode(Kind.OBSERVER_INFO, 0, info[:8]) + packets[1]


def remote(data: bytes) -> None:
    """A learner of another region sends this in ACKEPOCH, or compressed after it."""
    with contextlib.suppress(Malformed):
        Terms.read(data[1:])
    inflater = Inflater()
    with contextlib.suppress(Malformed):
        for piece in pieces(data):
            inflater.feed(piece)
            while inflater.ready:
                assert 0 < len(inflater.take(1)) <= FRAME_BYTES


def remote_learners_say() -> Iterator[bytes]:
    request = quorum.encode(Kind.REQUEST, -1, bytes(40_000), (("digest", "ann:hash"),))
    yield b"\0" + Terms(3, SnapshotPosition(bytes(16), 7)).after(bytes(4))
    yield b"\x09" + Deflater().frames(request) + stored(quorum.encode(Kind.ACK, 1))
    for said in learners_say():
        yield b"\0" + Deflater().frames(said[1:])


def voter(data: bytes) -> None:
    """Somebody connects to the election port of a server that looks for a leader."""
    server = Hand(VOTER)
    told = data[1:]
    with contextlib.suppress(Malformed):
        found = election.read_initial(told)
        if found is None:
            return
        (sid, _), end = found
        if sid == VOTER:  # refused by ElectionNet.introduced
            return
        decoder = election.MessageDecoder()
        for piece in pieces(data[:1] + told[end:]):
            for message in decoder.feed(piece):
                _notified(server, sid, message)


def _notified(server: Hand, sid: int, message: bytes) -> None:
    """As `ElectionChannel` does it (zkd/server/peer/member/network/network.py)."""
    notification = election.WireNotification.read(message)
    if notification is None:
        return
    if notification.state in STATES:
        told = (notification.leader, notification.zxid, notification.round)
        more = (notification.peer_epoch, notification.config, notification.version)
        vote = Vote(ServerState(notification.state), *told, *more)
        server.feed(inputs.Notified(sid, vote))
        server.tick(200)


def voters_say() -> Iterator[bytes]:
    config = "server.1=a:1:2:participant\nversion=100000000"
    for many in (False, True):
        first = election.encode_initial(1, [("127.0.0.1", 3888), ("::1", 3888)], many=many)
        vote = election.WireNotification(election.LOOKING, 1, 1 << 32, 1, 1, config=config)
        yield b"\0" + first + election.frame(vote.encode())
        old = vote._replace(version=0, state=election.LEADING).encode()
        yield b"\x09" + first + election.frame(old) + election.frame(old[:28])
    yield b"\0" + wire.long(1) + election.frame(old)


def asker(data: bytes) -> None:
    """Somebody connects to the election port for questions. Each body is read as a question and as
    an answer."""
    told = data[1:]
    found = member_questions.read_greeting(told)
    if found is None:
        return
    decoder = member_questions.FrameDecoder(member_questions.QUESTION_BYTES_MAX)
    with contextlib.suppress(Malformed):
        for piece in pieces(data[:1] + told[found[1] :]):
            for frame in decoder.feed(piece):
                question = member_questions.Question.read(frame.rest)
                with contextlib.suppress(ValueError):
                    EnsembleIdentity().excludes(EnsembleIdentity.parse(question.identity))
                for read in (member_questions.read_question, member_questions.read_answer):
                    with contextlib.suppress(Malformed):
                        read(question.body)


def askers_say() -> Iterator[bytes]:
    identity = EnsembleIdentity("0123456789abcdef", True, former=("f" * 16,)).text().encode()
    for body in (
        member_questions.PING,
        member_questions.pack_question("facts", {"problems": True}),
        member_questions.pack_answer([[1.5, None, "a"]] * 500),
        member_questions.pack_silence("older", "it is old"),
    ):
        rest = member_questions.Question(VOTER, identity, body).encode()
        frame = member_questions.Frame(member_questions.QUESTION, 1, rest).encode()
        yield b"\0" + member_questions.encode_greeting(1) + frame
        yield b"\x09" + member_questions.encode_greeting(1) + frame + frame


@cache
def _beating() -> Group:
    group = Group(settings=replace(SETTINGS, side_connections=True))
    group.identifying, group.beating = set(group.nodes), dict.fromkeys(group.nodes, 300)
    group.start()
    group.run(500)
    return group


def heartbeats(data: bytes) -> None:
    """The members of an ensemble that serves get this from each other: as a message of the election
    port, or as heartbeats on their side connections."""
    doubt, beats = election.Doubt.read(data[1:]), []
    with contextlib.suppress(Malformed):
        beats = [one for one in quorum.PacketDecoder().feed(data[1:]) if one[0] == Kind.BEAT]
    if doubt is None and not beats:
        return
    group = _beating()
    for node in group.nodes.values():
        if doubt is not None:
            node.feed(inputs.Doubted(node.sid % 3 + 1, doubt))
        for conn in [conn for conn in node.conns.values() if conn.side and beats]:
            node.feed(inputs.Received(conn.id, beats))
    group.run(SETTINGS.tick_ms // 4)
    if not group.all_serve() or group.now > 30_000:
        _beating.cache_clear()


def members_beat() -> Iterator[bytes]:
    for kind in (election.POLL, election.SILENT, election.OVER):
        yield b"\0" + election.Doubt(kind, 3, 1, 400).encode()
    for sent_ms in (0, 400, (1 << 63) - 1):
        yield b"\0" + quorum.encode(Kind.BEAT, sent_ms, quorum.beat(300, not sent_ms))


# -- logins ----------------------------------------------------------------------------------------


def login(data: bytes) -> None:
    """Somebody logs in as a server does, on either port between servers. The first byte says how
    many come before the server has answered."""
    first = 1 + (data[0] if data else 0)
    mechanism = DigestServer(SERVERS, {"ann": keys("ann", SERVERS.realm, "")}.get)
    loop = front().loop
    exchange = ServerLogin(loop, lambda token: mechanism, lambda login: "", required=True)

    async def told() -> None:
        for piece in (data[1:first], data[first:]):
            exchange.feed(piece.replace(NONCE, mechanism._nonce or NONCE))
            while exchange._step is not None and not exchange.done:
                await asyncio.wait([exchange._step])
                exchange.feed(b"")

    with contextlib.suppress(Malformed):
        loop.run_until_complete(told())


def servers_log_in() -> Iterator[bytes]:
    """The second token is right but for its proof; the first piece is the first packet."""
    response = DigestClient(SERVERS, "ann", keys("ann", SERVERS.realm, ""))
    told = b'realm="%b",nonce="%b",charset=utf-8,algorithm=md5-sess' % (
        SERVERS.realm.encode(),
        NONCE,
    )
    response.step(b"")
    tokens = packet(IN_PROGRESS, b"") + packet(IN_PROGRESS, response.step(told))
    yield bytes([len(packet(IN_PROGRESS, b""))]) + tokens
    yield b"\0" + tokens
    yield b"\0" + packet(ERROR, b"x") + learner_info()


def learner_info() -> bytes:
    """What comes without a login."""
    return quorum.encode(Kind.FOLLOWER_INFO, 0, quorum.LearnerInfo(2).encode())


TARGETS = {
    "stranger": Target(stranger, strangers_say),
    "either": Target(either, either_says),
    "client": Target(client, clients_say),
    "learner": Target(learner, learners_say),
    "remote": Target(remote, remote_learners_say),
    "voter": Target(voter, voters_say),
    "asker": Target(asker, askers_say),
    "heartbeats": Target(heartbeats, members_beat),
    "login": Target(login, servers_log_in),
    "web": Target(lambda data: web.stranger(pieces(data)), web.examples, elsewhere=True),
    "segment": _parser(archives.segment, archives.segments, cost=5, is_json=True),
    "replay": _parser(archives.replay, archives.segments, cost=50),
    "snapshot": _parser(archives.snapshot, archives.snapshots, cost=50, is_json=True),
    "manifest": _parser(archives.manifest, archives.manifests, cost=2, is_json=True),
    "records": _parser(archives.records, archives.written_records, cost=5, is_json=True),
    "apache_snapshot": _parser(imports.apache_snapshot, imports.apache_snapshots, cost=10),
    "apache_log": _parser(imports.apache_log, imports.apache_logs, cost=10),
    "migration": _parser(imports.migration, imports.migrations, cost=250),
    "subtree": _parser(imports.subtree, imports.subtrees, cost=2, is_json=True),
    "extensions": _parser(members.extensions, members.extension_packets, cost=5),
    "snap": _parser(members.snap, members.snaps, cost=20),
    "answer": _parser(members.answer, members.answers, cost=2, is_json=True),
    "token": _parser(tokens.token, tokens.tokens, cost=2, is_json=True),
}
