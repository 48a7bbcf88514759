"""What a start and `zkd config check` demand of a volume: features, modes, and initialization."""

from __future__ import annotations

import errno
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.harness.commands import NOBODY
from tests.harness.disks import fill, mounted
from tests.harness.errors import raises
from zkd.base.system.file_systems import Feature
from zkd.config import Config, Level, load
from zkd.ops.local import data_folders
from zkd.ops.local.first_directories import initialize
from zkd.server.supervisor import dry_run
from zkd.storage.files import DirectoryLock, is_locked

GUARD = "datadir.autocreate=false"
needs_root = pytest.mark.needs("root")


@pytest.fixture
def volume() -> Iterator[Path]:
    """A directory that every user can reach."""
    with tempfile.TemporaryDirectory(prefix="zkd-") as name:
        Path(name).chmod(0o755)
        yield Path(name)


def configured(volume: Path, *lines: str, files: str = "") -> Config:
    """Write zoo.cfg, and create `files` with the modes that `chmod -R 755` leaves."""
    for path in (volume / name for name in files.split()):
        path.parent.mkdir(exist_ok=True)
        path.touch()
        path.chmod(0o755)
        path.parent.chmod(0o755)
    usual = [f"dataDir={volume}/data", f"dataLogDir={volume}/log", "clientPort=0"]
    (volume / "zoo.cfg").write_text("\n".join([*usual, *lines]))
    return load(volume / "zoo.cfg")


def checked(config: Config) -> list[tuple[Level, str]]:
    return [(one.level, one.code) for one in dry_run.findings(config, with_plugins=False)]


def failing(number: int) -> Mock:
    return Mock(side_effect=OSError(number, os.strerror(number)))


def without_unnamed_files(real):
    def refusing(path, flags, *more, **options):
        if flags & os.O_TMPFILE == os.O_TMPFILE:
            raise OSError(errno.EOPNOTSUPP, "not supported")
        return real(path, flags, *more, **options)

    return refusing


@pytest.mark.parametrize("unnamed_files", [True, False])
@pytest.mark.parametrize(
    ("call", "number", "feature"),
    [
        ("fcntl.flock", errno.ENOLCK, Feature.LOCKS),
        ("fcntl.lockf", errno.ENOSYS, Feature.LOCKS),
        ("mmap.mmap", errno.ENODEV, Feature.MAPPINGS),
        ("os.fsync", errno.EINVAL, Feature.DIRECTORY_SYNC),
    ],
)
def test_a_missing_feature_is_named(volume, monkeypatch, unnamed_files, call, number, feature):
    config = configured(volume)
    monkeypatch.setattr(call, failing(number))
    if not unnamed_files:
        monkeypatch.setattr(os, "open", without_unnamed_files(os.open))
    assert checked(config) == [(Level.ERROR, "unsuitable_file_system")]
    with raises("unsuitable_file_system", feature, str(config.data_dir)):
        data_folders.prepare(config)
    with raises("unsuitable_file_system", feature):
        initialize(config.source, None, empty=False)
    assert list(volume.iterdir()) == [config.source]


def test_a_command_blames_no_server_for_missing_locks(volume, monkeypatch):
    monkeypatch.setattr("fcntl.flock", failing(errno.ENOLCK))
    with raises("unsuitable_file_system", Feature.LOCKS):
        DirectoryLock(volume)
    assert not is_locked(volume)


@needs_root
def test_the_probe_passes_on_a_full_disk_beside_a_server(volume):
    with mounted(volume, 1):
        config = configured(volume)
        data_folders.prepare(config)
        lock = DirectoryLock(config.data_dir)
        fill(volume)
        assert checked(config) == []
        assert is_locked(config.data_dir)
        lock.release()


def test_fixed_modes_need_consent_if_others_can_reach_the_files(volume, monkeypatch):
    fstat = os.fstat
    monkeypatch.setattr(os, "fstat", lambda fd: os.stat_result((fstat(fd)[0] | 7, *fstat(fd)[1:])))
    with raises("files_exposed", "datadir.public"):
        data_folders.prepare(configured(volume))
    assert checked(configured(volume, "datadir.public=true", files="log/transactions.db")) == []
    volume.chmod(0o700)
    assert checked(configured(volume)) == []


def test_consent_covers_only_the_data_directories(volume):
    data_folders.prepare(configured(volume, "datadir.public=true", files="data/session.key"))
    config = configured(volume, "datadir.public=true", f"session.key={volume}/key", files="key")
    with raises("files_exposed", f"{volume}/key"):
        data_folders.prepare(config)


def test_the_check_closes_nothing_and_a_start_verifies_the_modes(volume, monkeypatch):
    config = configured(volume, files="log/transactions.db")
    assert checked(config) == [(Level.WARNING, "files_exposed")]
    monkeypatch.setattr(os, "fchmod", Mock())
    with raises("files_exposed", "transactions.db"):
        data_folders.close_files(config, Mock())


@needs_root
def test_an_open_file_of_another_user_is_refused(volume):
    config = configured(volume, files="data/myid log/transactions.db")
    os.chown(config.data_dir, NOBODY, NOBODY)
    assert checked(config) == [(Level.ERROR, "files_exposed")]


@pytest.mark.parametrize(
    ("files", "empty"),
    [
        ("data/myid data/zkd.lock log/transactions.db", "data"),
        ("data/initialize data/tree-1.db log/zkd.lock", "log"),
    ],
)
def test_the_guard_refuses_an_empty_mount_point(volume, files, empty):
    with raises("no_data", "datadir.autocreate", str(volume / empty)):
        data_folders.prepare(configured(volume, GUARD, files=files))


@pytest.mark.parametrize(
    "files",
    ["", "data/tree-2.db log/transactions.db", "data/version-2 log/version-2"],
    ids=["zkd init", "zkd import", "zkServer-initialize.sh"],
)
def test_the_guard_accepts_a_prepared_volume(tmp_path, files):
    config = configured(tmp_path, GUARD, files=files)
    if not files:
        initialize(config.source, None, empty=False)
    assert checked(config) == []


@pytest.mark.parametrize(("made_at", "events"), [(1, []), (3, ["data.not_emptied"])])
def test_a_version_2_that_was_emptied_since_the_last_run_causes_a_warning(volume, made_at, events):
    config, log = configured(volume, files="log/transactions.db"), Mock()
    (volume / "data/version-2").mkdir(parents=True)
    os.utime(volume / "data/version-2", (made_at, made_at))
    os.utime(volume / "log/transactions.db", (2, 2))
    data_folders.warn_not_emptied(config, log)
    assert [call.args[0] for call in log.warning.call_args_list] == events


@pytest.mark.parametrize("remedy", ["empty", "keep"])
def test_a_server_that_apaches_script_has_tried_to_empty_is_refused(tmp_path, remedy):
    config = configured(tmp_path, files="data/tree-1.db log/transactions.db")
    os.utime(tmp_path / "log/transactions.db", (2, 2))
    (config.data_dir / "version-2").mkdir()
    data_folders.prepare(config)  # a provisioning tool can create this directory alone
    (config.data_dir / "initialize").touch()
    with raises("data_exists", "--empty", f"{config.data_dir}/initialize"):
        data_folders.prepare(config)
    if remedy == "empty":
        initialize(config.source, None, empty=True)
    else:
        (config.data_dir / "initialize").unlink()
    data_folders.prepare(config)


def test_a_server_that_apaches_script_prepared_before_its_first_start_starts_again(tmp_path):
    config = configured(tmp_path, files="data/initialize data/tree-1.db log/transactions.db")
    (config.data_dir / "version-2").mkdir()
    for name in ("initialize", "version-2"):
        os.utime(config.data_dir / name, (2, 2))
    data_folders.prepare(config)


def test_init_empties_a_server_beside_an_empty_version_2(volume):
    config = configured(volume, GUARD, files="data/tree-1.db log/transactions.db")
    (config.data_dir / "version-2").mkdir()
    assert initialize(config.source, None, empty=True).aside
    assert not (config.data_dir / "tree-1.db").exists()
    assert checked(config) == []
