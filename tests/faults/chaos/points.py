"""Deaths at named fail points: the short windows that random kills do not hit.

A server is started with one fail point armed to kill (zkd/base/failpoints.py). Each life of the
process that passes it dies there at the n-th hit, under load, again and again, until the server is
killed whole and started without it. Then everything is judged as after any other fault.
"""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import os
import pkgutil
import signal
import time
from dataclasses import dataclass

from tests.faults.chaos.checker import Violation, check
from tests.faults.chaos.harness import Bounds, Outcome, enough_answers
from tests.faults.chaos.history import History, Mark, Note
from tests.faults.chaos.load import Load, Shape
from tests.harness.servers import Server, ServerFailed
from zkd.base import failpoints

NOT_REACHED = (
    "log.epoch", "log.truncate", "log.truncated", "generation.", "snapshot.", "tree.checkpoint",
    "member.", "format.", "migration.", "migrate.", "names.", "export.", "log.values-unlisted",
)  # fmt: skip
"""Points that only an ensemble, a restore, a snapshot, an older folder or many megabytes of changes
pass; the storage's own tests kill there."""
AFTER_A_DEATH_OF = {"peer.between-begins": "storage"}
"""Points that are passed only when another process comes back while the rest is there."""
ONCE_IN_A_LIFE = ("log.incarnation", "peer.before-incarnation", "recovery.replayed")
"""Points that a process passes only at its start."""
DEATHS = 3
"""Enough for a process to die again while it recovers from its first death."""
WINDOW_S = 8.0
"""Ends the wait at a point that is passed rarely, or only once."""
CAUSE_S = 0.7
SETTINGS = {
    "flush.interval": "20",
    "log.retain": "200",
    "preAllocSize": "1024",
    "log.values.threshold": "90",
}
"""The tree is flushed, the log checkpointed and purged often, and value files are written, so
that their points are reached."""


def names() -> list[str]:
    """All fail points that a standalone server passes under load."""
    for package in ("zkd.server", "zkd.storage", "zkd.base.bus"):
        for module in pkgutil.iter_modules(importlib.import_module(package).__path__):
            importlib.import_module(f"{package}.{module.name}")
    return sorted(name for name in failpoints.NAMES if not name.startswith(NOT_REACHED))


@dataclass
class PointOutcome:
    """An outcome, and how often a process died at the point."""

    outcome: Outcome
    deaths: int


async def _deaths(server: Server, cause: str, first_s: float) -> int:
    """Wait until processes have been replaced DEATHS times, and return how often they were. The
    first death may take `first_s`, and the others WINDOW_S. `cause` is killed repeatedly, and not
    counted."""
    deaths = 0
    seen = server.pids()
    end = time.monotonic() + first_s
    kill_at = time.monotonic() + CAUSE_S
    while deaths < DEATHS and time.monotonic() < end and server.running:
        await asyncio.sleep(0.005)  # between two looks, not instead of one
        now = server.pids()
        died = sum(seen.get(name, pid) != pid for name, pid in now.items() if name != cause)
        if died and not deaths:
            end = time.monotonic() + WINDOW_S
        deaths += died
        seen |= now
        if cause in now and time.monotonic() >= kill_at:
            kill_at = time.monotonic() + CAUSE_S
            with contextlib.suppress(ProcessLookupError):
                os.kill(now[cause], signal.SIGKILL)
    return deaths


async def kill_at(
    server: Server, point: str, hit: int, *, seed: int, first_s: float = WINDOW_S
) -> PointOutcome:
    """Let processes die at the `hit`-th pass of a point. The first death may take `first_s`."""
    history = History()
    outcome = Outcome(seed, history)
    bounds = Bounds()
    top = f"/point-{point.replace('.', '-')}-{hit}"
    load = Load([server.address], history, seed, Shape(4), top=top)
    died = 0
    server.spawn()
    await server.ready()
    try:
        await load.set_up()
        await load.start()
        server.kill()
        text = f"kill at {point}, hit {hit}"
        history.marks.append(Mark(Note.FAULT, history.tick(), time.monotonic(), text=text))
        server.spawn({"ZKD_FAILPOINTS": f"{point}=kill:{hit}"})
        died = await _deaths(server, AFTER_A_DEATH_OF.get(point, ""), first_s)
        server.kill()
        server.spawn()
        await server.ready()
        outcome.faults = 1
        await enough_answers(history)
        await load.finish(bounds.answer_s)
        async with asyncio.timeout(bounds.answer_s):
            await load.audit()
    except (ServerFailed, TimeoutError) as e:
        outcome.violations.append(Violation("harness", str(e) or repr(e), history.tick()))
    finally:
        await load.stop()
    outcome.violations += check(history)
    outcome.violations += [Violation("log", line, 0) for line in server.complaints()]
    return PointOutcome(outcome, died)
