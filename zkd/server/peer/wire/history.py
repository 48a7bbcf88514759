"""The producer that streams transactions from the log to a lagging learner, and the holds that
keep those transactions from being purged."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable, Iterator
from contextlib import closing
from pathlib import Path

import apsw

from zkd.base.errors import OperatorError
from zkd.base.jute.quorum import encode_history
from zkd.server.peer.wire.link import Producer, Sink
from zkd.storage.errors import LogCorrupt
from zkd.storage.files import LOG_NAME
from zkd.storage.txnlog.log import MAX_ZXID, LogReader

BATCH_BYTES = 128 << 10


class PurgeHolds:
    """The rows of the log that transfers to learners still need. Storage limits how long the purge
    waits for them (zkd/storage/txnlog/keeper.py)."""

    def __init__(self, tell: Callable[[int], None]) -> None:
        """`tell` gets the lowest held zxid whenever it changes; MAX_ZXID if there is no hold."""
        self._tell = tell
        self._told = MAX_ZXID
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
        """End all holds."""
        self._holds.clear()
        self._changed()

    def _changed(self) -> None:
        lowest = min(self._holds.values(), default=MAX_ZXID)
        if lowest != self._told:
            self._told = lowest
            self._tell(lowest)


def _rows(log: LogReader, after: int, upto: int) -> Iterator[tuple[int, bytes]]:
    """`LogReader.read`, with a damaged page reported like a damaged row."""
    try:
        yield from log.read(after, upto)
    except apsw.CorruptError as error:
        what = f"the log cannot be read: {error}"
        raise LogCorrupt(
            what, str(log.path), zxid=upto, good=after, mend="see `zkd check`"
        ) from None


def history(log_dir: Path, after: int, upto: int, *, vfs: str = "") -> Producer:
    """PROPOSAL and COMMIT of every transaction in (after, upto]; `upto` must be durable here.

    Ends the link with LogCorrupt if rows were purged or are damaged, with OperatorError if the
    last one is not there."""

    async def produce(sink: Sink) -> None:
        with closing(LogReader(log_dir / LOG_NAME, vfs=vfs)) as log:
            last = after
            batch: list[tuple[int, bytes]] = []
            size = 0
            for zxid, body in _rows(log, after, upto):
                batch.append((zxid, body))
                size += len(body)
                last = zxid
                if size >= BATCH_BYTES:
                    await sink.write(encode_history(batch))
                    await asyncio.sleep(0)  # a fast peer must not keep the loop
                    batch, size = [], 0
            if last != upto:
                raise OperatorError(
                    f"the log ends at 0x{last:x}, but a learner needs it up to 0x{upto:x}",
                    str(log.path),
                )
            if batch:
                await sink.write(encode_history(batch))

    return produce
