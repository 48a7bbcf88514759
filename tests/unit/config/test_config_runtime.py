"""The private folder of the sockets."""

from __future__ import annotations

import errno
import hashlib
import os
import shutil
import socket
import stat
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.harness.errors import raises
from zkd.base.bus.places import SOCKET_PATH_MAX, direct_place, listen, short_enough
from zkd.config import holder
from zkd.config.runtime import (
    InUse,
    default_runtime_dir,
    make_runtime_dir,
    of_a_running_server,
    other_places,
    prepare_runtime_dir,
    record,
)
from zkd.storage.files import LOCK_NAME, DirectoryLock

DATA = Path("/var/lib/zkd")


def test_it_lies_in_shared_memory_unless_systemd_has_a_folder_for_it(tmp_path: Path) -> None:
    default = default_runtime_dir(DATA, {"XDG_RUNTIME_DIR": "/tmp"})
    assert default.parent == Path("/dev/shm")
    first = default_runtime_dir(DATA, {"RUNTIME_DIRECTORY": "/tmp:/x"})
    other = default_runtime_dir(DATA / "b", {"RUNTIME_DIRECTORY": "/tmp"})
    assert first.parent == other.parent == Path("/tmp")
    assert first != other
    deep = tmp_path / ("x" * 90)
    deep.mkdir()
    for base in (str(deep), "/nowhere", "relative", ""):
        assert default_runtime_dir(DATA, {"RUNTIME_DIRECTORY": base}) == default


def test_commands_find_that_of_a_running_server_wherever_it_is(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Named in dataDir, or, without that, where any version of zkd puts it."""
    data = tmp_path / "data"
    data.mkdir()
    services = tmp_path / "services"
    service = services / "zkd-east"
    service.mkdir(parents=True)
    monkeypatch.setenv("TMPDIR", str(tmp_path))

    def found() -> Path | None:
        return of_a_running_server(data, data / "run", services)

    named = tmp_path / ("long" * 30)
    assert found() is None
    for folder in (
        default_runtime_dir(data, {"RUNTIME_DIRECTORY": str(service)}),
        *(one for one in other_places(data, os.environ, os.getuid()) if one.parent == tmp_path),
        data / "run",
        named,
    ):
        folder.mkdir()
        holder.state(folder, data)
        if folder == named:
            record(data, folder)
        with listen(folder, "peer", 1):
            assert found() == folder
        assert found() is None, "a socket that a killed server has left is no server"


def test_a_record_stays_right_when_the_data_are_mounted_elsewhere(tmp_path: Path) -> None:
    data = tmp_path / "data"
    (data / "run").mkdir(parents=True)
    record(data, data / "run")
    moved = data.rename(tmp_path / "moved")
    with listen(moved / "run", "peer", 1):
        assert of_a_running_server(moved, tmp_path / "none") == moved / "run"


def test_a_copy_neither_finds_nor_takes_the_sockets_of_the_original(tmp_path: Path) -> None:
    data, copy, sockets = tmp_path / "data", tmp_path / "copy", tmp_path / "sockets"
    data.mkdir()
    make_runtime_dir([sockets], data)
    holder.state(sockets, data)
    record(data, sockets)
    shutil.copytree(data, copy)
    (tmp_path / "link").symlink_to(data)
    with listen(sockets, "peer", 1):
        assert of_a_running_server(tmp_path / "link", sockets) == sockets
        assert of_a_running_server(copy, sockets) is None
        assert make_runtime_dir([sockets, tmp_path / "other"], copy) == tmp_path / "other"
        with pytest.raises(InUse):
            make_runtime_dir([sockets], copy)


def test_a_server_without_a_statement_is_recognized_by_its_lock(tmp_path: Path) -> None:
    """This process acts as its storage process."""
    data, copy, sockets = tmp_path / "data", tmp_path / "copy", tmp_path / "sockets"
    data.mkdir()
    sockets.mkdir()
    record(data, sockets)
    lock = DirectoryLock(data)
    try:
        shutil.copytree(data, copy)
        with listen(sockets, "storage", 1):
            assert of_a_running_server(data, data / "run") == sockets
            assert of_a_running_server(copy, sockets) is None
            (data / LOCK_NAME).write_text("1\n")  # another process has the lock
            assert of_a_running_server(data, sockets) is None
    finally:
        lock.release()


def test_the_first_folder_that_takes_sockets_is_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def bind(folder: Path, name: str, life: int) -> socket.socket:
        if folder.name == "fat":
            raise OSError(errno.EOPNOTSUPP, "Operation not supported")
        return listen(folder, name, life)

    monkeypatch.setattr("zkd.config.runtime.listen", bind)
    assert make_runtime_dir([tmp_path / "fat", tmp_path / "run"], DATA) == tmp_path / "run"
    assert [path.name for path in tmp_path.iterdir()] == ["run"]
    with raises("no_unix_socket", "fat"):
        make_runtime_dir([tmp_path / "fat"], DATA)


def test_a_socket_in_a_long_path_is_reached(tmp_path: Path) -> None:
    folder = tmp_path / ("x" * 200)
    for _ in range(2):  # also when the folder has been removed and made again
        folder.mkdir()
        with listen(folder, "frontend 1", 1):
            path = direct_place(folder, "frontend 1", 1)
            assert len(path) < SOCKET_PATH_MAX
            assert [found.name for found in folder.iterdir()] == [Path(path).name]
            with socket.socket(socket.AF_UNIX) as client:
                client.connect(path)
        shutil.rmtree(folder)


def test_the_limit_is_in_bytes() -> None:
    assert short_enough(Path("/" + "a" * 79))
    assert not short_enough(Path("/" + "a" * 80))
    assert not short_enough(Path("/" + "é" * 40))


def test_it_is_made_private_and_stays_so(tmp_path: Path) -> None:
    folder = tmp_path / "a" / "run"
    prepare_runtime_dir(folder)
    folder.chmod(0o755)
    prepare_runtime_dir(folder)
    assert stat.S_IMODE(folder.stat().st_mode) == 0o700


def test_somebody_elses_is_refused(tmp_path: Path) -> None:
    link = tmp_path / "link"
    link.symlink_to(tmp_path)
    with raises("wrong_owner", link):
        prepare_runtime_dir(link)
    file = tmp_path / "file"
    file.write_text("")
    with raises("wrong_owner", file):
        prepare_runtime_dir(file)
    with raises("system_error", file):
        prepare_runtime_dir(file / "below")


def test_a_directory_that_is_made_again_is_kept_if_a_process_listens_there_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The server's own processes listen again as soon as they see the directory."""
    wanted, listeners = tmp_path / "wanted", []
    mkdir = Path.mkdir

    def mkdir_and_listen(path: Path, *arguments, **options) -> None:
        mkdir(path, *arguments, **options)
        if path == wanted:
            listeners.append(listen(wanted, "peer", 1))

    monkeypatch.setattr(Path, "mkdir", mkdir_and_listen)
    found = make_runtime_dir([wanted, tmp_path / "other"], tmp_path)
    listeners.pop().close()
    assert found == wanted


@pytest.mark.parametrize("refusal", [TypeError, ValueError])
def test_only_fips_mode_changes_the_name_and_a_command_outside_it_finds_the_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, refusal: type[Exception]
) -> None:
    of_releases = hashlib.blake2b(bytes(DATA), digest_size=6).hexdigest()
    assert default_runtime_dir(DATA, {}).name.endswith(of_releases)
    with monkeypatch.context() as patch:
        patch.setattr(hashlib, "blake2b", Mock(side_effect=refusal))
        folder = tmp_path / default_runtime_dir(tmp_path, {}).name
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    folder.mkdir()
    holder.state(folder, tmp_path)
    with listen(folder, "storage", 1):
        assert of_a_running_server(tmp_path, tmp_path / "run", tmp_path) == folder
