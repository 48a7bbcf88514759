"""Ensembles whose members change: with a dynamic file, or by `reconfig`."""

from __future__ import annotations

import asyncio
import contextlib
import struct
from collections.abc import Mapping
from pathlib import Path
from types import MappingProxyType

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss

from tests.harness import wire
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.ensemble import RETRY, Ensemble, lines, member
from tests.harness.trees import CONFIG

VERSION = 0x100000000
_MZXID_AT = 8


class Dynamic(AsyncEnsemble):
    """All members read one file, whose name tells its version; it names their client ports too."""

    version: int | None = VERSION
    more: Mapping[str, str] = MappingProxyType({})

    @property
    def file(self) -> Path:
        ending = "" if self.version is None else f".{self.version:x}"
        return self.folder / f"zoo.cfg.dynamic{ending}"

    def lines(self) -> list[str]:
        return [
            f"server.{place.sid}={place.line};{place.host}:{place.client_port}"
            for place in self.places.values()
        ]

    def membership(self) -> dict[str, str]:
        draft = self.folder / "draft"  # a member that has just started may be reading the file
        draft.write_text("\n".join(self.lines()) + "\n")
        draft.replace(self.file)
        return {"dynamicConfigFile": str(self.file), "standaloneEnabled": "false", **self.more}

    def shown(self, sid: int) -> tuple[list[str], int]:
        """/zookeeper/config of a member: its lines, its mzxid. A watch is set on it."""
        host, port = self.address(sid)
        client = wire.Client(port, 10.0, host)
        err, reply = client.call(wire.GET_DATA, wire.watched(CONFIG, 1))
        client.close()
        assert err == 0
        (size,) = struct.unpack_from(">i", reply)
        (mzxid,) = struct.unpack_from(">q", reply, 4 + size + _MZXID_AT)
        return reply[4 : 4 + size].decode().split("\n"), mzxid


SUPER = [("digest", "super:test")]
SETTINGS = {
    "reconfigEnabled": "true",
    "DigestAuthenticationProvider.superDigest": "super:D/InIHSb7yEEbrWz8b9l71RjZJU=",
}


class Changing(Ensemble):
    """An ensemble that gets new members, and loses some."""

    def __init__(self, voters: int = 3, observers: int = 0, **settings: object) -> None:
        self.settings = {**SETTINGS, **settings}
        super().__init__(voters, observers, **self.settings)

    def add(self, sid: int, role: str = "participant") -> str:
        """Start a further server, which knows the present members; its line."""
        self.lines |= lines(
            [] if role == "observer" else [sid], [sid] if role == "observer" else []
        )
        self.servers[sid] = member(sid, self.lines, self.settings)
        self.servers[sid].start()
        self.all_serve()
        return self.line(sid)

    def line(self, sid: int, role: str | None = None) -> str:
        """The line of a server with its client port, perhaps in another role."""
        line = self.lines[sid]
        if role is not None:
            line = line.rpartition(":")[0] + f":{role}"
        return f"server.{sid}={line};127.0.0.1:{self.servers[sid].port}"


class Growing(Dynamic):
    """Members 1 to 3 know each other at the start; the fourth also knows itself. Each has a dynamic
    file of its own, which reconfigurations replace."""

    version = None
    known = 3

    @property
    def file(self) -> Path:
        return self.folder / f"members-{self.known}.dynamic"

    def lines(self) -> list[str]:
        return super().lines()[: self.known]

    def membership(self) -> dict[str, str]:
        return super().membership() | SETTINGS

    def line(self, sid: int) -> str:
        return Dynamic.lines(self)[sid - 1]

    async def change(self, joining: str | None, leaving: str | None, *sids: int) -> None:
        """Send a reconfig to one of these members. Its answer may be lost with the leader."""
        hosts = ",".join(f"{host}:{port}" for host, port in self.addresses(*sids))
        client = KazooClient(hosts, auth_data=SUPER, connection_retry=RETRY)
        await asyncio.to_thread(client.start, 60)
        with contextlib.suppress(ConnectionLoss):
            await asyncio.to_thread(client.reconfig, joining, leaving, None)
        await asyncio.to_thread(client.stop)
        client.close()

    async def begin(self) -> int:
        """Three members serve, and the fourth follows them without being one; who leads."""
        await self.start(1, 2)
        await self.start(3)
        leader = await self.leader(1, 2, 3)
        self.known = 4
        await self.start(4)
        return leader
