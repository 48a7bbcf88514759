"""The operator's link: from the terminal of a first start to the history in Chromium."""

from __future__ import annotations

import os
import pty
import re
import select
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.admin import ON, Api, link_header, port_of
from tests.harness.process_tree import die_with_parent
from tests.harness.servers import free_port, write_config
from tests.harness.waiting import WITHIN_S, until
from tests.integration.console.browser import Tab, check_clean, chromium
from zkd import testing


@pytest.mark.suite("console")
@pytest.mark.needs("chromium")
def test_the_link_opens_the_history_that_a_visitor_is_refused() -> None:
    port = free_port()
    with (
        testing.server(ON | {"admin.serverPort": port}, frontends=1) as server,
        chromium() as browser,
        closing(Tab(browser, port)) as tab,
    ):
        client = server.client()
        client.create("/app", b"pasted")
        client.set("/app", b"removed")
        token = link_header(server.data_dir).split()[1]
        link = (server.data_dir / "console.url").read_text().strip()
        referers: list[str] = []
        tab.page.on("request", lambda request: referers.append(request.headers.get("referer", "")))
        tab.open("tree", path="/app", tab="history")
        tab.shows("Access denied", "console.url")
        assert "pasted" not in tab.page.content()

        tab.page.goto(link.replace(token, "old"))  # into the open console
        tab.shows("Sign in to zkd", "the server has restarted")
        tab.page.goto("about:blank")
        tab.page.goto(link)
        tab.button("Sign out").wait_for()
        assert "token" not in tab.page.url
        tab.open("tree", path="/app", tab="history")
        tab.shows("pasted", "removed")
        sent = [url.partition("#")[0] for url in tab.requests] + referers
        assert not [text for text in sent if token in text]
        check_clean(tab)


def test_a_restart_ends_the_link_and_a_stop_removes_it() -> None:
    with testing.server(ON, frontends=1) as server:
        old = link_header(server.data_dir)
        assert Api(port_of(server)).user(old).code("GET", "/sessions") == "ok"
        server.stop()
        assert not (server.data_dir / "console.url").exists()
        server.start()
        until(lambda: Api(port_of(server)).user(old).code("GET", "/sessions") == "login_failed")


@pytest.mark.parametrize("has_file", [False, True])
def test_only_a_server_without_a_file_prints_the_link_in_its_terminal(
    tmp_path: Path, has_file: bool
) -> None:
    """A container has a file, and the output of its terminal is shipped as a log."""
    settings = {"dataDir": tmp_path / "data", "clientPort": free_port(), "admin.serverPort": 0}
    settings |= {"clientPortAddress": "127.0.0.1", "frontends": 1}
    words = [f"--set={key}={value}" for key, value in settings.items()]
    if has_file:
        words = [str(write_config(tmp_path / "zoo.cfg", settings))]
    screen, terminal = pty.openpty()
    command, shown = [sys.executable, "-m", "zkd", "serve", *words], b""
    with subprocess.Popen(command, stderr=terminal, preexec_fn=die_with_parent) as process:
        try:
            while not re.search(rb"web\.listening.*\n", shown):
                assert select.select([screen], [], [], WITHIN_S)[0], shown
                shown += os.read(screen, 1 << 16)
            link = (tmp_path / "data" / "console.url").read_bytes().strip()
        finally:
            process.terminate()
            os.close(screen)
            os.close(terminal)
    assert (link in shown, link.partition(b"=")[2] in shown) == (not has_file, not has_file)
