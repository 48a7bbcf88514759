"""Server lines in a file of their own (dynamicConfigFile): members begin with it and show it."""

from __future__ import annotations

import asyncio
import contextlib
import struct
from collections.abc import AsyncIterator, Collection, Mapping
from pathlib import Path
from types import MappingProxyType

import pytest

from tests.harness import wire
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.servers import folder_for
from tests.harness.trees import CONFIG
from tests.integration.ensembles.load import clients
from tests.integration.ensembles.scenes import cases, need, same_trees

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


@contextlib.asynccontextmanager
async def dynamic(kinds: str, observers: Collection[int] = ()) -> AsyncIterator[Dynamic]:
    with folder_for("dynamic") as folder:
        members = Dynamic(kinds, folder=folder, observers=observers)
        try:
            yield members
        finally:
            await members.close()


@cases("AAAa", "ZAZz", "ZZZz", slow=["ZAZz"])
def test_every_member_shows_the_file_and_its_version(kinds: str) -> None:
    need(kinds.upper())

    async def work() -> None:
        async with dynamic(kinds.upper(), observers=[4]) as members:
            await members.start_led_by(3)
            wanted = [*members.lines(), f"version={VERSION:x}"]
            for sid in members.places:
                assert members.shown(sid) == (wanted, VERSION), sid
            async with clients(members) as load:
                await load.served()
                members.kill(3)
                await members.leader(1, 2)
                await members.start(3)
                await load.served()
                await load.come_to_rest()
                await same_trees(members)
            for sid in members.places:
                assert members.shown(sid) == (wanted, VERSION), sid

    asyncio.run(work())


@cases("ZZZ", "ZAZ", slow=["ZAZ"])
def test_the_first_leader_gives_the_configuration_its_version(kinds: str) -> None:
    """With reconfigEnabled, and a file that names none. Later leaders leave it as it is."""
    need(kinds)

    async def work() -> None:
        async with dynamic(kinds) as members:
            members.version = None
            members.more = {"reconfigEnabled": "true"}
            await members.start_led_by(3)
            wanted = ([*members.lines(), f"version={VERSION:x}"], VERSION)
            assert [members.shown(sid) for sid in members.places] == [wanted] * 3
            members.kill(3)
            await members.leader(1, 2)
            await members.start(3)
            async with clients(members) as load:
                await load.served()
            assert [members.shown(sid) for sid in members.places] == [wanted] * 3

    asyncio.run(work())


@cases("A", "Z")
def test_a_single_server_leads_an_ensemble_of_one(kinds: str) -> None:
    """standaloneEnabled=false: it writes by the rules of an ensemble, and others may join later."""
    need(kinds)

    async def work() -> None:
        async with dynamic(kinds) as members:
            members.version = None
            for _ in range(2):
                await members.start(1)
                await members.mode_is(1, "leader")
                assert members.shown(1) == ([*members.lines(), "version=0"], 0)
                host, port = members.address(1)
                client = wire.Client(port, 10.0, host)
                err, _ = client.call(wire.CREATE, wire.create("/a", b"", wire.OPEN, 2))
                assert err == 0
                client.close()
                await members.stop(1)

    asyncio.run(work())


@pytest.mark.parametrize("version", [VERSION + 1])
def test_the_next_file_is_read_at_the_next_start(version: int) -> None:
    """With one more server in it, which joins."""

    async def work() -> None:
        async with dynamic("ZZZ") as members:
            await members.start()
            await members.stop(1, 2, 3)
            members.version = version
            await members.start()
            for sid in members.places:
                wanted = [*members.lines(), f"version={version:x}"]
                assert members.shown(sid) == (wanted, version), sid

    asyncio.run(work())
