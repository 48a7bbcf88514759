"""What shells, terminals, signals and limits do to a server that nobody means to stop."""

from __future__ import annotations

import os
import pty
import resource
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness import wire, words
from tests.harness.errors import assert_fails
from tests.harness.process_tree import still
from tests.harness.servers import free_port
from tests.harness.waiting import until
from zkd import testing
from zkd.server.stacks import COMPILED

pytestmark = pytest.mark.unforked

HARMLESS = (
    signal.SIGUSR1, signal.SIGUSR2, signal.SIGALRM, signal.SIGVTALRM, signal.SIGPROF, signal.SIGIO,
    signal.SIGPIPE, signal.SIGWINCH, signal.SIGTTIN, signal.SIGTTOU,
)  # fmt: skip


def command(folder: Path, port: int) -> list[str]:
    settings = {
        "dataDir": folder / "data",
        "runtime.dir": folder / "run",
        "clientPort": port,
        "clientPortAddress": "127.0.0.1",
        "admin.enableServer": "false",
        "frontends": 1,
    }
    pairs = [f"--set={key}={value}" for key, value in settings.items()]
    return [sys.executable, "-m", "zkd", "serve", *pairs]


def serves(port: int) -> bool:
    try:
        return words.served(port, "srvr").startswith("Zookeeper version")
    except OSError:
        return False


def processes(supervisor: int) -> list[int]:
    """The supervisor and its children."""
    children = Path(f"/proc/{supervisor}/task/{supervisor}/children").read_text()
    return [supervisor, *map(int, children.split())]


@pytest.fixture(name="server", scope="module")
def _server() -> Iterator[testing.Server]:
    with testing.server(frontends="2") as server:
        yield server


def logged(server: testing.Server, since: int) -> list[str]:
    return server.log.read_text()[since:].splitlines()


# -- standard streams ----------------------------------------------------------------------------


def test_it_runs_without_standard_streams_and_with_all_files_that_it_may_have(
    tmp_path: Path,
) -> None:
    port = free_port()
    shell = 'ulimit -Sn 200; exec "$@" <&- >&- 2>&-'
    server = subprocess.Popen(["bash", "-c", shell, "bash", *command(tmp_path, port)])
    try:
        until(lambda: serves(port))
        for pid in processes(server.pid):
            streams = {str(Path(f"/proc/{pid}/fd/{number}").readlink()) for number in range(3)}
            assert streams == {"/dev/null"}
            soft, hard = resource.prlimit(pid, resource.RLIMIT_NOFILE)
            assert soft == min(hard, 1 << 20)
    finally:
        server.terminate()
        assert server.wait(10) == 0


@pytest.mark.parametrize("closed", ["<&-", ">&-", "2>&-"])
def test_a_command_without_one_stream_has_the_others(closed: str, tmp_path: Path) -> None:
    """What it prints into a closed stream goes nowhere, least of all into a file of its own."""
    shell = f'exec "$@" {closed}'
    version = [sys.executable, "-m", "zkd", "version"]
    done = subprocess.run(["bash", "-c", shell, "bash", *version], capture_output=True, check=True)
    assert done.stdout.startswith(b"zkd") == (closed != ">&-")
    assert done.stderr == b""


@pytest.mark.parametrize("words", [["version"], ["config", "keys"]], ids=["a line", "a page"])
def test_output_into_a_full_disk_is_one_clear_error(words: list[str]) -> None:
    with open("/dev/full", "w") as full:
        done = subprocess.run(
            [sys.executable, "-m", "zkd", *words], stdout=full, stderr=subprocess.PIPE, text=True
        )
    assert_fails((done.returncode, done.stderr), "disk_full", "standard output")
    labels = [line.partition(":")[0] for line in done.stderr.splitlines()]
    assert labels == ["zkd", "  where", "  to fix it", "  code"]


def test_it_outlives_its_terminal(tmp_path: Path) -> None:
    """`zkd serve &`, then the window is closed: SIGHUP, and every line of the log is an error."""
    port = free_port()
    supervisor, terminal = pty.fork()
    if supervisor == 0:
        os.execv(sys.executable, command(tmp_path, port))
    try:
        until(lambda: serves(port))
        before = processes(supervisor)
        os.close(terminal)
        os.kill(supervisor, signal.SIGUSR1)  # has it write to the log
        with closing(wire.Client(port)) as client:
            assert client.call(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))[0] == 0
        assert processes(supervisor) == before
    finally:
        os.kill(supervisor, signal.SIGTERM)
        assert os.waitpid(supervisor, 0)[1] == 0


# -- signals -------------------------------------------------------------------------------------


def test_sigquit_logs_what_every_process_is_doing(server: testing.Server) -> None:
    pids = server.pids()
    since = len(server.log.read_text())
    os.kill(pids["supervisor"], signal.SIGQUIT)

    def answers() -> list[str]:
        """Without the supervisor's line for a process that is late; its answer follows."""
        lines = [line for line in logged(server, since) if " process.stack " in line]
        return [line for line in lines if "unknown: the process is in state" not in line]

    def told() -> set[str]:
        found = answers()
        return {name for name, pid in pids.items() for line in found if f" pid={pid} " in line}

    until(lambda: told() == set(pids))
    until(lambda: any("admin/process.py:" in line for line in answers()))  # each thread has a line
    stacks = [line.partition(" stack=")[2] for line in answers()]
    assert all(".py:" in stack or COMPILED in stack for stack in stacks if stack)
    assert server.pids() == pids


def test_a_process_that_hangs_is_in_the_answer_too_and_one_may_be_asked_alone(
    server: testing.Server,
) -> None:
    pids = server.pids()
    since = len(server.log.read_text())
    with still(server, "admin"):
        os.kill(pids["supervisor"], signal.SIGQUIT)
        until(lambda: any("is in state stopped" in line for line in logged(server, since)))
    since = len(server.log.read_text())
    time.sleep(0.5)  # a process answers twice a second at most
    os.kill(pids["peer"], signal.SIGQUIT)
    until(lambda: any(" name=peer " in line for line in logged(server, since)))
    assert server.pids() == pids


def test_signals_without_a_meaning_end_nothing(server: testing.Server) -> None:
    pids = server.pids()
    since = len(server.log.read_text())
    with closing(wire.Client(server.port)) as client:
        for number in HARMLESS:
            for pid in pids.values():
                os.kill(pid, number)
        for name, pid in pids.items():
            if name != "supervisor":  # Ctrl-Z gives the shell back, and clients are still served
                os.kill(pid, signal.SIGTSTP)
        for number in range(20):
            body = wire.create(f"/signalled{number}", b"", wire.OPEN, 0)
            assert client.call(wire.CREATE, body)[0] == 0
    until(lambda: any("signal.unused signal=SIGUSR1" in line for line in logged(server, since)))
    assert server.pids() == pids


# -- open files ----------------------------------------------------------------------------------


def admitted(port: int) -> wire.Client | None:
    """A new session, None if the connection was closed."""
    try:
        return wire.Client(port)
    except OSError:
        return None


def test_clients_beyond_the_limit_of_open_files_are_refused_and_the_others_served() -> None:
    with testing.server({"flush.interval": "10ms"}, frontends="1") as server:
        pids = server.pids()
        resource.prlimit(pids["frontend 1"], resource.RLIMIT_NOFILE, (128, 128))
        clients: list[wire.Client] = []
        while (client := admitted(server.port)) is not None:
            clients.append(client)
        assert 60 < len(clients) < 128 - 128 // 8
        text = server.log.read_text()
        assert "files.low" in text
        assert 'reason="Too many open files - max is 128 (ulimit -n)' in text
        for number, client in enumerate(clients):  # its files are opened again with the tree's
            body = wire.create(f"/n{number}", b"", wire.OPEN, 0)
            assert client.call(wire.CREATE, body)[0] == 0
        for client in clients[:30]:
            client.drop()
        descriptors = Path(f"/proc/{pids['frontend 1']}/fd")
        until(lambda: len(list(descriptors.iterdir())) < 100)
        clients.append(until(lambda: admitted(server.port)))
        until(lambda: "files.enough" in server.log.read_text())
        assert clients[-1].call(wire.EXISTS, wire.watched("/n0"))[0] == 0
        assert server.pids() == pids
        for client in clients:
            client.drop()
