"""A session at a front-end of the local server, through the socket in its runtime directory.

Such a session needs no login and may do everything
(zkd/server/frontend/ports/acceptor.py). It ends with its connection, so it has none of
the reconnecting of zkd/ops/client.
"""

from __future__ import annotations

import json
import socket
import threading
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkd.base.bus.places import trusted_places
from zkd.base.errors import OperatorError
from zkd.base.jute.codec import Reader, buffer, int_
from zkd.base.jute.protocol import Op
from zkd.base.jute.records import ConnectRequest, ConnectResponse, ReplyHeader
from zkd.base.system.flag import Flag

HEADER_BYTES: Final = 8
"""The size of a request's xid and opcode."""
PING_XID: Final = -2
PINGS_EACH_TIMEOUT: Final = 4


class SessionRefused(OperatorError):
    """The session has ended, is local to another member, or has another password."""


class TrustedSession:
    """One session. Every failure raises OperatorError with the advice `mend`."""

    def __init__(
        self,
        runtime_dir: Path,
        timeout_ms: int,
        within_s: float,
        mend: str = "",
        *,
        resumed: tuple[int, bytes] = (0, bytes(16)),
    ) -> None:
        """`timeout_ms` is the session timeout, and `within_s` the longest wait for a reply.
        `resumed` has the ID and the password of an existing session, which then moves here."""
        self.zxid = 0
        """The zxid of the last reply: the server has applied everything up to it."""
        self._mend = mend
        self._xid = self._unanswered = 0
        self._ended = Flag()
        self._sending = threading.Lock()
        self._socket = _connect(runtime_dir, mend)
        self._socket.settimeout(within_s)
        self._replies = self._socket.makefile("rb")
        try:
            self._send(ConnectRequest(0, 0, timeout_ms, *resumed, False).encode())
            response = ConnectResponse.from_bytes(self._frame())
            self.id, self.timeout_ms = response.sessionId, response.timeOut
            if self.timeout_ms <= 0:
                raise SessionRefused("the ensemble has refused the session", "this server", mend)
        except OperatorError:
            self.close()
            raise

    def act_for(self, host: str, port: int, identities: Sequence[Sequence[str]]) -> None:
        """Give up the session's permissions for the address and the identities of a user."""
        self._send(int_(0) + int_(Op.AUTH) + json.dumps([host, port, identities]).encode())

    def keep_alive(self) -> None:
        """Send pings from another thread until `close`."""

        def ping() -> None:
            with suppress(OperatorError):
                while not self._ended.wait(self.timeout_ms / 1000 / PINGS_EACH_TIMEOUT):
                    self._send(int_(PING_XID) + int_(Op.PING))

        threading.Thread(target=ping, daemon=True).start()

    def request(self, op: int, body: bytes) -> None:
        """Send a request without waiting for its reply."""
        self._xid += 1  # a follower tells the replies apart by it
        self._unanswered += 1
        self._send(int_(self._xid) + int_(op) + body)

    def reply(self) -> tuple[int, Reader]:
        """Return the error code and a reader of the reply to the oldest unanswered request."""
        while True:
            reader = Reader(self._frame())
            header = ReplyHeader.decode(reader)
            if header.xid != PING_XID:
                self._unanswered -= 1
                self.zxid = max(self.zxid, header.zxid)
                return header.err, reader

    def close(self) -> None:
        """End the session. If that fails, the session expires."""
        self._ended.set()
        with self._socket, self._replies, suppress(OperatorError):
            self.request(Op.CLOSE_SESSION, b"")
            while self._unanswered:
                self.reply()

    def _send(self, frame: bytes) -> None:
        try:
            with self._sending:
                self._socket.sendall(buffer(frame))
        except OSError as error:
            raise self._lost(error) from error

    def _frame(self) -> bytes:
        try:
            length = int.from_bytes(self._replies.read(4))
            frame = self._replies.read(length)
        except OSError as error:
            raise self._lost(error) from error
        if not length or len(frame) < length:
            raise self._lost("the connection was closed")
        return frame

    def _lost(self, why: object) -> OperatorError:
        what = f"the connection to the ensemble was lost: {why}"
        return OperatorError(what, "this server", self._mend, code="connection_lost")


def _connect(runtime_dir: Path, mend: str) -> socket.socket:
    """Connect to the first front-end that answers."""
    for place in trusted_places(runtime_dir):
        link = socket.socket(socket.AF_UNIX)
        try:
            link.connect(str(place))
        except OSError:
            link.close()
        else:
            return link
    raise OperatorError(
        "no front-end of this server is responding", str(runtime_dir), mend, code="no_connection"
    )
