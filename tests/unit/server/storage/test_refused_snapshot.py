"""A leader's snapshot that a member's storage process refuses, because the disk is full."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any

import apsw
import pytest

from tests.harness.data_files import new_generation
from tests.unit.server.peer.peer_support import LAUNCH, Child, configured
from zkd.base.bus import messages as bus
from zkd.server.storage.process import StorageProcess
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
    storage = StorageProcess(child)

    def answer(kind: type, *fields: Any) -> type | None:
        storage._handle(kind(*fields))
        return next(
            (kind for kind in map(type, child.bus.take("peer")) if kind is not bus.DurableMessage),
            None,
        )

    def receive() -> Path:
        writer = new_generation(engine)
        writer.finish(ZXID)
        return writer.path

    with closing(storage.engine) as engine:
        assert answer(bus.OpenMessage, LAUNCH) == bus.OpenedMessage
        received = receive()
        if full == "log":
            engine.log.db.pragma("max_page_count", 1)
        elif full == "tree":
            monkeypatch.setattr(stored_settings, "store", no_room)
        else:
            storage._refuse("the disk is full")
        rows = [(ZXID + 1, bytes(100_000))]
        assert (
            answer(bus.InstallMessage, engine.incarnation, ZXID, rows, 0, 1, 1) == bus.FailedMessage
        )
        monkeypatch.undo()
        assert answer(bus.OpenMessage, LAUNCH) == bus.OpenedMessage
        assert not list(received.parent.glob(f"{received.name}*"))

        receive()
        assert answer(bus.OpenMessage, LAUNCH) == bus.OpenedMessage
        assert received.exists(), "the peer's own file: its transfer may be resumed"
        assert (
            answer(bus.InstallMessage, engine.incarnation, ZXID, [], 0, 1, 1)
            == bus.InstalledMessage
        )
        assert answer(bus.OpenMessage, LAUNCH) == bus.OpenedMessage
    assert check(engine.data_dir, engine.log_dir) == []
