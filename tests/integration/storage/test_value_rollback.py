"""The rollback of a log with value files to release 1.0.0, as CHANGELOG.md describes it."""

from __future__ import annotations

import asyncio
import os
from contextlib import closing
from pathlib import Path

import pytest

from tests.compatibility.contract.record import RELEASES
from tests.harness import wire
from tests.harness.releases import lacks_history, unpack_sources
from tests.harness.servers import Server
from tests.harness.trees import read_tree
from tests.harness.waiting import until
from zkd.storage.files import value_files
from zkd.storage.formats import LOGS

pytestmark = [
    pytest.mark.suite("compatibility"),
    pytest.mark.skipif(lacks_history(), reason="the history lacks the first release"),
]


def test_release_1_0_refuses_value_files_and_serves_all_without_them(tmp_path: Path) -> None:
    """The servers are killed before a flush, so only the log has the znodes."""
    sources = unpack_sources(RELEASES["1.0.0"], tmp_path / "old")
    old = {"PYTHONPATH": f"{sources}:{sources}/plugins"}
    data = tmp_path / "data"
    settings = {"dataDir": data, "flush.interval": "1h"}
    with closing(Server(settings)) as server:
        server.start()
        with wire.Client(server.port) as client:
            for path in ("/a", "/b"):
                client.ask(wire.CREATE, wire.create(path, os.urandom(200_000), wire.OPEN, 0))
        tree = read_tree(server.address)
        server.kill()

        server.spawn(old)
        until(lambda: not server.running)
        assert "storage format 3" in server.tail()  # the words of that release
        assert LOGS[3].since in server.tail()

    with closing(Server(settings | {"log.values.threshold": "0"})) as server:
        server.start()
        assert not value_files(data)
        server.kill()

    with closing(Server(settings)) as server:
        server.spawn(old)
        asyncio.run(server.ready())
        assert read_tree(server.address) == tree
