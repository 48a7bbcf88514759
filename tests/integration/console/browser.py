"""Chromium from the PATH, driven by Playwright, and a tab with the console in it."""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlencode

from playwright.sync_api import Browser, Locator, Page, expect, sync_playwright

from tests.harness.errors import assert_facts
from tests.harness.waiting import WITHIN_S

FLAGS = [
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
]
MAX_TAB_STOPS = 80
PATIENCE_MS = 4 * WITHIN_S * 1000
"""The admin process has a low priority, so it answers late on a busy machine."""


@contextlib.contextmanager
def chromium() -> Iterator[Browser]:
    """Starts the browser. Playwright occupies this thread's event loop until the context ends."""
    expect.set_options(timeout=PATIENCE_MS)
    with sync_playwright() as playwright:
        program = shutil.which("chromium")
        assert program, "chromium is not on the PATH"
        with playwright.chromium.launch(executable_path=program, args=FLAGS) as browser:
            yield browser


class Tab:
    """A browser tab with cookies of its own, which records its requests and its script errors."""

    def __init__(self, browser: Browser, port: int, **options: Any) -> None:
        self.origin = f"http://127.0.0.1:{port}"
        self.page: Page = browser.new_context(**options).new_page()
        self.page.set_default_timeout(PATIENCE_MS)
        self.requests: list[str] = []
        self.errors: list[str] = []
        self.page.on("request", lambda request: self.requests.append(request.url))
        self.page.on("pageerror", lambda error: self.errors.append(str(error)))
        self.page.on("console", self._on_message)

    def _on_message(self, message: Any) -> None:
        """Records violations of the policy too. Chromium also logs each status above 399."""
        if message.type == "error" and not message.text.startswith("Failed to load resource"):
            self.errors.append(message.text)

    def close(self) -> None:
        self.page.context.close()

    def open(self, name: str, /, **parameters: str) -> None:
        self.page.goto(f"{self.origin}/console/#/{name}?{urlencode(parameters)}")
        self.page.evaluate("new Promise(requestAnimationFrame)")  # the page before is gone

    @property
    def main(self) -> Locator:
        return self.page.locator("main")

    def shows(self, *texts: str) -> None:
        for text in texts:
            expect(self.main).to_contain_text(text)

    @contextlib.contextmanager
    def refused(self, code: str, *facts: object) -> Iterator[None]:
        """Asserts that the API answers the block with this error, and that the page shows it."""
        with self.page.expect_response(lambda response: response.status >= 400) as expected:
            yield
        answer = expected.value.json()
        assert answer["code"] == code, answer
        assert_facts(answer["error"], *facts)
        self.shows(answer["error"].replace("`", ""))

    def loaded(self) -> None:
        expect(self.page.locator("h1")).to_be_visible()
        expect(self.page.locator(".loading")).to_have_count(0)

    def button(self, name: str) -> Locator:
        return self.page.get_by_role("button", name=name, exact=True)

    def link(self, name: str) -> Locator:
        return self.page.get_by_role("link", name=name).first

    def reach(self, target: Locator) -> None:
        """Moves the focus to the target by the Tab key alone."""
        expect(target).to_be_visible()
        element = target.evaluate_handle("e => e.getRootNode().host ?? e")
        where = "e => e === document.activeElement ? 0 : "
        where += "e.compareDocumentPosition(document.activeElement)"
        for _ in range(MAX_TAB_STOPS):
            position = element.evaluate(where)
            if not position:
                return
            self.page.keyboard.press("Shift+Tab" if position & 4 else "Tab")
        raise AssertionError(f"the Tab key does not reach {target}")

    def press(self, target: Locator) -> None:
        """Uses a link or a button by the keyboard."""
        self.reach(target)
        self.page.keyboard.press("Enter")

    def enter(self, field: Locator, text: str) -> None:
        """Replaces the text of a field by the keyboard."""
        self.reach(field)
        self.page.keyboard.press("Control+a")
        self.page.keyboard.insert_text(text)

    def sign_in(self, user: str, password: str) -> None:
        """Fills in the form, which must be open."""
        self.enter(self.page.get_by_label("User"), user)
        self.enter(self.page.get_by_label("Password"), password)
        self.page.keyboard.press("Enter")
        expect(self.button("Sign out")).to_be_visible()


def check_clean(tab: Tab) -> None:
    """Asserts that no script has failed, and that no request has left the origin."""
    errors, tab.errors = tab.errors, []
    assert errors == [], errors
    foreign = [url for url in tab.requests if not url.startswith(f"{tab.origin}/")]
    assert foreign == [], foreign
