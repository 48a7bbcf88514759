"""The folders that a server uses: lost sockets, places that cannot be written, other users."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from tests.harness.ensemble import Ensemble
from tests.harness.errors import codes_in
from tests.harness.process_tree import descendants, wait_gone
from tests.harness.refusals import assert_check_fails
from tests.harness.waiting import until
from tests.harness.words import four_letters
from zkd import testing
from zkd.config.runtime import default_runtime_dir, of_a_running_server
from zkd.server.supervisor.folders import TEMPORARY_PREFIX
from zkd.testing.ports import stable_ports

STRANGER = 54321
"""The number of a user without an entry in the passwd database."""
SERVE = (sys.executable, "-m", "zkd", "serve", "--set", "admin.enableServer=false")
WITHIN_S = 20.0


@pytest.fixture
def place() -> Iterator[Path]:
    """A folder that every user may reach."""
    folder = Path(tempfile.mkdtemp(prefix="zkd-", dir="/tmp"))
    folder.chmod(0o755)
    yield folder
    shutil.rmtree(folder)


@pytest.fixture
def stranger() -> int:
    """A user who may run zkd here."""
    command = [sys.executable, "-c", "import zkd"]
    if subprocess.run(command, user=STRANGER, check=False, capture_output=True).returncode:
        pytest.skip("another user cannot read the sources")
    return STRANGER


# -- sockets ---------------------------------------------------------------------------------------


def remove(folder: Path) -> None:
    """Remove a directory, again if the server has put a file into it meanwhile."""
    until(lambda: shutil.rmtree(folder) is None)


@pytest.mark.parametrize("name", ["run", "long" * 40])
def test_a_server_survives_the_loss_of_its_sockets(tmp_path: Path, name: str) -> None:
    """As when a user logs out: logind removes his runtime folder. Also in a path that is too long
    for a socket."""
    folder = tmp_path / name
    with testing.server({"runtime.dir": folder}) as server:
        client = server.client()
        client.create("/a", b"0")
        for i, process in enumerate(("storage", "peer", "frontend 1")):
            remove(folder)
            server.kill(process)
            client.retry(client.set, "/a", b"%d" % i)
            until(lambda: "Mode: standalone" in four_letters(server.port, "srvr", 2.0))
        (removed,) = folder.glob("storage.*d")
        removed.unlink()
        until(removed.exists)
        assert folder.stat().st_mode & 0o777 == 0o700
        assert set(server.pids()) == {"supervisor", "storage", "peer", "frontend 1", "admin"}
    assert not folder.exists()


def test_sockets_move_when_their_place_cannot_be_made_again(tmp_path: Path) -> None:
    """And commands find them, without the configuration that the server was started with."""
    login = tmp_path / "login"
    with testing.server({"runtime.dir": login / "run"}) as server:
        client = server.client()
        until(lambda: shutil.rmtree(login) or login.write_text("") == 0)
        server.kill("peer")
        client.retry(client.ensure_path, "/a")
        found = of_a_running_server(server.data_dir, tmp_path / "none")
        assert found == default_runtime_dir(server.data_dir, {})
        until(lambda: "Mode: standalone" in four_letters(server.port, "srvr", 2.0))
        server.stop()
        assert not found.exists()
        assert not (server.data_dir / "runtime.dir").exists()


def test_a_member_makes_the_socket_of_its_admin_process_again() -> None:
    with Ensemble(1, standaloneEnabled="false") as ensemble:
        (server,) = ensemble.servers.values()
        (socket,) = (server.folder / "run").glob("*.trusted")
        remove(server.folder / "run")
        until(socket.exists)


def test_a_second_server_leaves_the_sockets_of_the_first(tmp_path: Path) -> None:
    with testing.server({"runtime.dir": tmp_path / "run"}) as server:
        before = set((tmp_path / "run").iterdir())
        command = [*SERVE, "--set", f"dataDir={server.data_dir}", "--set", "clientPort=0"]
        command += ["--set", f"runtime.dir={tmp_path / 'run'}"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 2
        assert codes_in(done.stderr)[-1] == "directory_in_use"
        assert before <= set((tmp_path / "run").iterdir())
        assert (server.data_dir / "runtime.dir").exists()


# -- a container -----------------------------------------------------------------------------------

CONTAINER = """
data=$1 user=$2
shift 2
mount --make-rprivate / && mount --bind "$data" "$data" || exit 1
cut -d ' ' -f 2 /proc/mounts | grep -v -e "^$data" -e ^/proc -e ^/sys | sort -u |
    while read -r one; do mount -o remount,bind,ro "$one"; done 2>/dev/null
touch "$data/../x" 2>/dev/null && exit 1
cd / && exec setpriv --reuid "$user" --regid "$user" --clear-groups env -i "$@"
"""
"""Runs a command as a user, where nothing but one folder can be written."""


@pytest.mark.needs("root")
def test_only_the_data_can_be_written_and_the_user_has_no_name(place: Path, stranger: int) -> None:
    """A read-only root file system, a user id without a passwd entry, an empty environment."""
    data, port = place / "data", stable_ports(1)[0]
    data.mkdir()
    os.chown(data, stranger, stranger)
    contained = ["unshare", "-m", "sh", "-c", CONTAINER, "sh", str(data), str(stranger)]
    if subprocess.run([*contained, "true"], check=False, capture_output=True).returncode:
        pytest.skip("file systems cannot be made read-only here")
    serve = [*SERVE, "--set", f"dataDir={data}", "--set", f"clientPort={port}"]
    serve += ["--set", "4lw.commands.whitelist=*"]
    for end in (signal.SIGKILL, signal.SIGTERM):
        with subprocess.Popen([*contained, *serve]) as server:
            try:
                told = until(lambda: four_letters(port, "envi", 2.0))
            finally:
                children = descendants(server.pid)
                server.send_signal(end)
        wait_gone(children)  # storage holds the lock of the data directory until it has ended
        values = dict(line.split("=", 1) for line in told.splitlines() if "=" in line)
        assert (values["user.name"], values["user.home"]) == ("?", "?")
        assert Path(values["java.io.tmpdir"]).parent == data
        left = 1 if end == signal.SIGKILL else 0  # and the next start removes it
        assert len(list(data.glob(f"{TEMPORARY_PREFIX}*"))) == left


# -- rights ----------------------------------------------------------------------------------------


def refused(arguments: Sequence[str], user: int, code: str = "") -> tuple[str, str, str]:
    """What, where and how to fix it, of a server that does not start; it says nothing else."""
    port = stable_ports(1)[0]
    command = [*SERVE, "--set", f"clientPort={port}", *arguments]
    done = subprocess.run(
        command, user=user, group=user, extra_groups=[], env={}, capture_output=True, text=True,
        timeout=WITHIN_S, check=False,
    )  # fmt: skip
    assert done.returncode == 2, done.stderr
    assert_check_fails(command[4:], done.stderr, user=user, group=user, extra_groups=[], env={})
    assert not code or codes_in(done.stderr) == [code], done.stderr
    what, where, mend = (line for line in done.stderr.splitlines() if not codes_in(line))
    return (
        what.removeprefix("zkd: "),
        where.removeprefix("  where: "),
        mend.removeprefix("  to fix it: "),
    )


@pytest.mark.needs("root")
def test_a_folder_without_rights_is_one_clear_message(place: Path, stranger: int) -> None:
    data = place / "data"
    data.mkdir(0o700)
    what, where, mend = refused(["--set", f"dataDir={data}"], stranger)
    assert ("dataDir" in what.split(), where) == (True, str(data))
    assert mend.endswith(f": chown -R {stranger}:{stranger} {data}")

    below = ["--set", f"dataDir={data}/below"]
    _, where, mend = refused(below, stranger)
    assert (where, mend.endswith(f": chmod a+x {data}")) == (str(data), True)
    file = place / "file"
    file.write_text("")
    assert "dataDir" in refused(["--set", f"dataDir={file}"], stranger, code="not_a_directory")[0]
    what, _, mend = refused(["--set", f"dataDir={place}/new"], stranger)
    assert what.endswith("created: Permission denied")
    assert f"install -d -m 700 -o {stranger} {place}/new" in mend

    own = place / "own"
    own.mkdir()
    os.chown(own, stranger, stranger)
    separate = ["--set", f"dataDir={own}", "--set", f"dataLogDir={data}"]
    what, where, _ = refused(separate, stranger)
    assert ("dataLogDir" in what.split(), where) == (True, str(data))


@pytest.mark.needs("root")
def test_files_without_rights_are_one_clear_message(place: Path, stranger: int) -> None:
    """Among them what a start by root has left, which `zkd doctor files` shows too."""
    data = place / "data"
    data.mkdir()
    os.chown(data, stranger, stranger)
    arguments = ["--set", f"dataDir={data}"]
    lock = data / "zkd.lock"
    lock.touch(0o600)
    mend = f"it belongs to root; run as root: chown -R {stranger}:{stranger} {data}"
    assert refused(arguments, stranger)[1:] == (str(lock), mend)
    doctor = [sys.executable, "-m", "zkd", "doctor", "files", "--data", str(data)]
    done = subprocess.run(doctor, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert f"chown -R {stranger}:{stranger} {data}" in done.stdout
    lock.unlink()

    secret = place / "secret"
    secret.write_text("0123456789abcdef")
    secret.chmod(0o600)
    for key in ("session.key", "sasl.keytab", "sasl.users", "java.security.auth.login.config"):
        what, where, mend = refused([*arguments, "--set", f"{key}={secret}"], stranger)
        assert (key in what.split(), where) == (True, str(secret))
        assert mend.endswith(f": chown {stranger}:{stranger} {secret}")
    (data / "myid").write_text("1")
    (data / "myid").chmod(0o600)
    member = ["--set", "server.1=127.0.0.1:1:2", "--set", "server.2=127.0.0.1:3:4"]
    member += ["--set", "initLimit=5", "--set", "syncLimit=5"]
    assert refused([*arguments, *member], stranger)[1] == str(data / "myid")
