"""Apache ZooKeeper with a large tree: its snapshot, the size of its heap, and its collections."""

from __future__ import annotations

import itertools
import struct
import subprocess
import zlib
from pathlib import Path

from tests.harness import wire
from tests.harness.servers import folder_for
from tests.performance.bench import growth, servers

SAMPLES = (1000, 100_000)
"""The sizes of the trees from which the live heap is extrapolated."""
HEAP_FACTOR = 2
HEAP_MIN_MIB = 256
_HEAD = struct.pack(">4siqii", b"ZKSN", 2, -1, 0, 0)
"""The file's header, no sessions and no ACLs."""
_OPEN_ACL_AND_STAT = struct.pack(">q4q3i2q", -1, 1, 1, 1, 1, 0, 0, 0, 0, 1)


def fill(data: Path, keys: int) -> None:
    """Make a data directory with the tree of `growth.znodes`, without a server."""
    records = (
        wire.text(path.rstrip("/")) + wire.buffer(value) + _OPEN_ACL_AND_STAT
        for path, value, _, _ in growth.znodes(keys)
    )
    (data / "version-2").mkdir(parents=True)
    with (data / "version-2" / "snapshot.1").open("wb") as file:
        checksum, end = 1, wire.text("/")
        for record in itertools.chain([_HEAD], records, [end]):
            file.write(record)
            checksum = zlib.adler32(record, checksum)
        file.write(wire.long(checksum) + end)


def _live_bytes(keys: int) -> int:
    with folder_for("heap") as folder:
        fill(folder / "data", keys)
        with servers.Contestant(folder, {}, servers.apache_command()) as server:
            histogram = subprocess.check_output(["jcmd", str(server.pid), "GC.class_histogram"])
    return int(histogram.split()[-1])


def live_mib(keys: int) -> int:
    """The heap that a server with `keys` znodes keeps after a full collection."""
    few, many = SAMPLES
    low, high = map(_live_bytes, SAMPLES)
    return (low + (high - low) * (keys - few) // (many - few)) >> 20


def heap_mib(live: int) -> int:
    """The heap limit for a live heap of `live` MiB."""
    return max(HEAP_FACTOR * live, HEAP_MIN_MIB)


def collections(pid: int) -> tuple[int, float]:
    """The number of a JVM's full collections, and the seconds of all its collections' pauses."""
    names, values = subprocess.check_output(["jstat", "-gc", str(pid)], text=True).splitlines()
    counters = dict(zip(names.split(), values.replace(",", ".").split(), strict=True))
    return int(counters["FGC"]), float(counters["GCT"])
