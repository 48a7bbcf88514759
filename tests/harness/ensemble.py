"""An ensemble of real zkd servers on loopback, for tests: who leads, who serves, who is killed.

`Ensemble(voters, observers)` gives each server its own folder and ports; `servers[sid]` is a
`zkd.testing` server. Each can be stopped, killed and started again with its data.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionClosedError, KazooException, NodeExistsError

from tests.harness.servers import free_port
from tests.harness.slow_line import Line
from tests.harness.trees import CONFIG, Tree, read_tree
from tests.harness.waiting import WITHIN_S, until
from tests.harness.words import mode
from zkd.testing.throwaway import Server

RETRY = {"max_tries": -1, "delay": 0.05, "backoff": 1}
"""Clients that have lost their server look for one so often: no test waits for them."""


def lines(sids: Sequence[int], observers: Sequence[int] = ()) -> dict[int, str]:
    """server.N lines on free ports of loopback."""
    return {
        sid: f"127.0.0.1:{free_port()}:{free_port()}:"
        + ("observer" if sid in observers else "participant")
        for sid in [*sids, *observers]
    }


def member(sid: int, lines: Mapping[int, str], settings: Mapping[str, object]) -> Server:
    """One server of the ensemble that `lines` describe; not started."""
    server = Server(
        {
            "tickTime": 200,
            "initLimit": 100,
            "syncLimit": 25,
            "maxSessionTimeout": 30000,
            **{f"server.{other}": line for other, line in lines.items()},
            **settings,
        }
    )
    server.data_dir.mkdir(parents=True, exist_ok=True)
    (server.data_dir / "myid").write_text(f"{sid}\n")
    return server


class Ensemble:
    """A context manager; with `ready` all servers serve when it is entered."""

    def __init__(
        self, voters: int = 3, observers: int = 0, *, ready: bool = True, **settings: object
    ) -> None:
        self._ready = ready
        sids = range(1, voters + 1)
        self.lines = lines(sids, range(voters + 1, voters + observers + 1))
        self.servers = {sid: member(sid, self.lines, settings) for sid in self.lines}
        self.clients: list[KazooClient] = []

    def __enter__(self) -> Self:
        try:
            self.start()
            if self._ready:
                self.all_serve()
        except BaseException as error:
            self.__exit__(type(error), error, None)
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        for client in self.clients:
            client.stop()
            client.close()
        for sid, server in self.servers.items():
            if error is not None and server.log.exists():
                print(f"--- server {sid}\n{server.log.read_text(errors='replace')[-6000:]}")
            server.close()

    def start(self, *sids: int) -> None:
        """Start servers (all, if none is named) at the same time."""
        with contextlib.ExitStack() as beginning:
            for sid in sids or self.servers:
                beginning.enter_context(self.servers[sid].beginning())

    # -- what they do --------------------------------------------------------------------------

    def modes(self) -> dict[int, str]:
        """What each running server does."""
        found = {}
        for sid, server in self.servers.items():
            if server.running:
                with contextlib.suppress(OSError):
                    found[sid] = mode(server.port)
        return found

    def leader(self) -> int:
        """Who leads; waits for it."""

        def look() -> list[int]:
            return [sid for sid, what in self.modes().items() if what == "leader"]

        found: list[int] = until(look)
        return found[0]

    def all_serve(self) -> None:
        """Wait until every running server serves, and one of them leads. Followers of a leader that
        has just ended do not count."""

        def serve() -> bool:
            modes = {mode(server.port) for server in self.servers.values() if server.running}
            return modes - {"follower", "observer"} == {"leader"}

        until(serve, why=self.modes)

    def kill(self, sid: int) -> None:
        """SIGKILL of the whole server."""
        self.servers[sid].kill("supervisor")

    def alike(self, written: set[str]) -> Tree:
        """All members serve one tree, and in it what a `Writer` has written; that tree."""
        self.all_serve()
        trees = [seen(server.port) for server in self.servers.values()]
        assert written <= set(trees[0]["/w"].children)
        assert all(tree == trees[0] for tree in trees)
        return trees[0]

    def client(self, *sids: int, timeout_s: float = 10.0, **options: Any) -> KazooClient:
        """A started client of these servers, or of all; stopped at the end."""
        hosts = ",".join(self.servers[sid].hosts for sid in sids or self.servers)
        client = KazooClient(hosts, timeout=timeout_s, connection_retry=RETRY, **options)
        self.clients.append(client)
        client.start(timeout=WITHIN_S)
        return client


def wipe(server: Server, sid: int) -> None:
    """Empty a stopped server's directory, but for `myid`."""
    shutil.rmtree(server.data_dir)
    server.data_dir.mkdir()
    (server.data_dir / "myid").write_text(f"{sid}\n")


def copy_data(source: Path, target: Path) -> None:
    """Replace a stopped server's directory by a copy of another one; `myid` stays."""
    kept = (target / "myid").read_text() if (target / "myid").exists() else None
    shutil.rmtree(target, ignore_errors=True)
    shutil.copytree(source, target, ignore=shutil.ignore_patterns("run"))
    if kept is not None:
        (target / "myid").write_text(kept)


def go_back(ensemble: Ensemble, sids: Sequence[int], write: Callable[[], object]) -> None:
    """These servers get their directories from before `write`, and elect a leader. Then the other
    servers start."""
    servers = ensemble.servers
    with tempfile.TemporaryDirectory() as copies:
        for sid in sids:
            servers[sid].stop()
            copy_data(servers[sid].data_dir, Path(copies, str(sid)))
        ensemble.start(*sids)
        ensemble.all_serve()
        write()
        for server in servers.values():
            server.stop()
        for sid in sids:
            copy_data(Path(copies, str(sid)), servers[sid].data_dir)
    ensemble.start(*sids)
    ensemble.all_serve()
    ensemble.start(*(sid for sid in servers if sid not in sids))
    ensemble.all_serve()


WRITER_PAUSE_S = float(os.environ.get("ZKD_WRITER_PAUSE_S", "0.02"))
"""`make ensembles` and `make repetitions` write without a pause."""


class Writer:
    """Creates /w/00000001 and so on (behind what there is); `done` were acknowledged. It pauses for
    `pause_s` between two writes, except during `more`."""

    def __init__(self, client: KazooClient, pause_s: float = WRITER_PAUSE_S) -> None:
        self.client = client
        self._pause_s = pause_s
        self._wanted = 0
        self.done: list[str] = []
        self.longest_s = 0.0
        self.stopped = False
        self._thread = threading.Thread(target=self._run, daemon=True)
        client.ensure_path("/w")
        self._first = max(map(int, client.get_children("/w")), default=0)
        self._thread.start()

    def _run(self) -> None:
        number = self._first
        while not self.stopped:
            number += 1
            began = time.monotonic()
            while not self.stopped:
                try:
                    self.client.create(f"/w/{number:08}", b"x" * 100)
                    break
                except NodeExistsError:
                    break
                except ConnectionClosedError:  # the test has ended without `stop`
                    return
                except KazooException:
                    time.sleep(0.005)
            else:
                return
            self.longest_s = max(self.longest_s, time.monotonic() - began)
            self.done.append(f"{number:08}")
            if len(self.done) >= self._wanted:
                time.sleep(self._pause_s)

    def more(self, count: int = 20) -> None:
        """Wait for further writes to be acknowledged."""
        self._wanted = wanted = len(self.done) + count
        until(lambda: len(self.done) >= wanted)

    def stop(self) -> set[str]:
        self.stopped = True
        self._thread.join(30)
        return set(self.done)


def seen(port: int) -> Tree:
    """Every node as the server on this port has it, after a sync."""
    tree = read_tree(("127.0.0.1", port))
    del tree[CONFIG]
    return tree


@contextlib.contextmanager
def wired(
    observers: int = 0, far: tuple[int, ...] = (), **settings: object
) -> Iterator[tuple[Ensemble, dict[int, Line]]]:
    """Three voters, of which 3 leads. The members in `far` reach voter N through `lines[N]`; but
    server 3, if it is among them, reaches the other voters through its own line."""
    ensemble = Ensemble(0)
    sids = range(1, 4 + observers)
    ports = {sid: (free_port(), free_port()) for sid in sids}
    with contextlib.ExitStack() as stack:
        lines = {sid: stack.enter_context(Line()) for sid in (1, 2, 3)}
        for sid, line in lines.items():
            master = settings.get("observerMasterPort")
            for port in (*ports[sid], *([master] if isinstance(master, int) else [])):
                line.carry((f"127.0.1.{sid}", port), (f"127.0.0.{sid}", port))
                lines[3].carry((f"127.0.2.{sid}", port), (f"127.0.0.{sid}", port))
        for sid in sids:
            net = 0 if sid not in far else 2 if sid == 3 else 1
            seen = {
                other: f"127.0.{net if other != sid and other < 4 else 0}.{other}"
                + ":{}:{}:".format(*ports[other])
                + ("participant" if other < 4 else "observer")
                for other in sids
            }
            ensemble.servers[sid] = member(sid, seen, settings)
        stack.push(ensemble)
        ensemble.start(2, 3)
        assert ensemble.leader() == 3
        ensemble.start(1, *sids[3:])
        ensemble.all_serve()
        yield ensemble, lines
