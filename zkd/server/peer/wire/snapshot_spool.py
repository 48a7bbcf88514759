"""Sending a snapshot to another region, so that it can be resumed after the connection has ended.

The child (snapshot_child.py) writes the snapshot to a spool file at full speed, and so releases its
read transaction early. The file has no name, and disappears with this process. The link is fed from
the file at its own pace. If the disk has no room for the file, the child writes to a socket
instead, and that snapshot cannot be resumed.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import socket
import tempfile
from pathlib import Path
from typing import Any, BinaryIO, Final

from zkd.base.errors import OperatorError
from zkd.base.jute.quorum import Kind, encode
from zkd.server.peer.wire.compression import FRAME_BYTES
from zkd.server.peer.wire.history import PurgeHolds
from zkd.server.peer.wire.link import QUEUE_BYTES_MAX, Link, Sink
from zkd.server.peer.wire.remote_packets import ID_BYTES, Position
from zkd.server.peer.wire.snapshots import Child
from zkd.server.peer.wire.sockets import log
from zkd.storage.files import LOG_NAME, database_files, tree_path
from zkd.storage.txnlog.log import LogReader
from zkd.zab.leading.synchronize import count_rows

KEEP_S: Final = 600.0
"""How long both sides keep a snapshot after its connection has ended."""
WAITING_MAX: Final = 4
"""The number of snapshots that are kept for learners that are not connected."""
HISTORY_BYTES_MAX: Final = QUEUE_BYTES_MAX
"""The learner holds the transactions after a snapshot in memory until it installs the snapshot."""
PART_BYTES: Final = FRAME_BYTES - len(encode(Kind.SNAP_PART, 0))
POLL_S: Final = 0.01
KEEP_ALIVE_S: Final = 0.5


class Spool:
    """One snapshot, complete or still being written."""

    def __init__(
        self, child: Child, zxid: int, generation: int, source: BinaryIO | socket.socket
    ) -> None:
        self.id = os.urandom(ID_BYTES)
        self.zxid = zxid
        self.generation = generation
        self.link: Link | None = None
        """The connection that it is sent over."""
        self.expiry: asyncio.TimerHandle | None = None
        """Set while it waits for its learner."""
        self.written = child.loop.create_task(_outcome(child))
        self._child = child
        self._source = source
        self._closed = False

    def has(self, offset: int) -> bool:
        """Whether the snapshot can be sent again from this offset."""
        if isinstance(self._source, socket.socket):
            return False
        if self.written.done() and isinstance(self.written.result(), OperatorError):
            return False
        return offset <= os.fstat(self._source.fileno()).st_size

    def read(self, offset: int, size: int) -> bytes | None:
        """The next bytes; b"" if they are not written yet, None at the end. Raises the child's
        OperatorError."""
        if self._closed:
            raise ConnectionError("the snapshot was discarded")
        outcome = self.written.result() if self.written.done() else None
        if isinstance(outcome, OperatorError):
            raise outcome
        data = b""
        if isinstance(self._source, socket.socket):
            with contextlib.suppress(BlockingIOError):
                data = self._source.recv(size)
        else:
            data = os.pread(self._source.fileno(), size, offset)
        return data if data or outcome is None else None

    def close(self) -> None:
        """End the child and free the disk space."""
        if self.expiry is not None:
            self.expiry.cancel()
        if self.link is not None:
            self.link.abort("its snapshot was discarded")
        self._child.kill()
        self._closed = True
        self._child.loop.run_in_executor(None, self._source.close)  # freeing a large file is slow


async def _outcome(child: Child) -> dict[str, Any] | OperatorError:
    try:
        return await child.hear()
    except OperatorError as e:
        return e
    finally:
        await child.stop()


class Spools:
    """The snapshots that this server sends to other regions, at most one for each learner."""

    def __init__(
        self, data_dir: Path, log_dir: Path, holds: PurgeHolds, *, limit: int, stall_s: float
    ) -> None:
        """`limit`: the longest data of a packet. `stall_s`: how long the child may be idle."""
        self._data_dir = data_dir
        self._log_dir = log_dir
        self._holds = holds
        self._part_bytes = min(PART_BYTES, limit)
        self._stall_s = stall_s
        self._spools: dict[int, Spool] = {}

    async def send(self, link: Link, sid: int, wanted: Position | None, *, compress: bool) -> int:
        """Queue the rest of the wanted snapshot, or else a new one, and return its zxid. The errors
        are the errors of `send_snapshot`."""
        spool, offset = self._spools.get(sid), 0
        if spool is not None and wanted is not None and self._continues(spool, wanted):
            offset = wanted.offset
            before, spool.link = spool.link, link
            if before is not None:
                before.abort(f"server {sid} has reconnected")
            if spool.expiry is not None:
                spool.expiry.cancel()
                spool.expiry = None
            log.info("snapshot.resumed", peer=link.where, zxid=hex(spool.zxid), offset=offset)
        else:
            self.discard(sid)
            spool = await self._start(link, compress=compress)
            self.discard(sid)
            self._spools[sid] = spool
            spool.link = link
        if not link.closed:  # otherwise the role may have ended, and its holds with it
            self._holds.hold(spool, spool.zxid)
        link.ended.add_done_callback(lambda _: self._ended(link, sid))
        link.send(encode(Kind.SNAP_BEGIN, spool.zxid, Position(spool.id, offset).encode()))
        link.produce(lambda sink: self._produce(sink, link, spool, offset))
        return spool.zxid

    def _continues(self, spool: Spool, wanted: Position) -> bool:
        """Whether the snapshot and the transactions after it can be sent."""
        if wanted.id != spool.id or not spool.has(wanted.offset):
            return False
        with contextlib.closing(LogReader(self._log_dir / LOG_NAME)) as rows:
            meta, last = rows.meta(), rows.last()
            if meta.generation != spool.generation or not meta.purged_to <= spool.zxid <= last:
                return False
            affordable = HISTORY_BYTES_MAX // max(1, rows.row_bytes(spool.zxid, last))
            return count_rows(rows, spool.zxid, last, affordable) <= affordable

    async def _start(self, link: Link, *, compress: bool) -> Spool:
        places = self._data_dir, self._log_dir
        child = await Child.start(
            link.loop, True, *places, self._stall_s, framed=True, compress=compress
        )
        try:
            held = await child.hear()
            if link.closed:
                raise ConnectionError(link.reason)
            return Spool(child, held["zxid"], held["generation"], self._target(child, held))
        except BaseException:
            await child.stop()
            raise

    def _target(self, child: Child, held: dict[str, Any]) -> BinaryIO | socket.socket:
        """Give the child a file or a socket to write to; returns the end to read from."""
        if self._has_room(held["generation"]):
            file = tempfile.TemporaryFile(dir=self._data_dir, buffering=0)  # noqa: SIM115
            child.hand_over(file.fileno(), go=True)
            return file
        mine, its = socket.socketpair()
        mine.setblocking(False)
        with its:
            child.hand_over(its.fileno(), go=True)
        return mine

    def _has_room(self, generation: int) -> bool:
        """Whether the tree's size stays free if no unfinished snapshot can be compressed at all."""
        size = 0
        for path in database_files(tree_path(self._data_dir, generation)):
            with contextlib.suppress(FileNotFoundError):
                size += path.stat().st_size
        unfinished = sum(not spool.written.done() for spool in self._spools.values())
        return shutil.disk_usage(self._data_dir).free >= size * (unfinished + 2)

    async def _produce(self, sink: Sink, link: Link, spool: Spool, offset: int) -> None:
        began = moved = sent = link.loop.time()
        while not link.closed and (data := spool.read(offset, self._part_bytes)) is not None:
            now = link.loop.time()
            if not data and now - moved > self._stall_s:
                raise OperatorError(f"the snapshot process wrote nothing for {self._stall_s:g} s")
            if data or now - sent > KEEP_ALIVE_S:
                await sink.write(encode(Kind.SNAP_PART, offset, data), compressible=False)
                offset += len(data)
                sent = link.loop.time()
                moved = sent if data else moved
            await asyncio.sleep(0 if data else POLL_S)  # a fast peer must not keep the loop
        await sink.write(encode(Kind.SNAP_PART, offset))
        result = spool.written.result()
        assert isinstance(result, dict)
        sizes = {"nodes": result["nodes"], "size": offset, "peak": result["peak"]}
        seconds = round(link.loop.time() - began, 3)
        log.info("snapshot.sent", peer=link.where, zxid=hex(spool.zxid), seconds=seconds, **sizes)

    def _ended(self, link: Link, sid: int) -> None:
        """Keep the snapshot of a connection that has ended, within the limits."""
        spool = self._spools.get(sid)
        if spool is None or spool.link is not link:
            return
        spool.link = None
        if not spool.has(0):
            self.discard(sid)
            return
        spool.expiry = link.loop.call_later(KEEP_S, self.discard, sid)
        waiting = {other: one.expiry.when() for other, one in self._spools.items() if one.expiry}
        if len(waiting) > WAITING_MAX:
            self.discard(min(waiting, key=waiting.__getitem__))

    def discard(self, sid: int) -> None:
        """Discard the snapshot for a learner, if there is one."""
        if (spool := self._spools.pop(sid, None)) is not None:
            self._holds.release(spool)
            spool.close()

    def delivered(self, sid: int, link: Link) -> None:
        """The learner on this connection is up to date."""
        if (spool := self._spools.get(sid)) is not None and spool.link is link:
            spool.link = None
        self.discard(sid)

    def clear(self) -> list[asyncio.Task[Any]]:
        """Discard all snapshots; returns the tasks that wait for the children."""
        tasks = [spool.written for spool in self._spools.values()]
        for sid in list(self._spools):
            self.discard(sid)
        return tasks
