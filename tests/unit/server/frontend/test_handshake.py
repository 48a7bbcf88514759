"""The first bytes of a client: a ConnectRequest or a four-letter word."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from one_process import LAUNCH, InOneProcess

from tests.harness import wire
from zkd.base.bus import messages as bus
from zkd.server.frontend.connections import states
from zkd.server.frontend.serving import words
from zkd.server.frontend.serving.words import Receiver, WordAnswers

Begin = Callable[..., InOneProcess]


def refusals(front: InOneProcess) -> dict[str, int]:
    """How many clients were refused for which reason."""
    found: dict[str, int] = front.frontend.metrics.registry.dump()["zkd_requests_refused_total"]
    return found


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"GET / HTTP/1.1\r\n\r\n", "http.request"),
        (b"\x16\x03\x01\x02\0\x01\0", "tls.on_plain_port"),
        (wire.int_(-5), "frame.length"),
        (wire.frame(bytes(20)), "hello.malformed"),
    ],
)
def test_what_is_no_client_is_refused_by_its_name(
    front: InOneProcess, data: bytes, reason: str
) -> None:
    client = front.connect()
    client.send(data)
    assert client.state == states.CLOSED
    assert refusals(front) == {reason: 1}


def test_a_word_is_answered_byte_by_byte_and_ends_the_connection(front: InOneProcess) -> None:
    client = front.connect()
    for byte in b"ruok":
        client.send(bytes([byte]))
    assert client.transport.written == b"imok"
    assert client.transport.closing


@pytest.mark.parametrize("word", sorted(words.WORDS - {b"stmk"}))
def test_every_word_is_answered_by_a_front_end_alone(begin: Begin, word: bytes) -> None:
    front = begin(**{"4lw.commands.whitelist": "*"})
    front.frontend.child.launches = {"frontend 1": LAUNCH}
    client = front.connect()
    client.send(word)
    assert client.transport.written
    assert b"failed" not in client.transport.written
    assert client.state == states.CLOSED


def test_a_word_that_is_not_allowed_is_refused_in_text(begin: Begin) -> None:
    client = begin(**{"4lw.commands.whitelist": "ruok"}).connect()
    client.send(b"stat")
    assert client.transport.written.startswith(b"stat is not executed")


def test_a_client_that_has_seen_more_is_sent_away(front: InOneProcess) -> None:
    client = front.connect()
    client.send(wire.frame(wire.connect_request(zxid=99)))
    assert client.state == states.CLOSED


def test_a_server_that_is_cut_off_takes_clients_that_only_read(front: InOneProcess) -> None:
    front.frontend.grant.writes = bus.READ_ONLY
    writer, reader = front.connect(), front.connect()
    writer.send(wire.frame(wire.connect_request()))
    reader.send(wire.frame(wire.connect_request(read_only=b"\1")))
    front.peer.work()
    assert (writer.state, reader.state) == (states.CLOSED, states.OPEN)
    reader.transport.written = b""
    assert reader.ask(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))[0] == -119


def test_what_follows_the_connect_request_is_served_when_the_session_is_there(
    front: InOneProcess,
) -> None:
    client = front.connect()
    client.send(wire.frame(wire.connect_request()) + wire.frame(wire.request(5, wire.PING)))
    assert client.transport.written == b""
    front.peer.work()
    size = int.from_bytes(client.transport.written[:4], "big")
    client.transport.written = client.transport.written[4 + size :]
    assert [reply[0] for reply in client.replies()] == [wire.PING_XID]


def test_who_asks_while_the_same_is_answered_gets_the_next_answer_with_all_others() -> None:
    answers = WordAnswers()
    making: list[Receiver] = []
    got: list[tuple[int, bytes]] = []
    for client in range(5):
        answers.ask("mntr", making.append, lambda text, client=client: got.append((client, text)))
    assert len(making) == 1
    making[0](b"first")
    assert got == [(0, b"first")]
    assert len(making) == 2, "an answer is not older than the question"
    making[1](b"second")
    assert got[1:] == [(client, b"second") for client in (1, 2, 3, 4)]
    answers.ask("mntr", making.append, lambda text: got.append((5, text)))
    making[2](b"third")
    assert got[-1] == (5, b"third")


def test_other_words_do_not_wait() -> None:
    answers = WordAnswers()
    making: list[Receiver] = []
    answers.ask("mntr", making.append, print)
    answers.ask("srvr", making.append, print)
    assert len(making) == 2
