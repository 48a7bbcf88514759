"""The rounds of a continuous backup beside its snapshots."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.waiting import until
from tests.unit.ops.archive.machines import EMPTY, Clock, Machine, history_of, named
from zkd.ops.archive.merging import covered
from zkd.ops.backup import sending
from zkd.ops.backup.destination import destination_of
from zkd.ops.backup.merging import FAN_IN


def test_slow_snapshots_in_a_row_leave_time_for_removals(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock, release = Clock(monkeypatch), tmp_path / "release"
    machine = Machine(tmp_path / "data", tmp_path / "to", **{"backup.snapshot.transactions": "1"})
    machine.install(EMPTY, named(1)).backup()
    sender, copied = machine.sender(), tmp_path / "copied"
    monkeypatch.setattr(sending, "PURGE_WITHIN_S", 0)
    monkeypatch.setattr(
        sender,
        "_progress",
        lambda job, *_: job != "snapshot bytes" or copied.touch() or until(release.exists),
    )
    with destination_of(machine.config).state.locked(""):
        try:
            for _ in range(FAN_IN):
                machine.write(clock)
                machine.flush()
                sender.send(last=False)
                if sender.is_sending_snapshot:
                    until(copied.exists)  # `flush` needs the tree file for itself
            clock.ms += 86_400_000
            assert covered(history_of(machine.to).timelines[-1].files)
            release.touch()
            until(lambda: sender.send(last=False).snapshot)
            machine.write(clock)
            machine.flush()
            until(lambda: sender.send(last=False) and sender.is_sending_snapshot)
        finally:
            sender.cancel_snapshot()
    assert not covered(history_of(machine.to).timelines[-1].files)
