"""The order of the measurements: Apache ZooKeeper's ensemble, then zkd's, then zkd's slow disk.

The products do not take turns, because with such a tree one's snapshots outlast the other's round.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from tests.harness import slow_disk
from tests.harness.data_files import fill
from tests.harness.servers import folder_for
from tests.performance.bench import growth, servers, warmth
from tests.performance.bench.generator import BenchError
from tests.performance.bench.large import jvm, own
from tests.performance.bench.large import report as rows
from tests.performance.bench.large.members import BULK_SHARE, Members, running
from tests.performance.bench.large.report import Report, Row
from tests.performance.bench.targets import BASE, ZKD

SMALL_KEYS = 10_000
SECONDS = 15.0
"""The default time of the gets. The sets and the warm-ups take multiples of it."""
WARM_UPS = {BASE: (4, 6), ZKD: (1, 2)}
"""The least and the greatest multiple."""


@dataclass(frozen=True, slots=True)
class _Run:
    report: Report
    folder: Path
    keys: int
    seconds: float

    def apache(self) -> None:
        live = jvm.live_mib(self.keys + self.keys // BULK_SHARE)
        command = servers.apache_command(jvm.heap_mib(live))
        limit = [word for word in command if word.startswith("-Xmx")][-1]
        self.report.note(f"{BASE}: a live heap of {live:,} MiB, and `{limit}`.")
        jvm.fill(data := self.folder / BASE, self.keys)
        with running(self.folder, data, self.keys, command) as members:
            pid = members.in_mode("leader").pid
            (full_before, before_s), began = jvm.collections(pid), time.monotonic()
            self._loads(members, BASE)
            with self.report.attempt("the garbage collections"):
                full, paused_s = jvm.collections(pid)
                self.report.note(
                    f"{BASE}: the leader's garbage collections paused it for "
                    f"{paused_s - before_s:.1f} s of {time.monotonic() - began:.0f} s; "
                    f"{full - full_before} were full."
                )
            self._faults(members, BASE)

    def zkd(self) -> None:
        fill(data := self.folder / ZKD, growth.znodes(self.keys))
        with running(self.folder, data, self.keys, servers.zkd_command()) as members:
            self._loads(members, ZKD)
            with self.report.attempt("the commands"):
                self._commands(members)
            self._faults(members, ZKD)

    def small_tree(self) -> None:
        fill(data := self.folder / "small", growth.znodes(SMALL_KEYS))
        with running(self.folder, data, SMALL_KEYS, servers.zkd_command()) as members:
            server = members.in_mode("follower")
            own.command_s(server, "snapshot")
            self.report.add(rows.UNDO, rows.SMALL, own.undo_s(server, SMALL_KEYS))

    def slow_disk(self) -> None:
        if reason := slow_disk.missing():
            raise BenchError(reason)
        with (
            slow_disk.slow_disk(mib=2048 + self.keys // 1000) as folder,
            running(folder, self.folder / ZKD, self.keys, servers.zkd_command(), 1) as members,
        ):
            answers, disk_reads, p99_ms = own.cold_reads(members)
        self.report.add(rows.MISSES, ZKD, min(answers, disk_reads))
        self.report.add(rows.CACHED, ZKD, p99_ms)
        self.report.note(f"Slow disk: {answers:,.0f} gets and {disk_reads:,.0f} reads a second.")

    def _row(self, members: Members, row: Row, side: str, measure: Callable[[], float]) -> None:
        with self.report.attempt(f"{row.title}: {side}"):
            if row is not rows.RESTART:  # it starts the leader that the row before it has killed
                members.settle()
                members.cache_trees()
            self.report.add(row, side, measure())

    def _loads(self, members: Members, side: str) -> None:
        with self.report.attempt(f"the warm-up of {side}"):
            members.cache_trees()
            rule = warmth.Rule(2, *(self.seconds * times for times in WARM_UPS[side]))
            self.report.note(f"{side}: a warm-up of {members.warm_up(rule, self.seconds / 10)}.")
        self._row(members, rows.GET, side, lambda: members.rate("get", self.seconds))
        self._row(members, rows.SET, side, lambda: members.rate("set", 2 * self.seconds))
        self._row(members, rows.BULK, side, members.bulk_rate)
        if members.peak_mib:
            self.report.add(rows.MEMORY, side, members.peak_mib)

    def _commands(self, members: Members) -> None:
        server = members.in_mode("follower")
        self._row(members, rows.SNAPSHOT, rows.COPY, lambda: own.copy_s(server))
        self._row(members, rows.DU, rows.CHECK, lambda: own.command_s(server, "check"))
        self._row(members, rows.DU, ZKD, lambda: own.command_s(server, "du", "/"))
        self._row(members, rows.SNAPSHOT, ZKD, lambda: own.command_s(server, "snapshot"))
        self._row(members, rows.UNDO, ZKD, lambda: own.undo_s(server, self.keys))

    def _faults(self, members: Members, side: str) -> None:
        self._row(members, rows.STALL, side, members.stall_s)
        self._row(members, rows.RESTART, side, members.restart_s)
        self._row(members, rows.JOIN, side, members.join_s)


def measure(keys: int, seconds: float, file: Path, machine: str) -> Report:
    """Measure all rows, and keep their report in `file`."""
    method = f"{keys:,} znodes, gets for {seconds:g} s, sets for {2 * seconds:g} s."
    report, began = Report(file, f"{machine} {method}"), time.monotonic()
    with folder_for("large") as folder:
        run = _Run(report, folder, keys, seconds)
        for part in (run.apache, run.zkd, run.small_tree, run.slow_disk):
            with report.attempt(part.__name__):
                part()
    report.note(f"The run took {(time.monotonic() - began) / 60:.1f} minutes.")
    return report
