"""The first bytes of a client: a four-letter command, or the ConnectRequest for its session.

Source: `ZooKeeperServer.java` processConnectRequest; docs/development/client-protocol.md 4.1.
"""

from __future__ import annotations

from collections.abc import Callable
from struct import Struct
from struct import error as StructError
from typing import Final

from zkd.base.bus.messages import NEW_SESSION, READ_ONLY, REATTACH
from zkd.base.bus.queries import Query, Reset, SetTraceMask, Statistics
from zkd.config.tls.names import common_names
from zkd.config.words import CHANGING_WORDS, NUMBER_WORDS, is_stranger, lacks_role
from zkd.server.frontend.connections.client import Client
from zkd.server.frontend.connections.states import CLOSED, SENT, STARTING, WORD
from zkd.server.frontend.reporting import answering
from zkd.server.frontend.shared import Shared
from zkd.telemetry.status import four_letter_words
from zkd.telemetry.status.four_letter_words import Gathered
from zkd.zab.sessions.tracker import clamp_timeout

_HELLO: Final = Struct(">iqiq")
"""Protocol version, last zxid seen, timeout in ms, session."""
WORDS: Final = frozenset(word.encode() for word in four_letter_words.WORDS)
HTTP: Final = (b"GET ", b"POST", b"HEAD", b"PUT ")
LINES_MAX: Final = 100_000
"""The answer to a four-letter command has no more lines."""
PACKET_BYTES: Final = 8192
"""Apache ZooKeeper sends an answer in packets of this size, and counts them."""
_ONLY_OPERATORS: Final = " With roles.required, it needs a certificate that 4lw.operators lists."


def begin(shared: Shared, client: Client, data: bytes) -> None:
    """All that has come so far."""
    client.buffer = [data]
    if len(data) < 4:
        return
    word = data[:4]
    if word in WORDS:
        client.state = WORD
        _answer_word(shared, client, word.decode(), data[4:12])
        return
    length = int.from_bytes(word, "big", signed=True)
    if length < 0 or length > shared.frame_max:
        reason = "http.request" if word in HTTP else "frame.length"
        if word[:2] == b"\x16\x03":
            reason = "tls.on_plain_port"
        client.refuse(reason, length=length)
        return
    if not shared.serving and not shared.resumption.waits:
        shared.metrics.not_serving.value += 1
        client.close("not serving")
        return
    if len(data) >= 4 + length:
        client.buffer = [data[4 + length :]] if len(data) > 4 + length else []
        _connect(shared, client, data[4 : 4 + length])


def _connect(shared: Shared, client: Client, frame: bytes) -> None:
    """Ask the peer for the session, or close the connection."""
    client.received += 1
    shared.counters.packets_received += 1
    shared.counters.bytes_received += 4 + len(frame)
    try:
        _, last_zxid, timeout_ms, session = _HELLO.unpack_from(frame)
        size = int.from_bytes(frame[24:28], "big", signed=True)
        if len(frame) < 28 or size < -1 or 28 + size > len(frame):
            raise StructError
    except StructError:
        client.refuse("hello.malformed", length=len(frame))
        return
    client.password = frame[28 : 28 + size] if size > 0 else b""
    rest = frame[28 + max(size, 0) :]
    client.has_read_only = len(rest) > 0
    client.read_only = rest[:1] not in (b"", b"\0")
    if not _admit(shared, client, session):
        return
    least, most = shared.config.min_session_timeout, shared.config.max_session_timeout
    client.hello = (last_zxid, clamp_timeout(timeout_ms, least, most), session)
    client.state = STARTING
    client.returned = session != 0
    client.pending.append((SENT, 0, REATTACH if session else NEW_SESSION, client.heard))
    if shared.resumption.waits:
        shared.newcomers.add(client)
    else:
        proceed(shared, client)


def proceed(shared: Shared, client: Client) -> None:
    """Continue a handshake while the server has a role."""
    last_zxid, number = client.hello[0], client.number
    if shared.grant.writes == READ_ONLY and not client.read_only:
        shared.log.info("client.not_read_only", client=client.peer)
        client.close("not a read-only client")
    elif last_zxid <= shared.replica.applied:
        _start(shared, client, number)
    elif last_zxid <= max(shared.from_peer.committed, shared.other_frontends.applied()):
        shared.other_frontends.wait_for(last_zxid, lambda: _start(shared, client, number))
    else:
        ours = hex(shared.replica.applied)
        shared.log.info("client.ahead", client=client.peer, seen=hex(last_zxid), ours=ours)
        client.close("client has seen a later zxid")


def _admit(shared: Shared, client: Client, session: int) -> bool:
    """May this connect request go on (throttles)? Closes the connection if not."""
    admission, metrics = shared.admission, shared.metrics
    if admission.is_memory_full and not session and not client.trusted:
        client.refuse("memory.full")
        return False
    metrics.token_deficit.add(admission.throttle.deficit)
    if client.trusted or admission.admits(session):
        metrics.connect_requests.value += 1
        return True
    metrics.dropped.value += 1
    client.refuse("connection.throttled")
    return False


def _start(shared: Shared, client: Client, number: int) -> None:
    """`number`: of the connection in the role in which the handshake has begun."""
    if client.state == CLOSED or client.number != number:
        return
    _, timeout_ms, session = client.hello
    if session == 0:
        shared.to_peer.ask(client, 0, NEW_SESSION, (timeout_ms, client.identities))
    elif shared.from_peer.alone or shared.grant.writes == READ_ONLY:
        _reattach(shared, client)
    else:
        # Meanwhile the socket is read: a request that its client gave up long ago, while this
        # server stood still, does not take the session from a later connection.
        shared.renewals.wait(client, session, timeout_ms, lambda: _reattach(shared, client))
        shared.newcomers.add(client)


def _reattach(shared: Shared, client: Client) -> None:
    _, timeout_ms, session = client.hello
    shared.newcomers.remove(client)
    shared.to_peer.ask(
        client, 0, REATTACH, (session, client.password, timeout_ms, client.identities)
    )


# -- four-letter commands --------------------------------------------------------------------------


def _answer_word(shared: Shared, client: Client, word: str, rest: bytes) -> None:
    """Answer one four-letter command on its connection, then close it."""
    client.received += 1
    shared.request_metrics.word_received()
    stranger = is_stranger(shared.config, has_certificate=bool(client.origin.certificate))
    if not four_letter_words.allowed(word, shared.config, client.address[0], stranger=stranger):
        _send(client, four_letter_words.refusal(word))
        return
    tls = client.transport.get_extra_info("ssl_object")
    if lacks_role(shared.config, common_names((tls and tls.getpeercert()) or {})):
        stranger = True
        if word not in NUMBER_WORDS:
            _send(client, four_letter_words.refusal(word, _ONLY_OPERATORS))
            return
    if word in four_letter_words.WITHOUT_GATHERING:
        nobody = Gathered([], None, None, [])
        _send(client, four_letter_words.render(word, nobody, shared.config))
        return
    query: Query = Statistics(four_letter_words.parts(word))
    mask = shared.metrics.trace_mask
    if word == "crst":
        query = Reset("connections")
    elif word == "srst":
        query = Reset("server")
    elif word == "stmk":
        if len(rest) < 8:
            client.refuse("stmk.malformed")
            return
        mask = int.from_bytes(rest[:8], "big", signed=True)
        query = SetTraceMask(mask)

    def make(taker: Callable[[bytes], None]) -> None:
        answering.gather(shared, query, lambda gathered: taker(text_of(gathered)))

    def text_of(gathered: Gathered) -> bytes:
        try:
            return four_letter_words.render(
                word,
                gathered,
                shared.config,
                trace_mask=mask,
                lines_max=LINES_MAX,
                stranger=stranger,
            )
        except (ArithmeticError, AttributeError, LookupError, TypeError, ValueError) as e:
            shared.log.exception("word.failed", e, word=word)
            return f"{word} failed: see the server's log\n".encode()

    if word in CHANGING_WORDS:  # each is carried out by itself
        make(lambda text: _send(client, text))
    else:
        question = f"{word} of a stranger" if stranger else word  # they share no answer
        shared.word_answers.ask(question, make, lambda text: _send(client, text))


def _send(client: Client, text: bytes) -> None:
    if not client.transport.is_closing():
        client.transport.write(text)
        client.sent += -(-len(text) // PACKET_BYTES)
        client.close("four-letter word answered")
