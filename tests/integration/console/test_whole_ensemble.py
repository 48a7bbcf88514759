"""Any member shows the whole ensemble: in Chromium, by the API, and with the commands.

The tests share three members, and the last test removes one of them.
"""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_digest_acl_credential
from playwright.sync_api import Browser, expect

from tests.harness import wire
from tests.harness.admin import MONITORED, Api, port_of
from tests.harness.ensemble import Ensemble
from tests.harness.waiting import until
from tests.integration.console.browser import Tab, chromium
from zkd import cli

pytestmark = pytest.mark.needs("chromium")

USERS = {1: "ann", 2: "bob", 3: "cem"}
"""The user who is connected to each member."""
SETTINGS = {
    **MONITORED, "console.write": "true", "flush.interval": "50ms", "frontends": 1,
    "slow.request.ms": 0,
    "reconfigEnabled": "true", "standaloneEnabled": "false", "audit.enable": "true",
    "audit.sinks": "json", "localSessionsEnabled": "true", "localSessionsUpgradingEnabled": "true",
    "DigestAuthenticationProvider.superDigest": make_digest_acl_credential("root", "secret"),
}  # fmt: skip


@dataclass(frozen=True)
class Scene:
    ensemble: Ensemble
    clients: dict[int, KazooClient]
    apis: dict[int, Api]

    def session(self, sid: int) -> str:
        return hex(self.clients[sid].client_id[0])


@pytest.fixture(scope="module")
def scene() -> Iterator[Scene]:
    """Each user has changed /config, watches it, holds a lock, and contends for a shared lock."""
    with Ensemble(**SETTINGS) as ensemble:
        clients = {
            sid: ensemble.client(sid, timeout_s=30, auth_data=[("digest", f"{user}:secret")])
            for sid, user in USERS.items()
        }
        clients[1].create("/config")
        for sid, client in clients.items():
            client.set("/config", f"version of server {sid}".encode())
            for lock in (f"own-{sid}", "shared"):
                path, host = f"/locks/{lock}/lock-", f"host-{sid}".encode()
                client.create(path, host, ephemeral=True, sequence=True, makepath=True)
        for client in clients.values():
            client.sync("/config")
            client.get("/config", watch=lambda event: None)
        apis = {sid: Api(port_of(server)) for sid, server in ensemble.servers.items()}
        yield Scene(ensemble, clients, apis)


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as browser:
        yield browser


@pytest.fixture(scope="module")
def tabs(browser: Browser, scene: Scene) -> Iterator[dict[int, Tab]]:
    """A tab for each member."""
    with contextlib.ExitStack() as stack:
        found = {
            sid: stack.enter_context(contextlib.closing(Tab(browser, api.port)))
            for sid, api in scene.apis.items()
        }
        yield found
        assert [error for tab in found.values() for error in tab.errors] == []


@pytest.fixture(scope="module")
def tab(tabs: dict[int, Tab]) -> Tab:
    """The tab of server 1, signed in."""
    tab = tabs[1]
    tab.open("sessions")
    tab.press(tab.button("Sign in"))
    tab.sign_in("ops", "secret")
    return tab


@pytest.fixture
def zkd(scene: Scene, capsys: pytest.CaptureFixture[str]) -> Callable[..., tuple[str, str]]:
    """Runs a command on a member, and returns its standard output and its standard error."""

    def run(sid: int, *words: str) -> tuple[str, str]:
        capsys.readouterr()
        assert cli.main([*words, "--data", str(scene.ensemble.servers[sid].data_dir)]) == 0
        return tuple(capsys.readouterr())

    return run


def cells(tab: Tab, title: str) -> Any:
    return tab.main.locator(f"td[data-title='{title}']")


def check_locks(tab: Tab, scene: Scene, sids: list[int]) -> None:
    """Each row has the session, the user, the address, the server and the host of its client."""
    tab.open("locks")
    rows = sids * 2
    expect(cells(tab, "Client")).to_have_text(
        [re.compile(rf"{USERS[sid]} 127\.0\.0\.1:\d+") for sid in rows]
    )
    expect(tab.main.get_by_role("table")).to_have_count(1)
    paths = [*(f"/locks/own-{sid}" for sid in sids), *["/locks/shared"] * len(sids)]
    expect(cells(tab, "Lock")).to_contain_text(paths)
    expect(cells(tab, "Server")).to_have_text([str(sid) for sid in rows])
    expect(cells(tab, "Session")).to_have_text([scene.session(sid) for sid in rows])
    expect(cells(tab, "Data or znode")).to_have_text([f"host-{sid}" for sid in rows])


def check_authors(tab: Tab, port: int) -> None:
    """Each change has its user and address. The page reads the history only once."""
    wanted = [USERS[sid] for sid in (3, 2, 1, 1)]

    def users() -> list[str]:
        return [one["user"] for one in Api(port).get("/history", path="/config")["changes"]]

    until(lambda: users() == [f"digest:{user}" for user in wanted], why=users)
    tab.open("tree", path="/config", tab="history")
    expect(tab.page.locator(".change .author")).to_have_text(
        [re.compile(rf"{user} 127\.0\.0\.1:\d+") for user in wanted]
    )


@pytest.mark.suite("console")
def test_each_member_shows_every_client_and_every_author(
    scene: Scene, tabs: dict[int, Tab]
) -> None:
    for sid, tab in tabs.items():
        check_locks(tab, scene, [1, 2, 3])
        check_authors(tab, scene.apis[sid].port)


@pytest.mark.suite("console")
def test_sessions_are_sorted_and_lead_to_their_server(scene: Scene, tab: Tab) -> None:
    tab.open("sessions")
    expect(cells(tab, "Identity")).to_have_text(["ann", "bob", "cem"])
    tab.press(tab.button("Server"))
    tab.press(tab.button("Server"))
    expect(cells(tab, "Server")).to_have_text(["3", "2", "1"])
    tab.press(tab.button("This server"))
    expect(cells(tab, "Identity")).to_have_text(["ann"])
    tab.open("sessions", id=scene.session(2))
    tab.shows("bob", "/config", "/locks/own-2/lock-")


@pytest.mark.suite("console")
def test_a_session_is_closed_at_any_member(scene: Scene, tab: Tab) -> None:
    servers = scene.ensemble.servers
    leader = scene.ensemble.leader()
    pairs = (2, 1), (leader, leader % 3 + 1), (leader % 3 + 1, leader)
    for number, (sid, asked) in enumerate(pairs):
        with wire.Client(servers[sid].port, timeout_ms=30_000) as client:
            client.ask(wire.CREATE, wire.create("/held", b"", wire.OPEN, 1))
            session, api = client.session.session, scene.apis[asked]
            route = f"/sessions/{session:#x}"
            until(lambda api=api, route=route: api.get(route, members="all")["connected"])
            assert api.code("DELETE", route) == "login_required"
            if number == 0:
                tab.open("sessions", id=hex(session))
                tab.press(tab.button("Close session"))
                tab.press(
                    tab.page.get_by_role("dialog").get_by_role("button", name="Close session")
                )
                tab.shows("The session is closed")
            else:
                assert api.user("digest ops:secret").code("DELETE", route) == "ok"
            assert client.receive() is None
        scene.clients[asked].sync("/")
        assert scene.clients[asked].exists("/held") is None
        audit = servers[asked].data_dir / "zookeeper_audit.json"
        until(lambda audit=audit, session=session: any(
            all(word in line for word in ("console_close_session", '"ops', hex(session), "success"))
            for line in audit.read_text().splitlines()
        ))  # fmt: skip


@pytest.mark.suite("console")
def test_a_local_session_leads_to_the_console_of_its_member(scene: Scene, tab: Tab) -> None:
    with wire.Client(scene.ensemble.servers[2].port, timeout_ms=30_000) as client:
        tab.open("sessions", id=hex(client.session.session))
        tab.press(tab.button("Close session"))
        dialog = tab.page.get_by_role("dialog")
        with tab.refused("refused", "session.key", 2):
            tab.press(dialog.get_by_role("button", name="Close session"))
        expect(dialog).to_contain_text("session.key")
        tab.press(dialog.get_by_role("button", name="Cancel"))
        expect(tab.link("Open server 2")).to_have_attribute(
            "href", re.compile(f":{scene.apis[2].port}/console/.*{client.session.session:#x}")
        )
        client.ask(wire.PING)


@pytest.mark.suite("console")
def test_the_load_and_the_events_of_all_members_are_shown(tabs: dict[int, Tab]) -> None:
    tab = tabs[2]
    tab.open("top")
    expect(tab.page.locator(".watched_paths li")).to_have_text(re.compile(r"/config.*1, 2, 3\s*3"))
    tab.open("slow")
    for sid in USERS:
        row = tab.page.get_by_role("row").filter(has_text=f"/locks/own-{sid}/lock-").first
        expect(row).to_contain_text(f"server {sid}")
    tab.open("ensemble")
    tab.press(tab.page.get_by_role("button", name=re.compile(r"Show all \d+ events")))
    tab.shows(*(f"Server {sid}: started on port" for sid in USERS))


@pytest.mark.suite("console")
def test_charts_show_the_disk_and_the_lag_of_each_member(scene: Scene, tab: Tab) -> None:
    def legend(title: str) -> Any:
        plot = tab.page.get_by_role("img", name=f"{title}. The")
        return tab.page.locator(".chart", has=plot).locator(".legend li:has(.swatch)")

    tab.open("charts")
    expect(legend("Disk")).to_have_text([re.compile(rf"{sid}: [\d.]+%") for sid in USERS])
    expect(legend("Lag")).to_have_text([re.compile(rf"{sid}: [\d.]+ m?s") for sid in USERS])
    tab.press(tab.button("This server"))
    expect(legend("Lag")).to_have_count(1)
    assert scene.apis[1].get("/series")["other_members"] == []


def test_programs_get_one_member_unless_they_ask_for_all(
    scene: Scene, zkd: Callable[..., tuple[str, str]]
) -> None:
    api = scene.apis[2]
    select = "SELECT server FROM sessions WHERE address IS NOT NULL AND watches = 1"

    def servers(*words: str, **query: str) -> list[set[Any]]:
        def printed(*command: str) -> Any:
            return json.loads(zkd(2, *command, "--json", *words)[0])

        rows = zkd(2, "sql", select, "--json", *words)[0].splitlines()
        return [
            {one["server"] for one in api.pages("/sessions", "sessions", limit=2, **query)},
            {one["server"] for one in api.get("/slow", **query)["requests"]},
            {one["server"] for one in api.get("/timeline", **query)["events"]},
            {sid for one in api.get("/top", **query)["watched_paths"] for sid in one["servers"]},
            {one["server"] for one in printed("sessions")["sessions"] if one["client"]},
            {int(one["server"].split()[1]) for one in printed("timeline")["events"]},
            set(printed("top", "-i", "200ms")["included_members"] or [2]),
            {json.loads(row)["server"] for row in rows},
        ]

    until(lambda: servers() == [{2}] * 8, why=servers)
    until(lambda: servers("--members", "all", members="all") == [{1, 2, 3}] * 8)
    assert not api.get(f"/sessions/{scene.session(3)}")["connected"]


def test_the_commands_show_all_members(scene: Scene, zkd: Callable[..., tuple[str, str]]) -> None:
    def shows(form: str, *words: str) -> None:
        patterns = [form.format(sid=n, user=USERS[n], session=scene.session(n)) for n in USERS]

        def missing() -> list[str]:
            text = zkd(1, *words)[0]
            return [f"{one}\n{text}" for one in patterns if not re.search(one, text, re.MULTILINE)]

        until(lambda: not missing(), why=missing)

    shows(r"^{session} +30000 +127\S+ +\w+ +1 +2 +{sid} *$", "sessions")
    shows(r"{session} +127\S+ +{user} +host-{sid} +{sid} *$", "locks", "/locks/shared")
    shows(r"server {sid} .* started on port", "timeline")
    shows(r"/config @\S*{sid}", "top", "--once", "-i", "200ms")
    select = "SELECT id, server, user FROM sessions"
    shows(r"^{session} +{sid} +{user} *$", "sql", select)


@pytest.mark.suite("console")
def test_a_removed_member_leaves_its_authors(
    scene: Scene, tabs: dict[int, Tab], zkd: Callable[..., tuple[str, str]]
) -> None:
    """A stopped member is named. After its removal it is not asked, and its changes keep their
    authors."""
    ensemble = scene.ensemble
    scene.clients[3].stop()
    ensemble.servers[3].stop()
    ensemble.all_serve()
    tabs[1].open("sessions")
    tabs[1].shows("Server 3 is not included", "bob")
    assert re.findall(r"warning: .*?server (\d+)", zkd(2, "sessions")[1]) == ["3"]
    report = json.loads(zkd(2, "sessions", "--json", "--members", "all")[0])
    assert [member["id"] for member in report["silent_members"]] == [3]
    tabs[1].open("charts")
    tabs[1].shows("Server 3 is not included", "3: –")

    root = ensemble.client(1, auth_data=[("digest", "root:secret")])
    root.reconfig(None, "3", None)
    for sid in (1, 2):
        api = scene.apis[sid]
        until(lambda api=api: api.get("/sessions", members="all")["silent_members"] == [])
        tabs[sid].page.reload()
        check_locks(tabs[sid], scene, [1, 2])
        check_authors(tabs[sid], api.port)
