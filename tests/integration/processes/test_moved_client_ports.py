"""The supervisor binds new client ports while the old ones still listen."""

from __future__ import annotations

import socket
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.harness.servers import free_port
from zkd.base.errors import OperatorError
from zkd.base.system.network import SocketAddress, unused
from zkd.config import load
from zkd.server.supervisor.client_ports import listen, listen_instead


def test_a_client_port_may_overlap_only_this_servers_own_ports(tmp_path: Path) -> None:
    config = load(None, {"dataDir": str(tmp_path), "frontends": "2"})
    plain, secure, foreign, spare = (free_port() for _ in range(4))

    def ports(host: str, plain: int, secure: int) -> dict[str, list[SocketAddress]]:
        return {
            "clientPort": [SocketAddress(socket.AF_INET, (host, plain))],
            "secureClientPort": [SocketAddress(socket.AF_INET, ("127.0.0.1", secure))],
        }

    with ExitStack() as closing:
        closing.enter_context(socket.create_server(("127.0.0.1", foreign), reuse_port=True))
        before = ports("127.0.0.1", plain, secure)
        old = listen(config, before)
        new = listen_instead(config, ports("0.0.0.0", plain, secure), before, old)
        for pair in (*old, *new):
            for (listener,) in pair:
                closing.enter_context(listener)
        assert [pair[0][0].getsockname() for pair in new] == [("0.0.0.0", plain)] * 2
        assert [pair[1] for pair in new] == [pair[1] for pair in old]
        refused = ports("127.0.0.1", spare, foreign)
        with pytest.raises(OperatorError):
            listen_instead(config, refused, before, old)
        assert unused(refused["clientPort"])
