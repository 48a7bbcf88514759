"""Some servers' election ports in one loop, for the tests of what they say to each other."""

from __future__ import annotations

import asyncio
import random
from typing import Any

from net_support import LOCAL, until

from tests.harness.servers import free_port
from zkd.base.jute.codec import Malformed
from zkd.server.peer.wire import sockets
from zkd.server.peer.wire.election_connection import ElectionPortSettings
from zkd.server.peer.wire.election_port import ElectionNet

BACK_OFF = (0.01, 0.05)


class Recorder:
    def __init__(self) -> None:
        self.messages: list[tuple[int, bytes]] = []

    def on_message(self, sid: int, message: bytes) -> None:
        self.messages.append((sid, message))

    def of(self, sid: int) -> list[bytes]:
        return [message for told, message in self.messages if told == sid]


class Group:
    """Some servers' election ports in one loop."""

    def __init__(self, sids: tuple[int, ...] = (1, 2, 3), host: str = LOCAL) -> None:
        self.members = {sid: [(host, free_port())] for sid in sids}
        self.events = {sid: Recorder() for sid in sids}
        self.nets: dict[int, ElectionNet] = {}

    async def __aenter__(self) -> Group:
        return self

    async def __aexit__(self, *_: object) -> None:
        # The servers that dial stop first: asyncio warns of a socket that it accepts during a stop.
        for sid in sorted(self.nets, reverse=True):
            await self.stop(sid)

    async def start(self, sid: int, **more: Any) -> ElectionNet:
        settings = ElectionPortSettings(
            sid, self.members[sid], **{"back_off_s": BACK_OFF, "handshake_timeout_s": 5.0} | more
        )
        self.nets[sid] = made = ElectionNet(
            asyncio.get_running_loop(), settings, self.members, self.events[sid], random.Random(sid)
        )
        await made.start()
        return made

    async def connect(self, lower: int, higher: int) -> None:
        """Open a connection that lasts.

        The server with the higher ID opens it. The other server would announce itself until it is
        connected, and an announcement that arrives late replaces the connection.
        """
        self.nets[higher]._connect(self.nets[higher]._peer(lower))
        await until(lambda: self.nets[lower].connected_at(higher))
        await until(lambda: self.nets[higher].connected_at(lower))

    async def stop(self, sid: int) -> None:
        await self.nets.pop(sid).close()


class Raw:
    """A hand-made peer."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer

    @classmethod
    async def connect(cls, port: int) -> Raw:
        return cls(*await asyncio.open_connection(LOCAL, port))

    async def ended(self) -> bool:
        """Whether the other side has closed without saying a word."""
        try:
            return await asyncio.wait_for(self.reader.read(100), 5) == b""
        except ConnectionError:
            return True

    async def close(self) -> None:
        self.writer.close()
        try:
            await self.writer.wait_closed()
        except ConnectionError:
            pass


class Password:
    """An exchange as SASL will be one: the client sends eight bytes, the server answers OK."""

    def __init__(self, word: bytes, client: bool) -> None:
        self.word, self.client = word, client
        self.done, self.rest, self._seen = False, b"", b""

    def begin(self) -> bytes:
        return self.word if self.client else b""

    def feed(self, data: bytes) -> bytes:
        self._seen += data
        wanted = b"OK" if self.client else self.word
        if not wanted.startswith(self._seen[: len(wanted)]):
            raise Malformed("wrong password")
        if len(self._seen) < len(wanted):
            return b""
        self.done, self.rest = True, self._seen[len(wanted) :]
        return b"" if self.client else b"OK"


def security(word: bytes) -> sockets.Security:
    return sockets.Security(
        server_exchange=lambda: Password(word, False),
        client_exchange=lambda host: Password(word, True),
    )
