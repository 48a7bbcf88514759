"""A backup to a destination that refuses to remove files."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.harness.waiting import until
from tests.unit.ops.archive.machines import EMPTY, Clock, Machine, history_of, named, restored
from zkd.base.errors import OperatorError
from zkd.ops.archive.merging import covered
from zkd.ops.archive.store import FolderStore
from zkd.ops.backup import merging, sending
from zkd.ops.backup.destination import destination_of
from zkd.ops.backup.sending import Round

HOUR_MS = 3_600_000
KEYS = {"transactions": "1h", "daily": "0", "weekly": "0"}


class Followed:
    """A continuous backup. The store refuses to remove the files for which `protects` is true."""

    def __init__(self, directory: Path, patch: pytest.MonkeyPatch) -> None:
        keys = {f"backup.keep.{key}": value for key, value in KEYS.items()}
        self.clock, self.machine = Clock(patch), Machine(directory / "d", directory / "to", **keys)
        self.machine.install(EMPTY, named(1)).backup()
        self.sender = self.machine.sender()
        self.protects: Callable[[str], bool] = lambda _: True
        self.refused: list[str] = []
        remove = FolderStore.remove

        def refuse(store: FolderStore, name: str) -> None:
            if self.protects(name):
                self.refused.append(name)
                raise OperatorError("access denied", name)
            remove(store, name)

        patch.setattr(FolderStore, "remove", refuse)
        patch.setattr(merging, "FAN_IN", 3)
        patch.setattr(sending, "PURGE_RETRY_S", 3600)
        patch.setattr(sending, "PURGE_WITHIN_S", 3600)

    def rounds(self, count: int) -> Round:
        for _ in range(count):
            self.machine.write(self.clock)
            self.clock.ms += 120_000
            done = self.sender.send(last=False)
        return done

    def merged(self) -> list[str]:
        return [file.name for file in covered(history_of(self.machine.to).timelines[-1].files)]


@pytest.fixture(name="followed")
def _followed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Followed]:
    followed = Followed(tmp_path, monkeypatch)
    with destination_of(followed.machine.config).state.locked(""):
        yield followed
        followed.sender.cancel_snapshot()


def test_transactions_and_snapshots_are_sent_and_the_removal_waits(followed: Followed) -> None:
    machine, sender = followed.machine, followed.sender
    done = followed.rounds(9)
    assert (done.removal_error.what, len(followed.refused)) == ("access denied", 1)
    assert done.complete_ms is not None
    assert restored(machine.to) == machine.version.names()
    assert followed.refused[0] not in sender._catalog, "later rounds are not slowed by it"
    assert not sender._catalog.is_stale()
    machine.flush()
    until(lambda: sender.send(last=False, snapshot=True).snapshot)

    followed.protects, sender._purge_at = lambda _: False, 0.0
    followed.clock.ms += 600_000
    assert (sender.send(last=False).removal_error, followed.merged()) == (None, [])


def test_protected_young_files_do_not_keep_expired_ones(followed: Followed) -> None:
    machine, sender = followed.machine, followed.sender
    followed.rounds(1)
    old = {path.name for path in machine.to.glob("*.zst")}
    machine.flush()
    until(lambda: sender.send(last=False, snapshot=True).snapshot)
    followed.rounds(35)
    followed.protects, sender._purge_at = lambda name: name not in old, 0.0
    done = sender.send(last=False)
    assert (done.removal_error.what, done.removed) == ("access denied", len(old))


def test_an_unfinished_file_that_stays_is_no_failure(followed: Followed) -> None:
    timeline = history_of(followed.machine.to).timelines[-1].name
    leftover = followed.machine.to / f".{timeline}.json.1.part"
    leftover.touch()
    assert followed.rounds(1).removal_error.where == leftover.name
    followed.protects, followed.sender._purge_at = lambda _: False, 0.0
    assert (followed.rounds(1).removal_error, leftover.exists()) == (None, False)
