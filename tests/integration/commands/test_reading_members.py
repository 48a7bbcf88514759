"""Commands that read a member's files show what it has acknowledged, or say that they cannot."""

from __future__ import annotations

import re

from tests.harness.commands import zkd_process
from tests.harness.ensemble import Ensemble
from zkd.storage.files import MARK_NAME


def test_a_write_that_is_only_in_the_log_is_shown_or_named_as_missing() -> None:
    with Ensemble(1, standaloneEnabled="false", **{"flush.interval": "1h"}) as ensemble:
        (member,) = ensemble.servers.values()
        ensemble.client().create("/acknowledged")
        exported = zkd_process("subtree", "export", "/", member.data_dir)
        assert "acknowledged" in exported.stdout
        ensemble.kill(1)
        (member.data_dir / MARK_NAME).unlink()
        dumped = zkd_process("snapshot", "dump", member.data_dir)
        assert "acknowledged" not in dumped.stdout
        assert re.search(r"zkd: .*0x[0-9a-f]+", dumped.stderr), "the last zxid that is shown"
