"""Data directories, snapshots, histories and backups that release b080f3f has written.

They are in tests/vectors/folders/b080f3f. Release 4caec1a had no history and no backup;
test_old_data_folders.py has its directories and its snapshot.
"""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import Any

import pytest

from tests.harness.releases import expected, stored_tree, tree_of, unpack_data
from tests.harness.wire import Client
from zkd import cli, testing
from zkd.storage import identity

KINDS = ["standalone", "member"]


class Recorded:
    """One unpacked archive."""

    def __init__(self, kind: str, directory: Path) -> None:
        self.data, self.backup = directory / "old", directory / "backup"
        self.seen = unpack_data(f"b080f3f/{kind}", self.data)
        self.moments: dict[str, Any] = self.seen["moments"]
        self._kind, self._directory = kind, directory

    def restored(self, source: Path, *options: str) -> dict[str, Any]:
        """The tree that `zkd restore` makes in a new directory."""
        target = self._directory / f"restored-{len(list(self._directory.iterdir()))}"
        assert cli.main(["restore", str(source), "--data", str(target), *options]) == 0
        return stored_tree(target)

    def option_for(self, name: str) -> tuple[str, str]:
        """The option that selects a moment. The standalone server has used zxids twice."""
        moment = self.moments[name]
        if self._kind == "member":
            return "--at", hex(moment["zxid"])
        return "--at", time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(moment["time"]))


@pytest.fixture(name="old", params=KINDS)
def _old(request: pytest.FixtureRequest, tmp_path: Path) -> Recorded:
    return Recorded(request.param, tmp_path)


def test_a_standalone_server_continues_with_its_tree_and_its_sessions(tmp_path: Path) -> None:
    old = Recorded("standalone", tmp_path)
    ((session, password, timeout_ms),) = old.seen["sessions"]
    settings = {"dataDir": old.data, "maxSessionTimeout": timeout_ms, "history.retain": "9999d"}
    with testing.server(settings) as server:
        assert tree_of(server) == expected(old.seen)
        secret = bytes.fromhex(password)
        with Client(server.port, session=session, password=secret, timeout_ms=timeout_ms) as client:
            assert client.session.session == session
    assert identity.read(old.data).known
    assert cli.main(["check", "--data", str(old.data)]) == 0
    for name, moment in old.moments.items():  # also under the new ensemble ID
        assert old.restored(old.data, *old.option_for(name)) == expected(moment), name


def test_the_directory_passes_the_check(old: Recorded) -> None:
    assert cli.main(["check", "--data", str(old.data)]) == 0
    assert stored_tree(old.data) == expected(old.seen)


def test_the_snapshot_is_restored(old: Recorded) -> None:
    (snapshot,) = (old.data / "snapshots").rglob("snapshot.*.zkd")
    assert old.restored(snapshot) == expected(old.moments["early"])


@pytest.mark.parametrize("source", ["data", "backup"])
def test_each_moment_of_both_timelines_is_restored(old: Recorded, source: str) -> None:
    for name in ("early", "late", "second"):
        found = old.restored(getattr(old, source), *old.option_for(name))
        assert found == expected(old.moments[name]), name


def test_the_last_state_of_the_backup_is_restored(old: Recorded) -> None:
    assert cli.main(["backup", "verify", "--to", str(old.backup)]) == 0
    assert old.restored(old.backup) == expected(old.seen)


def test_the_history_lists_the_changes_of_both_timelines(
    old: Recorded, capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli.main(["history", "/", "-R", str(old.data), "--op", "create", "--json"]) == 0
    listed = {json.loads(line)["path"] for line in capsys.readouterr().out.splitlines()}
    assert {"/furnished", "/early-0", "/late-4", "/second-1", "/last-0"} <= listed
