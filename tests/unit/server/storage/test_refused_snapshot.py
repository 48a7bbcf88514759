"""A leader's snapshot that a member's storage process refuses, because the disk is full."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any

import apsw
import pytest

from tests.harness.data_files import new_generation
from tests.unit.server.peer.peer_support import LIFE, Child, configured
from zkd.base.bus import messages as bus
from zkd.server.storage.process import Storage
from zkd.storage.repair.check import check
from zkd.storage.treefile import stored_settings

ZXID = 1 << 32
MEMBERS = {f"server.{sid}": f"127.0.0.1:{2880 + sid}:{3880 + sid}" for sid in (1, 2, 3)}


def no_room(*_: Any) -> None:
    raise apsw.FullError("a full disk, by the test")


@pytest.mark.parametrize("full", ["log", "tree", "before"])
def test_its_file_is_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, full: str) -> None:
    child: Any = Child(configured(tmp_path, initLimit="10", syncLimit="5", **MEMBERS))
    child.served, child.alive = False, lambda: None
    storage = Storage(child)

    def answer(*message: Any) -> int:
        storage._handle(message)
        return next((one[0] for one in child.bus.take("peer") if one[0] != bus.DURABLE), 0)

    def receive() -> Path:
        writer = new_generation(engine)
        writer.finish(ZXID)
        return writer.path

    with closing(storage.engine) as engine:
        assert answer(bus.OPEN, LIFE) == bus.OPENED
        received = receive()
        if full == "log":
            engine.log.db.pragma("max_page_count", 1)
        elif full == "tree":
            monkeypatch.setattr(stored_settings, "store", no_room)
        else:
            storage._refuse("the disk is full")
        rows = [(ZXID + 1, bytes(100_000))]
        assert answer(bus.INSTALL, engine.incarnation, ZXID, rows, 0, 1, 1) == bus.FAILED
        monkeypatch.undo()
        assert answer(bus.OPEN, LIFE) == bus.OPENED
        assert not list(received.parent.glob(f"{received.name}*"))

        receive()
        assert answer(bus.OPEN, LIFE) == bus.OPENED
        assert received.exists(), "the peer's own file: its transfer may be resumed"
        assert answer(bus.INSTALL, engine.incarnation, ZXID, [], 0, 1, 1) == bus.INSTALLED
        assert answer(bus.OPEN, LIFE) == bus.OPENED
    assert check(engine.data_dir, engine.log_dir) == []
