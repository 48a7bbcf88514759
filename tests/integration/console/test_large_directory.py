"""The console with a million children below one znode: the suite `console`."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator

import pytest
from playwright.sync_api import expect

from tests.harness import wire
from tests.harness.admin import ON, port_of
from tests.integration.console.browser import Tab, chromium
from tests.integration.directories import create_all
from zkd import testing

CHILDREN = 1_000_000


@contextlib.contextmanager
def timed(step: str) -> Iterator[None]:
    began = time.monotonic()
    yield
    print(f"{step}: {time.monotonic() - began:.2f} s")


@pytest.mark.suite("console")
def test_a_million_children_are_paged_filtered_and_searched() -> None:
    with testing.server({**ON, "tickTime": 5000}) as server:
        with wire.Client(server.port, 120) as client:
            client.ask(wire.CREATE, wire.create("/jobs", b"", wire.OPEN, 0))
            create_all(client, "/jobs", (f"job-{number:07}" for number in range(CHILDREN)))
        with chromium() as browser:
            tab = Tab(browser, port_of(server))
            entries = tab.page.locator(".entries a")
            with timed("\nload the console and the first page"):
                tab.open("tree", path="/jobs")
                tab.shows("1–100 of 1,000,000")
            with timed("the next page"):
                tab.button("Next page").click()
                expect(entries.first).to_contain_text("job-0000100")
            with timed("the first page by descending name"):
                tab.button("Sort by name, ascending").click()
                expect(entries.first).to_contain_text("job-0999999")
            with timed("refuse to sort them by time"), tab.refused("too_large", "100,000"):
                tab.button("Sort by time").click()
            with timed("sort 100,000 of them by time"):
                tab.page.get_by_role("searchbox", name="Names that start").fill("job-05")
                expect(entries.first).to_contain_text("job-0599999")
            with timed("refuse to export them"):
                tab.button("Export").click()
                tab.shows("50,000 znodes")
                tab.page.keyboard.press("Escape")
            tab.button("Sort by name").click()
            with timed("the last names, by their beginning"):
                tab.page.get_by_role("searchbox", name="Names that start").fill("job-099999")
                expect(entries).to_have_count(10)
            with timed("open the last child"):
                entries.last.click()
                expect(tab.page.locator(".znode-head h2")).to_contain_text("job-0999999")
                tab.shows("The data is empty")
            with timed("search for the last child"):
                tab.open("tree", q="0999999")
                further = tab.button("Continue searching")
                tab.shows("Matches for")
                while not entries.count():
                    expect(entries.or_(further).first).to_be_visible()
                    if not entries.count():
                        further.click()
                expect(entries).to_contain_text(["/jobs/job-0999999"])
            assert tab.page.locator("*").count() < 2000
            assert tab.errors == []
