"""After an upgrade of the package, its commands talk to servers that were not restarted yet."""

from __future__ import annotations

import asyncio
import json

import pytest

from tests.compatibility.contract import record
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.commands import zkd_process
from tests.harness.releases import unpack_sources
from tests.harness.servers import connected
from zkd import config as configuration
from zkd.base.bus.queries import Statistics
from zkd.ops.local.processes import ask, committed_of, refresh_tree_file

pytestmark = [
    pytest.mark.needs("git"),
]


def operate(data, address):
    """Give the questions and orders of the commands to the follower 1."""

    def zkd(*words):
        done = zkd_process(*words, "--json")
        return done.stdout

    config = configuration.load(None, {"dataDir": str(data)})
    with connected("{}:{}".format(*address)) as client:
        client.create("/a")
        session = client.client_id[0]
        assert committed_of(config) >= client.exists("/a").czxid
        refresh_tree_file(config)
        replies = ask(config, ("frontend",), Statistics(clients=[session], owners=[session]))
        assert any(
            session in one["clients"] and session in one["owners"] for one in replies.values()
        )
        assert f"{session:x}" in zkd("sessions", "--data", data)
        assert not json.loads(zkd("sessions", "--callers", "--data", data))["complete"]
        assert "/a" in zkd("history", "/a", data)
        assert json.loads(zkd("shed", "--percent", "100", "--data", data))["closed"] == 1
    assert json.loads(zkd("leader", "move", "1", data.parent / "zoo.cfg"))["leader"] == 1


async def test_commands_reach_an_old_server_by_its_sockets(tmp_path):
    sources = unpack_sources([*record.RELEASES.values()][-1], tmp_path / "old")
    async with AsyncEnsemble("ZZ") as members:
        members.sources = dict.fromkeys(members.places, sources)
        await members.start_led_by(2)
        await asyncio.to_thread(operate, members.member_folder(1) / "data", members.address(1))
        assert await members.leader() == 1
