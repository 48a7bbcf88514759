"""Which transaction log a command means, and which of its transactions: `zkd log`."""

from __future__ import annotations

import math
import os
import re
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import apsw
import click

from zkd import config as configuration
from zkd.base.errors import OperatorError
from zkd.cli.default_server import default_config
from zkd.cli.files import folders_of
from zkd.diagnosis.transactions import error_of, parts, record_of
from zkd.jute.codec import Malformed
from zkd.jute.protocol import Op
from zkd.jute.txn import HEADER, HEADER_BYTES, TxnHeader
from zkd.server.frontend.replies import OP_LABELS
from zkd.storage.apache_format import LOG_MAGIC, SNAPSHOT_MAGIC
from zkd.storage.apache_log import FOLDER, log_files
from zkd.storage.files import LOG_NAME, find_log
from zkd.storage.log import ALL_ZXIDS, MAX_ZXID
from zkd.storage.log_scan import ApacheLog, Row, ScannedLog, Tell, ZkdLog
from zkd.storage.recognition import SQLITE_MAGIC
from zkd.tree.paths import is_below

LABELS: Final = OP_LABELS | {Op.ERROR: "ERRO"}
"""What `zkd log` calls the operations. The log does not say which one a server has refused."""
HEAD_BYTES: Final = 4096
MASK: Final = (1 << 64) - 1
_ZXID = re.compile(r"0[xX][0-9a-fA-F]{1,16}")


# -- which log -------------------------------------------------------------------------------------


@contextmanager
def opened_log(given: Path | None) -> Iterator[ScannedLog]:
    """The log that CONFIG, FOLDER or FILE names; without them the log of the default server.

    Raises OperatorError."""
    try:
        with closing(_opened(given)) as log:
            yield log
    except (apsw.Error, UnicodeDecodeError) as error:
        raise OperatorError(
            f"the log cannot be read: {error}", str(given or ""), "see `zkd check`"
        ) from error


def _opened(given: Path | None) -> ScannedLog:
    if given is not None and given.is_dir():
        return _of_folder(given)
    if given is not None and given.is_file():
        with given.open("rb") as file:
            head = file.read(HEAD_BYTES)
        if head.startswith(SQLITE_MAGIC):
            return ZkdLog(given)
        if head.startswith(LOG_MAGIC):
            return ApacheLog([given])
        if head.startswith(SNAPSHOT_MAGIC):
            raise OperatorError(
                "this is a snapshot, not a log", str(given), f"see `zkd snapshot dump {given}`"
            )
        if b"\0" in head:
            raise OperatorError(
                "this is neither a transaction log nor a configuration",
                str(given),
                f"give the server's CONFIG, its {LOG_NAME}, or a file log.* of Apache ZooKeeper",
            )
    config = configuration.load(given or default_config(), {})
    return _of_folder(config.data_log_dir)


def _of_folder(folder: Path) -> ScannedLog:
    for place in (folder, Path(folders_of(folder)["dataLogDir"])):
        if (path := find_log(place)).exists():
            return ZkdLog(path)
    for place in (folder / FOLDER, folder):
        if files := log_files(place, ALL_ZXIDS):
            return ApacheLog(files)
    raise OperatorError(
        f"there is no transaction log: neither {LOG_NAME} nor {FOLDER}/log.*",
        str(folder),
        "give the server's CONFIG, its dataLogDir, or a log file",
    )


# -- which transactions ----------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Place:
    """A place in the log: a zxid, or a time in ms since 1970."""

    zxid: int | None = None
    time_ms: float | None = None


def place(_: click.Context, option: click.Parameter, value: str | None) -> Place:
    """The place that an option names: `0x...`, or a time as the commands print it. A time without a
    zone is in UTC, too."""
    if value is None:
        return Place()
    if _ZXID.fullmatch(value):
        return Place(zxid=min(int(value, 16), MAX_ZXID))
    try:
        moment = datetime.fromisoformat(value if "-" in value else "")
    except ValueError:
        raise click.BadParameter(
            f"'{value}' is neither a zxid like 0x1f nor a time like 2026-01-31T12:00:00Z",
            param=option,
        ) from None
    if moment.tzinfo is None:
        moment = moment.replace(tzinfo=UTC)
    return Place(time_ms=moment.timestamp() * 1000)


def session_id(_: click.Context, option: click.Parameter, value: str | None) -> int | None:
    """The session that an option names in hexadecimal digits."""
    if value is None:
        return None
    try:
        return int(value, 16) & MASK
    except ValueError:
        raise click.BadParameter(
            f"'{value}' is not the id of a session (0x...)", param=option
        ) from None


@dataclass(frozen=True, slots=True)
class Change:
    """What a transaction does to one znode. `data` and `version` are None where it has none."""

    op: str
    path: str
    version: int | None
    data: bytes | None


@dataclass(frozen=True, slots=True)
class Logged:
    """One transaction. `bytes` are those behind its header, `error` is 0 or why it was refused."""

    zxid: int
    time_s: float
    session: int
    xid: int
    op: str
    bytes: int
    error: int
    changes: tuple[Change, ...]


@dataclass(frozen=True, slots=True)
class Wanted:
    """Which transactions are asked for."""

    first: Place = Place()
    last: Place = Place()
    path: str | None = None
    session: int | None = None

    def rows(self, log: ScannedLog, tell: Tell) -> Iterator[Row]:
        """Those that may be among them. Raises OperatorError."""
        after = ALL_ZXIDS if self.first.zxid is None else self.first.zxid - 1
        upto = MAX_ZXID if self.last.zxid is None else self.last.zxid
        since = self.first.time_ms if self.first.time_ms is not None else -math.inf
        until = self.last.time_ms if self.last.time_ms is not None else math.inf
        needle = b"" if self.path in (None, "/") else os.fsencode(str(self.path).rstrip("/"))
        for row in log.rows(after, upto, tell):
            body = row[1]
            session, _, _, time_ms, _ = HEADER.unpack_from(body)
            if (
                since <= time_ms <= until
                and (self.session is None or session & MASK == self.session)
                and needle in body
            ):
                yield row

    def zxids(self, log: ScannedLog, tell: Tell) -> Iterator[int]:
        """The zxids of the transactions, in their order."""
        if self.path is None:
            yield from (zxid for zxid, _ in self.rows(log, tell))
        else:
            yield from (one.zxid for one in self.transactions(log, tell))

    def transactions(self, log: ScannedLog, tell: Tell) -> Iterator[Logged]:
        """The transactions, in their order."""
        for _, body in self.rows(log, tell):
            found = logged(body)
            if self.path is None or any(is_below(one.path, self.path) for one in found.changes):
                yield found


def logged(body: bytes) -> Logged:
    """A transaction taken apart. One of an unknown type has no changes."""
    header = TxnHeader.decode(body)
    record = record_of(body)
    try:
        error = error_of(record)
        changes = tuple(
            Change(
                LABELS.get(kind, "NA"),
                getattr(part, "path", None) or "",
                0 if hasattr(part, "parentCVersion") else getattr(part, "version", None),
                getattr(part, "data", None),
            )
            for kind, part in parts(header.type, record)
        )
    except Malformed:
        error, changes = 0, ()
    return Logged(
        header.zxid,
        header.time_ms / 1000,
        header.session & MASK,
        header.cxid,
        LABELS.get(header.type, "NA"),
        len(body) - HEADER_BYTES,
        error,
        changes,
    )
