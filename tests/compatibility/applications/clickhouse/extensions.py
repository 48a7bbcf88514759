"""One embedded ClickHouse does the same work while Keeper's operations come and go."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterable

from tests.compatibility.applications.clickhouse.bucket import bucket
from tests.compatibility.applications.clickhouse.programs import Embedded
from tests.compatibility.applications.mix import Mix
from tests.compatibility.applications.stage import Recorder, Stage
from tests.harness.ensemble import APACHE, ZKD
from tests.harness.waiting import until
from tests.integration.clickhouse import keeper
from tests.runner import progress

KEY = "clickhouse.extensions"
SENT = ("multi_read", "check_not_exists", "create_if_not_exists", "remove_recursive")
"""Opcodes 22, 501, 502 and 503. This client has no use for filtered listings in this work."""
ROWS, FILES = 3000, 30
EXPECTED = {
    "inserted": [f"{ROWS}\t{sum(range(ROWS))}"],
    "changed": [f"{ROWS // 2}\t{sum(range(0, ROWS, 2)) + 5}"],
    "queued": [str(number) for number in range(FILES)],
    "serials": ["0", "1", "2", "3", "4"],
    "replicas": ["r1", "r2"],
    "left": [],
}


class Work:
    """The client behind a counting proxy, and the statements that it repeats."""

    def __init__(self, stage: Stage, mix: Mix, hosts: str, url: str) -> None:
        self._stage, self._mix, self._url = stage, mix, url
        self._clickhouse = Embedded(stage, hosts)
        self._client = stage.client()
        self.rounds = 0

    def connected(self) -> None:
        """Wait until ClickHouse has a session. It opens one only when a statement needs one."""

        def answers() -> bool:
            try:
                return bool(self._clickhouse.query("SELECT generateSerialID('probe')"))
            except AssertionError as error:
                raise OSError(error) from None

        self._clickhouse.program.until(answers, "a session", 60)

    def reconnect(self) -> None:
        self._clickhouse.query("SYSTEM RECONNECT ZOOKEEPER")

    def check(self, servers: str, *, extended: bool) -> None:
        """Do the work once. The results must always be the same, but not the requests."""
        self.connected()
        self.rounds += 1
        name, query = f"t{self.rounds}", self._clickhouse.query
        requests, operations = self._counts()
        query(
            f"CREATE TABLE map (key UInt32, value UInt32) ENGINE = KeeperMap('/{name}') "
            "PRIMARY KEY key"
        )
        before = self._counts()[0]
        query(f"INSERT INTO map SELECT number, number FROM numbers({ROWS})")
        insert = self._counts()[0] - before
        found = self._map() | self._queue(name) | self._replicated(name)
        found["serials"] = query(f"SELECT generateSerialID('{name}') FROM numbers(5)")
        parents = ("/maps", "/queues", "/tables")
        found["left"] = [parent for parent in parents if name in self._children(parent)]
        requests, operations = self._counts()[0] - requests, self._counts()[1] - operations
        sent = {op: operations[op] for op in (*SENT, "filtered_list") if operations[op]}
        progress(f"{servers}: {requests} requests, {insert} for {ROWS} rows; extensions: {sent}")
        assert found == EXPECTED, found
        assert set(sent) == set(SENT if extended else ()), sent
        assert insert < 10 if extended else insert > ROWS, insert

    def _counts(self) -> tuple[int, Counter[str]]:
        """The requests so far without pings, and the operations alone or in multis."""
        alone, parts = (
            Counter({name: one.counts["count"] for name, one in found.copy().items()})
            for found in (self._mix.operations, self._mix.parts)
        )
        return alone.total() - alone["ping"], alone + parts

    def _children(self, path: str) -> list[str]:
        self._client.retry(self._client.sync, path)
        return sorted(self._client.retry(self._client.get_children, path))

    def _map(self) -> dict[str, list[str]]:
        query, sums = self._clickhouse.query, "SELECT count(), sum(value) FROM map"
        inserted = query(sums)
        query("ALTER TABLE map DELETE WHERE key % 2 = 1")
        query("ALTER TABLE map UPDATE value = value + 1 WHERE key < 10")
        changed = query(sums)
        query("DROP TABLE map SYNC")
        return {"inserted": inserted, "changed": changed}

    def _queue(self, name: str) -> dict[str, list[str]]:
        query = self._clickhouse.query
        query("CREATE TABLE sink (n UInt32) ENGINE = Memory")
        query(
            f"CREATE TABLE queue (n UInt32) ENGINE = S3Queue('{self._url}/*.csv', 'dummy', "
            f"'dummy', 'CSV') SETTINGS mode = 'unordered', keeper_path = '/queues/{name}', "
            "polling_min_timeout_ms = 100, polling_max_timeout_ms = 500"
        )
        query("CREATE MATERIALIZED VIEW feed TO sink AS SELECT n FROM queue")
        self._clickhouse.program.until(
            lambda: len(self._children(f"/queues/{name}/processed")) == FILES, "the files", 60
        )
        queued = query("SELECT n FROM sink ORDER BY n")
        for table in ("feed", "queue", "sink"):
            query(f"DROP TABLE {table} SYNC")
        return {"queued": queued}

    def _replicated(self, name: str) -> dict[str, list[str]]:
        for table in ("r1", "r2"):
            engine = f"ReplicatedMergeTree('/tables/{name}', '{table}')"
            self._clickhouse.query(f"CREATE TABLE {table} (n UInt32) ENGINE = {engine} ORDER BY n")
        replicas = self._children(f"/tables/{name}/replicas")
        for table in ("r1", "r2"):
            self._clickhouse.query(f"DROP TABLE {table} SYNC")
        return {"replicas": replicas}


def play(stage: Stage) -> None:
    members, mix = stage.members, Mix()
    files = {f"{number}.csv": b"%d\n" % number for number in range(FILES)}

    def replace(sids: Iterable[int], kind: str, *, key: bool = False) -> None:
        """Each new server begins empty."""
        members.settings.pop(KEY, None)
        members.settings |= {KEY: "true"} if key else {}
        for sid in sids:
            complaints = list(members.complaints())
            assert not complaints, complaints
            asyncio.run(members.replace(sid, kind))
            asyncio.run(members.serving())
            asyncio.run(members.caught_up())

    def offered() -> bool:
        return all(keeper.is_offered(port) for _, port in members.addresses())

    with Recorder(mix) as recorder, bucket(files) as url:
        entrances = [recorder.forward(address) for address in members.addresses()]
        work = Work(stage, mix, ",".join(f"{host}:{port}" for host, port in entrances), url)
        work.check("without the key", extended=False)
        for title, kind in (("zkd without the key", ZKD), ("Apache ZooKeeper", APACHE)):
            replace(members.voters, ZKD, key=True)
            until(offered)
            work.reconnect()
            work.check("with the key", extended=True)
            if kind == ZKD:
                stage.kill_leader(work.connected)
                until(offered)
                work.reconnect()
                work.check("after a killed leader", extended=True)

            # The client's member and the leader stay, so only the offer's end closes its session.
            spared = {link.target for link in list(recorder.connections)}
            spared.add(members.address(asyncio.run(members.leader())))
            first = next(sid for sid in members.voters if members.address(sid) not in spared)
            replace([first], kind)
            work.check(f"one voter is {title}", extended=False)
            replace([sid for sid in members.voters if sid != first], kind)
            work.check(f"all voters are {title}", extended=False)
    assert not recorder.failures, recorder.failures
    stage.checked |= {"rows": work.rounds * ROWS, "files": work.rounds * FILES}
