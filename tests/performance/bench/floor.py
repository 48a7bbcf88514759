"""The floor: what the syncs, commits and wake-ups of a write cost, with nothing else.

Each step runs alone in a loop of Python, on the disk that holds the temporary directory. System
calls are counted in a second, shorter run under `strace`, if it is installed.
"""

from __future__ import annotations

import itertools
import os
import resource
import select
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import zlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager
from dataclasses import astuple, dataclass
from functools import partial
from pathlib import Path

import apsw
import click

from tests.runner import markdown

SIZES = (100, 10_000, 200_000)
BATCHES = (1, 8, 64)
SECONDS = 0.3
TRACED_CALLS = 20
PREALLOCATED_BYTES = 64 << 20
"""Apache ZooKeeper's `preAllocSize`."""
Step = Callable[[], object]


@dataclass(frozen=True, slots=True)
class Cost:
    """The cost of one batch. `syscalls` is 0 if they were not counted."""

    wall_us: float
    cpu_us: float
    switches: float
    syscalls: float = 0.0


Costs = dict[tuple[str, int, int], Cost]
"""By step, size of a value and number of writes in the batch."""


# -- the steps -----------------------------------------------------------------------------------


@contextmanager
def plain_file(directory: Path, value: bytes, batch: int) -> Iterator[Step]:
    """Append and sync. Like Apache ZooKeeper's log, the file is extended in advance, sparsely."""
    data = value * batch
    offsets = itertools.count(0, len(data))
    with (directory / "log").open("wb", buffering=0) as file:
        length = 0

        def append() -> None:
            nonlocal length
            if (offset := next(offsets)) + len(data) > length:
                length += PREALLOCATED_BYTES
                file.truncate(length)
            os.pwrite(file.fileno(), data, offset)
            os.fdatasync(file.fileno())

        yield append


@contextmanager
def sqlite_log(directory: Path, value: bytes, batch: int, *, joined: bool) -> Iterator[Step]:
    """Commit a batch, as one row if `joined`. The times include SQLite's checkpoints."""
    rows = [value * batch] if joined else [value] * batch
    insert = "INSERT INTO log (txn) VALUES " + ",".join(["(?)"] * len(rows))
    with closing(apsw.Connection(str(directory / "log.db"))) as db:
        db.pragma("journal_mode", "WAL")
        db.pragma("synchronous", "FULL")
        db.execute("CREATE TABLE log (zxid INTEGER PRIMARY KEY, txn BLOB)")
        # A running server overwrites its write-ahead log, which syncs faster than growing it.
        db.execute("CREATE TABLE filler AS SELECT zeroblob(4200000)")
        yield partial(db.execute, insert, rows)


def _receive(sock: socket.socket, poll: select.epoll, into: memoryview) -> bool:
    """Fill the buffer, waiting by epoll. False at the end of the stream."""
    while into:
        poll.poll()
        if not (count := sock.recv_into(into)):
            return False
        into = into[count:]
    return True


@contextmanager
def _echo(near: socket.socket, far: socket.socket, data: bytes, reply: int) -> Iterator[Step]:
    """Send the data to another process, and wait for its reply of `reply` bytes."""
    if not (child := os.fork()):
        try:
            near.close()
            poll, request, answer = select.epoll(), memoryview(bytearray(data)), bytes(reply)
            poll.register(far, select.EPOLLIN)
            while _receive(far, poll, request):
                far.sendall(answer)
        finally:
            os._exit(0)
    far.close()
    try:
        with near, select.epoll() as poll:
            poll.register(near, select.EPOLLIN)
            into = memoryview(bytearray(reply))

            def exchange() -> None:
                near.sendall(data)
                if not _receive(near, poll, into):
                    raise ConnectionError("the other process has exited")

            _children.append(child)
            yield exchange
    finally:
        _children.clear()
        os.waitpid(child, 0)


_children: list[int] = []
"""The process that works for the current step, if there is one."""


def unix_hops(_: Path, value: bytes, batch: int) -> AbstractContextManager[Step]:
    return _echo(*socket.socketpair(), value * batch, 16 * batch)


def tcp_exchange(_: Path, value: bytes, batch: int) -> AbstractContextManager[Step]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        ends = socket.create_connection(listener.getsockname()), listener.accept()[0]
    for end in ends:
        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return _echo(*ends, value * batch, 88 * batch)


@contextmanager
def checksum(_: Path, value: bytes, batch: int, *, of: Callable[[bytes], int]) -> Iterator[Step]:
    values = [value] * batch
    yield lambda: list(map(of, values))


FILE, ROWS, ROW = "pwrite and fdatasync", "SQLite, a row per write", "SQLite, a row per batch"
UNIX, TCP, CRC, ADLER = "Unix socket, two hops", "TCP, request and reply", "crc32", "adler32"
STEPS = {
    FILE: plain_file,
    ROWS: partial(sqlite_log, joined=False),
    ROW: partial(sqlite_log, joined=True),
    UNIX: unix_hops,
    TCP: tcp_exchange,
    CRC: partial(checksum, of=zlib.crc32),
    ADLER: partial(checksum, of=zlib.adler32),
}
LOGS = (FILE, ROWS, ROW)


# -- measuring -----------------------------------------------------------------------------------


def _used() -> tuple[float, float, int]:
    """The time, the CPU time and the context switches so far, the step's child included."""
    usage = resource.getrusage(resource.RUSAGE_SELF)
    cpu_s, switches = time.process_time(), usage.ru_nvcsw + usage.ru_nivcsw
    for pid in _children:
        cpu_s += int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e9
        status = Path(f"/proc/{pid}/status").read_text().splitlines()
        switches += sum(int(line.split()[1]) for line in status if "ctxt_switches" in line)
    return time.perf_counter(), cpu_s, switches


@contextmanager
def _ready(name: str, size: int, batch: int) -> Iterator[Step]:
    with (
        tempfile.TemporaryDirectory(prefix="zkd-floor-") as directory,
        STEPS[name](Path(directory), os.urandom(size), batch) as step,
    ):
        step()
        yield step


def measure(name: str, size: int, batch: int, seconds: float) -> Cost:
    """The mean cost of a step that is repeated for this time."""
    with _ready(name, size, batch) as step:
        before, calls = _used(), 0
        while not calls or time.perf_counter() < before[0] + seconds:
            step()
            calls += 1
        wall_s, cpu_s, switches = ((b - a) / calls for a, b in zip(before, _used(), strict=True))
    return Cost(wall_s * 1e6, cpu_s * 1e6, switches)


def traced(keys: Sequence[tuple[str, int, int]]) -> None:
    """Run each step between two calls of getppid, which mark it in the trace."""
    for key in keys:
        with _ready(*key) as step:
            os.getppid()
            for _ in range(_traced_calls(*key[1:])):
                step()
            os.getppid()


def _traced_calls(size: int, batch: int) -> int:
    return max(1, min(TRACED_CALLS, 1_000_000 // (size * batch)))


def count_syscalls(keys: Sequence[tuple[str, int, int]]) -> list[float]:
    """The system calls of each step, in all its processes. Zeros if strace cannot count them."""
    if not shutil.which("strace"):
        return [0.0] * len(keys)
    program = f"from tests.performance.bench.floor import traced; traced({list(keys)!r})"
    command = ["strace", "-f", "-qq", "-s0", sys.executable, "-c", program]
    done = subprocess.run(
        command, capture_output=True, text=True, check=False, cwd=Path(__file__).parents[3]
    )
    marked = done.stderr.split("getppid(")[-2 * len(keys) :: 2]
    if done.returncode or len(marked) != len(keys):
        click.echo(f"system calls are not counted: {done.stderr[-200:]}", err=True)
        return [0.0] * len(keys)
    return [
        sum("resumed>" not in line for line in trace.split("\n")[1:-1]) / _traced_calls(*key[1:])
        for key, trace in zip(keys, marked, strict=True)
    ]


def measure_all(sizes: Sequence[int], batches: Sequence[int], seconds: float) -> Costs:
    keys = list(itertools.product(STEPS, sizes, batches))
    return {
        key: Cost(*astuple(measure(*key, seconds))[:3], syscalls)
        for key, syscalls in zip(keys, count_syscalls(keys), strict=True)
    }


# -- the report ----------------------------------------------------------------------------------


def path(costs: Costs, log: str, size: int, batch: int, members: int) -> Cost:
    """The sum for a batch of writes at the leader. The wall time is the critical path, on which
    the members work in parallel. The other figures add up all members and the clients.

    A plain file stands for a server of one process. With SQLite, a batch also passes from the
    front-end to the peer and back, and from each member's peer to its storage process and back.
    """
    check, hops = (ADLER, 0) if log == FILE else (CRC, 1)
    followers = members - 1
    waited = {TCP: 1 + min(followers, 1), UNIX: 2 * hops, log: 1, check: 1}
    done = {TCP: followers, UNIX: (1 + members) * hops, log: members, check: members}
    wall_us = sum(n * costs[step, size, batch].wall_us for step, n in waited.items())
    parts = [(n, costs[step, size, batch]) for step, n in done.items()]
    parts.append((batch, costs[TCP, size, 1]))  # each write has a client of its own
    return Cost(wall_us, *(sum(n * astuple(cost)[i] for n, cost in parts) for i in (1, 2, 3)))


def _line(what: str, size: int, batch: int, cost: Cost) -> list[str]:
    times = (cost.wall_us, cost.cpu_us, cost.cpu_us / batch, cost.switches)
    syscalls = f"{cost.syscalls:,.1f}" if cost.syscalls else "-"
    return [what, f"{size:,}", str(batch), *(f"{figure:,.1f}" for figure in times), syscalls]


def tables(costs: Costs) -> str:
    head = ["Bytes", "Batch", "Wall µs", "CPU µs", "CPU µs per write", "Switches", "System calls"]
    steps = [_line(*key, cost) for key, cost in costs.items()]
    parts = [f"### Steps, for one batch\n\n{markdown(['Step', *head], steps)}"]
    # The clients of a larger batch share their wake-ups, so a sum would be no floor.
    single = [key for key in costs if key[0] in LOGS and key[2] == 1]
    for members, title in ((1, "one server"), (3, "three servers")):
        sums = [_line(*key, path(costs, *key, members)) for key in single]
        parts.append(
            f"### The path of a single write on {title}\n\n{markdown(['Log', *head], sums)}"
        )
    return "\n\n".join(parts)


def report(seconds: float = SECONDS) -> str:
    return tables(measure_all(SIZES, BATCHES, seconds))
