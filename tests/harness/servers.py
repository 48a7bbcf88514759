"""A whole server with a folder and a zoo.cfg of its own: zkd here, Apache ZooKeeper in apache.py.

Both have the same handle, so a test can do to one what it does to the other. The server keeps its
port and its folder over kills and starts; it dies with the test run. Where a test needs zkd alone
and does nothing to its processes but kill them, `zkd.testing` is the shorter way.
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
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import TypeVar

from kazoo.client import KazooClient

from tests.harness import forking, process_tree, refusals
from tests.harness.waiting import pause_s
from tests.harness.words import four_letters_async
from zkd.testing.ports import stable_ports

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


class ServerFailed(Exception):
    """A server did not come up or did not stop; the text holds the end of its log."""


class Server(ABC):
    """One server: `start`, then any number of faults and starts, then `stop`."""

    kind = ""
    version = ""
    """The release of Apache ZooKeeper that it is or follows."""
    parts: tuple[str, ...] = ()
    """The names of its processes, all of which run when it is healthy."""

    def __init__(
        self,
        folder: Path,
        settings: Mapping[str, str] | None = None,
        *,
        address: tuple[str, int] | None = None,
        prefix: tuple[str, ...] = (),
    ) -> None:
        """`settings` are further lines of zoo.cfg. `address` is that of its clients (default:
        loopback, a free port); `prefix` is put before its command, for a server in another network
        namespace."""
        self.folder = folder
        self.address = address or ("127.0.0.1", free_port())
        self.prefix = prefix
        self.process: subprocess.Popen[bytes] | None = None
        (folder / "data").mkdir(parents=True, exist_ok=True)
        own = {"dataDir": str(folder / "data"), "clientPort": str(self.port)}
        own["clientPortAddress"] = self.address[0]
        self.settings = SETTINGS | own | dict(settings or {})
        self.config = folder / "zoo.cfg"
        self.config.write_text("".join(f"{key}={value}\n" for key, value in self.settings.items()))

    @property
    def host(self) -> str:
        return self.address[0]

    @property
    def port(self) -> int:
        return self.address[1]

    @property
    def hosts(self) -> str:
        """What clients connect to."""
        return f"{self.host}:{self.port}"

    @property
    def log(self) -> Path:
        return self.folder / "log"

    @property
    def pid(self) -> int:
        """The process that was started; others of the server are its descendants."""
        assert self.process is not None
        return self.process.pid

    @abstractmethod
    def command(self) -> list[str]:
        """How it is started."""

    @abstractmethod
    def processes(self) -> dict[str, int]:
        """Its running processes by name."""

    # -- life ----------------------------------------------------------------------------------

    def spawn(self, environment: Mapping[str, str] | None = None) -> None:
        """Start without waiting; `environment` is added to this process's own."""
        with self.log.open("ab") as out:
            self.process = subprocess.Popen(
                [*self.prefix, *self.command()],
                cwd=self.folder,
                env=os.environ | {"PYTHONPATH": str(ROOT)} | dict(environment or {}),
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                start_new_session=True,
                preexec_fn=process_tree.die_with_parent,
            )

    def start(self) -> None:
        """Start and wait until it serves. (In an event loop: `spawn`, then `ready`.)"""
        self.spawn()
        asyncio.run(self.ready())

    async def ready(self) -> None:
        """Wait until all its processes run and it answers; ServerFailed if it does not."""
        began = time.monotonic()
        while time.monotonic() < began + READY_WITHIN_S and self.alive:
            complete = self.processes().keys() >= set(self.parts)
            if complete and "Mode:" in await four_letters_async(self.address, "srvr", 1.0):
                return
            await asyncio.sleep(pause_s(began))  # between two looks, not instead of one
        self.examine_refusal()
        raise ServerFailed(f"{self.kind} is not ready: {sorted(self.processes())}\n{self.tail()}")

    def examine_refusal(self) -> None:
        """If this version of zkd has refused its configuration, assert that the check fails."""
        if type(self) is Zkd and not self.alive:
            refusals.assert_check_fails([str(self.config)], self.tail(), self.prefix)

    @property
    def alive(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def kill(self) -> None:
        """SIGKILL to every process at once, as a power cut that spares the kernel; then all are
        gone."""
        if self.process is not None:
            if self.alive:
                process_tree.kill_tree(self.pid)
            self.process.wait()
            self.process = None

    def stop(self) -> None:
        """SIGTERM and wait; ServerFailed if it does not obey."""
        if self.process is None:
            return
        self.process.terminate()
        try:
            self.process.wait(STOPPED_WITHIN_S)
            self.process = None
        except subprocess.TimeoutExpired:
            self.kill()
            raise ServerFailed(f"{self.kind} did not stop on SIGTERM\n{self.tail()}") from None

    def restart(self) -> None:
        """Stop it in order, and start it again."""
        self.stop()
        self.start()

    # -- what it looks like --------------------------------------------------------------------

    def pids(self) -> list[int]:
        """The process that was started and all its descendants."""
        return [self.pid, *process_tree.descendants(self.pid)]

    def resident_bytes(self) -> int:
        """Resident memory of all processes; pages that two of them share count twice."""
        total = 0
        for pid in self.pids():
            with contextlib.suppress(OSError):
                total += int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * 4096
        return total

    def complaints(self) -> list[str]:
        """What the log says went wrong beyond the faults that were done to it."""
        return []

    def tail(self, characters: int = 3000) -> str:
        """The end of its log."""
        return self.log.read_text(errors="replace")[-characters:] if self.log.exists() else ""


class Zkd(Server):
    """zkd from this checkout, with two front-ends unless the settings say otherwise."""

    kind = "zkd"
    version = "3.9 zkd"

    def __init__(
        self,
        folder: Path,
        settings: Mapping[str, str] | None = None,
        *,
        address: tuple[str, int] | None = None,
        prefix: tuple[str, ...] = (),
    ) -> None:
        sockets = str(folder / "run")  # nothing is left of them after a kill
        own = {"frontends": "2", "runtime.dir": sockets} | dict(settings or {})
        super().__init__(folder, own, address=address, prefix=prefix)
        names = tuple(f"frontend {i + 1}" for i in range(int(own["frontends"])))
        self.parts = ("supervisor", *names, "peer", "storage", "admin")

    def command(self) -> list[str]:
        return [sys.executable, "-m", "zkd", "serve", str(self.config)]

    def spawn(self, environment: Mapping[str, str] | None = None) -> None:
        if (
            type(self) is Zkd
            and not (self.prefix or environment)
            and forking.is_possible(os.environ)
        ):
            arguments = [str(self.config)]
            self.process = forking.Forked(arguments, self.log, os.environ, cwd=self.folder)
        else:
            super().spawn(environment)

    def processes(self) -> dict[str, int]:
        return process_tree.processes(self.pid) if self.alive else {}

    def complaints(self) -> list[str]:
        """Errors in the log, but for deaths by SIGKILL: those were done to it."""
        if not self.log.exists():
            return []
        lines = self.log.read_text(errors="replace").splitlines()
        errors = [line for line in lines if _ERROR.search(line) and not _KILLED.search(line)]
        return [line if len(line) < 400 else f"{line[:200]} ... {line[-200:]}" for line in errors]


@contextlib.contextmanager
def folder_for(name: str) -> Iterator[Path]:
    """A folder that is gone at the end."""
    folder = Path(tempfile.mkdtemp(prefix=f"zkd-test-{name}-"))
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


AnyServer = TypeVar("AnyServer", bound=Server)


@contextlib.contextmanager
def running(
    kind: type[AnyServer], settings: Mapping[str, str] | None = None
) -> Iterator[AnyServer]:
    """A server of that kind that serves, in a folder of its own; both are gone at the end."""
    with folder_for(kind.kind) as folder:
        server = kind(folder, settings)
        try:
            server.start()
            yield server
        finally:
            server.stop()


def free_port() -> int:
    """A loopback port that nobody listens on, nor will any client have it for its own side."""
    return stable_ports(1)[0]


def later_states(client: KazooClient) -> list[str]:
    """Return a list that receives the states of a started client from now on.

    kazoo's `start` can return before the listeners have been called with the first CONNECTED. The
    thread that calls them also reads the replies, so that call is over after one request.
    """
    states: list[str] = []
    client.exists("/zookeeper")
    client.add_listener(states.append)
    return states
