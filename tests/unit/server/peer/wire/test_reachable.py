"""When a network counts as failed, over real sockets. One that has: tests/integration/ensembles."""

from __future__ import annotations

import asyncio
import socket

from zkd.server.peer.wire.reachability import ReachabilityCheck, unanswered_ms

TIMEOUT_MS = 100


class _Connection:
    def __init__(self, transport: asyncio.Transport) -> None:
        self.transport = transport
        self.reason = ""

    def unanswered_ms(self) -> int:
        return unanswered_ms(self.transport)

    def abort(self, reason: str) -> None:
        self.reason = reason


def test_a_peer_that_reads_nothing_for_long_is_reached_all_the_same() -> None:
    """Its kernel answers that it has no room: a slow disk is no broken network."""

    async def work(where: tuple[str, int]) -> None:
        loop = asyncio.get_running_loop()
        transport, _ = await loop.create_connection(asyncio.Protocol, *where)
        connection = _Connection(transport)
        transport.write(bytes(32 << 20))
        watch = ReachabilityCheck(loop, TIMEOUT_MS, lambda: [connection])
        await asyncio.sleep(12 * TIMEOUT_MS / 1000)  # what is tested: so long nobody reads
        watch.stop()
        assert transport.get_write_buffer_size() > 0
        assert not connection.reason
        transport.abort()

    with socket.create_server(("127.0.0.1", 0)) as nobody_accepts:
        asyncio.run(work(nobody_accepts.getsockname()))
