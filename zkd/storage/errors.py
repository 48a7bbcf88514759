"""The exceptions of storage. `LogFull` is temporary; `LogFailed` ends the process."""

from __future__ import annotations

from pathlib import Path

import apsw

from zkd.base.errors import OperatorError
from zkd.base.jute.protocol import Err
from zkd.base.system import ownership
from zkd.storage.database import is_full
from zkd.tree.errors import ClientRefusal

MEND_ROW = (
    "run `zkd check` to list all damaged data; then stop the server and run `zkd restore SNAPSHOT "
    "--keep-log`, which rebuilds the tree and replays the log (docs/repair.md)"
)
MEND_NO_ROOM = (
    "delete znodes through another member, or enlarge the volume; otherwise, while all other "
    "voters serve, stop this member, remove tree-* from dataDir and transactions.* from "
    "dataLogDir, and start it (with db.autocreate=false, first create the file `initialize` in "
    "dataDir)"
)
MEND_READ = (
    "first look for disk errors in `dmesg`, because SQLite reports a failed read as a malformed "
    f"file; if the disk works, {MEND_ROW}"
)


class LogFull(Exception):
    """A log write was rolled back on a full disk. Writes resume after `Engine.open_incarnation`."""


class LogFailed(Exception):
    """An fsync or a write failed (EIO), so the contents of the disk are unknown. The write is never
    retried: the process exits, and the next one reads the files."""


class FilesLost(LogFailed):
    """Open files were removed or moved. They still contain all committed data, and `Engine.save`
    writes them back to their paths."""


class LogCorrupt(OperatorError):
    """A row of the log is missing or does not match its CRC. `zxid` is the first bad row, and
    `good` is the last zxid before it."""

    code = "log_corrupt"

    def __init__(self, what: str, where: str, *, zxid: int, good: int, mend: str = "") -> None:
        super().__init__(what, where, mend)
        self.zxid = zxid
        self.good = good


class LogMissing(OperatorError):
    """The server has a tree file, but no transaction log."""

    code = "log_missing"


class LogBehind(OperatorError):
    """The log ends before a zxid that this server has reported as durable, or before its own tree.
    It ends at `end`, and should reach `promised`."""

    code = "log_behind"

    def __init__(self, what: str, where: str, *, end: int, promised: int, mend: str = "") -> None:
        super().__init__(what, where, mend)
        self.end = end
        self.promised = promised


class DiskFull(OperatorError):
    """The disk is too full to open the files."""

    code = "disk_full"

    def __init__(self, where: str) -> None:
        super().__init__("the disk is full", where, "free disk space; no data was lost")


class TreeDamaged(OperatorError):
    """tree-N.db is unreadable, has lost changes that were fsynced, or needs purged log rows."""

    code = "tree_damaged"


class RowDamaged(TreeDamaged, ClientRefusal):
    """A row of the tree does not match its checksum, or its page cannot be read. Only the request
    that needs the row is refused, with DATAINCONSISTENCY."""

    code = "row_damaged"

    def __init__(self, what: str, where: str, mend: str = MEND_ROW) -> None:
        Exception.__init__(self, what, where, mend)
        self.what, self.where, self.mend = what, where, mend
        self.err = Err.DATA_INCONSISTENCY


def inaccessible(path: Path, error: BaseException) -> OperatorError | None:
    """Return the error to raise if the disk, the mount or the permissions keep a file from being
    read, which does not mean that the file is damaged. Returns None for any other error."""
    if is_full(error):
        return DiskFull(str(path))
    if isinstance(error, apsw.CantOpenError | apsw.ReadOnlyError | apsw.PermissionsError):
        mend = ownership.mend(path) or (
            "check the owner and permissions of the directory, and that its disk is neither full "
            "nor mounted read-only"
        )
    elif isinstance(error, apsw.IOError | OSError):
        mend = ownership.mend(path) if isinstance(error, PermissionError) else ""
    else:
        return None
    how = mend or "check the disk and the permissions"
    return OperatorError(f"cannot be opened: {error}", str(path), how, code="cannot_open")


class RowsPurged(LogCorrupt):
    """The transactions that a reader wants have been purged. The tree file has their changes."""

    code = "log_purged"


LOG_DAMAGE = (LogCorrupt, apsw.CorruptError, apsw.IOError, UnicodeDecodeError)
"""The errors that a reader of the log gets at a damaged row or page (txnlog/damage.py)."""
