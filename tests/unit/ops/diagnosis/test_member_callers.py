"""The command by which `zkd history` asks another member."""

from __future__ import annotations

import os
import select
from pathlib import Path

import pytest

from tests.harness.errors import assert_facts
from zkd.ops.diagnosis import member_callers as members


@pytest.mark.system
def test_a_command_that_hangs_is_ended_with_its_children(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(members, "WITHIN_S", 1.0)
    warnings = []
    os.mkfifo(pipe := tmp_path / "pipe")
    with os.fdopen(os.open(pipe, os.O_RDONLY | os.O_NONBLOCK), "rb", buffering=0) as reader:
        commands = {2: f"(echo; sleep 20) > {pipe} 2>&1 & wait"}
        members._ask_all(commands, {1}, warnings.append)
        assert reader.read(1) == b"\n"
        assert select.select([reader], [], [], 10)[0], "a child still has the pipe open"
    assert not commands
    (printed,) = warnings
    assert_facts(printed, "server 2")
    assert "backup" not in printed


def test_the_command_reads_the_zxids_and_keeps_its_variables(tmp_path: Path) -> None:
    commands = {2: f"name={tmp_path}/asked; cat > ${{name}}"}
    members._ask_all(commands, {0x1F}, pytest.fail)
    assert commands
    assert (tmp_path / "asked").read_text() == "0x1f\n"
