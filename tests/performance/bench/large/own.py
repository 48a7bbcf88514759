"""The measurements of zkd alone: its commands, and reads from a slow disk."""

from __future__ import annotations

import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from statistics import median

from tests.harness import slow_disk
from tests.performance.bench import growth
from tests.performance.bench.generator import OPEN, BenchError, Case
from tests.performance.bench.large.members import WITHIN_S, Members
from tests.performance.bench.servers import Contestant

UNDOS = 3
HOT = 100
"""The number of znodes that the cached reader reads."""
KEYS_A_SECOND = 1_000_000
"""The number of znodes for each second of reads from the slow disk, so that most reads miss."""


def _seconds(*command: object) -> float:
    words, began = list(map(str, command)), time.monotonic()
    done = subprocess.run(words, capture_output=True, text=True, timeout=WITHIN_S, check=False)
    if done.returncode:
        raise BenchError(f"{' '.join(words)}: {(done.stdout + done.stderr)[-1000:]}")
    return time.monotonic() - began


def command_s(server: Contestant, *arguments: str) -> float:
    """The duration of a `zkd` command for a server, including the start of Python."""
    return _seconds(sys.executable, "-m", "zkd", *arguments, server.config)


def copy_s(server: Contestant) -> float:
    """The time to copy a server's tree file and to sync the copy."""
    tree = max(server.data_dir.glob("tree-*.db"), key=lambda file: file.stat().st_size)
    copy = server.folder / "copy"
    took_s = _seconds("cp", "--reflink=never", tree, copy) + _seconds("sync", copy)
    copy.unlink()
    return took_s


def undo_s(server: Contestant, keys: int) -> float:
    """The median time to undo a `setData`, for znodes in different parts of the tree."""
    times, client = [], server.client()
    try:
        for number in range(UNDOS):
            path = growth.key_path(number * keys // UNDOS)
            before, _ = client.get(path)
            client.set(path, b"a mistake")
            times.append(command_s(server, "undo", "--yes", path))
            client.sync(path)
            if client.get(path)[0] != before:
                raise BenchError(f"the undo has not restored {path}")
    finally:
        client.stop()
        client.close()
    return median(times)


def cold_reads(members: Members) -> tuple[float, float, float]:
    """Read all over the tree of one server on a slow disk, beside a reader of cached znodes.

    Return the answers a second, the disk's reads a second, and that reader's p99 in ms.
    """
    data, seconds = members.servers[0].data_dir, max(members.keys / KEYS_A_SECOND, 0.2)
    members.run(Case("get", 1, keys=HOT), 0.5)
    slow_disk.evict(data)
    before = slow_disk.reads(data)
    with ThreadPoolExecutor(1) as pool:
        rates = "--read-rate", "1000", "--write-rate", "0"
        cached = pool.submit(members.run, Case(OPEN, 1, keys=HOT), seconds, *rates)
        cold = members.run(Case("get", 64, keys=members.keys), seconds)
    disk_rate = (slow_disk.reads(data) - before) / cold.load_s
    return cold.ops_per_s, disk_rate, cached.result().p99_us / 1000
