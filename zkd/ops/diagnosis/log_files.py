"""Opens the zkd or Apache ZooKeeper transaction log that a command refers to."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import apsw

from zkd.base.errors import OperatorError
from zkd.ops.client.target import Target
from zkd.ops.local.server_files import is_binary
from zkd.storage.apache.log_file import FOLDER, LOG_MAGIC, log_files
from zkd.storage.apache.snapshot_file import SNAPSHOT_MAGIC
from zkd.storage.database import leaving_no_trace
from zkd.storage.files import LOG_NAME, find_log
from zkd.storage.snapshots.recognition import SQLITE_MAGIC
from zkd.storage.treefile.stored_settings import log_dir_of
from zkd.storage.txnlog.log import ALL_ZXIDS
from zkd.storage.txnlog.scan import ApacheLog, ScannedLog, ZkdLog


@contextmanager
def opened_log(target: Target) -> Iterator[ScannedLog]:
    """Open the log file that a target names, the log in its directory, or the log of its server.
    No file is created or changed. Raises OperatorError."""
    try:
        with leaving_no_trace(), closing(_opened(target)) as log:
            yield log
    except (apsw.Error, UnicodeDecodeError) as error:
        raise OperatorError(
            f"the log cannot be read: {error}", str(target.path or ""), "see `zkd check`"
        ) from error


def _opened(target: Target) -> ScannedLog:
    given = target.path
    if given is not None and given.is_dir():
        return _in_directory(target.log_dir or given)
    if given is not None and given.is_file():
        with given.open("rb") as file:
            head = file.read(len(SQLITE_MAGIC))
        if head.startswith(SQLITE_MAGIC):
            return ZkdLog(given)
        if head.startswith(LOG_MAGIC):
            return ApacheLog([given])
        if head.startswith(SNAPSHOT_MAGIC):
            raise OperatorError(
                "this is a snapshot, not a log", str(given), f"see `zkd snapshot dump {given}`"
            )
        if is_binary(given):
            raise OperatorError(
                "this is neither a transaction log nor a configuration",
                str(given),
                f"specify the server's CONFIG, its {LOG_NAME}, or an Apache ZooKeeper log.* file",
            )
    return _in_directory(target.files.data_log_dir)


def _in_directory(directory: Path) -> ScannedLog:
    for place in (directory, log_dir_of(directory)):
        if (path := find_log(place)).exists():
            return ZkdLog(path)
    for place in (directory / FOLDER, directory):
        if files := log_files(place, ALL_ZXIDS):
            return ApacheLog(files)
    raise OperatorError(
        f"there is no transaction log: neither {LOG_NAME} nor {FOLDER}/log.*",
        str(directory),
        "specify the server's CONFIG, its dataLogDir, or a log file",
    )
