"""The commands and the console beside Apache ZooKeeper and a member that gives no answers."""

from __future__ import annotations

import asyncio
import json
import re

import pytest

from tests.harness import wire
from tests.harness.admin import Api, port_of
from tests.harness.async_ensemble import QUICK, AsyncEnsemble
from tests.harness.commands import zkd_process
from tests.harness.waiting import until

SETTINGS = QUICK | {"4lw.commands.whitelist": "*"}
CONSOLE = {"admin.enableServer": "true", "admin.serverPort": "0", "console.write": "true"}
CONSOLE |= {"role.monitor": "ip:127.0.0.0/8"}
NAMED = (
    "server 3 .*quorum.answers",
    "server 4 .*Apache ZooKeeper",
)
SILENT = {3: "refused", 4: "apache"}
"""A member that held anything up would have the reason `timeout`."""
EPHEMERAL_SEQUENTIAL = 3


def check_commands(members: AsyncEnsemble) -> None:
    def shows(sid: int, words: list[str], *wanted: str) -> str:
        data, said = members.member_folder(sid) / "data", [""]

        def look() -> bool:
            done = zkd_process(*words, "--data", str(data), status=None)
            said[0] = done.stdout + done.stderr
            return done.returncode == 0 and all(re.search(one, said[0]) for one in wanted)

        until(look, why=lambda: f"{words}\n{said[0]}")
        return said[0]

    addresses = "127.0.1.1:", "127.0.1.2:"
    shows(1, ["sessions"], *addresses, *NAMED)
    shows(1, ["sessions", "--callers"], "127.0.1.1 ", "127.0.1.2 ", *NAMED)
    shows(1, ["locks", "/lock"], *addresses, *NAMED)
    shows(1, ["top", "--once", "-i", "200ms"], "Server 3 is not", "Server 4 is not")
    shows(1, ["timeline"], "server 1", "server 2", *NAMED)
    shows(1, ["sql", "SELECT address FROM sessions"], *addresses, *NAMED)
    shows(1, ["doctor"], "server 2: serving", *NAMED)
    shows(1, ["history", "/lock", "-R"], *addresses, r"server 3\b.*answers", r"server 4\b.*Apache")
    silent, apache = r'server 3\b.*"no_answer"', r'server 4\b.*Apache.*"not_recorded"'
    shows(1, ["history", "/lock", "-R", "--json"], silent, apache)

    top = shows(1, ["top", "-i", "200ms", "--json", "--members", "all"], '"refused"', '"apache"')
    silent = json.JSONDecoder().raw_decode(top)[0]["silent_members"]
    assert {one["id"]: one["reason"] for one in silent} == SILENT


def check_console(api: Api, clients: dict[int, wire.Client]) -> None:
    def names_both(route: str, **query: str) -> None:
        def reasons() -> dict[int, str]:
            return {one["id"]: one["reason"] for one in api.get(route, **query)["silent_members"]}

        until(lambda: reasons() == SILENT, why=lambda: (route, reasons()))

    sessions = {sid: hex(one.session.session) for sid, one in clients.items()}
    for route in (
        "/sessions",
        f"/sessions/{sessions[4]}",
        "/callers",
        "/top",
        "/slow",
        "/timeline",
    ):
        names_both(route, members="all")
    for route in ("/overview", "/locks", "/tenants", "/backups"):
        names_both(route)
    for sid, client in clients.items():
        (name,) = (one for one in api.pages("/children", "children", path="/lock")
                   if one["ephemeral_owner"] == hex(client.session.session))  # fmt: skip
        (change,) = api.get("/history", path=f"/lock/{name['name']}")["changes"]
        assert f"server {sid}" in (change["author_unknown"] or f"server {change['server']}")

    operator = api.user("digest ops:secret")
    for sid in SILENT:
        refusal = operator.send("DELETE", f"/sessions/{sessions[sid]}").json["error"]
        assert all(term in refusal for term in ("not connected", "has answered"))
    assert operator.code("DELETE", f"/sessions/{sessions[2]}") == "ok"


@pytest.mark.needs("apache")
async def test_every_view_names_the_members_that_cannot_answer() -> None:
    def look(members: AsyncEnsemble) -> None:
        clients = {
            sid: wire.Client(members.address(sid)[1], source=f"127.0.1.{sid}")
            for sid in members.places
        }
        try:
            clients[1].ask(wire.CREATE, wire.create("/lock", b"", wire.OPEN, 0))
            for client in clients.values():
                request = wire.create("/lock/lock-", b"", wire.OPEN, EPHEMERAL_SEQUENTIAL)
                client.ask(wire.CREATE, request)
            check_commands(members)
            check_console(Api(port_of(members.servers[1])), clients)
        finally:
            for client in clients.values():
                client.drop()

    lasting = {"minSessionTimeout": "600000", "maxSessionTimeout": "600000"}
    async with AsyncEnsemble("ZZZA", settings=SETTINGS | lasting) as members:
        members.settings["quorum.answers"] = "false"
        members.spawn(3)
        del members.settings["quorum.answers"]
        members.spawn(2, 4)
        members.settings |= CONSOLE
        await members.start(1)
        await members.serving()
        await asyncio.to_thread(look, members)
