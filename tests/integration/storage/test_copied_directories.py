"""The copy of a running server's data directory: no command and no server confuses the two."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.errors import assert_error
from tests.harness.process_tree import still
from tests.harness.servers import free_port
from tests.harness.trees import zxid_on_disk
from tests.harness.waiting import until
from zkd import cli, testing
from zkd import config as configuration
from zkd.ops.client.target import Target
from zkd.ops.container import health
from zkd.ops.local import listeners
from zkd.testing.throwaway import Server, ServerFailed


class Unconfigured(Server):
    """A server with the default of `runtime.dir`."""

    def _arguments(self) -> list[str]:
        arguments = super()._arguments()
        at = next(n for n, word in enumerate(arguments) if word.startswith("runtime.dir="))
        return arguments[: at - 1] + arguments[at + 1 :]


@pytest.fixture(name="original", scope="module")
def _original() -> Iterator[Server]:
    with Unconfigured() as server:
        server.client().create("/app/kept", makepath=True)
        yield server


@pytest.fixture(name="copy")
def _copy(original: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The zoo.cfg of a copy, with the original's port. `copytree` would fail at a socket."""
    monkeypatch.setattr(listeners, "STARTS_WITHIN_S", 0.0)
    with still(original):  # a temporary file must not vanish during the copy
        shutil.copytree(original.data_dir, tmp_path / "copy")
    return config_file(tmp_path / "copy.cfg", tmp_path / "copy", original.port)


def config_file(path: Path, data_dir: Path, port: int) -> Path:
    lines = [f"dataDir={data_dir}", f"clientPort={port}", "clientPortAddress=127.0.0.1"]
    path.write_text("\n".join([*lines, "admin.enableServer=false", ""]))
    return path


@pytest.mark.parametrize(
    ("command", "code"),
    [
        ("restore {} --path /app --at 2", "not_running"),
        ("sessions {}", "not_running"),
        ("shell -s {} delete /app/kept", "other_server"),
        ("status {}", "other_server"),
        ("ensemble status {}", "other_server"),
        ("doctor digest {}", "other_server"),
    ],
)
def test_a_command_for_the_copy_does_not_reach_the_original(
    original: Server, copy: Path, command: str, code: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli.main(command.format(copy).split()) == 2
    assert_error(capsys.readouterr().err, code)
    assert original.client().exists("/app/kept")


def test_commands_for_the_original_reach_it(original: Server, copy: Path, tmp_path: Path) -> None:
    own = config_file(tmp_path / "zoo.cfg", original.data_dir, original.port)
    without_data = config_file(tmp_path / "client.cfg", tmp_path / "absent", original.port)
    for command in (["sessions", own], ["status", own], ["status", without_data]):
        assert cli.main(list(map(str, command))) == 0
    assert health.fault(configuration.load(own), live=True) == ""
    assert str(configuration.load(copy).data_dir) in health.fault(
        configuration.load(copy), live=True
    )


def test_a_server_on_the_copy_leaves_the_original_alone(
    original: Server, copy: Path, tmp_path: Path
) -> None:
    sockets = Path((original.data_dir / "runtime.dir").read_text().strip())
    before = set(sockets.iterdir())
    data = tmp_path / "copy"
    refused = pytest.raises(ServerFailed, match=r"(?s)runtime\.dir.*code: directory_in_use")
    with refused, testing.server({"dataDir": data, "runtime.dir": sockets}):
        pass
    with testing.server({"dataDir": data, "clientPort": free_port()}) as second:
        assert cli.main(["status", str(copy)]) == 2, "the file still has the original's port"
        assert cli.main(["status", str(config_file(copy, data, second.port))]) == 0
    assert set(sockets.iterdir()) == before


def test_the_copy_has_no_claim_to_the_log_of_the_original(tmp_path: Path) -> None:
    data, log, copy = tmp_path / "data", tmp_path / "log", tmp_path / "copy"
    with testing.server({"dataDir": data, "dataLogDir": log}):
        pass
    shutil.copytree(data, copy)
    assert Target(data=data).files.data_log_dir == log
    assert Target(data=copy).files.data_log_dir == copy
    shutil.rmtree(data)
    assert Target(data=copy).files.data_log_dir == log, "the directory was moved"


def test_a_copy_that_lacks_the_end_of_the_log_starts_as_after_a_restore(tmp_path: Path) -> None:
    with testing.server({"flush.interval": "10ms"}) as server:
        client = server.client()
        client.create("/lock", ephemeral=True)
        until(lambda: zxid_on_disk(server.data_dir) == 2)
        for path in sorted(server.data_dir.glob("transactions*"), reverse=True):
            shutil.copy(path, tmp_path)
        client.create("/later")
        until(lambda: zxid_on_disk(server.data_dir) == 3)
        for path in server.data_dir.glob("tree-*"):
            shutil.copy(path, tmp_path)
    with testing.server({"dataDir": tmp_path}) as server:
        client = server.client()
        assert client.exists("/later")
        assert not client.exists("/lock")
        assert client.create("/new", include_data=True)[1].czxid >> 32 > 0
