"""Makes servers finish the work that they have deferred, and reads what they have used so far."""

from __future__ import annotations

import contextlib
import os
import random
import signal
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from statistics import median

from tests.harness.process_tree import descendants, name_of
from tests.performance.bench.compare import Contender
from tests.performance.bench.generator import BenchError
from zkd import config as configuration
from zkd.base.bus.queries import Flush, Query, Reply, Statistics
from zkd.base.errors import OperatorError
from zkd.ops.archive.names import SegmentFile, parse
from zkd.ops.local.processes import ask
from zkd.storage.database import PAGE_BYTES
from zkd.storage.files import HISTORY_NAME
from zkd.storage.treefile.schedule import CYCLE_S
from zkd.storage.treefile.writer import READERS_S

WITHIN_S = 240.0
LOOK_S = 0.25
BUSY_SHARE = 0.05
"""A member that uses less than this share of a core is idle."""
CHECKPOINT_S = READERS_S + CYCLE_S
"""A member begins a checkpoint within this time after the flush that makes it due."""
IDLE_SAMPLES = 5
EVICT_EVERY_S = 1.0
TREES = "tree-*.db"

# ---- What the servers have used


def processor_s(pid: int) -> float:
    """The processor time of all threads of a process, also of those that have ended."""
    return time.clock_gettime(~pid << 3 | 2)  # the clock of clock_getcpuclockid(3)


def _members(server: Contender) -> list[int]:
    return list(map(int, server.pids.split(",")))


def _processes(server: Contender) -> list[int]:
    return [pid for member in _members(server) for pid in (member, *descendants(member))]


def _files(server: Contender, pattern: str) -> list[Path]:
    """The matching files in the data directories of all members."""
    return [file for one in server.configs for file in Path(one).parent.glob(f"data/{pattern}")]


def cpu_by_kind(server: Contender) -> Counter[str]:
    """The CPU seconds of all members by the kind of process, including children that have exited.

    Whatever is not one of zkd's named processes has the kind `other`.
    """
    used: Counter[str] = Counter()
    for pid in _processes(server):
        with contextlib.suppress(OSError):  # it has just exited
            fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            children_s = sum(map(int, fields[13:15])) / os.sysconf("SC_CLK_TCK")
            used[(name_of(pid) or "other").split()[0]] += processor_s(pid) + children_s
    return used


def cpu_s(server: Contender) -> float:
    return cpu_by_kind(server).total()


def disk_read_bytes(server: Contender) -> int:
    """The bytes that the processes of all members have read from the disk."""
    total = 0
    for pid in _processes(server):
        with contextlib.suppress(OSError):
            total += int(Path(f"/proc/{pid}/io").read_text().partition("read_bytes:")[2].split()[0])
    return total


def snapshots(server: Contender) -> int:
    """The snapshots that all members of Apache ZooKeeper have taken."""
    return len(_files(server, "version-2/snapshot.*"))


def idle_shares(server: Contender) -> dict[str, float]:
    """The share of a core that each kind of process uses for its timers, in servers at rest.

    It is the median of several seconds, which omits late work such as the shrinking of a file.
    """
    seconds = []
    for _ in range(IDLE_SAMPLES):
        before = cpu_by_kind(server)
        time.sleep(1.0)
        seconds.append(cpu_by_kind(server) - before)
    return {kind: median(used[kind] for used in seconds) for kind in before}


# ---- Deferred work


def _await(is_done: Callable[[], bool], what: str) -> None:
    end = time.monotonic() + WITHIN_S
    while not is_done():
        if time.monotonic() > end:
            raise BenchError(f"{what} has not ended within {WITHIN_S:.0f} s")
        time.sleep(LOOK_S)


def rest(server: Contender) -> None:
    """Wait until the servers are idle. Raises BenchError."""

    def is_idle() -> bool:
        before_s = cpu_s(server)
        time.sleep(LOOK_S)
        return cpu_s(server) - before_s < BUSY_SHARE * LOOK_S * len(_members(server))

    _await(is_idle, f"the work of {server.name}")


def _is_zkd(server: Contender) -> bool:
    return bool(server.configs) and "storage" in cpu_by_kind(server)


@contextlib.contextmanager
def _short_logs(server: Contender) -> Iterator[None]:
    """Reload zkd with a log of one transaction. The history then records the rest at once."""
    texts = {file: file.read_text() for file in map(Path, server.configs)}

    def reload(line: str) -> None:
        for (file, text), pid in zip(texts.items(), _members(server), strict=True):
            file.write_text(text + line)
            os.kill(pid, signal.SIGHUP)

    reload("log.retain=1\n")
    yield
    reload("")


def _recorded(data_dir: Path) -> int:
    """The last zxid in the segments of a member's history."""
    files = (parse(file.name) for file in (data_dir / HISTORY_NAME).glob("*"))
    return max((file.last for file in files if isinstance(file, SegmentFile)), default=0)


def _ask_storage(config: configuration.Config, query: Query) -> Reply:
    """Ask until storage answers. With a large backlog, it reads no messages during a flush."""
    end = time.monotonic() + WITHIN_S
    while True:
        try:
            return ask(config, ("storage",), query)["storage"]
        except OperatorError as error:
            if error.code != "no_answer" or time.monotonic() > end:
                raise BenchError(str(error)) from None


def settle(server: Contender) -> None:
    """Wait until the servers have no work left from their writes. Raises BenchError.

    Apache ZooKeeper completes a snapshot that it has begun. zkd flushes its tree, records its
    history, and purges its log.
    """
    if not _is_zkd(server):
        rest(server)
        return
    configs = [configuration.load(file) for file in server.configs]

    def storages(query: Query) -> list[Reply]:
        return [_ask_storage(config, query) for config in configs]

    def is_flushed() -> bool:
        storages(Flush(0.0))
        return all(answer["tree_zxid"] >= zxid for answer in storages(Statistics()))

    zxid = max(answer["committed"] for answer in storages(Statistics()))
    with _short_logs(server):
        _await(is_flushed, "the flush")
        begun_at = time.monotonic() + (CHECKPOINT_S if len(configs) > 1 else 0)
        _await(lambda: all(_recorded(one.data_dir) >= zxid for one in configs), "the recording")
        time.sleep(max(begun_at - time.monotonic(), 0))
        rest(server)
    rest(server)


# ---- The page cache


def cache_trees(server: Contender) -> None:
    """Read zkd's tree files into the page cache, in pages that can be evicted one by one."""
    for tree in _files(server, TREES):
        with tree.open("rb", buffering=0) as file:
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_RANDOM)  # no large folios
            while file.read(1 << 20):
                pass


@contextlib.contextmanager
def evicting(server: Contender, percent: int) -> Iterator[None]:
    """Drop the same share of the pages of zkd's tree files from the page cache, once a second."""
    ended = threading.Event()

    def evict() -> None:
        for tree in _files(server, TREES):
            with tree.open("rb") as file:
                pages = tree.stat().st_size // PAGE_BYTES
                for page in random.Random(1).sample(range(pages), pages * percent // 100):
                    at = page * PAGE_BYTES
                    os.posix_fadvise(file.fileno(), at, PAGE_BYTES, os.POSIX_FADV_DONTNEED)

    def repeat() -> None:
        while percent and not ended.wait(EVICT_EVERY_S):
            evict()

    evict()
    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
