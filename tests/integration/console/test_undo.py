"""An operator who knows only an application's top path finds a deletion and undoes it."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.security import ACL, OPEN_ACL_UNSAFE, make_acl, make_digest_acl
from playwright.sync_api import Browser, Locator, expect

from tests.harness.admin import MONITORED, Api, port_of
from tests.integration.console.browser import Tab, chromium
from zkd import testing

pytestmark = pytest.mark.needs("chromium")

SETTINGS = {**MONITORED, "console.write": "true", "maxSessionTimeout": 120_000}
STAFF = [make_digest_acl(user, "secret", all=True) for user in ("ops", "deploy")]
PUBLISHED = [make_acl("world", "anyone", read=True), *STAFF]
DEPLOY: dict[str, Any] = {"auth_data": [("digest", "deploy:secret")], "timeout": 120}
CLICKS_MAX = 10
BATCH = 500

Tree = dict[str, tuple[bytes | None, list[ACL]]]


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as browser:
        yield browser


@pytest.fixture(scope="module")
def server() -> Iterator[testing.Server]:
    with testing.server(SETTINGS, frontends=1) as server:
        yield server


def read(client: KazooClient, top: str) -> Tree:
    """The data and the ACL of each znode, parents first."""
    tree: Tree = {}
    level = [top]
    while level:
        asked = [(path, client.get_async(path), client.get_acls_async(path)) for path in level]
        tree |= {path: (data.get()[0], acl.get()[0]) for path, data, acl in asked}
        parents = [path for path, data, _ in asked if data.get()[1].numChildren]
        level = [f"{path}/{name}" for path in parents for name in client.get_children(path)]
    return tree


def build(client: KazooClient, app: str, routes: int) -> Tree:
    """Create an application, and return its subtree `config`."""
    for name in ("offsets", "config"):
        client.create(f"{app}/{name}", makepath=True)
    client.create(f"{app}/config/database", b"\x00\xffpassword", STAFF)
    client.create(f"{app}/config/routes", None, PUBLISHED)
    client.set(f"{app}/config", b"release=7")
    for first in range(0, routes, BATCH):
        batch = client.transaction()
        for number in range(first, first + BATCH):
            acl = PUBLISHED if number % 3 else OPEN_ACL_UNSAFE
            batch.create(f"{app}/config/routes/r-", b"to=%d" % number, acl, sequence=True)
        batch.commit()
    return read(client, f"{app}/config")


def delete_amid_writes(client: KazooClient, worker: KazooClient, app: str, tree: Tree) -> None:
    """Delete each znode with a request of its own, while the application continues to write."""
    paths = [*tree][::-1]
    for first in range(0, len(paths), BATCH):
        for deleted in [client.delete_async(path) for path in paths[first : first + BATCH]]:
            deleted.get()
        worker.set(f"{app}/offsets", b"%d" % first)


def undo_deletion(tab: Tab, app: str, deleted: str, znodes: int) -> int:
    """Begin at the console's first page without a sign-in, and return the number of clicks."""
    page, clicks = tab.page, 0

    def click(target: Locator, typed: str = "") -> None:
        nonlocal clicks
        clicks += 1
        target.click()
        page.keyboard.insert_text(typed)

    page.goto(f"{tab.origin}/console/")
    click(tab.button("Sign in"))
    click(page.get_by_label("User"), "ops")
    click(page.get_by_label("Password"), "secret")
    page.keyboard.press("Enter")
    expect(tab.button("Sign out")).to_be_visible()
    click(tab.link("Tree"))
    click(page.get_by_role("searchbox").first, app)
    page.keyboard.press("Enter")
    if deleted == app:
        click(tab.link("Was it deleted?"))
    else:
        expect(page.locator(".crumbs")).to_contain_text(app[1:])
        click(tab.button("Changes"))
    entry = page.locator(".run", has_text=f"Deleted{deleted} {znodes:,} znodes")
    expect(entry).to_have_count(1)
    expect(entry).to_contain_text("digest:deploy")
    click(entry.get_by_role("button", name="Undo"))
    expect(page.locator(".plan-counts")).to_contain_text(f"Create{znodes:,}Change0Delete0")
    click(tab.button("Restore"))
    tab.shows(f"{deleted}: {znodes:,} created.")
    expect(page.locator(".run").first).to_contain_text("digest:ops")
    assert tab.errors == []
    return clicks


@pytest.mark.suite("console")
def test_a_deleted_subtree_is_found_and_restored_in_ten_clicks(
    browser: Browser, server: testing.Server, capsys: pytest.CaptureFixture[str]
) -> None:
    client, worker = server.client(**DEPLOY), server.client(timeout=120)
    tree = build(client, "/shop", 1000)
    delete_amid_writes(client, worker, "/shop", tree)
    with contextlib.closing(Tab(browser, port_of(server))) as tab:
        clicks = undo_deletion(tab, "/shop", "/shop/config", len(tree))
    with capsys.disabled():
        print(f"\n{len(tree)} deleted znodes were found and restored with {clicks} clicks")
    assert clicks <= CLICKS_MAX
    assert read(client, "/shop/config") == tree
    assert client.get("/shop/offsets")[0] == b"1000"


@pytest.mark.suite("console")
def test_a_version_is_restored_only_as_its_plan_showed(
    browser: Browser, server: testing.Server
) -> None:
    client = server.client(**DEPLOY)
    client.create("/flag", b"first", PUBLISHED)
    client.set_acls("/flag", STAFF)
    multi = client.transaction()
    multi.set_data("/flag", b"second")
    multi.commit()
    with contextlib.closing(Tab(browser, port_of(server))) as tab:
        tab.open("tree", path="/flag", tab="history")
        tab.button("Sign in").first.click()
        tab.sign_in("ops", "secret")
        changes = tab.page.locator(".change")
        expect(changes.first).to_contain_text("digest:deploy")
        expect(changes.first).to_contain_text("multi")
        changes.nth(1).click()
        expect(tab.page.locator(".diff .removed")).to_contain_text("world:anyone:r")
        changes.nth(2).click()
        tab.button("Restore this version…").click()
        expect(tab.page.locator(".plan")).to_have_text("Change/flag data")
        tab.button("Data and ACL").click()
        expect(tab.page.locator(".plan")).to_contain_text("/flag data and ACL")
        tab.shows("world:anyone gains read")
        client.set("/flag", b"third")
        with tab.refused("bad_version"):
            tab.button("Restore").click()
        assert client.get("/flag")[0] == b"third"
        tab.button("Restore").click()
        tab.shows("/flag: 1 changed.")
        expect(changes).to_have_count(6)
        assert tab.errors == []
    assert read(client, "/flag") == {"/flag": (b"first", PUBLISHED)}


@pytest.mark.suite("console")
def test_the_undo_of_a_value_keeps_the_acl(browser: Browser, server: testing.Server) -> None:
    client = server.client(**DEPLOY)
    client.create("/key", b"first", PUBLISHED)
    client.set("/key", b"typo")
    client.set_acls("/key", STAFF)
    with contextlib.closing(Tab(browser, port_of(server))) as tab:
        tab.open("tree", path="/key", tab="changes")
        tab.button("Sign in").first.click()
        tab.sign_in("ops", "secret")
        tab.page.locator(".run", has_text="Data set").get_by_role("button", name="Undo").click()
        expect(tab.page.locator(".plan")).to_have_text("Change/key data")
        tab.button("Restore").click()
        tab.shows("/key: 1 changed.")
        assert tab.errors == []
    assert read(client, "/key") == {"/key": (b"first", STAFF)}


@pytest.mark.suite("console")
def test_conflicts_are_decided_in_the_dialog(browser: Browser, server: testing.Server) -> None:
    client = server.client(**DEPLOY)
    for name in "abc":
        client.create(f"/rivals/{name}", b"old", STAFF, makepath=True)
    client.create("/rivals/member", ephemeral=True)
    server.client(**DEPLOY).delete("/rivals", recursive=True)
    for name in "ab":
        client.create(f"/rivals/{name}", b"default", makepath=True)
    with contextlib.closing(Tab(browser, port_of(server))) as tab:
        tab.open("tree", path="/rivals", tab="changes")
        tab.button("Sign in").first.click()
        tab.sign_in("ops", "secret")
        tab.page.locator(".run", has_text="Deleted").get_by_role("button", name="Undo").click()
        counts = tab.page.locator(".plan-counts")
        tab.shows("since written 2 znodes", "/rivals/a is more open than before")
        tab.button("Take the older for all").click()
        expect(counts).to_contain_text("Create1Change3")
        tab.button("Keep the newer").first.click()
        expect(counts).to_contain_text("Create1Change2")
        tab.button("Restore").click()
        tab.shows("Restored", "/rivals/a is kept", "has lost the ephemeral /rivals/member")
        assert tab.errors == []
    assert [client.get(f"/rivals/{name}")[0] for name in "abc"] == [b"default", b"old", b"old"]


@pytest.mark.suite("console")
def test_each_member_restores_an_application_that_was_deleted_through_another(
    browser: Browser,
) -> None:
    with testing.ensemble(3, settings=SETTINGS) as ensemble:
        members = list(ensemble.members.values())
        for number, member in enumerate(members):
            client, app = members[number - 1].client(**DEPLOY), f"/app{number}"
            build(client, app, BATCH)
            client.create(f"{app}/config/routes/r-", sequence=True)
            client.delete(f"{app}/config/routes/r-{BATCH:010}")
            client.set(app, b"the last change")
            tree = read(client, app)
            client.delete(app, recursive=True)
            with contextlib.closing(Tab(browser, port_of(member))) as tab:
                assert undo_deletion(tab, app, app, len(tree)) <= CLICKS_MAX
            client.sync(app)
            assert read(client, app) == tree
            assert client.create(f"{app}/config/routes/r-", sequence=True).endswith(f"{BATCH + 1}")


@pytest.mark.suite("console")
def test_a_subtree_near_the_limit_is_one_entry_and_is_restored(server: testing.Server) -> None:
    client, worker = server.client(**DEPLOY), server.client(timeout=120)
    tree = build(client, "/large", 49_500)
    delete_amid_writes(client, worker, "/large", tree)
    api, times = Api(port_of(server)).user("digest ops:secret"), [time.monotonic()]
    (entry,) = api.get("/history/subtree", path="/large", op="delete")["changes"]
    times.append(time.monotonic())
    assert (entry["znodes"], entry["complete"]) == (len(tree), True)
    query = {"path": entry["path"], "zxid": hex(int(entry["first_zxid"], 16) - 1)}
    plan = api.get("/restore", **query)["plan"]
    times.append(time.monotonic())
    assert api.code("POST", "/restore", {"plan": plan}, **query) == "ok"
    times.append(time.monotonic())
    listing, planning, restoring = (f"{times[at + 1] - times[at]:.1f} s" for at in range(3))
    print(
        f"\n{len(tree)} znodes: listed in {listing}, planned in {planning}, restored in {restoring}"
    )
    assert read(client, "/large/config") == tree
