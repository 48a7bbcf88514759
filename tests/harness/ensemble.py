"""An ensemble of real servers on loopback, and what tests do to its members.

`Ensemble(3)` has three test servers of `zkd.testing`. In `Ensemble("AAZ")`, each letter is a server
with a zoo.cfg: Apache ZooKeeper or zkd. All kinds have the interface of `zkd.testing.Server`.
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
from typing import Any, Self

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionClosedError, KazooException, NodeExistsError

from tests.harness import servers
from tests.harness.apache import Apache
from tests.harness.proxy import Proxy
from tests.harness.servers import free_port, write_config
from tests.harness.trees import CONFIG, Tree, read_tree
from tests.harness.waiting import WITHIN_S, until
from tests.harness.words import mode, role
from zkd.testing.throwaway import Server

APACHE, ZKD = "A", "Z"
SETTINGS = {"tickTime": 200, "initLimit": 100, "syncLimit": 25, "maxSessionTimeout": 30000}
FOUNDING = {"ensemble.join": "false"}
"""For a new ensemble that a quorum starts, so that the highest ID among that quorum leads."""
RETRY = {"max_tries": -1, "delay": 0.05, "backoff": 1}
"""Clients that have lost their server look for one so often: no test waits for them."""


def lines(sids: Sequence[int], observers: Sequence[int] = ()) -> dict[int, str]:
    """server.N lines on free ports of loopback."""
    return {
        sid: f"127.0.0.1:{free_port()}:{free_port()}:"
        + ("observer" if sid in observers else "participant")
        for sid in [*sids, *observers]
    }


def member(
    sid: int, lines: Mapping[int, str], settings: Mapping[str, object], kind: str = ""
) -> Server:
    """One server of the ensemble that `lines` describe, not started. `kind` is APACHE or ZKD for a
    server with a zoo.cfg."""
    own = SETTINGS | {f"server.{other}": line for other, line in lines.items()}
    if kind:
        own |= {"extendedTypesEnabled": True} | ({"frontends": 1} if kind == ZKD else {})
    server = {"": Server, ZKD: servers.Server, APACHE: Apache}[kind](own | dict(settings))
    server.data_dir.mkdir(parents=True, exist_ok=True)
    (server.data_dir / "myid").write_text(f"{sid}\n")
    return server


class Ensemble:
    """A context manager. `voters` is a number, or a letter for each voter; the IDs begin at 1.

    On entry, the members start, unless `started` is false. With `ready`, the entry also waits until
    all serve.
    """

    def __init__(
        self,
        voters: int | str = 3,
        observers: int = 0,
        *,
        started: bool = True,
        ready: bool = True,
        **settings: object,
    ) -> None:
        self._started, self._ready = started, ready
        self.settings = settings
        kinds = [""] * voters if isinstance(voters, int) else list(voters)
        first_observer = len(kinds) + 1
        self.lines = lines(
            range(1, first_observer), range(first_observer, first_observer + observers)
        )
        self.servers = {
            sid: member(sid, self.lines, settings, kind)
            for sid, kind in enumerate(kinds + [""] * observers, 1)
        }
        self.clients: list[KazooClient] = []

    def __enter__(self) -> Self:
        try:
            if self._started:
                self.start()
                if self._ready:
                    self.all_serve()
        except BaseException as error:
            self.__exit__(type(error))
            raise
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        for client in self.clients:
            client.stop()
            client.close()
        for sid, server in self.servers.items():
            if kind is not None and server.log.exists():
                print(f"--- server {sid}\n{server.log.read_text(errors='replace')[-6000:]}")
            server.close()

    def put(self, sid: int, kind: str = "", **settings: object) -> Server:
        """Put a new server without data in the place of a member, or add one; do not start it."""
        if sid in self.servers:
            self.servers[sid].close()
        self.servers[sid] = member(sid, self.lines, self.settings | settings, kind)
        return self.servers[sid]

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

    def serving(self, *sids: int) -> None:
        """Wait until these members serve."""
        for sid in sids:
            server = self.servers[sid]
            until(lambda server=server: mode(server.port), servers.READY_WITHIN_S, self.modes)

    def role(self, sid: int) -> str:
        """The mode of a member that must serve."""
        return role(self.servers[sid].port)

    def kill(self, *sids: int) -> None:
        """SIGKILL these members."""
        for sid in sids:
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
    shutil.rmtree(target, ignore_errors=True)  # a mount point stays
    shutil.copytree(source, target, ignore=shutil.ignore_patterns("run"), dirs_exist_ok=True)
    if kept is not None:
        (target / "myid").write_text(kept)


def go_back(ensemble: Ensemble, sids: Sequence[int], write: Callable[[], object]) -> None:
    """These servers get their directories from before `write`, and elect a leader. Then the other
    servers start."""
    members = ensemble.servers
    with tempfile.TemporaryDirectory() as copies:
        for sid in sids:
            members[sid].stop()
            copy_data(members[sid].data_dir, Path(copies, str(sid)))
        ensemble.start(*sids)
        ensemble.all_serve()
        write()
        for server in members.values():
            server.stop()
        for sid in sids:
            copy_data(Path(copies, str(sid)), members[sid].data_dir)
    ensemble.start(*sids)
    ensemble.all_serve()
    ensemble.start(*(sid for sid in members if sid not in sids))
    ensemble.all_serve()


WRITER_PAUSE_S = float(os.environ.get("ZKD_WRITER_PAUSE_S", "0.02"))
"""The suite `ensembles` writes without a pause."""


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
) -> Iterator[tuple[Ensemble, dict[int, Proxy]]]:
    """Three voters behind proxies, of which 3 leads. The members in `far` reach voter N through
    proxy N; but server 3, if it is among them, reaches the other voters through its own proxy."""
    ensemble = Ensemble(0)
    sids = range(1, 4 + observers)
    ports = {sid: (free_port(), free_port()) for sid in sids}
    with contextlib.ExitStack() as stack:
        proxies = {sid: stack.enter_context(Proxy(patience_s=0.5)) for sid in (1, 2, 3)}
        for sid, proxy in proxies.items():
            master = settings.get("observerMasterPort")
            for port in (*ports[sid], *([master] if isinstance(master, int) else [])):
                proxy.forward((f"127.0.0.{sid}", port), (f"127.0.1.{sid}", port))
                proxies[3].forward((f"127.0.0.{sid}", port), (f"127.0.2.{sid}", port))
        if 3 in far:  # server 3 calls a lower ID back, at the address that the caller announces
            proxies[3].translations = {b"127.0.0.%d:" % n: b"127.0.2.%d:" % n for n in (1, 2)}
        for sid in sids:
            net = 0 if sid not in far else 2 if sid == 3 else 1
            seen = {
                other: f"127.0.{net if other != sid and other < 4 else 0}.{other}"
                + ":{}:{}:".format(*ports[other])
                + ("participant" if other < 4 else "observer")
                for other in sids
            }
            ensemble.servers[sid] = member(sid, seen, FOUNDING | settings)
        stack.push(ensemble)
        ensemble.start(2, 3)
        assert ensemble.leader() == 3
        ensemble.start(1, *sids[3:])
        ensemble.all_serve()
        yield ensemble, proxies


def configured(ensemble: Ensemble, sid: int) -> Path:
    """A file of the settings of one member."""
    server = ensemble.servers[sid]
    settings = {
        "dataDir": server.data_dir,
        "runtime.dir": server.folder / "run",
        "clientPort": server.port,
        "initLimit": 100,
        "syncLimit": 25,
        **{f"server.{other}": line for other, line in ensemble.lines.items()},
    }
    file = server.folder / "zoo.cfg"
    return write_config(file, settings)
