"""Counts the elections that a full load on a busy machine causes."""

from __future__ import annotations

import itertools
import os
import sys
import time
from contextlib import ExitStack

from tests.compatibility.applications.programs import Program
from tests.compatibility.applications.stage import Members
from tests.performance.bench import generator
from tests.performance.elections.trial import epoch

CASES = ("set@64x16", "create@64x16", "get@64x16", "set@8x8:100000:100")
CASE_S = 30.0


def steady(members: Members, minutes: float) -> tuple[int, int]:
    """The numbers of elections and of wrong answers, which include closed connections."""
    generator.build()
    first, wrong = epoch(members), 0
    end = time.monotonic() + 60 * minutes
    timing = generator.Timing(min(CASE_S, 60 * minutes / len(CASES)), warmup=0)
    with ExitStack() as stack:
        for _ in os.sched_getaffinity(0):
            busy = Program(members.folder, [sys.executable, "-c", "while True: pass"])
            stack.callback(busy.kill)
            busy.start()
        for case in map(generator.parse_case, itertools.cycle(CASES)):
            result = generator.run(members.connect_string, case, timing)
            wrong += result.bad
            elections = epoch(members) - first
            print(
                f"{case}: {result.ops_per_s:,.0f}/s, longest wait {result.max_us / 1e6:.2f} s, "
                f"{result.bad} wrong answers, {elections} elections so far",
                file=sys.stderr,
            )
            if time.monotonic() > end:
                break
    return elections, wrong
