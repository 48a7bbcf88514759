"""The thread that keeps a session alive: it connects, authenticates, pings and fails over.

A request that is queued without a connection waits for the next connection. When a connection is
lost, every pending request fails with CONNECTION_LOSS, because it may have been executed. When the
session expires, a new session is opened. Only `close` and an authentication failure stop the
thread.
"""

from __future__ import annotations

import random
import select
import socket
import ssl
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from zkd.base.jute.codec import Malformed, Reader
from zkd.base.jute.protocol import Err, Op
from zkd.base.jute.records import ConnectResponse, ReplyHeader, WatcherEvent
from zkd.base.sasl.mechanism import SaslFailed
from zkd.base.system import network
from zkd.ops.client import login
from zkd.ops.client.requests import WireRequest
from zkd.ops.client.tls import Tls
from zkd.ops.client.words import ask

EVENT_XID: Final = -1
PING_XID: Final = -2
CHUNK_BYTES: Final = 64 * 1024
"""Requests are joined into writes of about this size. A read has this size, too: it is larger than
a TLS record, so OpenSSL keeps no data that `poll` would not show."""
PAUSES_S: Final = (0.1, 0.2, 0.4, 0.8, 1.0)
"""The pauses between attempts at all servers. The last pause is repeated."""
ISRO_WITHIN_S: Final = 0.5
CONNECTING, CONNECTED, READ_ONLY = "CONNECTING", "CONNECTED", "CONNECTEDREADONLY"
AUTH_FAILED, CLOSED = "AUTH_FAILED", "CLOSED"
"""The states, named as in Apache ZooKeeper's `ZooKeeper.States`."""
_ENDED: Final = (
    "the server closed the connection: it has too many clients, is not serving, or requires TLS, "
    "or its login service does not answer"
)
_ENDED_TLS: Final = (
    "the server closed the connection: a CA of this client's certificate is revoked, the server "
    "has too many clients or is not serving, or its login service does not answer; see the "
    "server's log"
)

Answer = Future[tuple[int, Reader]]
"""The error code of a reply, and a reader of its record."""


@dataclass(eq=False, repr=False)  # a repr would show passwords
class SessionLink:
    """A session's connection to one server at a time.

    The callbacks run in the connection's thread. `on_state` gets the states of Apache ZooKeeper's
    `KeeperState`, and `on_event` gets a watch event and its zxid. `first_requests` returns the
    requests that precede all others on a new connection.
    """

    _servers: Sequence[tuple[str, int]]
    _timeout_s: float
    _read_only: bool
    logins: list[tuple[str, str]]
    _tls: Tls | None
    _on_state: Callable[[str], None]
    _on_event: Callable[[WatcherEvent, int], None]
    _first_requests: Callable[[], list[WireRequest]]

    def __post_init__(self) -> None:
        self.state = CONNECTING
        self.trouble = ""
        self.session_id = self.last_zxid = 0
        self.settled = threading.Event()
        """An event that is set while there is a connection, and after a login has failed."""
        self._password = login.NO_PASSWORD
        self._xid = 0
        self._queue: deque[tuple[WireRequest, Answer]] = deque()
        self._sent: dict[int, Answer] = {}
        self._received = bytearray()
        self._lock = threading.Lock()
        """Held while a request is queued, and while the thread ends."""
        self._closing = threading.Event()
        self._wake: socket.socket | None = None
        """A byte sent here wakes the thread; None while the thread does not run."""
        self._thread = threading.Thread(target=self._run, name="zkd client", daemon=True)

    # -- for other threads ---------------------------------------------------------------------

    def start(self) -> None:
        self._wake, self._woken = socket.socketpair()
        self._wake.setblocking(False)
        self._thread.start()

    def submit(self, request: WireRequest, answer: Answer) -> None:
        """Queue a request. It is not sent if `answer` is cancelled in time."""
        with self._lock:
            if self._wake is None:
                answer.set_result((Err.CONNECTION_LOSS, Reader(b"")))
                return
            self._queue.append((request, answer))
            if len(self._queue) == 1:  # otherwise the thread knows that there is work
                with suppress(BlockingIOError):
                    self._wake.send(b"\0")

    def close(self) -> None:
        """End the session. An attempt to connect that is in progress ends in the background."""
        closed: Answer = Future()
        self.submit(WireRequest(Op.CLOSE_SESSION), closed)
        closed.add_done_callback(lambda _: self._closing.set())
        if self.state == CONNECTING:
            self._closing.set()
        elif self._thread.is_alive():
            self._thread.join()

    # -- connecting ----------------------------------------------------------------------------

    def _run(self) -> None:
        try:
            failures = 0
            while not self._closing.is_set():
                if any(self._attempt(*address) for address in self._addresses()):
                    failures = 0
                self._closing.wait(PAUSES_S[min(failures, len(PAUSES_S) - 1)])
                failures += 1
        except SaslFailed as error:
            self.trouble, self.state = f"authentication failed: {error}", AUTH_FAILED
            self._on_state("AuthFailed")
            self.settled.set()
        finally:
            with self._lock, self._woken:
                assert self._wake is not None
                self._wake.close()
                self._wake = None
            self._fail_all(Err.CONNECTION_LOSS)

    def _addresses(self) -> Iterator[tuple[str, str, int]]:
        """Yield the name, IP address and port of each server until `close`: in random order, but
        IPv4 first."""
        addresses = []
        for host, port in self._servers:
            try:
                addresses += [
                    (host, place.host, port) for place in network.destinations(host, port)
                ]
            except OSError as error:
                self.trouble = f"cannot resolve {host}: {error}"
        random.shuffle(addresses)
        addresses.sort(key=lambda address: ":" in address[1])
        if self._read_only and len(addresses) > 1:
            addresses.sort(key=lambda address: not self._accepts_writes(address[0], address[2]))
        return (address for address in addresses if not self._closing.is_set())

    def _attempt(self, host: str, address: str, port: int) -> bool:
        """Use one server for as long as possible. Return whether it has answered the greeting."""
        within_s = min(self._timeout_s / len(self._servers), login.TIMEOUT_MAX_MS / 1000)
        granted = None
        self._received.clear()
        try:
            plain = network.connect(address, port, within_s)
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            with plain, self._tls.wrap(plain, host, port) if self._tls else plain as link:
                granted = self._greet(link)
                if granted.timeOut > 0:
                    self._log_in(link, host)
                    self._serve(link, granted)
        except ConnectionResetError, BrokenPipeError, ssl.SSLEOFError:
            self.trouble = _ENDED_TLS if self._tls else _ENDED
        except OSError as error:
            self.trouble = str(error.strerror or error)
        except Malformed as error:
            self.trouble = f"the response is not in the ZooKeeper protocol: {error}"
        if granted is None:
            return False
        self.settled.clear()
        self.state = CONNECTING
        if not self._closing.is_set():
            expired = granted.timeOut <= 0
            self._fail_all(Err.SESSION_EXPIRED if expired else Err.CONNECTION_LOSS)
            if not self._closing.is_set():  # the failed request may have been closeSession
                self._on_state("Expired" if expired else "Disconnected")
        return True

    def _greet(self, link: socket.socket) -> ConnectResponse:
        """Resume the session or open a new one. A timeout of 0 in the response means that the
        session has expired."""
        timeout_ms = int(min(self._timeout_s * 1000, login.TIMEOUT_MAX_MS))
        session = (self.session_id, self._password, self.last_zxid)
        reply = self._exchange(link, login.greeting(timeout_ms, *session, self._read_only))
        if not reply:
            raise ConnectionResetError
        granted = ConnectResponse.from_bytes(reply)
        if granted.timeOut <= 0:
            self.session_id, self._password, self.last_zxid = 0, login.NO_PASSWORD, 0
        elif not self._closing.is_set():
            self.session_id, self._password = granted.sessionId, granted.passwd or b""
            self._on_state("ConnectedReadOnly" if granted.readOnly else "SyncConnected")
        return granted

    def _log_in(self, link: socket.socket, host: str) -> None:
        steps = login.log_in(self.logins, host)
        with suppress(StopIteration):
            frame = next(steps)
            while True:
                frame = steps.send(self._exchange(link, frame))

    def _exchange(self, link: socket.socket, frame: bytes) -> bytes:
        """Send a frame and wait for the reply; b"" if the server closes the connection."""
        try:
            link.sendall(frame)
            while (reply := self._next_frame()) is None:
                self._read(link)
        except ConnectionError:
            return b""
        return reply

    def _accepts_writes(self, host: str, port: int) -> bool:
        try:
            return ask(host, port, "isro", ISRO_WITHIN_S, self._tls) == "rw"
        except OSError:
            return False

    # -- while connected -----------------------------------------------------------------------

    def _serve(self, link: socket.socket, granted: ConnectResponse) -> None:
        """Send requests and read replies. Return if the session is closed, or if the server is in
        read-only mode and another server accepts writes. Raises OSError if the connection is lost.

        As in Apache ZooKeeper's client, a ping follows a third of the session timeout without a
        request, and two thirds without a reply end the connection.
        """
        ping_s = granted.timeOut / 3000
        link.setblocking(False)
        poll = select.poll()
        poll.register(self._woken, select.POLLIN)
        with self._lock:
            self._queue.extendleft((request, Future()) for request in self._first_requests())
        self.state = READ_ONLY if granted.readOnly else CONNECTED
        self.settled.set()
        unsent = bytearray()
        sent_at = heard_at = time.monotonic()
        while True:
            if not unsent:
                unsent += self._queued_frames()
            if not unsent and time.monotonic() >= sent_at + ping_s:
                if granted.readOnly and any(
                    self._accepts_writes(*server) for server in self._servers
                ):
                    return
                unsent += WireRequest(Op.PING).frame(PING_XID)
            if unsent:
                sent_at = time.monotonic()
                with suppress(BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
                    del unsent[: link.send(unsent)]
            poll.register(link, select.POLLIN | (select.POLLOUT if unsent or self._queue else 0))
            wait_s = min(sent_at + ping_s, heard_at + 2 * ping_s) - time.monotonic()
            ready = dict(poll.poll(max(0, wait_s) * 1000))
            if self._woken.fileno() in ready:
                self._woken.recv(CHUNK_BYTES)
            if ready.get(link.fileno(), 0) & ~select.POLLOUT:
                heard_at = time.monotonic()
                with suppress(BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
                    self._read(link)
                while (frame := self._next_frame()) is not None:
                    self._dispatch(Reader(frame))
                if self._closing.is_set() and not (self._sent or self._queue):
                    return
            elif time.monotonic() >= heard_at + 2 * ping_s:
                raise TimeoutError(f"no response for {2 * ping_s:.1f} s")

    def _queued_frames(self) -> bytearray:
        """Take requests from the queue, and return their frames."""
        frames = bytearray()
        with self._lock:
            while self._queue and len(frames) < CHUNK_BYTES:
                request, answer = self._queue.popleft()
                if answer.set_running_or_notify_cancel():
                    self._xid = self._xid % 0x7FFFFFFF + 1
                    xid = login.AUTH_XID if request.type == Op.AUTH else self._xid
                    self._sent[xid] = answer
                    frames += request.frame(xid)
        return frames

    def _read(self, link: socket.socket) -> None:
        if not (data := link.recv(CHUNK_BYTES)):
            raise ConnectionResetError
        self._received += data

    def _next_frame(self) -> bytes | None:
        """Take the next frame from the bytes received; None if it is incomplete."""
        end = 4 + int.from_bytes(self._received[:4])
        if len(self._received) < end:
            return None
        frame = bytes(self._received[4:end])
        del self._received[:end]
        return frame

    def _dispatch(self, reader: Reader) -> None:
        header = ReplyHeader.decode(reader)
        if header.xid == EVENT_XID:
            self._on_event(WatcherEvent.decode(reader), header.zxid)
        elif header.xid == login.AUTH_XID and header.err:
            raise SaslFailed(f"the server rejected the credentials with error {header.err}")
        elif header.xid != PING_XID:
            if header.xid not in self._sent:
                raise Malformed(f"no request has the xid {header.xid}")
            self.last_zxid = max(self.last_zxid, header.zxid)
            self._sent.pop(header.xid).set_result((header.err, reader))

    def _fail_all(self, code: int) -> None:
        """Answer every request that was sent or queued with an error code."""
        with self._lock:
            queued = [answer for _, answer in self._queue if answer.set_running_or_notify_cancel()]
            self._queue.clear()
        for answer in (*self._sent.values(), *queued):
            answer.set_result((code, Reader(b"")))
        self._sent.clear()
