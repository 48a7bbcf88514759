"""Waits for a member's log, which can be behind what the member's clients have seen."""

from __future__ import annotations

import time
from contextlib import closing
from pathlib import Path
from typing import Final

from zkd.base.errors import OperatorError
from zkd.storage.files import find_log
from zkd.storage.txnlog.log import MAX_ZXID, LogReader

LAG_S = 5.0
"""How long a member may take to log what the others have committed without it. After this time,
its status calls the disk stalled."""
LOOK_S: Final = 0.01
COUNTER: Final = 0xFFFFFFFF
"""The bits of a zxid below its epoch; they are 0 where an epoch begins, without a transaction."""


def wait_for_log(log_dir: Path, committed: int) -> bool:
    """Wait until the log has the transaction `committed`. Returns False after LAG_S. MAX_ZXID
    means whatever the log has."""
    if committed == MAX_ZXID or not committed & COUNTER:
        return True
    deadline = time.monotonic() + LAG_S
    with closing(LogReader(find_log(log_dir), cache_bytes=0)) as log:
        while log.last() < committed:
            if time.monotonic() > deadline:
                return False
            time.sleep(LOOK_S)
    return True


def require_log(log_dir: Path, committed: int) -> None:
    """Like `wait_for_log`, but raises OperatorError if the log stays behind."""
    if not wait_for_log(log_dir, committed):
        raise OperatorError(
            f"this member's disk has not written the transactions up to {committed:#x}",
            str(log_dir),
            "check the disk with `zkd status`, or use another member",
            code="log_behind",
        )
