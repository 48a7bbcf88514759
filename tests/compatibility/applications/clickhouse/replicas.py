"""Replicated inserts on two of Debian's servers."""

from __future__ import annotations

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

from tests.compatibility.applications.clickhouse.programs import Replica
from tests.compatibility.applications.stage import Stage
from tests.runner import progress

PAUSE_S = 0.05
"""Between the inserts on one replica. Each makes a part, and the merges must keep up."""


class Inserts:
    """Inserts single rows on one replica. A row whose insert has failed is not sent again."""

    def __init__(self, replica: Replica) -> None:
        self.replica = replica
        self.acknowledged: list[str] = []
        self.failed = 0

    def run(self, ended: threading.Event) -> None:
        for number in itertools.count():
            if ended.wait(PAUSE_S):
                return
            row = f"{self.replica.name}-{number}"
            try:
                self.replica.query(f"INSERT INTO events VALUES ('{row}')")
            except OSError:
                self.failed += 1
            else:
                self.acknowledged.append(row)

    def more(self) -> None:
        """Wait until further rows have been acknowledged."""
        goal = len(self.acknowledged) + 20
        self.replica.program.until(lambda: len(self.acknowledged) >= goal, "new rows")


def play(stage: Stage) -> None:
    replicas = [Replica(stage, name) for name in ("first", "second")]
    for replica in replicas:
        engine = f"ReplicatedMergeTree('/events', '{replica.name}')"
        replica.query(f"CREATE TABLE events (id String) ENGINE = {engine} ORDER BY id")
    loads, ended = [Inserts(replica) for replica in replicas], threading.Event()

    def inserted() -> None:
        for load in loads:
            load.more()

    def leading() -> Inserts | None:
        """The load on the replica that assigns the merges."""
        question = "SELECT is_leader FROM system.replicas"
        return next((load for load in loads if load.replica.query(question) == ["1"]), None)

    with ThreadPoolExecutor(len(loads)) as threads:
        running = [threads.submit(load.run, ended) for load in loads]
        try:
            inserted()
            stage.kill_leader(inserted)
            progress(f"{sum(load.failed for load in loads)} inserts failed in the leader's absence")
            stage.restart_members(inserted)
            killed = replicas[0].program.until(leading, "a replica leads")
            killed.replica.program.kill()
            next(load for load in loads if load is not killed).more()
            killed.replica.program.start()
            inserted()
        finally:
            ended.set()
    for one in running:
        one.result()

    acknowledged = {row for load in loads for row in load.acknowledged}

    def are_complete() -> bool:
        first, second = (one.query("SELECT id FROM events ORDER BY id") for one in replicas)
        assert len(first) == len(set(first)), "a row is there twice"
        return first == second and acknowledged <= set(first)

    replicas[0].program.until(are_complete, "the replicas are equal and have every row")
    stage.checked["rows"] = len(acknowledged)
