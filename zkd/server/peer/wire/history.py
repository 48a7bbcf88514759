"""Streams transactions from the log to a learner that is behind, and tracks the progress."""

from __future__ import annotations

import asyncio
import fcntl
import socket
import termios
from collections.abc import Callable, Hashable, Iterator
from contextlib import closing
from pathlib import Path
from struct import Struct
from typing import Final

import apsw

from zkd.base.errors import OperatorError
from zkd.base.jute.quorum import encode_history
from zkd.server.peer.wire.link import Link
from zkd.server.peer.wire.link_writer import LinkWriter, Producer
from zkd.storage.errors import LogCorrupt, RowsPurged
from zkd.storage.files import LOG_NAME
from zkd.storage.txnlog.log import MAX_ZXID, LogReader

BATCH_BYTES = 128 << 10
"""The approximate number of bytes of transactions in one write to a learner."""
MEND_OUTRUN: Final = "the learner tries again; if this repeats, write less or enlarge this volume"
OUTRUN_CHECK_S: Final = 0.25
"""The interval between checks whether the writes have outrun a snapshot on its way."""


class PurgeHolds:
    """Keeps the log from being purged of transactions that are still to be sent to learners. The
    storage process limits how long a purge waits (zkd/storage/txnlog/keeper.py)."""

    def __init__(self, report: Callable[[int], None]) -> None:
        """`report` gets the zxid above which the log must be kept; MAX_ZXID to keep nothing."""
        self._report = report
        self._reported = MAX_ZXID
        self._holds: dict[Hashable, int] = {}

    def hold(self, transfer: Hashable, after: int) -> None:
        """Keep the log after zxid `after` from being purged, until `release(transfer)`."""
        self._holds[transfer] = after
        self._changed()

    def release(self, transfer: Hashable) -> None:
        """Allow the purge of the transactions that were kept for `transfer`."""
        self._holds.pop(transfer, None)
        self._changed()

    def clear(self) -> None:
        self._holds.clear()
        self._changed()

    def _changed(self) -> None:
        lowest = min(self._holds.values(), default=MAX_ZXID)
        if lowest != self._reported:
            self._reported = lowest
            self._report(lowest)


def is_purged(log_dir: Path, after: int) -> bool:
    """Return whether the log has lost a transaction above the zxid `after`. An unreadable log
    does not count: the error may pass, and otherwise the reader of the transactions reports it."""
    try:
        with closing(LogReader(log_dir / LOG_NAME)) as log:
            return log.meta().purged_to > after
    except OSError, OperatorError, apsw.Error:
        return False


def _rows(log: LogReader, after: int, upto: int) -> Iterator[tuple[int, bytes]]:
    """Yield zxid and body of each transaction in (after, upto]. Damage raises LogCorrupt."""
    try:
        yield from log.read(after, upto)
    except RowsPurged as error:
        raise RowsPurged(
            error.what, error.where, zxid=error.zxid, good=error.good, mend=MEND_OUTRUN
        ) from None
    except apsw.CorruptError as error:
        what = f"the log cannot be read: {error}"
        raise LogCorrupt(
            what, str(log.path), zxid=upto, good=after, mend="see `zkd check`"
        ) from None


def history(log_dir: Path, after: int, upto: int, *, vfs: str = "") -> Producer:
    """Return a coroutine function that writes PROPOSAL and COMMIT for each transaction in (after,
    upto] to a learner. The log must be durable up to `upto`. The coroutine raises LogCorrupt for
    purged or damaged rows, and OperatorError if the last row is missing."""

    async def produce(writer: LinkWriter) -> None:
        with closing(LogReader(log_dir / LOG_NAME, vfs=vfs)) as log:
            last = after
            batch: list[tuple[int, bytes]] = []
            size = 0
            for zxid, body in _rows(log, after, upto):
                batch.append((zxid, body))
                size += len(body)
                last = zxid
                if size >= BATCH_BYTES:
                    await writer.write(encode_history(batch))
                    await asyncio.sleep(0)  # a fast peer must not keep the loop
                    batch, size = [], 0
            if last != upto:
                raise OperatorError(
                    f"the log ends at 0x{last:x}, but a learner needs it up to 0x{upto:x}",
                    str(log.path),
                    code="log_behind",
                )
            if batch:
                await writer.write(encode_history(batch))

    return produce


PROGRESS_S: Final = 0.25
"""The interval in seconds at which the progress of a DIFF or snapshot is polled or reported."""
_ACKED: Final = Struct("=120xQ")
"""Extracts tcpi_bytes_acked from Linux's struct tcp_info (include/uapi/linux/tcp.h)."""
_INT: Final = Struct("=i")


class TransferProgress:
    """Keeps a learner's link from timing out during a DIFF or a snapshot, by counting TCP ACKs as
    signs of life. A learner of Apache ZooKeeper sends nothing until it has received everything, and
    the kernel may buffer megabytes for it. TCP ACKs of later packets, such as PING, do not count,
    because a frozen learner's kernel would also send them."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._acked = 0
        self._end: int | None = None
        link.loop.call_later(PROGRESS_S, self._poll)

    def written(self) -> None:
        """Note that the kernel has the DIFF's or snapshot's last byte; ignore later TCP ACKs."""
        self._end = sum(self._counts())

    def _poll(self) -> None:
        acked = self._counts()[0]
        if self._end is not None:
            acked = min(acked, self._end)
        if acked > self._acked:
            self._acked = acked
            self._link.progressed()
        if not self._link.closed and (self._end is None or acked < self._end):
            self._link.loop.call_later(PROGRESS_S, self._poll)

    def _counts(self) -> tuple[int, int]:
        """Return the numbers of acknowledged and of unacknowledged bytes written to the socket."""
        sock = self._link.socket()
        if sock is None:
            return 0, 0
        try:
            waiting = fcntl.ioctl(sock.fileno(), termios.TIOCOUTQ, bytes(_INT.size))
            info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _ACKED.size)
        except OSError:
            return 0, 0
        acked = _ACKED.unpack(info)[0] if len(info) == _ACKED.size else 0
        return acked, _INT.unpack(waiting)[0]


def watch_backlog(link: Link) -> None:
    """Count the transfer of the proposals that have piled up for a learner as a sign of life."""
    if not link.writer.deferred_bytes:
        return
    progress = TransferProgress(link)

    async def written(writer: LinkWriter) -> None:
        await writer.drained()
        progress.written()

    link.produce(written)
