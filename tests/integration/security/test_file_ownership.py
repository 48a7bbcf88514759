"""What root leaves in the folders of a server that runs as another user belongs to that user."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.harness.commands import NOBODY, as_nobody
from tests.harness.process_tree import hold, processes
from tests.harness.servers import free_port
from tests.harness.waiting import until
from zkd.base.bus.places import SOCKETS_NAME, SOCKETS_RECORD
from zkd.base.system import ownership
from zkd.cli import main
from zkd.storage.engine import Engine
from zkd.storage.settings import StorageSettings
from zkd.storage.txnlog.replay import replayer

pytestmark = pytest.mark.needs("root")


@pytest.fixture(name="place")
def _place() -> Iterator[Path]:
    """A folder of root's that everybody may enter: pytest's own are closed to others."""
    with tempfile.TemporaryDirectory(prefix="zkd-") as path:
        place = Path(path)
        place.chmod(0o755)
        yield place


@pytest.fixture(name="folder")
def _folder(place: Path) -> Path:
    """The home of a server's user."""
    folder = place / "zkd"
    folder.mkdir(mode=0o700)
    os.chown(folder, NOBODY, NOBODY)
    log = place / "log.yaml"
    log.write_text(f"outputs: [{{to: file, path: {folder}/logs/zkd.log}}]\n")
    (place / "zoo.cfg").write_text(
        f"dataDir={folder}/data\ndataLogDir={folder}/txns\nclientPort={free_port()}\n"
        f"clientPortAddress=127.0.0.1\nadmin.enableServer=false\nlog.config={log}\n"
    )
    return folder


def of_root(folder: Path) -> list[str]:
    """Without the sockets of the running server, which are its user's and go with it."""
    sockets = (folder / "data" / SOCKETS_NAME, folder / "data" / SOCKETS_RECORD)
    found = [path for path in folder.rglob("*") if not {path, path.parent} & set(sockets)]
    return [str(path) for path in found if path.stat().st_uid == 0]


def test_each_command_that_root_types(folder: Path) -> None:
    config = folder.with_name("zoo.cfg")
    assert main(["init", str(config), "--myid", "1"]) == 0
    assert (folder / "data" / "myid").exists()
    assert of_root(folder) == []
    command = [sys.executable, "-m", "zkd", "serve", str(config)]
    with subprocess.Popen(command) as server, ExitStack() as stack:
        stack.callback(server.terminate)
        log = folder / "logs" / "zkd.log"
        until(lambda: log.exists() and "server.ready" in log.read_text())
        admin = processes(server.pid)["admin"]  # it makes its files after the server is ready
        stack.callback(os.kill, admin, signal.SIGCONT)
        hold(admin)
        assert main(["snapshot", str(config)]) == 0
        assert of_root(folder) == []
    assert of_root(folder) == []
    (taken,) = (folder / "data" / "snapshots").glob("snapshot.*")
    assert main(["restore", str(taken), str(config), "--replace"]) == 0
    assert main(["check", str(config), "--accept-log-end"]) == 0
    assert of_root(folder) == []
    with as_nobody():
        assert main(["snapshot", str(config)]) == 0


def test_a_folder_that_is_wrong_already(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The message names the command that mends it; the next snapshot by root mends it, too."""
    config = folder.with_name("zoo.cfg")
    assert main(["init", str(config)]) == 0
    data = folder / "data"
    settings = StorageSettings(reserve_bytes=4096)
    Engine(data, folder / "txns", settings, effects_of=replayer(settings)).close()
    ownership.give_to_owner(folder)
    (data / "snapshots").mkdir(mode=0o700)
    capsys.readouterr()
    with as_nobody():
        assert main(["snapshot", str(config)]) == 2
    assert f": chown -R nobody: {data}/snapshots\n" in capsys.readouterr().err
    assert main(["snapshot", str(config)]) == 0
    with as_nobody():
        assert main(["snapshot", str(config)]) == 0


def test_files_for_the_server_in_a_folder_of_root(place: Path) -> None:
    """/etc/zkd: the server's group reads its secrets, and not the authority's or a client's."""
    os.chown(place, 0, NOBODY)
    place.chmod(0o750)
    certificates = place / "tls"
    assert main(["tls", "init", str(certificates)]) == 0
    assert main(["tls", "renew", str(certificates), "--within", "400"]) == 0
    users = place / "users.yaml"
    command = [sys.executable, "-m", "zkd", "users", "add", str(users), "bob"]
    subprocess.run(command, input="secret\n", text=True, check=True, stdout=subprocess.DEVNULL)
    with as_nobody():
        for path in (certificates / "ca.pem", certificates / "server.pem", users):
            assert os.access(path, os.R_OK, effective_ids=True)
        for path in (certificates / "ca.key", certificates / "client.pem"):
            assert not os.access(path, os.R_OK, effective_ids=True)
    assert users.stat().st_mode & 0o777 == 0o640


def test_what_may_be_elsewhere_is_left_alone(tmp_path: Path) -> None:
    """Links, files with a second name, a file system's own folder."""
    outside, folder = tmp_path / "outside", tmp_path / "data"
    outside.write_text("root's")
    (folder / "lost+found").mkdir(parents=True)
    os.chown(folder, NOBODY, NOBODY)
    (folder / "link").symlink_to(outside)
    (folder / "name").hardlink_to(outside)
    (folder / "file").touch()
    ownership.give_to_owner(folder)
    owners = {path.name: path.lstat().st_uid for path in (*folder.iterdir(), outside)}
    assert owners == {"link": 0, "name": 0, "file": NOBODY, "lost+found": 0, "outside": 0}
