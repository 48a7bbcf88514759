"""The keys that name a destination, commands that fail or hang, and the status for the metrics."""

from __future__ import annotations

import time
from pathlib import Path

import pytest
from click.testing import CliRunner

from tests.harness.errors import raises
from zkd.cli.backup import verify
from zkd.config import Config, load
from zkd.ops.backup import status
from zkd.ops.backup.destination import CommandStore, configured_store, destination_of


def config(folder: Path, **keys: str) -> Config:
    return load(None, {"dataDir": str(folder)} | {f"backup.{k}": v for k, v in keys.items()})


@pytest.mark.parametrize(
    ("keys", "code", "facts"),
    [
        ({}, "missing_key", ["backup.to", "backup.put"]),
        ({"to": "s3://bucket"}, "relative_path", ["backup.to"]),
        ({"to": "/srv", "put": "cat > {name}"}, "conflicting_keys", ["backup.to", "backup.put"]),
        ({"to": "/srv", "name": "vault"}, "conflicting_keys", ["backup.to", "backup.name"]),
        ({"put": "cat > {name}", "name": "../vault"}, "invalid_value", ["backup.name"]),
        ({"put": "cat > file"}, "invalid_value", ["backup.put", "{name}"]),
        ({"put": "cat > {name}"}, "missing_key", ["backup.get"]),
    ],
)
def test_wrong_keys_are_named(
    tmp_path: Path, keys: dict[str, str], code: str, facts: list[str]
) -> None:
    with raises(code, *facts):
        configured_store(config(tmp_path, **keys))


@pytest.mark.parametrize(
    ("command", "facts"),
    [
        ("echo no such bucket >&2; exit 3", [3, "no such bucket"]),
        ("printf '%0700d is denied' 1 >&2; exit 1", [1, "[...] is denied"]),
        ("echo connecting >&2; sleep 60", ["300ms", "backup.timeout", "connecting"]),
    ],
)
@pytest.mark.system
def test_a_file_whose_command_fails_is_not_listed_and_is_sent_again(
    tmp_path: Path, command: str, facts: list[object]
) -> None:
    broken = tmp_path / "broken"
    broken.touch()
    put = f"SECRET=s3cret; if [ -e {broken} ]; then {command}; fi; cat > {tmp_path}/{{name}}"
    destination = destination_of(config(tmp_path, put=put, timeout="300ms"))
    with destination.state.locked(""), raises("command_failed", *facts) as raised:
        destination.store.put("file", [b"all ", b"of it"])
    assert "s3cret" not in str(raised.value) + destination.store.where
    assert destination.names() == []
    broken.unlink()
    store = destination_of(config(tmp_path, put=put)).store
    assert isinstance(store, CommandStore)
    assert store.resend() == store.names() == ["file"]
    assert (tmp_path / "file").read_bytes() == b"all of it"


def test_a_command_that_succeeds_without_reading_has_stored_nothing(tmp_path: Path) -> None:
    destination = destination_of(config(tmp_path, put="echo {name}"))
    with destination.state.locked(""), raises("command_failed", 0, 4, "/dev/stdin"):
        destination.store.put("file", [b"data"])
    assert destination.names() == []


def test_output_of_a_command_that_then_fails_is_an_error(tmp_path: Path) -> None:
    store = configured_store(config(tmp_path, get="echo {name}; exit 1"))
    with store.open("file") as stream, raises("command_failed", "backup.get", 1):
        stream.read()


@pytest.mark.parametrize(
    "line",
    [
        "2026-01-01 12 %s\r",
        "zkd/%s",
        "4f1c09aa  2026-01-01 00:00:00  zk1  zkd  /%s  142 B",
        '[{"paths":["/%s"],"tags":["zkd"]}]',
    ],
)
def test_a_name_is_found_anywhere_in_a_line(tmp_path: Path, line: str) -> None:
    names = ["0a1b2c3d-tree-0000000000000009-1798225000000.zst", "0a1b2c3d.json"]
    others = [".0a1b2c3e.json", "0a1b2c3e.json.part", "0a1b2c3e.json~", "notes.txt"]
    (tmp_path / "listed").write_text("".join(line % name + "\n" for name in names + others))
    store = configured_store(config(tmp_path, get="cat {name}", list=f"cat {tmp_path}/listed"))
    assert store.names() == names


def test_a_command_that_is_ended_may_clean_up_first(tmp_path: Path) -> None:
    cleans = f"trap 'sleep 0.1; touch {tmp_path}/unlocked; exit' TERM"
    get = f"{cleans}; echo {{name}}; while :; do sleep 0.05; done"
    with configured_store(config(tmp_path, get=get)).open("file") as stream:
        assert stream.readline() == b"file\n"
    assert (tmp_path / "unlocked").exists()


def test_a_backup_ages_from_its_last_success(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def values(configured: bool = False) -> list[float | None]:
        return [read() for read in status.gauges(tmp_path, configured=configured).values()]

    monkeypatch.setattr(time, "time", lambda: 1000.0)
    assert values() == [None] * 8
    assert values(configured=True) == [0, None, 0, None, None, None, None, None]
    status.record_success(tmp_path, status.BACKUP, 100, 1)
    status.record_success(tmp_path, status.BACKUP, 900, 1, 60, True, removal_error="denied")
    status.record_failure(tmp_path, status.BACKUP, "away")
    assert values() == [100, 1, 900, None, None, 60, 1, 1]
    status.record_success(tmp_path, status.VERIFY, 950, 7)
    assert values()[2:5] == [50, 0, 7]
    (tmp_path / status.FOLDER / status.VERIFY).write_text("[")
    assert values()[2:5] == [900, None, None]


@pytest.mark.parametrize("is_named", [False, True])
def test_a_verification_of_a_named_destination_is_recorded_only_for_a_named_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_named: bool
) -> None:
    data, empty, service = tmp_path / "data", tmp_path / "empty", tmp_path / "zoo.cfg"
    data.mkdir()
    empty.mkdir()
    service.write_text(f"dataDir={data}\nclientPort=1\n")
    monkeypatch.setattr("zkd.ops.client.target.SERVICE_CONFIG", service)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("os.nice", lambda _: 0)
    done = CliRunner().invoke(verify, [*[str(service)] * is_named, "--to", str(empty)])
    assert done.exception.code == "no_backup"
    assert any(path.is_file() for path in data.rglob("*")) is is_named


def test_a_command_may_finish_when_zkd_is_stopped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its output is more than a pipe holds."""
    monkeypatch.setattr("zkd.base.system.shell.FINISH_S", 60)
    get = f"head -c 200000 /dev/zero && touch {tmp_path}/{{name}}"
    with pytest.raises(KeyboardInterrupt), configured_store(config(tmp_path, get=get)).open("file"):
        raise KeyboardInterrupt
    assert (tmp_path / "file").exists()
