"""The errors of a server's files.

`LogFull` is a state that ends by itself, `LogFailed` is the end of the process, the others are for
the operator: each names its file, and the zxid where there is one.
"""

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
MEND_READ = (
    "first look for disk errors in `dmesg`, because SQLite reports a failed read as a malformed "
    f"file; if the disk works, {MEND_ROW}"
)


class LogFull(Exception):
    """The disk is full. Nothing of the batch is in the log; nothing more is accepted until
    `Engine.open_incarnation` has succeeded."""


class LogFailed(Exception):
    """An fsync or a write failed (EIO). What is on disk is unknown: never tried again, the engine
    is dead, and the next process finds out by reading."""


class FilesLost(LogFailed):
    """Files that are open were removed or moved. What was committed is in them: `Engine.save`
    writes it to where it belongs."""


class LogCorrupt(OperatorError):
    """A row of the log does not agree with its CRC, or a row is missing: `zxid` is the first bad
    one, `good` the last zxid before it."""

    def __init__(self, what: str, where: str, *, zxid: int, good: int, mend: str = "") -> None:
        super().__init__(what, where, mend)
        self.zxid = zxid
        self.good = good


class LogMissing(OperatorError):
    """There is a tree, but no log."""


class LogBehind(OperatorError):
    """The log ends before what this server has said to be durable (or before its own tree):
    `end` is where it ends, `promised` where it should."""

    def __init__(self, what: str, where: str, *, end: int, promised: int, mend: str = "") -> None:
        super().__init__(what, where, mend)
        self.end = end
        self.promised = promised


class DiskFull(OperatorError):
    """There is no room to open the files."""

    def __init__(self, where: str) -> None:
        super().__init__("the disk is full", where, "free disk space; no data was lost")


class TreeDamaged(OperatorError):
    """tree-N.db cannot be read, is older than what was known to be on disk, or lacks log rows to
    go on from."""


class RowDamaged(TreeDamaged, ClientRefusal):
    """A row of the tree does not agree with its checksum, or its page cannot be read. Whoever asked
    for it on a client's behalf refuses that client (DATAINCONSISTENCY); nobody else is harmed."""

    def __init__(self, what: str, where: str, mend: str = MEND_ROW) -> None:
        Exception.__init__(self, what, where, mend)
        self.what, self.where, self.mend = what, where, mend
        self.code = Err.DATA_INCONSISTENCY


def inaccessible(path: Path, error: BaseException) -> OperatorError | None:
    """The error to raise if the disk, the mount or the permissions keep a file from being read.
    Such an error says nothing about the content of the file. None for any other error."""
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
    return OperatorError(f"cannot be opened: {error}", str(path), how)
