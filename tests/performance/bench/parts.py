"""Where the time of one lone request goes: `python -m tests.performance.bench.parts`.

One client has one request in progress. The server's processes note when a write passes them, for
the log of slow requests; here that log gets every write, in microseconds. A read that misses the
caches is timed where it asks SQLite for the znode.
"""

from __future__ import annotations

import json
import os
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from tests.harness.words import four_letters
from tests.performance.bench import servers
from tests.performance.bench.compare import Contender
from tests.performance.bench.generator import Case, Result, Timing, run
from tests.runner import CommandLine, markdown, run_program

FILE: Final = "ZKD_BENCH_PARTS"
"""The variable that names the file to which servers write: a JSON object a line, {part: us}."""
AT_ONCE: Final = 100
"""So many lines are written together."""
SERVE: Final = "serve"
ROW: Final = "row_us"
NAMES: Final = {
    "queue_ms": "front-end reads the request, peer receives it",
    "prep_ms": "peer validates it; on a follower also: to the leader and back as a proposal",
    "log_ms": "storage receives it",
    "fsync_ms": "SQLite writes the log, and the disk confirms it",
    "quorum_ms": "a quorum has it, and the commit is here",
    "apply_ms": "front-end hears of it, changes its tree and answers",
    ROW: "SQLite reads the row",
    "reply_us": "front-end makes the reply and caches it",
    "rest": "client, network, and the front-end's way of a znode in its cache",
    "together": "together",
}
"""The lines of the table. Those in ms are the parts of a slow write
(zkd/server/frontend/reporting/slow_requests.py)."""


def serve(config: str) -> None:
    """Run a server that writes the parts of its requests to the file."""
    from zkd.cli import main as zkd
    from zkd.server.frontend.reporting import slow_requests
    from zkd.storage.treefile.reader import TreeReader

    waiting: list[str] = []

    def note(found: Mapping[str, int]) -> None:
        waiting.append(json.dumps(found) + "\n")
        if len(waiting) >= AT_ONCE:  # writing each would take as long as what is measured
            with Path(os.environ[FILE]).open("a") as file:
                file.write("".join(waiting))
            waiting.clear()

    milliseconds = slow_requests.parts

    def parts(came: float, answered: float, moments: Mapping[str, float]) -> dict[str, int]:
        thousandfold = {name: at * 1000 for name, at in moments.items()}
        found = milliseconds(came * 1000, answered * 1000, thousandfold)
        note(found)
        return found

    read = TreeReader.node

    def node(reader: TreeReader, path: str) -> Any:
        began = time.perf_counter()
        row = read(reader, path)
        if row is not None:
            note({ROW: round((time.perf_counter() - began) * 1e6)})
        return row

    slow_requests.parts = parts
    TreeReader.node = node  # type: ignore[method-assign]
    sys.argv = ["zkd", "serve", config]
    sys.exit(zkd())


def medians(lines: Sequence[str]) -> dict[str, float]:
    """The median of each part, in microseconds."""
    found: dict[str, list[int]] = defaultdict(list)
    for line in lines:
        for name, us in json.loads(line).items():
            found[name].append(us)
    return {name: statistics.median(all_of) for name, all_of in found.items()}


def measure(
    server: Contender, case: Case, seconds: float, file: Path
) -> tuple[Result, dict[str, float]]:
    """One case, and the medians of its parts."""
    file.write_text("")
    done = run(server.servers, case, Timing(seconds, 0.0))
    return done, medians(file.read_text().splitlines())


def follower(contender: Contender) -> Contender:
    """One member of an ensemble that does not lead."""
    for address in contender.servers.split(","):
        if "Mode: follower" in four_letters(int(address.rpartition(":")[2]), "srvr"):
            return Contender(contender.name, address, "")
    raise AssertionError("an ensemble without a follower")


def of_write(done: Result, found: Mapping[str, float]) -> dict[str, float]:
    """The column of a write: what is left of its time is the client's and the network's."""
    return {**found, "rest": done.p50_us - sum(found.values()), "together": done.p50_us}


def of_read(cached: Result, cold: Result, found: Mapping[str, float]) -> dict[str, float]:
    """The column of a read that misses the caches, beside one that does not."""
    row_us = found[ROW]
    reply_us = cold.p50_us - cached.p50_us - row_us
    return {ROW: row_us, "reply_us": reply_us, "rest": cached.p50_us, "together": cold.p50_us}


def table(columns: Mapping[str, Mapping[str, float]]) -> str:
    """Microseconds, a line for each part."""
    lines = [
        [what, *(f"{column[name]:.0f}" if name in column else "" for column in columns.values())]
        for name, what in NAMES.items()
    ]
    return markdown(["us", *columns], lines)


def report(seconds: float, keys: int) -> str:
    """The table."""
    command = [sys.executable, "-m", "tests.performance.bench.parts", SERVE]
    settings = {"frontends": "1", "slow.request.ms": "0"}
    lone = Case("set", 1)
    with tempfile.NamedTemporaryFile(prefix="zkd-bench-parts-") as noted:
        file = Path(noted.name)
        os.environ[FILE] = noted.name
        with servers.running("zkd", command, settings | {"cache.bytes": "8MB"}) as server:
            cached, _ = measure(server, Case("get", 1, keys=10), seconds, file)
            read = of_read(cached, *measure(server, Case("get", 1, keys=keys), seconds, file))
        with servers.running("zkd", command, settings) as server:
            written = of_write(*measure(server, lone, seconds, file))
        with servers.ensemble("zkd", [command] * 3, settings) as ensemble:
            far = of_write(*measure(follower(ensemble), lone, seconds, file))
    return table({"get, in no cache": read, "set": written, "set at a follower": far})


def main(command: CommandLine) -> bool:
    command.option("--seconds", 4.0, "for each column")
    command.option("--keys", 200_000, "znodes of the cold get")
    options = command.parse_args()
    print(report(options.seconds, options.keys))
    return True


if __name__ == "__main__":
    if sys.argv[1:2] == [SERVE]:
        serve(sys.argv[2])
    run_program(main)
