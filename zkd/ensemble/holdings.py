"""What a server has on its disk: read from its folder, or answered by the running server."""

from __future__ import annotations

from pathlib import Path

import apsw

from zkd.base.errors import OperatorError
from zkd.client.access import Access
from zkd.client.server_status import inquire
from zkd.ensemble.losses import Held
from zkd.jute.txn import TxnHeader
from zkd.storage.files import find_log
from zkd.storage.log import LogReader
from zkd.storage.stored_settings import log_dir_of


def in_folder(data_dir: Path, log_dir: Path | None = None) -> Held:
    """What a folder has, of a server that may run. Raises OperatorError."""
    path = find_log(log_dir or log_dir_of(data_dir))
    if not path.exists():
        raise OperatorError(
            "there is no transaction log of zkd", str(path.parent), "give the server's dataDir"
        )
    try:
        log = LogReader(path)
        try:
            newest = next(log.backwards(), None)
            time_s = None if newest is None else TxnHeader.decode(newest[1]).time_ms / 1000
            return Held(str(data_dir), log.meta().current_epoch, log.last(), time_s)
        finally:
            log.close()
    except apsw.Error as error:
        raise OperatorError(f"the log cannot be read: {error}", str(path), "`zkd check`") from None


def at_address(server: str, access: Access) -> Held:
    """What a running server has. Raises OperatorError if it does not say it."""
    status = inquire(server, access.timeout_s, access.context())
    if status.serving:
        zxid = int(str(status.facts.get("zxid", "0x0")), 16)
        return Held(server, zxid >> 32, zxid)
    if "logged_zxid" not in status.facts:
        mend = "give its dataDir, or leave it out if its data are lost"
        raise OperatorError(f"it does not say what it has: {status.error}", server, mend)
    return Held(server, status.facts["logged_epoch"], int(status.facts["logged_zxid"], 16))
