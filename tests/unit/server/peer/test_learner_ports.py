"""A port for learners follows the member's own line."""

from __future__ import annotations

import asyncio
import socket
from unittest import mock

from tests.harness.servers import free_port
from zkd import config
from zkd.config.servers import parse_membership
from zkd.server.peer.member.network import ports
from zkd.server.peer.wire.quorum_port import LinkSettings
from zkd.server.peer.wire.sockets import Tasks


def test_a_port_that_moves_to_a_busy_address_waits_for_it(tmp_path, monkeypatch):
    (tmp_path / "myid").write_text("1")
    lines = {f"server.{sid}": f"127.0.0.1:{free_port()}:{free_port()}" for sid in (1, 2, 3)}
    limits = {"initLimit": "10", "syncLimit": "5"}
    loaded = config.load(None, {"dataDir": str(tmp_path), **limits, **lines})

    async def move():
        loop, reports = asyncio.get_running_loop(), asyncio.Queue()
        log = mock.Mock(error=lambda event, **_: reports.put_nowait(event))
        monkeypatch.setattr(ports, "log", log)
        tasks, links = Tasks(loop, reports.put_nowait), mock.Mock(role_number=1)
        port = ports.LearnerPorts(
            loop, loaded, LinkSettings(), None, links, lambda _: (), tasks, b""
        )
        port.listen_as_leader()
        await port._last_change
        with socket.create_server(("127.0.0.1", free_port())) as busy:
            address = busy.getsockname()
            line = f"server.1=127.0.0.1:{address[1]}:{free_port()}"
            loaded.take({"membership": parse_membership(line)})
            port.move()
            assert await reports.get() == "quorum.bind_failed"
        await port._last_change
        assert port._listener.listening == [address]
        await port.close()

    asyncio.run(asyncio.wait_for(move(), 30))
