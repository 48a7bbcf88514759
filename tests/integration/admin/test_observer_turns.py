"""Where observers begin, how they catch up, and those that run once for the ensemble."""

from __future__ import annotations

import json
import time
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from kazoo.exceptions import NoAuthError

from tests.harness.commands import zkd_process
from tests.harness.ensemble import Ensemble, configured, wipe
from tests.harness.plugins import PluginFolder
from tests.harness.plugins import plugins as plugins
from tests.harness.process_tree import still
from tests.harness.waiting import until
from tests.harness.words import last_zxid
from zkd.server.admin.author_collector import RESTART_S
from zkd.server.admin.observers.delivery import GATHER_S
from zkd.storage.files import LOG_NAME
from zkd.storage.txnlog.log import LogReader
from zkd.testing import server as zkd_server

SHORT_LOG = {"log.retain": 10, "flush.interval": 10}
POSITION = "/zookeeper/observers/feed"
TAKEOVER_S = 60
FEED = """
    import json, time
    from pathlib import Path
    from zkd.plugins import api

    HOME = Path({home!r})
    while (HOME / "importing").exists():
        time.sleep(0.01)

    class Feed(api.CommitObserver):
        name = "feed"
        once_per_ensemble = {once}

        def __init__(self, config):
            myid = Path(config["dataDir"], "myid")
            self.server = int(myid.read_text()) if myid.exists() else 0

        def note(self, **fields):
            with open(HOME / "calls", "a") as file:
                file.write(json.dumps({{"server": self.server, **fields}}) + "\\n")

        def on_commit(self, batch):
            if (HOME / f"fails-{{self.server}}").exists():
                raise ConnectionError("the store cannot be reached")
            changes = [
                (change.path, commit.author and [commit.author.identity, commit.author.server])
                for commit in batch
                for change in commit.changes
                if change.path
            ]
            self.note(changes=changes, last=batch[-1].zxid)

        def on_gap(self, after, upto, reason):
            self.note(changes=[], gap=reason)

    class Second(api.CommitObserver):
        name = "second"
        once_per_ensemble = {once}

        def on_commit(self, batch):
            pass

    @api.hookimpl
    def zkd_commit_observers(config):
        return [] if (HOME / "off").exists() else [Feed(config), Second()]
    """


class Store:
    """What the observer has received on all members."""

    def __init__(self, plugins: PluginFolder, home: Path, *, once: bool) -> None:
        self.home = home
        (home / "calls").touch()
        plugins.add("observer.feed", FEED.format(home=str(home), once=once))

    def calls(self) -> list[dict]:
        return [json.loads(line) for line in (self.home / "calls").read_text().split("\n")[:-1]]

    def paths(self) -> list[str]:
        return [path for call in self.calls() for path, _ in call["changes"]]

    def first_seen(self) -> list[str]:
        """The paths without repeats, which a stall of the machine causes by ending a turn."""
        return list(dict.fromkeys(self.paths()))

    def gaps(self) -> list[str]:
        return [call["gap"] for call in self.calls() if "gap" in call]

    def deliverer(self, path: str) -> int:
        """Wait for the change of a znode, and return the member that has delivered it."""
        until(lambda: path in self.paths(), TAKEOVER_S, self.calls)
        return next(call["server"] for call in self.calls() if path in dict(call["changes"]))


@pytest.fixture
def store(plugins: PluginFolder, tmp_path: Path) -> Store:
    return Store(plugins, tmp_path, once=True)


def purged_to(server) -> int:
    with closing(LogReader(server.data_dir / LOG_NAME)) as log:
        return log.meta().purged_to


def loads(server) -> int:
    return server.log.read_text().count("plugins.loaded")


def position(client) -> int:
    client.sync(POSITION)
    return int(json.loads(client.get(POSITION)[0])["zxid"], 16)


def confirmed(store: Store, client, path: str) -> int:
    """Create a znode, wait until the ensemble has the position, and return who has delivered it."""
    _, stat = client.create(path, include_data=True)
    deliverer = store.deliverer(path)
    until(lambda: position(client) >= stat.czxid, TAKEOVER_S)
    return deliverer


def is_idle(ensemble: Ensemble) -> bool:
    before = last_zxid(ensemble.servers[1].port)
    time.sleep(3 * GATHER_S)
    return last_zxid(ensemble.servers[1].port) == before


def test_a_new_observer_gets_all_writes_since_the_start(plugins: PluginFolder, tmp_path: Path):
    with zkd_server() as server:
        server.client().create("/earlier")
        server.stop()
        store = Store(plugins, tmp_path, once=False)
        (tmp_path / "importing").touch()
        server.start()
        client = server.client()
        client.create("/first")
        server.kill("admin")
        client.create("/second")
        (tmp_path / "importing").unlink()
        store.deliverer("/second")
        assert (store.paths(), store.gaps()) == (["/first", "/second"], [])


@pytest.mark.parametrize("once", [False, True])
def test_an_observer_catches_up_from_the_history(plugins: PluginFolder, tmp_path: Path, once: bool):
    store = Store(plugins, tmp_path, once=once)
    (tmp_path / "fails-0").touch()
    with zkd_server(SHORT_LOG) as server:
        client = server.client(auth_data=[("digest", "deploy:secret")])
        written: list[str] = []

        def is_overtaken() -> bool:
            written.append(client.create("/n", sequence=True))
            return purged_to(server) > 200

        until(lambda: any(is_overtaken() for _ in range(20)))
        (tmp_path / "fails-0").unlink()
        server.kill("admin")  # which ends the pause between two attempts
        store.deliverer(written[-1])
        assert (store.paths(), store.gaps()) == (written, [])
        authors = [author for call in store.calls() for _, author in call["changes"]]
        assert authors == [["digest:deploy", 0] if once else None] * len(written)


def test_one_member_delivers_each_change_with_its_author(store: Store):
    with Ensemble(3, localSessionsEnabled=True, minSessionTimeout=30000) as ensemble:
        clients = {
            sid: ensemble.client(sid, auth_data=[("digest", f"app{sid}:secret")])
            for sid in ensemble.servers
        }
        expected = [
            [clients[sid].create(f"/n{turn}-{sid}"), [f"digest:app{sid}", sid]]
            for turn in range(5)
            for sid in clients
        ]
        client = clients[1]
        confirmed(store, client, "/last")
        assert [one for call in store.calls() for one in call["changes"]][:-1] == expected
        assert len({call["server"] for call in store.calls()}) == 1
        until(
            lambda: is_idle(ensemble), why="the positions of two observers cause further positions"
        )
        for change in (
            lambda: client.set(POSITION, b""),
            lambda: client.delete(f"{POSITION}/owner"),
        ):
            with pytest.raises(NoAuthError):
                change()

        config = configured(ensemble, 1)
        history = zkd_process("history", "/", "--recursive", "-s", config).stdout
        assert ("/last" in history, POSITION in history) == (True, False)
        assert "observer feed" in zkd_process("history", POSITION, "-s", config).stdout
        before = client.exists("/n0-1").czxid
        plan = zkd_process("restore", "--live", "--plan", "--before", hex(before), "-s", config)
        assert ("/last" in plan.stdout, "observers" in plan.stdout) == (True, False)


def test_a_member_that_has_lost_its_turn_delivers_nothing(store: Store):
    with Ensemble(3) as ensemble:
        client = ensemble.client()
        first = confirmed(store, client, "/a")
        until(lambda: is_idle(ensemble))  # no earlier batch is waiting
        with still(ensemble.servers[first], "admin"):
            frozen_at = client.set("/", b"").mzxid
            assert confirmed(store, client, "/b") != first
        log = ensemble.servers[first].log
        until(lambda: "observer.turn_ends observer=feed" in log.read_text())
        assert max(call["last"] for call in store.calls() if call["server"] == first) < frozen_at
        confirmed(store, client, "/c")
        assert (store.first_seen(), store.gaps()) == (["/a", "/", "/b", "/c"], [])


def test_the_last_writes_through_a_restarting_member_keep_their_author(store: Store):
    with Ensemble(3, minSessionTimeout=30000) as ensemble:
        delivering = confirmed(store, ensemble.client(), "/a")
        sid = min(ensemble.servers.keys() - {delivering, ensemble.leader()})
        others = [server for other, server in ensemble.servers.items() if other != sid]
        with ExitStack() as frozen:
            for server in others:  # so that no member copies the author before the stop
                frozen.enter_context(still(server, "admin"))
            ensemble.client(sid, auth_data=[("digest", "app:secret")]).create("/b")
            ensemble.servers[sid].stop()
        began = time.monotonic()
        ensemble.start(sid)
        ensemble.serving(sid)
        is_back_in_time = time.monotonic() < began + RESTART_S / 2
        store.deliverer("/b")
        authors = dict(change for call in store.calls() for change in call["changes"])
        assert authors["/b"] == ["digest:app", sid] or not is_back_in_time


def test_a_member_that_cannot_reach_the_store_stands_aside(store: Store):
    with Ensemble(3) as ensemble:
        client = ensemble.client()
        first = confirmed(store, client, "/a")
        (store.home / f"fails-{first}").touch()
        assert confirmed(store, client, "/b") != first
        assert store.first_seen() == ["/a", "/b"]


def test_a_member_leaves_its_gap_to_one_that_has_the_transactions(store: Store):
    with Ensemble(3, **SHORT_LOG) as ensemble:
        client, servers = ensemble.client(1, 2), ensemble.servers
        confirmed(store, client, "/a")
        (store.home / "off").touch()
        servers[3].stop()
        for sid in (1, 2):
            until(lambda sid=sid: loads(servers[sid]) == 1)
            servers[sid].kill("admin")
        until(lambda: loads(servers[1]) == loads(servers[2]) == 2)
        until(lambda: client.retry(client.exists, f"{POSITION}/owner") is None)
        stopped_at, written = position(client), ["/a"]

        def is_purged() -> bool:
            written.extend(client.create("/n", sequence=True) for _ in range(10))
            return min(purged_to(servers[1]), purged_to(servers[2])) > stopped_at + 20

        until(is_purged)
        wipe(servers[3], 3)
        (store.home / "off").unlink()
        ensemble.start(3)

        def times_aside() -> int:
            return servers[3].log.read_text().count('turn_ends observer=feed reason="it lacks')

        until(times_aside, TAKEOVER_S)
        with still(servers[3], "admin"):  # alone, it would report the gap at its next turn
            (store.home / "fails-1").touch()
            stored_by = client.retry(client.exists, POSITION).mzxid
            servers[1].kill("admin")
            until(lambda: client.retry(client.exists, POSITION).mzxid != stored_by, TAKEOVER_S)
        until(lambda: times_aside() > 1 or store.gaps(), TAKEOVER_S)
        (store.home / "fails-1").unlink()
        assert store.gaps() == []
        assert store.deliverer(written[-1]) == 1
        assert (store.first_seen(), store.gaps()) == (written, [])


def test_a_client_that_was_first_decides_neither_the_position_nor_the_lock(store: Store):
    (store.home / "off").touch()
    with Ensemble(3) as ensemble:
        until(lambda: all(map(loads, ensemble.servers.values())))
        client = ensemble.client()
        zxid = client.create("/early", include_data=True)[1].czxid
        client.create(POSITION, json.dumps({"zxid": hex(zxid)}).encode(), makepath=True)
        client.create(f"{POSITION}/owner")
        client.create(f"{POSITION}/other")
        (store.home / "off").unlink()
        ensemble.servers[1].kill("admin")
        store.deliverer("/early")
        with pytest.raises(NoAuthError):
            client.delete(f"{POSITION}/owner")
