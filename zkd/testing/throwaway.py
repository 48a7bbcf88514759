"""A temporary test server with its process, directory and clients.

The directory contains the data and the log. `stop` and `start` keep the port and the data, and
`close` removes everything. If another process has taken the port, the server picks a new port, but
only at its first start, because clients know the port after that.
"""

from __future__ import annotations

import os
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import uuid
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Self

import psutil

from zkd.base.system.family import children
from zkd.testing.ports import HOST, is_free, stable_ports

READY_WITHIN_S = 30.0
STOPPED_WITHIN_S = 15.0
PORT_ATTEMPTS = 5
_LOOK_AGAIN_S = 0.004
_LOG_SHOWN = 4000

_START = """\
import sys
sys.path.append({root!r})
from zkd.testing.child import main
sys.exit(main())
"""


class ServerFailed(Exception):
    """Raised if a server does not start or stop. The message includes the end of its log."""


class Throwaway(ABC):
    """What a test server and a test ensemble share: the context manager and the clients."""

    def __init__(self) -> None:
        self._clients: list[Any] = []

    @property
    @abstractmethod
    def hosts(self) -> str: ...

    @abstractmethod
    def _start_somewhere(self) -> None: ...

    @abstractmethod
    def _remove(self) -> None: ...

    def __enter__(self) -> Self:
        try:
            self._start_somewhere()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def client(self, **options: Any) -> Any:
        """Return a started `KazooClient(hosts, **options)`, which `close` stops."""
        from kazoo.client import KazooClient

        client = KazooClient(self.hosts, **options)
        self._clients.append(client)
        client.start()
        return client

    def close(self) -> None:
        """Stop the clients and the servers, and remove their directories."""
        try:
            for client in self._clients:
                client.stop()
                client.close()
            self._clients.clear()
        finally:
            self._remove()


class Server(Throwaway):
    """A standalone test server. As a context manager, it starts and removes the server.

    `host` ("127.0.0.1") and `port` are its address, and `hosts` is the connect string. `data_dir`
    is the data directory. `log` is the file with the output of its processes.
    """

    host = HOST

    def __init__(self, settings: Mapping[str, object] | None = None) -> None:
        """Create a server with zoo.cfg `settings`, which override the test defaults."""
        super().__init__()
        self.folder = Path(tempfile.mkdtemp(prefix="zkd-"))
        self.data_dir = self.folder / "data"
        self.log = self.folder / "log"
        self._settings = {key: setting_text(value) for key, value in (settings or {}).items()}
        self._fixed_port = "clientPort" in self._settings
        self.port = int(self._settings.get("clientPort", 0)) or stable_ports(1)[0]
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def hosts(self) -> str:
        """The connect string, as HOST:PORT."""
        return f"{self.host}:{self.port}"

    @property
    def running(self) -> bool:
        """Whether the supervisor process is running."""
        return self._process is not None and self._process.poll() is None

    # -- starting and stopping -----------------------------------------------------------------

    def start(self) -> None:
        """Start the server with its port and data, and wait until it serves.

        Raises ServerFailed.
        """
        if not self.running:
            with self.beginning():
                pass

    @contextmanager
    def beginning(self) -> Iterator[None]:
        """Start the server, and wait on leaving the context until it serves.

        Raises ServerFailed.
        """
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as ready:
            name = f"zkd-testing-{uuid.uuid4()}"
            ready.bind(f"\0{name}")
            self._process = self._spawn({**os.environ, "NOTIFY_SOCKET": f"@{name}"})
            yield
            if not _becomes_ready(ready, self._process, READY_WITHIN_S):
                raise ServerFailed(f"no server on port {self.port}\n{self._log_end()}")

    def stop(self) -> None:
        """Shut the server down gracefully (SIGTERM), keeping its data and port.

        Raises ServerFailed if the server does not stop.
        """
        process = self._process
        if process is None:
            return
        pids = self.pids().values() if self.running else ()
        process.terminate()
        try:
            process.wait(STOPPED_WITHIN_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
            raise ServerFailed(f"the server did not stop\n{self._log_end()}") from None
        finally:
            self._process = None
            _wait_gone(pids)

    def restart(self) -> None:
        """Restart the server. Clients reconnect and keep their sessions."""
        self.stop()
        self.start()

    def _remove(self) -> None:
        try:
            self.stop()
        finally:
            shutil.rmtree(self.folder, ignore_errors=True)

    def _spawn(self, environment: Mapping[str, str]) -> subprocess.Popen[bytes]:
        root = str(Path(__file__).resolve().parents[2])
        with self.log.open("ab") as log:
            return subprocess.Popen(
                [sys.executable, "-P", "-c", _START.format(root=root), *self._arguments()],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environment,
                start_new_session=True,  # Ctrl-C is for the tests; they stop the server themselves
            )

    def _start_somewhere(self) -> None:
        for attempt in range(1, PORT_ATTEMPTS + 1):
            try:
                self.start()
            except ServerFailed:
                if self._fixed_port or attempt == PORT_ATTEMPTS or is_free(self.port):
                    raise
                self.port = stable_ports(1)[0]
            else:
                return

    def _arguments(self) -> list[str]:
        settings = {
            "dataDir": str(self.data_dir),
            "clientPortAddress": self.host,
            "frontends": "1",
            "maxClientCnxns": "0",
            "4lw.commands.whitelist": "*",
            "admin.enableServer": "false",
            "runtime.dir": str(self.folder / "run"),
            **self._settings,
            "clientPort": str(self.port),
        }
        arguments = [str(os.getpid()), str(self.folder)]
        for key, value in settings.items():
            arguments += ["--set", f"{key}={value}"]
        return arguments

    def _log_end(self) -> str:
        try:
            return self.log.read_text(errors="replace")[-_LOG_SHOWN:]
        except OSError:
            return ""

    # -- what a test does with it --------------------------------------------------------------

    def pids(self) -> dict[str, int]:
        """Return the process IDs by name: "supervisor", "frontend 1", "peer", "storage", "admin".

        A process that has crashed and has not been restarted yet is omitted.
        """
        if self._process is None:
            return {}
        supervisor = self._process.pid
        named = dict(_named_children(supervisor))
        named.pop("supervisor", None)  # a child that has not taken its name yet
        return {"supervisor": supervisor} | named

    def kill(self, name: str) -> int:
        """Kill one server process (SIGKILL), wait until it has exited, and return its process ID.

        The supervisor restarts the process. If you kill "supervisor", all other processes exit too;
        call `start` afterwards. Raises KeyError if no such process is running.
        """
        pids = self.pids()
        os.kill(pids[name], signal.SIGKILL)
        if name == "supervisor" and self._process is not None:
            self._process.wait()
            self._process = None
        _wait_gone(pids.values() if name == "supervisor" else [pids[name]])
        return pids[name]


def _becomes_ready(ready: socket.socket, process: subprocess.Popen[bytes], within_s: float) -> bool:
    """Return whether READY=1 (sd_notify(3)) arrives in time and before the process exits."""
    end = time.monotonic() + within_s
    poller = select.poll()
    poller.register(ready, select.POLLIN)
    while process.poll() is None and time.monotonic() < end:
        if poller.poll(20) and b"READY=1" in ready.recv(4096).split(b"\n"):
            return True
    return False


def setting_text(value: object) -> str:
    """Format a setting's value for zoo.cfg."""
    if isinstance(value, bool):
        return "true" if value else "false"
    return str(value)


def _named_children(parent: int) -> Iterator[tuple[str, int]]:
    """Yield "peer" and the ID for a running child with the title "zkd: peer [name]", and so on."""
    for child in children(parent):
        with suppress(psutil.Error, OSError):  # also raised for a zombie
            title = " ".join(child.cmdline()).partition(" [")[0]
            if title.startswith("zkd: "):
                yield title.removeprefix("zkd: "), child.pid


def _runs(pid: int) -> bool:
    """Return whether any thread of the process is still running.

    The main thread may be a zombie while another thread, for example in an fsync, still holds the
    locks and ports of the process.
    """
    try:
        process = psutil.Process(pid)
        return process.status() != psutil.STATUS_ZOMBIE or process.num_threads() > 1
    except psutil.Error, OSError:
        return False


def _wait_gone(pids: Any) -> None:
    """Wait until all of these processes have exited."""
    end = time.monotonic() + STOPPED_WITHIN_S
    waiting = list(pids)
    while waiting:
        waiting = [pid for pid in waiting if _runs(pid)]
        if waiting and time.monotonic() > end:
            raise ServerFailed(f"processes {waiting} did not exit")
        time.sleep(_LOOK_AGAIN_S if waiting else 0)
