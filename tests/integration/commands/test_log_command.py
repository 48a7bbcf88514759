"""`zkd log` beside a running server."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from zkd.cli import main
from zkd.testing import server as zkd_server
from zkd.testing.throwaway import Server


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with zkd_server({"log.retain": "500", "flush.interval": "20ms"}) as running:
        yield running


def dumped(
    server: Server, capsys: pytest.CaptureFixture[str], *options: str
) -> list[dict[str, Any]]:
    status = main(["log", "dump", str(server.data_dir), "--json", *options])
    printed = capsys.readouterr()
    assert status == 0, printed.err
    return [json.loads(line) for line in printed.out.splitlines()]


def test_the_last_write_is_there_at_once(
    server: Server, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    client = server.client()
    session = hex(client.client_id[0])
    client.create("/app", b"one")
    client.set("/app", b"two")
    together = client.transaction()
    together.delete("/app")
    together.delete("/none")
    together.commit()
    client.delete("/app")
    created, changed, refused, deleted = dumped(server, capsys, "--path", "/app", "--with-data")
    assert {one["session"] for one in (created, changed, refused, deleted)} == {session}
    assert created["operations"][0]["data"] == "one"
    assert (changed["op"], changed["version"], changed["result"]) == ("SETD", 1, "ok")
    assert (refused["op"], refused["path"], refused["result"]) == ("MULT", "/app", "NoNode")
    assert (deleted["op"], deleted["result"]) == ("DELE", "ok")
    file = tmp_path / "zoo.cfg"
    file.write_text(f"dataDir={server.data_dir}\nclientPort={server.port}\n")
    assert main(["log", "dump", str(file), "--path", "/app", "--last", "1"]) == 0
    assert capsys.readouterr().out.splitlines()[1].split()[3:] == ["delete", "20", "ok", "/app"]
    assert main(["requests", str(file), "--path", "/app", "--json"]) == 0
    shown = json.loads(capsys.readouterr().out)["requests"]
    assert [one["result"] for one in shown if one["op"] == "MULT"] == ["NoNode"]


def test_a_log_that_grows_and_is_purged_meanwhile(
    server: Server, capsys: pytest.CaptureFixture[str]
) -> None:
    """What is printed has no damage, and no transaction twice or in the wrong place."""
    client = server.client()
    client.ensure_path("/busy")
    over = threading.Event()

    def write() -> None:
        while not over.is_set():
            for answer in [client.set_async("/busy", b"x" * 100) for _ in range(100)]:
                answer.get()

    thread = threading.Thread(target=write)
    thread.start()
    try:
        for _ in range(10):
            found = [int(one["zxid"], 16) for one in dumped(server, capsys)]
            assert found == sorted(set(found))
            assert found
    finally:
        over.set()
        thread.join()
    assert main(["check", "--data", str(server.data_dir)]) == 0
