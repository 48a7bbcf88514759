"""Streams transactions from the log to a learner that is behind, and follows such transfers."""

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
from zkd.storage.errors import LogCorrupt
from zkd.storage.files import LOG_NAME
from zkd.storage.txnlog.log import MAX_ZXID, LogReader

BATCH_BYTES = 128 << 10
"""The approximate size of the transactions in one write."""


class PurgeHolds:
    """The rows of the log that transfers to learners still need. The storage process limits how
    long the purge waits for them (zkd/storage/txnlog/keeper.py)."""

    def __init__(self, report: Callable[[int], None]) -> None:
        """`report` gets the lowest held zxid whenever that changes; MAX_ZXID if nothing is held."""
        self._report = report
        self._reported = MAX_ZXID
        self._holds: dict[Hashable, int] = {}

    def hold(self, transfer: Hashable, after: int) -> None:
        """Keep the rows above `after` until `release` or `clear`."""
        self._holds[transfer] = after
        self._changed()

    def release(self, transfer: Hashable) -> None:
        """End the hold of a transfer, if it has one."""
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


def _rows(log: LogReader, after: int, upto: int) -> Iterator[tuple[int, bytes]]:
    """Yield the rows as `LogReader.read` does, but report a damaged page like a damaged row."""
    try:
        yield from log.read(after, upto)
    except apsw.CorruptError as error:
        what = f"the log cannot be read: {error}"
        raise LogCorrupt(
            what, str(log.path), zxid=upto, good=after, mend="see `zkd check`"
        ) from None


def history(log_dir: Path, after: int, upto: int, *, vfs: str = "") -> Producer:
    """Return a producer of PROPOSAL and COMMIT for each transaction in (after, upto]. The log must
    be durable up to `upto`.

    The producer raises LogCorrupt if rows were purged or are damaged, and OperatorError if the last
    row is missing."""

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
                )
            if batch:
                await writer.write(encode_history(batch))

    return produce


PROGRESS_S: Final = 0.25
"""The interval at which the progress of a transfer is checked or reported."""
_ACKED: Final = Struct("=120xQ")
"""tcpi_bytes_acked (include/uapi/linux/tcp.h)."""
_INT: Final = Struct("=i")


class TransferProgress:
    """Calls `Link.progressed` whenever a learner has acknowledged more of a history or a snapshot.

    A learner of Apache ZooKeeper sends nothing until it has received everything, and the kernel may
    buffer megabytes for it. So the sender asks its kernel how many bytes were acknowledged. Later
    packets, such as PING, do not count: a frozen learner's kernel would acknowledge them."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._acked = 0
        self._end: int | None = None
        link.loop.call_later(PROGRESS_S, self._poll)

    def written(self) -> None:
        """Mark the end of the transfer. Call this when the kernel has its last byte."""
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
        """Return the number of acknowledged bytes, and of bytes that the kernel still holds."""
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
