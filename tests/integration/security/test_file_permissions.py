"""What a server writes is its user's alone, and a start closes or refuses open files."""

from __future__ import annotations

import json
import os
import stat
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest
from click.testing import CliRunner

from tests.harness import wire
from tests.harness.process_tree import still
from tests.harness.waiting import until
from zkd import cli
from zkd.base.system.rights import open_to_others, writable_by_others
from zkd.cli.snapshot import snapshot
from zkd.config import load
from zkd.config.exposures import Exposure, writable
from zkd.server.peer.session_passwords import fingerprint
from zkd.server.storage.warnings import EXPOSED_EVERY_S, ExposedFiles
from zkd.testing import server as running
from zkd.testing.members import Ensemble
from zkd.testing.throwaway import ServerFailed
from zkd.zab.sessions.tracker import password_of


@pytest.fixture(autouse=True)
def _usual_umask() -> Iterator[None]:
    before = os.umask(0o022)
    yield
    os.umask(before)


def mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


def test_all_that_a_server_writes_is_its_users_alone() -> None:
    with running({"audit.enable": "true"}) as server:
        server.client().create("/a", b"x")
        taken = CliRunner().invoke(snapshot, ["--data", str(server.data_dir)])
        assert taken.exit_code == 0, taken.output
        server.stop()
        written = list(server.data_dir.rglob("*"))
        assert {"transactions.db", "tree-1.db", "session.key"} <= {path.name for path in written}
        assert list(server.data_dir.glob("snapshots/snapshot.*"))
        assert mode(server.data_dir) == 0o700
        assert [path for path in written if path.is_file() and mode(path) & 0o077] == []


def test_a_start_closes_the_files_that_a_script_has_opened() -> None:
    with running({"audit.enable": "true"}) as server:
        server.client().create("/a", b"kept")
        assert CliRunner().invoke(snapshot, ["--data", str(server.data_dir)]).exit_code == 0
        server.stop()
        (server.data_dir / "notes").touch()
        server.folder.chmod(0o755)
        subprocess.run(["chmod", "-R", "777", server.data_dir], check=True)
        server.start()
        assert server.client().get("/a")[0] == b"kept"
        assert [one.name for one in server.data_dir.rglob("*") if open_to_others(one)] == ["notes"]
        assert "files.closed" in server.log.read_text()


def test_a_server_with_an_open_key_outside_its_directories_does_not_start() -> None:
    with running() as server:
        server.stop()
        opened = server.data_dir / "session.key"
        opened.symlink_to(opened.rename(server.folder / "shared.key"))
        for path, rights in ((server.folder, 0o755), (server.data_dir, 0o755), (opened, 0o644)):
            path.chmod(rights)
        with pytest.raises(ServerFailed, match="code: files_exposed") as refused:
            server.start()
        assert str(opened) in str(refused.value)
        (mend,) = (line for line in str(refused.value).splitlines() if "to fix it" in line)
        command = mend.partition("fix it: ")[2].partition(";")[0]
        assert os.system(command) == 0
        server.start()


def test_a_running_server_warns_of_files_that_every_user_can_read(
    capfd: pytest.CaptureFixture[str],
) -> None:
    """The log, `zkd status` and `zkd doctor` name the command that mends it."""
    with running() as server:
        server.folder.chmod(0o755)
        with still(server):  # no file vanishes, and this life of storage does not warn too
            subprocess.run(["chmod", "-R", "a+rX", str(server.data_dir)], check=True)
            server.kill("storage")  # so that it looks at once, and not within ten seconds
        server.client().create("/a")
        mend = f"chmod -R o= {server.data_dir}"
        until(lambda: mend in server.log.read_text())
        log = server.log.read_text()
        (warning,) = (x for x in log.splitlines() if "files.exposed" in x and mend in x)
        assert "next_start=possible" in warning
        assert cli.main(["status", "-s", server.hosts, "--json"]) == 0
        (one,) = json.loads(capfd.readouterr().out)["servers"]
        assert one["exposed_files"].startswith(mend)
        doctor = ["doctor", "files", "--data", str(server.data_dir)]
        assert cli.main(doctor) == 1
        assert f"to fix it: {mend}\n" in capfd.readouterr().out
        until(lambda: os.system(mend) == 0)  # it fails if a temporary file vanishes meanwhile
        assert cli.main(doctor) == 0


def test_a_warning_is_logged_once_until_the_files_are_private_again(tmp_path: Path) -> None:
    log = Events()
    exposed = ExposedFiles(log, load(None, {"dataDir": str(tmp_path)}))  # type: ignore[arg-type]
    ways = {"/a": "read", "/b": "write"}

    def found(starts: bool) -> Callable[[object], Iterator[Exposure]]:
        right = "write" if starts else "read"
        return lambda config: (
            Exposure("open", Path(path), f"mend {path}", starts=starts)
            for path, way in ways.items() if way == right
        )  # fmt: skip

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("zkd.config.exposures.readable", found(starts=False))
        patch.setattr("zkd.config.exposures.writable", found(starts=True))
        for turn in range(3):
            exposed.check(turn * EXPOSED_EVERY_S)
        assert log.events == ["files.exposed", "files.exposed"]
        assert exposed.counts() == {"read": 1, "write": 1}
        ways.clear()
        exposed.check(2.5 * EXPOSED_EVERY_S)
        assert len(log.events) == 2
        exposed.check(3 * EXPOSED_EVERY_S)
    assert log.events[2:] == ["files.private"]
    assert exposed.counts() == {}


class Events:
    """A log that keeps the names of events."""

    def __init__(self) -> None:
        self.events: list[str] = []

    def warning(self, event: str, **fields: object) -> None:
        self.events.append(event)

    info = warning


def test_a_folder_that_every_user_may_write_to_is_warned_of() -> None:
    """Such a server starts: the volumes of containers are often like that."""
    with running() as server:
        server.stop()
        server.folder.chmod(0o755)
        server.data_dir.chmod(0o777)
        server.start()
        until(lambda: "files.exposed" in server.log.read_text())
        (warning,) = (x for x in server.log.read_text().splitlines() if "files.exposed" in x)
        assert f"chmod o-w {server.data_dir}" in warning
        assert "next_start=possible" in warning


@pytest.mark.parametrize(
    ("above", "own", "found"),
    [
        (0o755, 0o755, None),
        (0o755, 0o775, None),  # its group is trusted
        (0o755, 0o777, "data"),
        (0o755, 0o1777, "data"),  # others cannot replace a session key, but make the first
        (0o1777, 0o700, None),  # as in /tmp
        (0o777, 0o700, "above"),
        (0o700, 0o777, None),  # no other user comes so far
    ],
)
def test_who_can_change_a_folder(above: int, own: int, found: str | None) -> None:
    with tempfile.TemporaryDirectory(dir="/tmp") as made:
        base = Path(made)
        data = base / "above" / "data"
        data.mkdir(parents=True)
        for path, rights in ((base, 0o755), (data.parent, above), (data, own)):
            path.chmod(rights)
        folder = writable_by_others(data)
        assert (folder.name if folder else None) == found


@pytest.mark.needs("root")
def test_a_session_key_of_another_user_is_warned_of(tmp_path: Path) -> None:
    config = load(None, {"dataDir": str(tmp_path)})
    assert list(writable(config)) == []
    config.session_key.write_text("of somebody else")
    os.chown(config.session_key, 54321, 54321)
    (found,) = writable(config)
    assert found.command == f"chown root: {config.session_key}"


def test_no_command_makes_a_folder_that_every_user_may_write_to(tmp_path: Path) -> None:
    os.umask(0)
    config = tmp_path / "zoo.cfg"
    config.write_text(f"dataDir={tmp_path}/made/data\nclientPort=0\n")
    assert cli.main(["init", str(config)]) == 0
    assert [mode(tmp_path / name) & 0o002 for name in ("made", "made/data")] == [0, 0]


def test_a_file_in_a_closed_folder_is_not_open() -> None:
    with running() as server:
        server.stop()
        (server.data_dir / "tree-1.db").chmod(0o644)
        server.start()


def test_the_session_key_is_told_by_its_fingerprint() -> None:
    with running() as server:
        key = (server.data_dir / "session.key").read_bytes().strip()
        log = server.log.read_text()
        assert f"fingerprint={fingerprint(key)}" in log
        assert key.decode() not in log


def test_members_with_one_key_take_each_others_sessions(tmp_path: Path) -> None:
    """And nobody can compute a session's password from its id, as without a key."""
    key = tmp_path / "key"
    key.write_text("of all members, 0123456789\n")
    key.chmod(0o600)
    with Ensemble(2, settings={"session.key": key}) as ensemble:
        one, other = (member.port for member in ensemble.members.values())
        first = wire.Client(one)
        session, password = first.session.session, first.session.password
        assert password != password_of(session)
        guessed = wire.Wire(other)
        guessed.send(wire.connect_request(session=session, password=password_of(session)))
        assert wire.connected(guessed.receive() or b"").session == 0
        with closing(wire.Client(other, session=session, password=password)) as moved:
            assert moved.session.session == session
        guessed.drop()
        first.drop()
