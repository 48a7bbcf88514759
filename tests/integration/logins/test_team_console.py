"""A member of one team uses the console in Chromium, with an LDAP login and no role."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.security import ACL, make_acl
from playwright.sync_api import expect

from tests.harness.admin import ON, Api, port_of
from tests.harness.plugins import installed
from tests.harness.waiting import until
from tests.integration.console.browser import Tab, chromium
from tests.integration.logins.slapd import Slapd
from zkd import testing

pytestmark = pytest.mark.suite("console")

GROUPS = {"olga": "operators", "ann": "shop", "worker": "shop", "bernd": "billing"}
SETTINGS = ON | {
    "admin.reading.auth": "true",
    "console.write": "true",
    "flush.interval": "50ms",
    "history.omit": "/teams/shop/keys",
    "maxSessionTimeout": 600_000,
    "role.admin": "ldap:@operators",
}
FOREIGN = ("billing", "bernd", "invoice", "olga", "worker")
"""Words of the other team, and the users of sessions."""


def only(group: str) -> list[ACL]:
    return [make_acl("ldap", f"@{group}", all=True)]


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[testing.Server]:
    monkeypatch.setenv("PYTHONPATH", str(installed("zkd-auth-ldap")))
    with Slapd() as slapd:
        for user in GROUPS:
            slapd.add_user(user, "secret")
        for group in set(GROUPS.values()):
            slapd.set_group(group, *(user for user in GROUPS if GROUPS[user] == group))
        with testing.server(SETTINGS | slapd.settings(), frontends=1) as server:
            yield server


def build(server: testing.Server) -> dict[str, KazooClient]:
    """Create both teams' subtrees, each with a lock that is held, and close the znodes above."""
    olga, worker, bernd = (
        server.client(auth_data=[("ldap", f"{user}:secret")], timeout=600)
        for user in ("olga", "worker", "bernd")
    )
    olga.create("/teams", acl=only("operators"))
    for client, team, name in ((worker, "shop", "cart"), (bernd, "billing", "invoice")):
        top, client.default_acl = f"/teams/{team}", only(team)
        olga.create(top, acl=only(team))
        client.create(f"{top}/config/{name}/database", name.encode(), makepath=True)
        client.create(f"{top}/config/{name}/route-", b"database", sequence=True)
        client.create(f"{top}/keys", b"key")
        client.Lock(f"{top}/locks/{name}", f"{name}-host").acquire()
    olga.set_acls("/", only("operators"))
    return {"olga": olga, "worker": worker, "bernd": bernd}


@pytest.mark.needs("ldap")
def test_a_member_finds_deletes_and_restores_and_sees_only_the_own_team(
    server: testing.Server, tmp_path: Path
) -> None:
    clients, finished = build(server), []
    worker, cart = clients["worker"], "/teams/shop/config/cart"
    operator = Api(port_of(server)).user("ldap olga:secret")
    sessions = operator.get("/sessions")["sessions"]
    until(lambda: Api(operator.port).user("ldap bernd:secret").get("/locks")["locks"])

    with chromium() as browser, closing(Tab(browser, port_of(server))) as tab:
        page = tab.page

        def look(name: str, *texts: str) -> None:
            tab.shows(*texts)
            tab.loaded()
            for width, height in ((390, 800), (1280, 800)):
                page.set_viewport_size({"width": width, "height": height})
                page.screenshot(path=tmp_path / f"{name}-{width}.png")
                assert page.evaluate("document.documentElement.scrollWidth") <= width

        page.on("requestfinished", lambda request: finished.append(request))
        page.goto(f"{tab.origin}/console/")
        tab.sign_in("ann", "secret")
        look("first", "3 children", "config")
        expect(page.locator(".crumbs")).to_contain_text("/teams/shop")
        expect(page.locator("nav[aria-label=Pages] a")).to_have_text(["Tree", "Locks", "Access"])
        tab.link("The root").click()
        look("root", "Your subtrees", "/teams/shop")

        tab.enter(page.get_by_role("searchbox").first, "database")
        page.keyboard.press("Enter")
        expect(page.locator(".entries .name")).to_have_text([f"{cart}/database"])
        tab.button("Values").click()
        expect(page.locator(".entries .name")).to_contain_text([f"{cart}/route-"])
        page.locator(".entries a").click()
        tab.button("History").click()
        look("search", "Created", "author not shown")

        page.locator(".crumbs").get_by_role("link", name="cart").click()
        tab.button("Delete subtree").click()
        page.get_by_label("to confirm").fill("cart")
        look("delete", "This deletes 3 znodes")
        expect(page.get_by_role("dialog")).not_to_contain_text("unable to undo")
        page.keyboard.press("Enter")
        expect(page.locator(".crumbs [aria-current]")).to_have_text("config")
        assert worker.exists(cart) is None
        tab.button("Changes").click()
        entry = page.locator(".run", has_text=f"Deleted{cart} 3 znodes")
        look("changes", f"Deleted{cart}")
        entry.get_by_role("button", name="Undo").click()
        look("undo", "Create3Change0Delete0")
        tab.button("Restore").click()
        tab.shows(f"{cart}: 3 created.")
        assert worker.get(f"{cart}/database")[0] == b"cart"
        assert worker.get_acls(f"{cart}/database")[0] == only("shop")

        tab.open("tree", path="/teams/shop/keys", tab="details")
        tab.button("Delete").click()
        look("warning", "You may be unable to undo this", "history.omit")
        tab.button("Cancel").click()
        tab.link("Locks").click()
        look("locks", "/teams/shop/locks/cart", "cart-host")
        tab.link("Access").click()
        look("access", "ldap:@shop")
        assert tab.errors == []
        responses = [one.response() for one in [*finished] if "/api/" in one.url]
        answers = [(one.status, one.url, one.text()) for one in responses]

    assert [answer for answer in answers if answer[0] in (401, 403)] == []
    # A client reads the owner of an ephemeral znode in its stat, so the worker's ID is no secret.
    others = [hex(clients[name].client_id[0]) for name in ("olga", "bernd")]
    hidden = [*FOREIGN, *others, *(one["address"] for one in sessions)]
    assert len(sessions) == len(clients)
    assert [(word, url) for _, url, text in answers for word in hidden if word in text] == []
    histories = [text for _, url, text in answers if "/history" in url]
    assert histories
    assert hex(worker.client_id[0]) not in "".join(histories)
