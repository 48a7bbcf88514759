"""Commands that read a member's files show every write that it has acknowledged."""

from __future__ import annotations

import re
from pathlib import Path

from tests.harness.commands import zkd_process
from tests.harness.ensemble import Ensemble
from tests.integration.conftest import RunZkd
from zkd.storage.files import MARK_NAME


def test_a_write_that_is_only_in_the_log_is_shown(run_zkd: RunZkd, tmp_path: Path) -> None:
    with Ensemble(1, standaloneEnabled="false", **{"flush.interval": "1h"}) as ensemble:
        (member,) = ensemble.servers.values()
        ensemble.client().create("/acknowledged")
        data, snapshot, restored = member.data_dir, tmp_path / "crashed.zkd", tmp_path / "restored"
        assert "acknowledged" in zkd_process("subtree", "export", "/", data).stdout
        ensemble.kill(1)
        (data / MARK_NAME).unlink()  # it is not synced, so a power cut loses its last records
        assert "/acknowledged" not in run_zkd("snapshot", "dump", next(data.glob("tree-*.db")))[1]

        taken = zkd_process("snapshot", data, "--output", snapshot)
        assert re.search(r"zkd: .*0x[0-9a-f]+.*uncommitted", taken.stderr)
        status, printed = run_zkd("restore", data, "--at", "now", "--data", restored)
        assert (status, "uncommitted" in printed) == (0, True)
        for command in (
            *(("snapshot", "dump", source) for source in (snapshot, data, restored)),
            ("subtree", "export", "/", data),
            ("du", "/", data),
            ("show", "/", data, "-R"),
            ("history", "/", data, "-R"),
        ):
            status, printed = run_zkd(*command)
            assert (status, "acknowledged" in printed) == (0, True), command
            assert ("uncommitted" in printed) == (data in command), command
        assert "uncommitted" in run_zkd("diff", "0x0", "now", "/", data)[1]
        assert run_zkd("show", "/", data, "--at", "0x0")[1].count("uncommitted") == 0
