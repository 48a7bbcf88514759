"""A commit observer that runs once for the ensemble keeps a table of PostgreSQL equal to the tree.

The observer passes its statements to psql. Each batch is one transaction, which skips the changes
up to the stored zxid. A file has the member, the times and the zxids of every call.
"""

from __future__ import annotations

import itertools
import json
import os
import random
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import psutil
import pytest
from kazoo.exceptions import KazooException

from tests.compatibility.applications.patroni.cluster import postgresql
from tests.compatibility.applications.patroni.host import account
from tests.harness.commands import zkd_process
from tests.harness.ensemble import Ensemble, wired
from tests.harness.plugins import PluginFolder
from tests.harness.plugins import plugins as plugins
from tests.harness.servers import free_port
from tests.harness.waiting import until
from zkd.storage.files import LOG_NAME
from zkd.storage.txnlog.log import LogReader

pytestmark = pytest.mark.suite("applications")

RATE = 200
ZNODES = 300
WITHIN_S = 120
OWNER = "/zookeeper/observers/mirror/owner"
SCHEMA = """
    CREATE TABLE znode (path text PRIMARY KEY, data text);
    CREATE TABLE change (zxid bigint PRIMARY KEY, author text);
    CREATE TABLE fence (zxid bigint);
    INSERT INTO fence VALUES (0);
"""
MIRROR = """
    import json, subprocess, time
    from pathlib import Path
    from zkd.plugins import api

    HOME = Path({home!r})
    UNSEEN = "(SELECT zxid FROM fence) < {{}}"

    class Mirror(api.CommitObserver):
        name = "mirror"
        once_per_ensemble = True

        def __init__(self, config):
            self.server = int(Path(config["dataDir"], "myid").read_text())

        def on_commit(self, batch):
            began, sql, zxids = time.monotonic(), ["SELECT FROM fence FOR UPDATE"], []
            for commit in batch:
                new = UNSEEN.format(commit.zxid)
                for change in commit.changes:
                    if not (change.path or "").startswith("/app/"):
                        continue
                    zxids.append(commit.zxid)
                    author = commit.author.identity if commit.author else ""
                    row = f"{{commit.zxid}}, '{{author}}'"
                    sql.append(f"INSERT INTO change SELECT {{row}} WHERE {{new}}")
                    sql.append(f"DELETE FROM znode WHERE path = '{{change.path}}' AND {{new}}")
                    if change.kind != "delete":
                        row = f"'{{change.path}}', '{{change.data.decode()}}'"
                        sql.append(f"INSERT INTO znode SELECT {{row}} WHERE {{new}}")
            sql.append(f"UPDATE fence SET zxid = greatest(zxid, {{batch[-1].zxid}})")
            subprocess.run({psql!r}, input=";".join(sql).encode(), capture_output=True, check=True)
            self.note(began=began, ended=time.monotonic(), zxids=zxids)

        def on_gap(self, after, upto, reason):
            self.note(gap=reason)

        def note(self, **fields):
            with open(HOME / "calls", "a") as file:
                file.write(json.dumps({{"server": self.server, **fields}}) + "\\n")

    @api.hookimpl
    def zkd_commit_observers(config):
        return [] if (HOME / "off").exists() else [Mirror(config)]
    """


class Database:
    """A PostgreSQL server on loopback, and the calls of the observer that feeds it."""

    def __init__(self, home: Path, data: Path) -> None:
        self.home, self._data, self._port = home, data, free_port()
        user, group = account()
        os.chown(data, user, group)
        self._as_owner = {"user": user, "group": group, "cwd": data}
        self.psql = [str(postgresql() / "psql"), "-XAt1", "-v", "ON_ERROR_STOP=1", "-f", "-"]
        self.psql += ["-h", "127.0.0.1", "-p", str(self._port), "-U", "postgres"]
        initdb = [postgresql() / "initdb", "--no-sync", "-A", "trust", "-U", "postgres", data]
        subprocess.run(initdb, check=True, capture_output=True, **self._as_owner)
        (home / "calls").touch()

    def start(self) -> None:
        command = [postgresql() / "postgres", "-D", self._data, "-h", "127.0.0.1", "-k", ""]
        command += ["-p", str(self._port)]
        self._server = subprocess.Popen(command, stderr=subprocess.DEVNULL, **self._as_owner)
        until(lambda: not self._run("SELECT").returncode, WITHIN_S)

    def crash(self) -> None:
        self._server.send_signal(signal.SIGQUIT)
        self._server.wait()

    def _run(self, sql: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(self.psql, input=sql, text=True, capture_output=True, check=False)

    def rows(self, sql: str) -> list[list[str]]:
        done = self._run(sql)
        assert not done.returncode, done.stderr
        return [line.split("|") for line in done.stdout.splitlines()]

    def calls(self) -> list[dict]:
        return [json.loads(line) for line in (self.home / "calls").read_text().split("\n")[:-1]]

    def await_deliveries(self, count: int = 4) -> None:
        wanted = len(self.calls()) + count
        until(lambda: len(self.calls()) >= wanted, WITHIN_S)

    def assert_equals(self, client, acknowledged: set[int]) -> None:
        """The table has the tree, and a row for each write. The observer had no gap."""
        client.retry(client.sync, "/app")
        paths = [f"/app/{name}" for name in client.get_children("/app")]
        tree = {path: client.get(path)[0].decode() for path in paths}
        until(lambda: dict(self.rows("SELECT path, data FROM znode")) == tree, WITHIN_S)
        assert acknowledged <= {int(zxid) for (zxid,) in self.rows("SELECT zxid FROM change")}
        assert [call for call in self.calls() if "gap" in call] == []


@pytest.fixture
def database(plugins: PluginFolder, tmp_path: Path) -> Iterator[Database]:
    data = Path(tempfile.mkdtemp(prefix="zkd-postgresql-"))  # its user cannot enter tmp_path
    try:
        database = Database(tmp_path, data)
        database.start()
        try:
            database.rows(SCHEMA)
            plugins.add("observer.mirror", MIRROR.format(home=str(tmp_path), psql=database.psql))
            yield database
        finally:
            database.crash()
    finally:
        shutil.rmtree(data)


@contextmanager
def writing(ensemble: Ensemble) -> Iterator[set[int]]:
    """Create, change and delete znodes at RATE, through all members. Yields the zxids of the
    acknowledged changes of data."""
    login = [("digest", "app:secret")]
    clients = [ensemble.client(sid, auth_data=login, timeout_s=30) for sid in ensemble.servers]
    clients[0].ensure_path("/app")
    acknowledged, is_done, chance = set(), threading.Event(), random.Random(1)

    def note(result) -> None:
        with suppress(KazooException):
            acknowledged.add(result.get().mzxid)

    def write() -> None:
        began = time.monotonic()
        for number in itertools.count():
            if is_done.wait(began + number / RATE - time.monotonic()):
                return
            if not (connected := [client for client in clients if client.connected]):
                continue
            client, kind = chance.choice(connected), chance.random()
            path, data = f"/app/n{chance.randrange(ZNODES)}", b"%d" % number
            if kind < 0.15:
                client.create_async(path, data)
            elif kind < 0.17:
                client.delete_async(path)
            else:
                client.set_async(path, data).rawlink(note)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield acknowledged
    finally:
        is_done.set()
        thread.join()
        for client in clients:
            client.stop()


def deliverer(database: Database) -> int:
    database.await_deliveries(1)
    return database.calls()[-1]["server"]


def overlaps(calls: list[dict]) -> int:
    ordered = sorted(calls, key=lambda call: call["began"])
    return sum(later["began"] < earlier["ended"] for earlier, later in itertools.pairwise(ordered))


def test_the_table_equals_the_tree_after_faults(database: Database):
    """Ten leaders are killed, and at least every second one delivers. The member that delivers is
    cut off from the others. PostgreSQL crashes, and stays down for 20 s."""
    with wired(far=(1, 2, 3)) as (ensemble, proxies):
        with writing(ensemble) as acknowledged:
            for number in range(10):
                delivering = deliverer(database)
                if number % 2:
                    data = ensemble.servers[delivering].data_dir
                    zkd_process("leader", "move", delivering, "--data", data)
                database.await_deliveries()
                leader = ensemble.leader()
                ensemble.kill(leader)
                database.await_deliveries()
                ensemble.start(leader)
                ensemble.all_serve()

            while (delivering := deliverer(database)) != 3:  # proxy 3 carries all links of server 3
                ensemble.servers[delivering].kill("admin")
            proxies[3].cut()
            until(lambda: deliverer(database) != 3, WITHIN_S)
            database.await_deliveries()
            proxies[3].heal()
            ensemble.all_serve()

            database.crash()
            time.sleep(20)
            database.start()
            database.await_deliveries(10)
        database.assert_equals(ensemble.client(), acknowledged)

    calls = database.calls()
    delivered = [zxid for call in calls for zxid in call["zxids"]]
    repeats = len(delivered) - len(set(delivered))
    authors = dict(database.rows("SELECT author, count(*) FROM change GROUP BY author"))
    print(f"{len(delivered)} deliveries, {repeats} repeats, {overlaps(calls)} overlaps, {authors}")
    assert repeats < 0.05 * len(delivered)
    assert overlaps(calls) <= 1, "only the call that is in progress at the partition can overlap"
    assert authors.keys() <= {"digest:app", ""}
    assert int(authors.get("", 0)) < 0.05 * len(delivered), "only a killed member's last clients"


def switch(database: Database, ensemble: Ensemble, client, *, on: bool) -> None:
    """Restart the admin processes with or without the observer."""
    off = database.home / "off"
    off.unlink() if on else off.touch()
    for server in ensemble.servers.values():
        server.kill("admin")
    until(lambda: bool(client.exists(OWNER)) == on, WITHIN_S)


def test_it_catches_up_from_the_history(database: Database):
    with Ensemble(3, **{"log.retain": 200, "flush.interval": 100}) as ensemble:
        client = ensemble.client()

        def purged_to(server) -> int:
            with closing(LogReader(server.data_dir / LOG_NAME)) as log:
                return log.meta().purged_to

        with writing(ensemble) as acknowledged:
            database.await_deliveries()
            switch(database, ensemble, client, on=False)
            [[stopped_at]] = database.rows("SELECT zxid FROM fence")
            lacking = int(stopped_at) + 10 * RATE
            until(lambda: min(map(purged_to, ensemble.servers.values())) > lacking, WITHIN_S)
            switch(database, ensemble, client, on=True)
            database.await_deliveries(10)
        database.assert_equals(client, acknowledged)
    assert database.rows("SELECT DISTINCT author FROM change") == [["digest:app"]]


def test_the_other_members_do_little_more_work(database: Database):
    """The CPU time of all processes of the two members that do not deliver, in alternating periods
    with and without the observer, under the same rate of writes."""
    with Ensemble(3, tickTime=2000) as ensemble, writing(ensemble) as acknowledged:
        client = ensemble.client()

        def cpu_s() -> dict[int, float]:
            return {
                sid: sum(sum(psutil.Process(pid).cpu_times()[:2]) for pid in server.pids().values())
                for sid, server in ensemble.servers.items()
            }

        def cost() -> dict[int, float]:
            time.sleep(3)  # the admin processes have just started
            before, writes = cpu_s(), len(acknowledged)
            time.sleep(10)
            after, writes = cpu_s(), len(acknowledged) - writes
            return {sid: (after[sid] - before[sid]) / writes for sid in after}

        with_it = without = 0.0
        until(lambda: len(acknowledged) > 10 * RATE, WITHIN_S)  # most znodes exist by then
        for _ in range(4):
            switch(database, ensemble, client, on=False)
            plain = cost()
            switch(database, ensemble, client, on=True)
            observed, others = cost(), ensemble.servers.keys() - {deliverer(database)}
            with_it += sum(observed[sid] for sid in others)
            without += sum(plain[sid] for sid in others)
    print(f"ratio {with_it / without:.3f}")
    assert with_it <= 1.1 * without
