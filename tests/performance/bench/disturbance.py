"""How long a set takes while the server does something else: `make bench ARGS=--disturbance`.

A paced load of sets runs from a process of its own: so many a second are due, whatever the answers
do, and each counts from when it was due. It runs alone and while

- the tree is flushed: many changes are made first, then the flush is let go by a reload;
- `zkd snapshot` copies the whole tree;
- another client lists a directory with a million children;
- one of two front-ends is stopped (SIGSTOP): then the sets of the clients on the other one count,
  beside what the same clients had in the seconds before.

Only what was due within the disturbance counts. As a program, this module is the load itself.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import struct
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.harness import process_tree, wire
from tests.harness.servers import ROOT
from tests.harness.trees import zxid_on_disk
from tests.integration import directories
from tests.performance.bench import servers
from tests.performance.bench.generator import BenchError
from tests.runner import markdown, progress

RATE = 1000
CONNS = 16
KEYS = 20_000
"""Znodes that the load writes to, and that are changed before a flush."""
TREE = 200_000
"""Znodes beside those: what a snapshot copies."""
CHILDREN = 1_000_000
REPEATS = 3
ALONE_S = 5.0
STOPPED_S = 10.0
WARM_UP_S = 1.0
CATCH_UP_S = 2.0
"""After many changes at once: so long the load may catch up before the flush is let go."""
WITHIN_S = 60.0
OFF, ON = "1h", "10ms"
GET_CHILDREN = 8
DATA = b"x" * 100
KINDS = {
    "alone": "alone",
    "flush": "while the tree is flushed",
    "snapshot": "while a snapshot is taken",
    "listing": "while another client lists {children:,} children",
    "stopped": "on one front-end, the other being stopped for 10 s",
}
BEFORE = "the same clients, before that"
BEFORE_S = 0.1
"""What was due just before the stop may have been answered after it."""


@dataclass(frozen=True, slots=True)
class Sample:
    """One set: when it was due (CLOCK_MONOTONIC), how long its answer took from then, by whom."""

    due: float
    took_s: float
    conn: int


# -- the load ------------------------------------------------------------------------------------


async def _frame(reader: asyncio.StreamReader) -> bytes:
    return await reader.readexactly(int.from_bytes(await reader.readexactly(4), "big"))


async def _client(
    port: int, number: int, conns: int, rate: float, end: asyncio.Future[float], out: list[Sample]
) -> bool:
    """All sets that are due before `end`; False if the connection has ended before."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(wire.frame(wire.connect_request()))
    await _frame(reader)
    step = conns / rate
    due = time.monotonic() + step * number / conns
    xid = 0
    while not end.done() or due < end.result():
        wait_s = due - time.monotonic()
        if wait_s > 0:
            await asyncio.sleep(wait_s)
        xid += 1
        key = (xid * conns + number) % KEYS
        change = wire.set_data(f"/load/{key:05d}", DATA, -1)
        writer.write(wire.frame(wire.request(xid, wire.SET_DATA, change)))
        try:
            reply = wire.reply(await _frame(reader))
        except ConnectionResetError, asyncio.IncompleteReadError:
            return False
        if (reply.xid, reply.err) != (xid, 0):
            raise BenchError(f"set {xid} was answered with xid {reply.xid}, error {reply.err}")
        out.append(Sample(due, time.monotonic() - due, number))
        due += step
    writer.close()
    return True


async def _load(port: int, conns: int, rate: float) -> tuple[list[Sample], int]:
    """Until standard input ends. How many clients have lost their connection, too."""
    loop = asyncio.get_running_loop()
    end: asyncio.Future[float] = loop.create_future()

    def stop() -> None:
        loop.remove_reader(sys.stdin.fileno())
        end.set_result(time.monotonic())

    loop.add_reader(sys.stdin.fileno(), stop)
    print("begins", flush=True)
    out: list[Sample] = []
    stayed = await asyncio.gather(*(_client(port, i, conns, rate, end, out) for i in range(conns)))
    return out, stayed.count(False)


class Load:
    """The load in its own process; `finish` gives its samples."""

    def __init__(self, port: int, conns: int, rate: float) -> None:
        command = [sys.executable, "-m", "tests.performance.bench.disturbance"]
        command += map(str, (port, conns, rate))
        self._process = subprocess.Popen(
            command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        assert self._process.stdout is not None
        self._process.stdout.readline()  # it begins
        time.sleep(WARM_UP_S)  # unmeasured

    def finish(self) -> tuple[list[Sample], int]:
        """The samples; how many clients have lost their connection."""
        out, _ = self._process.communicate(b"\n", timeout=WITHIN_S)
        if self._process.returncode:
            raise BenchError("the load has failed")
        samples, lost = json.loads(out)
        return [Sample(*one) for one in samples], lost

    def abandon(self) -> None:
        self._process.kill()
        self._process.communicate()


# -- the server and what disturbs it -------------------------------------------------------------


def _until(true: Callable[[], bool], what: str) -> None:
    """Poll at a fixed short interval, because the end of the wait ends a measurement."""
    end = time.monotonic() + WITHIN_S
    while not true():
        if time.monotonic() > end:
            raise BenchError(f"{what}: not within {WITHIN_S:.0f} s")
        time.sleep(0.005)  # between two looks


@dataclass
class Disturbed:
    """A running server and how to disturb it: those methods return when it began and ended."""

    port: int
    pid: int
    folder: Path
    children: int

    @property
    def data(self) -> Path:
        return self.folder / "data"

    def _reload(self, flush_interval: str) -> None:
        """Put another flush.interval in force."""
        path, log = self.folder / "zoo.cfg", self.folder / "log"
        lines = [x for x in path.read_text().splitlines() if not x.startswith("flush.interval")]
        path.write_text("\n".join([*lines, f"flush.interval={flush_interval}"]) + "\n")
        before = log.read_text().count("reload.done")
        os.kill(self.pid, signal.SIGHUP)
        _until(lambda: log.read_text().count("reload.done") > before, "a reload")

    def _flush(self) -> tuple[float, float]:
        """Write all that was changed so far to the tree; then nothing is flushed any more."""
        with wire.Client(self.port, 60) as client:
            client.begin(wire.SET_DATA, wire.set_data("/load", b"", -1))
            zxid = client.next().zxid
        began = time.monotonic()
        self._reload(ON)
        _until(lambda: zxid_on_disk(self.data) >= zxid, "a flush")
        ended = time.monotonic()
        self._reload(OFF)
        return began, ended

    def fill(self) -> None:
        """The znodes of the load, a tree beside, a directory with very many children."""
        with wire.Client(self.port, 60) as client:
            for parent, count in (("/load", KEYS), ("/tree", TREE), ("/large", self.children)):
                client.ask(wire.CREATE, wire.create(parent, b"", wire.OPEN, 0))
                directories.create_all(client, parent, (f"{i:05d}" for i in range(count)))
        self._flush()

    def alone(self) -> tuple[float, float]:
        began = time.monotonic()
        time.sleep(ALONE_S)  # what is measured is the load
        return began, time.monotonic()

    def flush(self) -> tuple[float, float]:
        with wire.Client(self.port, 60) as client:
            changes = (wire.set_data(f"/load/{i:05d}", DATA, -1) for i in range(KEYS))
            directories.change_all(client, changes)
        time.sleep(CATCH_UP_S)  # what is measured is the flush, not what came before
        return self._flush()

    def snapshot(self) -> tuple[float, float]:
        output = self.folder / f"snapshot-{time.monotonic_ns()}.zkd"
        command = [sys.executable, "-m", "zkd", "snapshot", "--data", str(self.data)]
        began = time.monotonic()
        done = subprocess.run(
            [*command, "--output", str(output)], cwd=ROOT, capture_output=True, check=False
        )
        ended = time.monotonic()
        if done.returncode:
            raise BenchError(f"zkd snapshot: {done.stderr.decode()}")
        output.unlink()
        return began, ended

    def listing(self) -> tuple[float, float]:
        with wire.Client(self.port, 60) as client:
            began = time.monotonic()
            body = client.ask(GET_CHILDREN, wire.watched("/large"))
            ended = time.monotonic()
        (count,) = struct.unpack_from(">i", body.data)
        if count != self.children:
            raise BenchError(f"{count} children were listed, not {self.children}")
        return began, ended

    def stopped(self) -> tuple[float, float]:
        pid = process_tree.processes(self.pid)["frontend 2"]
        self.alone()
        began = time.monotonic()
        os.kill(pid, signal.SIGSTOP)
        try:
            time.sleep(STOPPED_S)  # what is measured is the load
        finally:
            os.kill(pid, signal.SIGCONT)
        return began, time.monotonic()


@contextlib.contextmanager
def _running(frontends: int, children: int) -> Iterator[Disturbed]:
    settings = {"frontends": str(frontends), "flush.interval": OFF}
    name = f"zkd F={frontends}"
    with servers.running(name, servers.zkd_command(), settings) as contender:
        pid = int(contender.pids)
        folder = Path(f"/proc/{pid}/cwd").resolve()  # where servers.py has put its files
        server = Disturbed(int(contender.servers.rpartition(":")[2]), pid, folder, children)
        server.fill()
        yield server


def measure(server: Disturbed, kind: str, conns: int, rate: float) -> dict[str, list[Sample]]:
    """The samples that were due within this disturbance, by what it is called in the table."""
    load = Load(server.port, conns, rate)
    try:
        times = 1 if kind in ("alone", "stopped") else REPEATS
        windows: list[tuple[float, float]] = []
        # A disturbance that is soon over is repeated until some sets must have been due within it.
        while len(windows) < times or sum(end - start for start, end in windows) * rate < 20:
            windows.append(getattr(server, kind)())
        samples, lost = load.finish()
    except BaseException:
        load.abandon()
        raise
    found = [s for s in samples if any(began <= s.due <= ended for began, ended in windows)]
    if kind == "stopped":
        # Clients of the front-end that stands still are answered only when it goes on.
        start = windows[0][0]
        answered = (s for s in found if start + 1 < s.due and s.due + s.took_s < start + STOPPED_S)
        served = {s.conn for s in answered}
        if len(served) in (0, conns):
            raise BenchError(f"{len(served)} of {conns} clients were on the other front-end")
        samples = [s for s in samples if s.conn in served]
        found = [s for s in found if s.conn in served]
        before = [s for s in samples if start - ALONE_S <= s.due < start - BEFORE_S]
        return {KINDS[kind]: found, BEFORE: before}
    if lost:
        raise BenchError(f"{kind}: {lost} clients have lost their connections")
    if not found:
        raise BenchError(f"{kind}: no set was due during it")
    return {KINDS[kind].format(children=server.children): found}


def row(server: str, what: str, samples: Sequence[Sample]) -> list[str]:
    """One line of the table, times in ms."""
    times = sorted(s.took_s * 1000 for s in samples)
    at = [times[min(len(times) - 1, int(len(times) * q))] for q in (0.5, 0.99, 1.0)]
    return [server, what, f"{len(times):,}", *(f"{value:.2f}" for value in at)]


def report(
    frontends: Sequence[int],
    conns: int = CONNS,
    rate: int = RATE,
    children: int = CHILDREN,
) -> str:
    """Measure everything; the table."""
    lines = []
    for count in frontends:
        with _running(count, children) as server:
            for kind in KINDS:
                if kind != "stopped" or count > 1:
                    for what, found in measure(server, kind, conns, rate).items():
                        lines.append(row(f"zkd F={count}", what, found))
                        progress(" ".join(lines[-1]))
    head = ["server", f"set, {rate:,}/s by {conns} clients", "sets", "p50 ms", "p99 ms", "max ms"]
    return markdown(head, lines)


if __name__ == "__main__":
    samples, lost = asyncio.run(_load(int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3])))
    print(json.dumps([[(s.due, s.took_s, s.conn) for s in samples], lost]))
