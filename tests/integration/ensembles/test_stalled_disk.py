"""A member whose disk hangs sends its clients away, and joins again when the disk answers."""

from __future__ import annotations

import pytest

from tests.harness import wire
from tests.harness.ensemble import Ensemble, Writer
from tests.harness.process_tree import still
from tests.harness.waiting import until
from tests.harness.words import four_letters
from zkd.zab.waits import DISK_STALLED


@pytest.mark.parametrize("role", ["leader", "follower", "observer"])
def test_a_member_whose_storage_stands_still_steps_back_and_returns(role: str) -> None:
    with Ensemble(3, int(role == "observer"), syncLimit=10) as ensemble:
        sid = next(sid for sid in ensemble.servers if ensemble.role(sid) == role)
        server = ensemble.servers[sid]
        others = [other for other in (1, 2, 3) if other != sid]
        writer = Writer(ensemble.client(*others))
        with wire.Client(server.port) as reader, still(server, "storage"):
            until(lambda: "member.disk_stalled" in server.log.read_text())
            assert reader.wait_closed() == b""
            reader.drop()
            until(lambda: DISK_STALLED in four_letters(server.port, "srvr"))
            writer.more()
        ensemble.alike(writer.stop())
        until(lambda: "member.disk_answers" in server.log.read_text())
        assert "process.died" not in server.log.read_text()
