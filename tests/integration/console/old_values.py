"""Makes the znodes of a server older than its history, as a migration or a quiet week does."""

from __future__ import annotations

import shutil
from contextlib import closing

from tests.harness.waiting import until
from zkd.storage.files import HISTORY_NAME, find_log
from zkd.storage.txnlog.log import LogWriter
from zkd.testing import Server


def forget_history(server: Server, zxid: int) -> None:
    """Restart the server without its history, and without its log up to `zxid`."""
    server.stop()
    shutil.rmtree(server.data_dir / HISTORY_NAME, ignore_errors=True)
    with closing(LogWriter(find_log(server.data_dir), cache_bytes=1 << 20)) as log:
        log.purge(zxid, 100)
    server.start()
    until(lambda: list(server.data_dir.glob(f"{HISTORY_NAME}/*-tree-*.zst")))
