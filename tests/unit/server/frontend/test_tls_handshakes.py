"""TLS handshakes in the front-end's thread, and their resumption by tickets."""

from __future__ import annotations

import errno
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from one_process import InOneProcess, Transport

from tests.harness import wire
from tests.harness.certificates import Authority, handshake, root
from zkd.base.bus.messages import TouchMessage
from zkd.config.tls import anchors
from zkd.server.frontend.flow.limits import PLAIN_BYTES, TLS_BYTES
from zkd.server.frontend.ports.tls import READ_BYTES, STEPS_AHEAD, STEPS_MAX
from zkd.server.frontend.ports.tls_queue import STEPS_JUDGED

pytestmark = pytest.mark.system

HOUR_S = 3600
VERSIONS = [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3]


class Port:
    """A front-end's secure port, and the context of its clients."""

    def __init__(self, begin: Callable[..., InOneProcess], folder: Path) -> None:
        self.ca = ca = Authority(folder)
        self.own, self.trust_store = ca.issue("client"), folder / "trust.pem"
        self.revoke()
        settings = {
            "secureClientPort": "2281",
            "ssl.keyStore.location": str(ca.issue("server")),
            "ssl.trustStore.location": str(self.trust_store),
            "ssl.crl": "true",
        }
        self.front = begin(**settings)
        self.tls = self.front.frontend.tls
        self.context = ssl.create_default_context(cafile=ca.trusted)
        self.context.load_cert_chain(self.own)

    def revoke(self, *certificates: Path) -> None:
        self.trust_store.write_bytes(self.ca.trusted.read_bytes() + self.ca.revoke(*certificates))

    @contextmanager
    def busy(self) -> Iterator[None]:
        """Keep the thread of the handshakes from working."""
        over = threading.Event()
        self.tls._worker.submit(over.wait)
        try:
            yield
        finally:
            over.set()


class Visit:
    """One connection to the port, which has sent its ClientHello."""

    def __init__(self, port: Port, earlier: Visit | None = None) -> None:
        self.front = port.front
        self.socket = Transport("192.0.2.1")
        self.protocol = port.tls.secure()
        self.protocol.connection_made(self.socket)
        self.received, self.sent = ssl.MemoryBIO(), ssl.MemoryBIO()
        session = earlier.side.session if earlier else None
        self.side = port.context.wrap_bio(
            self.received, self.sent, server_hostname="localhost", session=session
        )
        self.protocol.data_received(self.answer())

    def answer(self) -> bytes:
        """Read what the server has sent, and return the next bytes of the handshake."""
        self.received.write(self.socket.written)
        self.socket.written = b""
        with suppress(ssl.SSLError):
            self.side.do_handshake()
        return self.sent.read()

    def identities(self) -> list[str]:
        """Finish the handshake. Return the client's x509 identities, or none if it is refused."""
        self.front.iterate()
        while not self.socket.closing and (data := self.answer()):
            self.protocol.data_received(data)
            self.front.iterate()
        with suppress(ssl.SSLError):
            self.side.read()  # the ticket
        if self.socket.closing:
            return []
        found = self.protocol.connection.client.identities
        return [name for scheme, name in found if scheme == "x509"]


@pytest.fixture(name="port")
def _port(begin: Callable[..., InOneProcess], tmp_path: Path) -> Port:
    return Port(begin, tmp_path)


def test_clients_are_served_while_handshakes_wait(port: Port) -> None:
    client = port.front.client()
    with port.busy():
        visits = [Visit(port) for _ in range(STEPS_AHEAD + 1)]
        client.protocol.data_received(wire.frame(wire.request(1, wire.EXISTS, wire.watched("/"))))
        port.front.until(client.replies)
        assert not any(visit.socket.written for visit in visits)
    assert all(visit.identities() for visit in visits)


@pytest.mark.parametrize(
    ("clients", "strangers", "holds"), [(STEPS_JUDGED // 2, 0, True), (5, STEPS_JUDGED, False)]
)
@pytest.mark.system
def test_only_a_crowd_of_known_clients_holds_sessions(
    port: Port, clients: int, strangers: int, holds: bool
) -> None:
    def crowded() -> bool:
        port.front.frontend.tick()
        return [one for one in port.front.peer.received() if type(one) is TouchMessage][-1].crowded

    for number in range(clients + strangers):
        visit = Visit(port)
        assert number >= clients or visit.identities()
        port.front.iterate()
        visit.protocol.connection_lost(None)
    with port.busy():
        for _ in range(STEPS_AHEAD + 1):
            Visit(port)
        assert not crowded()
        port.tls._waiting._since -= 1
        assert crowded() == holds
        assert not crowded()
    port.front.iterate()


def test_a_client_that_leaves_the_queue_costs_nothing(port: Port) -> None:
    with port.busy():
        visits = [Visit(port) for _ in range(STEPS_AHEAD + 1)]
        for visit in (visits[0], visits[-1]):
            visit.protocol.connection_lost(None)
    port.front.iterate()
    assert [bool(visit.socket.written) for visit in visits] == [False, *[True] * 7, False]
    assert visits[-1].protocol.get_extra_info("ssl_object") is None
    assert port.tls.handshakes == 7


def test_a_waiting_client_cannot_fill_the_memory(port: Port) -> None:
    visit = Visit(port)
    port.front.iterate()
    with port.busy():
        visit.protocol.data_received(visit.answer())
        visit.side.write(wire.frame(wire.connect_request() + bytes(READ_BYTES)))
        visit.protocol.data_received(visit.sent.read())
        assert not visit.socket.reading
    assert visit.identities()
    assert visit.socket.reading


def test_a_word_is_answered_if_the_end_of_file_overtakes_the_handshake(port: Port) -> None:
    visit = Visit(port)
    port.front.iterate()
    finished = visit.answer()
    visit.side.write(b"srvr")
    with port.busy():
        visit.protocol.data_received(finished + visit.sent.read())
        assert visit.protocol.eof_received()
    port.front.until(lambda: visit.socket.closing)
    visit.answer()
    assert visit.side.read()


def test_half_a_handshake_ends_with_the_end_of_file(port: Port) -> None:
    with port.busy():
        visit = Visit(port)
        assert visit.protocol.eof_received()
    port.front.iterate()
    assert visit.socket.closing


def test_a_handshake_of_single_bytes_is_refused(port: Port) -> None:
    visit = Visit(port)
    port.front.iterate()
    for byte in visit.answer()[:STEPS_MAX]:
        visit.protocol.data_received(bytes([byte]))
        port.front.iterate()
    assert visit.socket.closing


def test_an_error_of_a_step_costs_only_its_client(
    port: Port, monkeypatch: pytest.MonkeyPatch
) -> None:
    def no_descriptor() -> None:
        raise OSError(errno.EMFILE, "")

    with port.busy():
        first, *_, queued = [Visit(port) for _ in range(STEPS_AHEAD + 1)]
        monkeypatch.setattr(port.tls.stores, "accepting", no_descriptor)
    assert first.identities()
    assert queued.socket.closing


def resumed(port: Port, version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3) -> Visit:
    """Return a connection that has resumed another's session."""
    port.context.maximum_version = version
    first = Visit(port)
    assert first.identities() == ["CN=client,O=zkd"]
    second = Visit(port, first)
    assert second.identities() == ["CN=client,O=zkd"]
    assert second.side.session.has_ticket
    assert second.side.session_reused
    return second


@pytest.mark.parametrize("version", VERSIONS)
def test_a_ticket_keeps_the_identity_until_a_revocation(
    port: Port, version: ssl.TLSVersion
) -> None:
    earlier = resumed(port, version)
    port.revoke(port.own)
    assert port.tls.stores.look(now=True)
    assert not Visit(port, earlier).identities()


@pytest.mark.parametrize("version", VERSIONS)
def test_a_ticket_ends_with_its_certificate(
    port: Port, version: ssl.TLSVersion, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only Python's clock is advanced, so the full handshake stands for a renewed certificate."""
    earlier = resumed(port, version)
    later = time.time() + 21 * 24 * HOUR_S
    monkeypatch.setattr(time, "time", lambda: later)
    assert not Visit(port, earlier).identities()
    again = Visit(port, earlier)
    assert again.identities()
    assert not again.side.session_reused


@pytest.mark.parametrize("files", ["usable", "unusable"])
def test_tickets_end_with_their_keys(port: Port, files: str) -> None:
    earlier = resumed(port)
    if files == "unusable":
        port.trust_store.write_text("half a file")
    port.tls.stores._forget_at -= HOUR_S
    again = Visit(port, earlier)
    assert again.identities()
    assert not again.side.session_reused


def test_a_handshake_counts_as_a_tls_connection_and_can_be_displaced(port: Port) -> None:
    room = port.front.frontend.admission.room
    room.bound = 16 * TLS_BYTES
    visits = [Visit(port) for _ in range(20)]
    assert [visit.socket.closing for visit in visits] == [False] * 14 + [True] * 6
    others = [port.front.connect(f"192.0.2.{n}") for n in range(2, 15)]
    assert not any(other.transport.closing for other in others)
    assert [visit.socket.closing for visit in visits[:14]] == [False] * 13 + [True]
    for visit in visits:
        visit.protocol.connection_lost(None)
    port.front.iterate()
    assert room.size == len(others) * PLAIN_BYTES


def test_a_plain_client_of_a_unified_port_counts_as_one(port: Port) -> None:
    room, protocol, socket = port.front.frontend.admission.room, port.tls.either(), Transport("::2")
    socket.set_protocol(protocol)
    protocol.connection_made(socket)
    assert room.size == TLS_BYTES
    protocol.data_received(b"\0")
    assert room.size == PLAIN_BYTES
    socket.protocol.connection_lost(None)
    assert room.size == 0


@pytest.mark.parametrize("version", VERSIONS)
def test_a_resumed_session_keeps_its_issuer(port: Port, version: ssl.TLSVersion) -> None:
    port.context.maximum_version = version
    expected = anchors.issuer_text(ssl.PEM_cert_to_DER_cert(port.ca.trusted.read_text()))
    first = Visit(port)
    assert first.identities()
    again = Visit(port, first)
    assert again.identities()
    assert again.side.session_reused
    assert again.protocol.connection.client.issuer == expected
    again.protocol.connection_lost(None)  # without a session, as after a four-letter word
    sightings = port.front.frontend.reporters.sightings
    assert [key[4] for key in sightings._rows] == [expected]


def test_forgetting_the_issuers_voids_the_tickets(
    port: Port, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(anchors, "PEERS_MAX", 1)
    first = Visit(port)
    assert first.identities()
    assert Visit(port).identities()
    again = Visit(port, first)
    assert again.identities()
    assert not again.side.session_reused


def test_the_issuer_is_the_trusted_ca_and_differs_between_namesakes(tmp_path: Path) -> None:
    issuers = set()
    for name in ("old", "new"):
        (tmp_path / name).mkdir()
        ca = root(tmp_path / name)
        own = ca.below("Issuing").issue("peer")
        server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=ca.trusted)
        client = ssl.create_default_context(cafile=ca.trusted)
        for context in (server, client):
            context.load_cert_chain(own)
            context.verify_flags, context.verify_mode = ssl.VERIFY_DEFAULT, ssl.CERT_REQUIRED
        issuer = anchors.Anchors(lambda: None).issuer_of(handshake(server, client))
        assert issuer == anchors.issuer_text(ssl.PEM_cert_to_DER_cert(ca.trusted.read_text()))
        assert issuer.startswith("CN=Root (key ")
        issuers.add(issuer)
    assert len(issuers) == 2
