"""A tenant's user in Chromium: the Access page, a mistyped password, and a failed sign-out."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

import pytest
from kazoo.security import make_digest_acl
from playwright.sync_api import Browser, expect

from tests.harness.admin import ON, port_of
from tests.integration.console.browser import Tab, check_clean, chromium
from zkd import testing

pytestmark = [pytest.mark.needs("chromium"), pytest.mark.suite("console")]

TENANT = {
    "tenant.shop.paths": "/shop",
    "tenant.shop.identities": f"digest:{make_digest_acl('alice', 'pw').id.id}",
    "tenant.shop.znodes": 2,
}


@pytest.fixture(scope="module")
def server() -> Iterator[testing.Server]:
    with testing.server(ON | TENANT) as server:
        root = server.client()
        root.create("/app")
        root.create("/shop", acl=[make_digest_acl("alice", "pw", all=True)])
        root.set_acls("/", [make_digest_acl("root", "pw", all=True)])
        yield server


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as browser:
        yield browser


@contextlib.contextmanager
def signed_in(browser: Browser, server: testing.Server, password: str) -> Iterator[Tab]:
    with contextlib.closing(Tab(browser, port_of(server))) as tab:
        tab.open("access")
        tab.button("Sign in").first.click()
        tab.sign_in("alice", password)
        yield tab
        check_clean(tab)


def test_the_access_page_names_the_tenants_limit(browser: Browser, server: testing.Server) -> None:
    with signed_in(browser, server, "pw") as tab:
        tab.open("access", path="/app/new", operation="create")
        tab.shows("Denied", "tenant.shop.paths=/shop")
        tab.open("access", path="/shop/new", operation="create")
        tab.shows("Allowed")
        server.client(auth_data=[("digest", "alice:pw")]).create("/shop/last")
        tab.button("Explain").click()
        tab.shows("Denied", "tenant.shop.znodes=2")


def test_only_a_wrong_password_is_doubted(browser: Browser, server: testing.Server) -> None:
    with signed_in(browser, server, "typo") as tab:
        tab.open("tree")
        tab.shows("No subtree found", "names you. Your password may be wrong")
        expect(tab.page.locator(".user")).to_contain_text("unverified")
    with signed_in(browser, server, "pw") as tab:
        expect(tab.page.locator(".user")).to_have_text("alice")


def test_a_failed_sign_out_says_so_until_it_succeeds(
    browser: Browser, server: testing.Server
) -> None:
    with signed_in(browser, server, "pw") as tab:
        tab.page.context.set_offline(True)
        tab.button("Sign out").click()
        tab.shows("Sign-out failed", "This server is not responding")
        tab.page.context.set_offline(False)
        tab.open("tree")
        expect(tab.main).not_to_contain_text("This server is not responding")
        tab.shows("Sign-out failed")
        tab.button("Sign out").click()
        expect(tab.button("Sign in").first).to_be_visible()
        expect(tab.main).not_to_contain_text("Sign-out failed")
