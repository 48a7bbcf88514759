"""Reverse lookups of clients' addresses."""

from __future__ import annotations

import asyncio
import socket

import pytest

from zkd.server.frontend.connections.tls import ClientNames


def test_clients_of_one_address_share_a_lookup(monkeypatch: pytest.MonkeyPatch) -> None:
    asked = []

    def look_up(address: str) -> tuple[str]:
        asked.append(address)
        if address != "127.0.0.2":
            raise socket.herror
        return ("app.example",)

    async def names_of(*addresses: str) -> list[str]:
        return await asyncio.gather(*map(names.name_of, addresses))

    monkeypatch.setattr(socket, "gethostbyaddr", look_up)
    names = ClientNames()
    found = asyncio.run(names_of("127.0.0.2", "127.0.0.3", "127.0.0.2"))
    assert found == ["app.example", "", "app.example"]
    assert sorted(asked) == ["127.0.0.2", "127.0.0.3"]
    asyncio.run(names_of("127.0.0.2"))
    assert len(asked) == 3
