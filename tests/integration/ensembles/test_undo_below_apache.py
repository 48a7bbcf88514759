"""The undo in a mixed ensemble. While Apache ZooKeeper leads, only the console restores, and only
if no sequence counter is needed."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack
from typing import Any

from kazoo.client import KazooClient

from tests.harness.admin import Api
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.errors import assert_facts
from tests.harness.servers import connected, free_port
from tests.integration.ensembles.scenes import cases, same_trees


def restores(hosts: str, port: int) -> None:
    api, client = Api(port).user("digest ops:secret"), KazooClient(hosts)

    def undo_deletion(path: str) -> Any:
        query = {"path": path, "zxid": hex(client.set(path, b"kept").mzxid)}
        client.delete(path, recursive=True)
        plan = api.get("/restore", **query)
        done = api.send("POST", "/restore", {"plan": plan["plan"]}, **query).json
        assert plan["refusals"] == ([done["error"]] if "error" in done else [])
        return done

    with ExitStack() as stack:
        client.start()
        stack.callback(client.close)
        stack.callback(client.stop)
        client.create("/app/config", b"1", makepath=True)
        assert undo_deletion("/app")["created"] == 2
        assert (client.get("/app")[0], client.get("/app/config")[0]) == (b"kept", b"1")
        client.delete(client.create("/app/item-", sequence=True))
        refusal = undo_deletion("/app")
        assert refusal["code"] == "unavailable"
        assert_facts(refusal["error"], "zkd migrate")
        assert client.exists("/app") is None

        client.create("/unmarked/config", makepath=True)
        query = {"path": "/unmarked", "action": f"{client.last_zxid + 1:#x}.."}
        client.delete("/unmarked", recursive=True)
        plan = api.get("/restore", **query)["plan"]
        assert api.send("POST", "/restore", {"plan": plan}, **query).json["created"] == 2

        # This leader sets no counters, but names alone do not prevent a copy.
        client.create("/customers/0123456789", makepath=True)
        assert api.code("POST", "/subtree/copy", {"to": "/copy"}, path="/customers") == "ok"


@cases("ZA")
async def test_a_follower_of_apache_zookeeper_restores(kinds: str) -> None:
    port = free_port()
    async with AsyncEnsemble(kinds) as members:
        members.spawn(2)
        members.settings |= {"admin.enableServer": "true", "admin.serverPort": str(port)}
        members.settings |= {"role.monitor": "ip:127.0.0.0/8"}
        members.settings["console.write"] = "true"
        await members.start(1)
        assert await members.leader() == 2
        await asyncio.to_thread(restores, "{}:{}".format(*members.address(1)), port)


@cases("AZ")
async def test_apache_zookeeper_replicates_the_marks_of_an_undo(kinds: str, run_zkd) -> None:
    def undoes_once(hosts: str, config: object) -> None:
        with connected(hosts) as client:
            client.create("/app/config", b"1", makepath=True)
            client.delete("/app", recursive=True)
            for result in ("undid", "already undone"):
                assert_facts(run_zkd("undo", "/app", config, "--yes")[1], result)

    async with AsyncEnsemble(kinds) as members:
        await members.start_led_by(2)
        hosts = "{}:{}".format(*members.address(2))
        await asyncio.to_thread(undoes_once, hosts, members.servers[2].config)
        assert "/app/config" in await same_trees(members)
        assert (await members.monitor(1))["zk_digest_mismatches_count"] == "0"
