"""Saves the contents of data files that were removed or moved while the server was running."""

from __future__ import annotations

import time
from pathlib import Path
from typing import TYPE_CHECKING, Final

from zkd.base.errors import OperatorError

if TYPE_CHECKING:
    from zkd.server.child import Child
    from zkd.storage.engine import Engine
    from zkd.telemetry.logs import Log

RETRY_S: Final = 1.0
"""The pause after an attempt that failed, for instance on a full disk."""
ASK_AGAIN_S: Final = 5.0
"""The pause between two requests to the supervisor for a restart: one may be lost."""
LOOK_S: Final = 0.02
"""How often the control channel is read meanwhile."""


def save(engine: Engine, child: Child, log: Log) -> None:
    """Write the open files to where they belong, then ask for a restart of the processes that still
    read the old ones. Returns when the supervisor says stop."""
    began = time.monotonic()
    lost = engine.lost()
    log.error(
        "storage.files_lost",
        files=[str(path) for path in lost],
        now=sorted({str(Path(name).parent) for name in lost.values() if name}),
        mend="the server rewrites the files; find out which program removes or moves files in "
        "this directory",
    )
    refused = False
    while engine.lost():
        try:
            moved = engine.save(child.alive)
        except OperatorError as e:
            if not refused:
                fields = {"what": e.what, "where": e.where, "mend": e.mend}
                log.error("storage.files_not_saved", **fields)
            refused = True
            if child.stopping:
                return
            _wait(child, RETRY_S)
            continue
        log.warning(
            "storage.files_saved",
            durable=hex(engine.durable),
            moved=[str(folder) for folder in moved],
            seconds=round(time.monotonic() - began, 3),
        )
        break
    while not child.stopping:
        child.say(restart="the data files were removed or moved")
        _wait(child, ASK_AGAIN_S)


def _wait(child: Child, seconds: float) -> None:
    """Do nothing, unless the supervisor says stop."""
    end = time.monotonic() + seconds
    while not child.stopping and time.monotonic() < end:
        child.read_control()
        child.alive()
        time.sleep(LOOK_S)
