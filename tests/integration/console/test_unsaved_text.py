"""What a user has typed in the console survives other clients, Escape and lost answers."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

import pytest
from kazoo.client import KazooClient
from kazoo.security import OPEN_ACL_UNSAFE, make_digest_acl
from playwright.sync_api import Locator, Route, expect

from tests.harness.admin import MONITORED, port_of
from tests.integration.console.browser import Tab, check_clean, chromium
from zkd import testing

pytestmark = [
    pytest.mark.needs("chromium"),
    pytest.mark.suite("console"),
]

ALICE = make_digest_acl("alice", "secret", all=True)
APP = make_digest_acl("app", "secret", all=True)


@pytest.fixture(scope="module")
def server() -> Iterator[testing.Server]:
    settings = {**MONITORED, "console.write": "true", "maxSessionTimeout": 60000}
    with testing.server(settings, frontends=1) as server:
        yield server


@pytest.fixture(scope="module")
def app(server: testing.Server) -> KazooClient:
    return server.client(auth_data=[("digest", "app:secret")], timeout=60)


@pytest.fixture(scope="module")
def shared_tab(server: testing.Server) -> Iterator[Tab]:
    size = {"width": 1280, "height": 800}
    with (
        chromium() as browser,
        contextlib.closing(Tab(browser, port_of(server), viewport=size)) as tab,
    ):
        tab.page.on("dialog", lambda question: question.accept())
        tab.open("tree")
        tab.button("Sign in").first.click()
        tab.sign_in("alice", "secret")
        yield tab


@pytest.fixture
def tab(shared_tab: Tab) -> Iterator[Tab]:
    shared_tab.page.reload()  # no dialog or draft of another test remains
    yield shared_tab
    check_clean(shared_tab)


def visit(tab: Tab, path: str, /, **more: str) -> None:
    tab.open("tree", path=path, **more)
    expect(tab.page.locator(".znode-head h2")).to_contain_text(path[1:] or "/")


def edit(tab: Tab, path: str, text: str) -> Locator:
    visit(tab, path)
    tab.button("Edit").click()
    field = tab.page.get_by_label("Data of version")
    field.fill(text)
    return field


def save_without_answer(tab: Tab, route: str) -> None:
    """The server applies the write, and the browser does not hear of it."""

    def lose(request: Route) -> None:
        if request.request.method != "PUT":
            return request.continue_()
        assert request.fetch().ok
        return request.abort()

    with tab.page.route(f"**/api/v1/{route}?*", lose):
        tab.button("Save").click()
        tab.shows("may or may not have been applied")


def test_the_text_of_a_deleted_znode_is_kept_and_creates_it_again(
    tab: Tab, app: KazooClient
) -> None:
    field = edit(tab, app.create("/deleted", b"old"), "mine")
    app.delete("/deleted")
    tab.shows("The znode was deleted while you were editing it")
    expect(field).to_have_text("mine")
    tab.button("Create it with my text").click()
    tab.shows("Saved as version 0")
    assert app.get("/deleted")[0] == b"mine"


@pytest.mark.parametrize(
    ("path", "options"), [("/secret", {"acl": [ALICE, APP]}), ("/owned", {"ephemeral": True})]
)
def test_a_znode_is_not_created_again_as_something_else(
    tab: Tab, app: KazooClient, path: str, options: dict
) -> None:
    edit(tab, app.create(path, b"old", **options), "mine")
    app.delete(path)
    tab.button("Save").click()
    tab.shows("You can save it when the znode exists again")
    expect(tab.button("Create it with my text")).to_have_count(0)
    app.create(path, b"new", **options)
    tab.button("Save").click()
    tab.shows("deleted and created again")
    tab.button("Overwrite version 0").click()
    tab.shows("Saved as version 1")
    assert app.get(path)[0] == b"mine"


def test_the_text_is_kept_while_the_acl_is_closed(tab: Tab, app: KazooClient) -> None:
    field = edit(tab, app.create("/closed", b"old"), "mine")
    app.set_acls("/closed", [APP])
    tab.shows("The ACL no longer lets you read this znode")
    visit(tab, "/")
    visit(tab, "/closed")
    expect(field).to_have_text("mine")
    app.set_acls("/closed", OPEN_ACL_UNSAFE)
    tab.button("Save").click()
    tab.shows("Saved as version 1")
    assert app.get("/closed")[0] == b"mine"


def test_an_old_draft_opens_over_a_new_value_only_on_request(tab: Tab, app: KazooClient) -> None:
    field = edit(tab, app.create("/again", b"old"), "mine")
    visit(tab, "/")
    app.delete("/again")
    app.create("/again", b"new")
    visit(tab, "/again")
    expect(tab.page.locator("pre.data")).to_have_text("new")
    tab.button("Open my text").click()
    expect(field).to_have_text("mine")
    visit(tab, "/")
    visit(tab, "/again")
    tab.button("Discard my text").click()
    tab.button("Edit").click()
    expect(field).to_have_text("new")


@pytest.mark.parametrize(("second", "version"), [("first", 1), ("second", 2)])
def test_a_save_whose_answer_was_lost_is_no_conflict(
    tab: Tab, app: KazooClient, second: str, version: int
) -> None:
    path = app.create(f"/lost-{second}", b"old")
    field = edit(tab, path, "first")
    save_without_answer(tab, "znode")
    field.fill(second)
    tab.button("Save").click()
    tab.shows(f"Saved as version {version}")
    assert app.get(path)[0] == second.encode()


def test_an_acl_whose_answer_was_lost_is_no_conflict(tab: Tab, app: KazooClient) -> None:
    visit(tab, app.create("/lost-acl"), tab="details")
    tab.button("Edit ACL").click()
    tab.page.get_by_label("create").uncheck()
    save_without_answer(tab, "acl")
    tab.button("Save").click()
    expect(tab.page.get_by_role("dialog")).to_have_count(0)
    tab.shows("your permissions: delete, read, write, admin")


@pytest.mark.parametrize(
    ("button", "label"),
    [("New child", "Name"), ("New child", "Data"), ("Duplicate", "New path")],
)
def test_escape_closes_a_dialog_only_without_typed_text(
    tab: Tab, app: KazooClient, button: str, label: str
) -> None:
    app.ensure_path("/escape")
    visit(tab, "/escape")
    dialog = tab.page.get_by_role("dialog")
    field = dialog.get_by_role("textbox", name=label, exact=True)
    tab.button(button).click()
    field.press("Escape")
    expect(dialog).to_have_count(0)

    tab.button(button).click()
    field.fill("typed")
    for _ in range(3):
        tab.page.keyboard.press("Escape")
    expect(dialog).to_contain_text("What you typed is kept")
    assert field.evaluate("one => one.value ?? one.textContent") == "typed"
    tab.button("Cancel").click()
    expect(dialog).to_have_count(0)


def test_escape_keeps_the_draft_of_a_dialog_that_has_opened_again(
    tab: Tab, app: KazooClient
) -> None:
    visit(tab, app.create("/resumed"))
    field = tab.page.get_by_role("dialog").get_by_role("textbox", name="Data")
    tab.button("New child").click()
    field.fill("typed")
    visit(tab, "/")
    visit(tab, "/resumed")
    field.press("Escape")
    tab.shows("What you typed is kept")


def test_the_dialog_of_an_acl_outlasts_its_znode(tab: Tab, app: KazooClient) -> None:
    visit(tab, app.create("/gone"), tab="details")
    tab.button("Edit ACL").click()
    tab.button("Add entry").click()
    field = tab.page.get_by_label("ID", exact=True).last
    field.fill("bob")
    app.delete("/gone")
    tab.shows("This znode does not exist")
    expect(field).to_have_value("bob")
