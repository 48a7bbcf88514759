"""A server with a zoo.cfg: the test server of `zkd.testing`, with options that users do not need.

The server keeps its port and its folder over kills and starts, and dies with the test run.
apache.py has Apache ZooKeeper with the same interface, so a test can do the same to both.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from collections.abc import Set as AbstractSet
from pathlib import Path
from typing import Any

from kazoo.client import KazooClient

from tests.harness import forking, process_tree, refusals
from tests.harness.waiting import WITHIN_S, pause_s
from tests.harness.words import four_letters_async
from zkd.testing import throwaway
from zkd.testing.ports import stable_ports
from zkd.testing.throwaway import ServerFailed

ROOT = Path(__file__).resolve().parents[2]
READY_WITHIN_S = 60.0
STOPPED_WITHIN_S = 20.0
SETTINGS: dict[str, str] = {
    "tickTime": "500",
    "maxClientCnxns": "0",
    "admin.enableServer": "false",
    "4lw.commands.whitelist": "*",
}
"""Ticks are short, so that session timeouts are."""
_ERROR = re.compile(r"^\S+ (ERROR|CRITICAL) |^Traceback ")
_KILLED = re.compile(r" process\.died .*status=-9\b")


class Server(throwaway.Server):
    """zkd from this checkout. As a context manager, it starts and closes the server."""

    kind = "zkd"
    version = "3.9 zkd"
    """The release of Apache ZooKeeper that the server is or follows."""
    _fixed_port = True

    def __init__(
        self,
        settings: Mapping[str, object] | None = None,
        *,
        folder: Path | None = None,
        address: tuple[str, int] | None = None,
        prefix: tuple[str, ...] = (),
    ) -> None:
        """`settings` are further lines of zoo.cfg. `folder` outlasts the server (default: a
        temporary one). `address` is for clients (default: loopback, a free port). `prefix` goes
        before the command, for example to enter a network namespace."""
        self._is_temporary = folder is None
        self.folder = folder or Path(tempfile.mkdtemp(prefix=f"zkd-test-{self.kind}-"))
        self.data_dir = self.folder / "data"
        self.config = self.folder / "zoo.cfg"
        self.log = self.folder / "log"
        self.address = address or ("127.0.0.1", free_port())
        self.prefix = prefix
        self._process = None
        self._clients = []
        self.data_dir.mkdir(parents=True, exist_ok=True)
        own = {"dataDir": self.data_dir, "clientPort": self.port, "clientPortAddress": self.host}
        if self.kind == "zkd":  # the sockets are in the folder, so a kill leaves none behind
            own |= {"frontends": 2, "runtime.dir": self.folder / "run"}
        self.settings = dict(SETTINGS)
        self.configure(own | dict(settings or {}))

    def configure(self, settings: Mapping[str, object]) -> None:
        """Add or change settings, and write zoo.cfg again."""
        self.settings |= {key: throwaway.setting_text(value) for key, value in settings.items()}
        write_config(self.config, self.settings)

    def budget(self, size: int) -> process_tree.Budget:
        """Limit the memory from the next start on. Close the result after the server."""
        budget = process_tree.Budget(size, lambda: self._process)
        self.prefix = (*budget.prefix, *self.prefix)
        self.configure(budget.settings)
        return budget

    @property
    def host(self) -> str:
        return self.address[0]

    @property
    def port(self) -> int:
        return self.address[1]

    @property
    def process(self) -> subprocess.Popen[bytes] | None:
        """The process that was started, until `stop` or `kill`. The others are its descendants."""
        return self._process

    @property
    def pid(self) -> int:
        assert self._process is not None
        return self._process.pid

    @property
    def parts(self) -> AbstractSet[str]:
        """The names in `pids` while the server is healthy."""
        frontends = (f"frontend {i + 1}" for i in range(int(self.settings["frontends"])))
        return {"supervisor", *frontends, "peer", "storage", "admin"}

    def command(self) -> list[str]:
        return [sys.executable, "-m", "zkd", "serve", str(self.config)]

    # -- starting and stopping -----------------------------------------------------------------

    def spawn(self, environment: Mapping[str, str] | None = None) -> None:
        """Start without waiting. `environment` is added to the environment of this process."""
        is_plain = type(self) is Server and not (self.prefix or environment)
        if is_plain and forking.is_possible(os.environ):
            arguments = [str(self.config)]
            self._process = forking.Forked(arguments, self.log, os.environ, cwd=self.folder)
            return
        with self.log.open("ab") as out:
            self._process = subprocess.Popen(
                [*self.prefix, *self.command()],
                cwd=self.folder,
                env=os.environ | {"PYTHONPATH": str(ROOT)} | dict(environment or {}),
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                start_new_session=True,
                preexec_fn=process_tree.die_with_parent,
            )

    @contextlib.contextmanager
    def beginning(self) -> Iterator[None]:
        """`spawn`, in the form in which an `Ensemble` starts its members."""
        self.spawn()
        yield

    def start(self) -> None:
        """Start, and wait until the server serves. In an event loop: `spawn`, then `ready`."""
        self.spawn()
        asyncio.run(self.ready())

    async def ready(self) -> None:
        """Wait until all processes run and the server answers. Raises ServerFailed."""
        began = time.monotonic()
        while time.monotonic() < began + READY_WITHIN_S and self.running:
            complete = self.pids().keys() >= self.parts
            if complete and "Mode:" in await four_letters_async(self.address, "srvr", 1.0):
                return
            await asyncio.sleep(pause_s(began))  # between two looks, not instead of one
        self.examine_refusal()
        raise ServerFailed(f"{self.kind} is not ready: {sorted(self.pids())}\n{self.tail()}")

    def examine_refusal(self) -> None:
        """If this version of zkd has refused its configuration, assert that the check fails."""
        if type(self) is Server and not self.running:
            refusals.assert_check_fails([str(self.config)], self.tail(), self.prefix)

    def kill(self, name: str = "supervisor") -> None:
        """SIGKILL one process; by default all at once, as a power cut that spares the kernel."""
        if name != "supervisor":
            super().kill(name)
        elif self._process is not None:
            if self.running:
                process_tree.kill_tree(self.pid)
            self._process.wait()
            self._process = None

    def stop(self) -> None:
        """Send SIGTERM and wait. Raises ServerFailed if the server does not stop."""
        if self._process is None:
            return
        self._process.terminate()
        try:
            self._process.wait(STOPPED_WITHIN_S)
            self._process = None
        except subprocess.TimeoutExpired:
            self.kill()
            raise ServerFailed(f"{self.kind} did not stop on SIGTERM\n{self.tail()}") from None

    def close(self) -> None:
        """Stop the clients and the server. Remove the folder if it is temporary."""
        with contextlib.ExitStack() as stack:
            if self._is_temporary:
                stack.callback(shutil.rmtree, self.folder, ignore_errors=True)
            stack.callback(self.stop)
            while self._clients:
                client = self._clients.pop()
                client.stop()
                client.close()

    # -- observing -----------------------------------------------------------------------------

    def pids(self) -> dict[str, int]:
        """The IDs of the running processes by name."""
        return process_tree.processes(self.pid) if self.running else {}

    def all_pids(self) -> list[int]:
        """The process that was started and all its descendants, also those without a name."""
        return [self.pid, *process_tree.descendants(self.pid)]

    def resident_bytes(self) -> int:
        """The resident memory of all processes. Pages that two of them share count twice."""
        total = 0
        for pid in self.all_pids():
            with contextlib.suppress(OSError):
                total += int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * 4096
        return total

    def has_logged(self, data: bytes) -> bool:
        """Whether the transaction log contains these bytes."""
        patterns = ("version-2/log.*", "transactions.db*")  # Apache ZooKeeper's, zkd's
        logs = (log for pattern in patterns for log in self.data_dir.glob(pattern))
        return any(data in log.read_bytes() for log in logs)

    def complaints(self) -> list[str]:
        """The errors in the log of zkd, except deaths by SIGKILL, which the test has caused."""
        if self.kind != "zkd" or not self.log.exists():
            return []
        lines = self.log.read_text(errors="replace").splitlines()
        errors = [line for line in lines if _ERROR.search(line) and not _KILLED.search(line)]
        return [line if len(line) < 400 else f"{line[:200]} ... {line[-200:]}" for line in errors]

    def tail(self, characters: int = 3000) -> str:
        """The end of the log."""
        return self.log.read_text(errors="replace")[-characters:] if self.log.exists() else ""


@contextlib.contextmanager
def folder_for(name: str) -> Iterator[Path]:
    """A folder that is gone at the end."""
    folder = Path(tempfile.mkdtemp(prefix=f"zkd-test-{name}-"))
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def free_port() -> int:
    """A loopback port that nobody listens on, nor will any client have it for its own side."""
    return stable_ports(1)[0]


def write_config(path: Path, settings: Mapping[str, object]) -> Path:
    """Write a zoo.cfg or another file of Java properties, and return its path."""
    path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return path


@contextlib.contextmanager
def connected(hosts: str, **options: Any) -> Iterator[KazooClient]:
    """A started kazoo client, which is stopped at the end."""
    client = KazooClient(hosts, **options)
    try:
        client.start(WITHIN_S)
        yield client
    finally:
        client.stop()
        client.close()


def later_states(client: KazooClient) -> list[str]:
    """Return a list that receives the states of a started client from now on.

    kazoo's `start` can return before the listeners have been called with the first CONNECTED. The
    thread that calls them also reads the replies, so that call is over after one request.
    """
    states: list[str] = []
    client.exists("/zookeeper")
    client.add_listener(states.append)
    return states
