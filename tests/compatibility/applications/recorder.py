"""TCP proxies on loopback that add everything between an application and its servers to a mix."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager, suppress
from functools import partial

from tests.compatibility.applications.mix import Connection, Mix
from tests.harness.servers import free_port

Address = tuple[str, int]


async def _pass_on(
    source: asyncio.StreamReader, target: asyncio.StreamWriter, note: Callable[[bytes], None]
) -> None:
    with suppress(OSError):
        while data := await source.read(1 << 16):
            note(data)
            target.write(data)
            await target.drain()
    with suppress(OSError):
        target.write_eof()


async def _serve(
    mix: Mix,
    failures: list[Exception],
    server: Address,
    requests: asyncio.StreamReader,
    to_client: asyncio.StreamWriter,
) -> None:
    connection = Connection(mix)
    async with AsyncExitStack() as stack:
        stack.callback(connection.close)
        stack.callback(to_client.close)
        try:
            replies, to_server = await asyncio.open_connection(*server)
            stack.callback(to_server.close)
            async with asyncio.TaskGroup() as group:
                asking = group.create_task(_pass_on(requests, to_server, connection.from_client))
                await _pass_on(replies, to_client, connection.from_server)
                asking.cancel()
        except (OSError, asyncio.CancelledError):
            pass  # the server is down, or the recording has ended
        except ExceptionGroup as failure:
            failures.append(failure)


@contextmanager
def recording(mix: Mix, servers: Sequence[Address]) -> Iterator[list[Address]]:
    """Run one proxy for each server, and yield their addresses. `mix` is complete afterwards."""
    addresses = [("127.0.0.1", free_port()) for _ in servers]
    failures: list[Exception] = []
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        loop = runner.get_loop()
        listeners = [
            runner.run(asyncio.start_server(partial(_serve, mix, failures, server), *address))
            for server, address in zip(servers, addresses, strict=True)
        ]
        thread = threading.Thread(target=loop.run_forever, name="recorder")
        thread.start()
        try:
            yield addresses
        finally:
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            for listener in listeners:
                listener.close()
    if failures:
        raise ExceptionGroup("the recorder could not read a connection", failures)
