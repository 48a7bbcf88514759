"""The tools of the console's tree in Chromium: ACLs, orders, values and subtrees."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_acl, make_digest_acl
from playwright.sync_api import Locator, expect

from tests.harness.admin import MONITORED, Api, port_of
from tests.harness.waiting import until
from tests.integration.console.browser import Tab, chromium
from zkd import testing
from zkd.base.jute.protocol import Perm
from zkd.ops.archive import moments
from zkd.ops.client.subtree import lines
from zkd.server.admin.console.acl_routes import LOSSES

pytestmark = pytest.mark.needs("chromium")

ALICE = make_digest_acl("alice", "secret", all=True)
BOB = make_digest_acl("bob", "secret", read=True)
MARKUP = "<img src=x onerror=window.ran=1>"


@pytest.fixture(scope="module")
def server() -> Iterator[testing.Server]:
    settings = {
        **MONITORED,
        "console.write": "true",
        "maxSessionTimeout": 60000,
        "flush.interval": 20,
    }
    with testing.server(settings, frontends=1) as server:
        yield server


@pytest.fixture(scope="module")
def alice(server: testing.Server) -> KazooClient:
    return server.client(auth_data=[("digest", "alice:secret")], timeout=60)


@pytest.fixture(scope="module")
def shared_tab(server: testing.Server) -> Iterator[Tab]:
    size = {"width": 1280, "height": 800}
    with (
        chromium() as browser,
        contextlib.closing(Tab(browser, port_of(server), viewport=size)) as tab,
    ):
        tab.open("tree")
        tab.button("Sign in").click()
        tab.sign_in("alice", "secret")
        yield tab


@pytest.fixture
def tab(shared_tab: Tab) -> Iterator[Tab]:
    yield shared_tab
    errors, shared_tab.errors = shared_tab.errors, []
    assert errors == []


def in_dialog(tab: Tab, name: str) -> Locator:
    return tab.page.get_by_role("dialog").get_by_role("button", name=name, exact=True)


def entry(tab: Tab, number: int) -> Locator:
    return tab.page.get_by_role("group", name=f"Entry {number}")


@pytest.mark.suite("console")
def test_an_acl_is_edited_without_overwriting_another_change(tab: Tab, alice: KazooClient) -> None:
    alice.create("/shared", acl=[ALICE])
    tab.open("tree", path="/shared", tab="details")
    tab.press(tab.button("Edit ACL"))
    tab.press(tab.button("Add entry"))
    tab.enter(entry(tab, 2).get_by_label("ID"), "bob")
    tab.page.keyboard.press("Enter")
    tab.shows("Entry 2: ")
    alice.set_acls("/shared", [ALICE, make_acl("ip", "10.1.2.3", read=True)])
    tab.enter(entry(tab, 2).get_by_label("Password"), "secret")
    tab.page.keyboard.press("Enter")
    expect(tab.page.get_by_role("table", name="The present ACL")).to_contain_text("10.1.2.3")
    tab.press(tab.button("Overwrite"))
    expect(tab.page.get_by_role("table", name="ACL", exact=True)).to_contain_text(BOB.id.id)
    assert alice.get_acls("/shared")[0] == [ALICE, BOB]


@pytest.mark.suite("console")
def test_a_lockout_is_announced_and_can_be_repaired(tab: Tab, alice: KazooClient) -> None:
    alice.create("/own", acl=[ALICE])
    tab.open("tree", path="/own", tab="details")
    tab.button("Edit ACL").click()
    entry(tab, 1).get_by_label("read").uncheck()
    with tab.refused("lockout", LOSSES[Perm.READ]):
        tab.button("Save").click()
    assert alice.get_acls("/own")[0] == [ALICE]
    tab.button("Save anyway").click()
    tab.shows("Access denied")
    tab.button("Edit ACL").click()
    entry(tab, 1).get_by_label("read").check()
    tab.button("Save").click()
    tab.shows("your permissions: create, delete, read, write, admin")


@pytest.mark.suite("console")
def test_children_get_the_room_of_an_empty_parent_and_are_sorted(
    tab: Tab, alice: KazooClient
) -> None:
    alice.create("/log")
    with alice.transaction() as multi:
        for number in range(120):
            multi.create(f"/log/{number}", b"x" * (500 if number == 7 else 1))
    alice.create("/log/owned", ephemeral=True)
    names = tab.page.locator(".entries .name")
    tab.open("tree", path="/log")
    expect(names.nth(2)).to_have_text("10")
    tab.press(tab.button("Sort by number"))
    expect(names.nth(2)).to_have_text("2")
    tab.press(tab.button("Sort by size"))
    expect(names.first).to_have_text("7")
    tab.press(tab.button("Sort by time"))
    expect(names.first).to_have_text("owned")
    expect(tab.page.locator(".entries .owner")).to_be_visible()
    expect(tab.page.locator(".entries .owner")).to_contain_text(hex(alice.client_id[0]))
    tab.press(tab.button("Sort by time, descending"))
    expect(names.first).to_have_text("0")
    tab.button("Next page").click()
    expect(names.first).to_have_text("100")


@pytest.mark.suite("console")
def test_a_value_is_found_and_shown_as_text(
    tab: Tab, server: testing.Server, alice: KazooClient
) -> None:
    alice.create("/services/db", f"host=db-7.example{MARKUP}".encode(), makepath=True)
    until(lambda: Api(port_of(server)).pages("/search/values", "matches", q="db-7"))
    tab.open("tree", q="DB-7")
    tab.shows("No znode matches")
    tab.press(tab.button("Values"))
    expect(tab.page.locator(".excerpt mark")).to_have_text("db-7")
    tab.press(tab.link("/services/db"))
    expect(tab.page.locator(".znode-head h2").first).to_contain_text("db")
    expect(tab.page.locator(".excerpt")).to_contain_text(MARKUP)


@pytest.mark.suite("console")
def test_a_subtree_is_exported_duplicated_and_deleted(tab: Tab, alice: KazooClient) -> None:
    alice.create("/old/app/config", "größe=1".encode(), makepath=True)
    alice.create("/old/app/lock", ephemeral=True)
    alice.create("/old/private", acl=[BOB])
    tab.open("tree", path="/old")
    tab.press(tab.button("Export"))
    tab.shows("The file has 4 znodes", "1 znode left out", "/old/private")
    with tab.page.expect_download() as download:
        tab.press(tab.button("Download"))
    with download.value.path().open("rb") as file:
        data = {znode.path: znode.data for _, znode in lines.read(file, "the download")}
    assert (download.value.suggested_filename, len(data)) == ("old.jsonl", 4)
    assert data["app/config"] == "größe=1".encode()
    tab.press(tab.button("Delete subtree"))
    tab.shows("You cannot delete this subtree")
    tab.page.keyboard.press("Escape")

    tab.open("tree", path="/old/app")
    tab.button("Duplicate").click()
    expect(tab.page.get_by_label("New path")).to_be_focused()
    tab.page.keyboard.press("Enter")
    expect(tab.page.locator(".znode-head h2").first).to_contain_text("app-copy")
    assert alice.get_children("/old/app-copy") == ["config"]

    tab.open("tree", path="/old/app")
    tab.button("Delete subtree").click()
    tab.shows("This deletes 3 znodes", "1 ephemeral znode of 1 session")
    field = tab.page.get_by_label("Type app to confirm")
    field.fill("ap")
    expect(in_dialog(tab, "Delete subtree")).to_be_disabled()
    field.press("Enter")
    alice.create("/old/app/late")
    field.fill("app")
    expect(in_dialog(tab, "Delete subtree")).to_be_enabled()
    with tab.refused("bad_version", "/old/app/late"):
        field.press("Enter")
    tab.shows("This deletes 4 znodes")
    field.fill("app")
    in_dialog(tab, "Delete subtree").click()
    expect(tab.page.locator(".znode-head h2").first).to_contain_text("old")
    assert alice.exists("/old/app") is None


def test_enter_creates_a_child(tab: Tab, alice: KazooClient) -> None:
    tab.open("tree", path="/")
    tab.button("New child").click()
    tab.enter(tab.page.get_by_label("Name", exact=True), "entered")
    tab.page.keyboard.press("Enter")
    expect(tab.page.locator(".znode-head h2").first).to_contain_text("entered")
    assert alice.exists("/entered")


@pytest.mark.suite("console")
@pytest.mark.parametrize(
    ("name", "text"),
    [("deep", "[" * 100_000 + "]" * 100_000), ("wide", "[" * 60 + "1," * 99_999 + "1" + "]" * 60)],
    ids=["deep", "wide"],
)
def test_deeply_nested_json_is_shown_as_it_is_stored(
    tab: Tab, alice: KazooClient, name: str, text: str
) -> None:
    alice.create(f"/{name}", text.encode())
    tab.open("tree", path=f"/{name}")
    expect(tab.page.locator("pre.data")).to_be_visible()
    assert tab.page.locator("pre.data").text_content() == text


@pytest.mark.suite("console")
def test_a_search_is_repeated_by_enter_and_after_a_save(tab: Tab, alice: KazooClient) -> None:
    box = tab.page.get_by_role("searchbox", name="Search names")
    tab.open("tree", path="/")
    box.fill("max=")
    box.press("Enter")
    tab.shows("No znode matches", "Choose Values to search the data")
    tab.button("Values").click()
    tab.shows("No znode matches", "the values that you may read")
    alice.create("/pool", b"max=5")
    box.press("Enter")
    tab.link("/pool").click()
    tab.button("Edit").click()
    tab.page.get_by_label("Data of version").fill("max=9")
    tab.button("Save").click()
    expect(tab.page.locator(".excerpt")).to_have_text("max=9")


@pytest.mark.suite("console")
def test_a_search_ignores_spaces_and_slashes_at_its_end(tab: Tab, alice: KazooClient) -> None:
    alice.create("/shop/payments", makepath=True)
    box = tab.page.get_by_role("searchbox", name="Search names")
    tab.open("tree", path="/")
    box.fill("paym ")
    box.press("Enter")
    expect(tab.page.locator(".entries .name")).to_have_text("/shop/payments")
    box.fill(" /shop/payments/ ")
    box.press("Enter")
    expect(tab.page.locator(".znode-head h2").first).to_contain_text("payments")


@pytest.mark.suite("console")
def test_the_list_goes_to_the_chosen_child_and_pages_from_there(
    tab: Tab, alice: KazooClient
) -> None:
    with alice.transaction() as multi:
        multi.create("/big")
        for number in range(400):
            multi.create(f"/big/child-{number:03}")
    first, chosen = tab.page.locator(".entries .name").first, tab.page.locator("li [aria-current]")
    tab.open("tree", path="/big/child-249")
    tab.page.reload()
    expect(chosen).to_contain_text("child-249")
    expect(chosen).to_be_in_viewport()
    for button, name in [("Next", 299), ("Previous", 199), ("Previous", 99), ("Previous", 0)]:
        tab.button(f"{button} page").click()
        expect(first).to_have_text(f"child-{name:03}")
    tab.shows("1–100 of 400")
    tab.open("tree", path="/big/child-099")
    expect(chosen).to_be_in_viewport()


@pytest.mark.suite("console")
@pytest.mark.parametrize("zone", ["UTC", "Europe/Berlin", "America/St_Johns", "Asia/Kathmandu"])
def test_a_time_names_its_zone_as_the_commands_read_it(
    tab: Tab, server: testing.Server, alice: KazooClient, zone: str
) -> None:
    path, stat = alice.create("/timed-", sequence=True, include_data=True)
    with contextlib.closing(
        Tab(tab.page.context.browser, port_of(server), timezone_id=zone)
    ) as own:
        own.open("tree", path=path, tab="details")
        shown = own.page.locator(".facts dd").first.inner_text()
    assert re.search(r"( UTC|[+-]\d\d:\d\d)$", shown)
    assert moments.time_in(shown, now_ms=0).time_ms == stat.ctime // 1000 * 1000
