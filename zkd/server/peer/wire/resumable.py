"""Snapshots between regions, which can be resumed after their connection has ended.

Sending (`Spools`): the child (snapshot_child.py) writes the snapshot to a spool file at full speed,
and so releases its read transaction early. The file has no name, and disappears with this process.
The link is fed from the file at its own pace. If the disk has no room for the file, the child
writes to a socket instead, and that snapshot cannot be resumed.

Receiving (`Assembly`): one child writes the next generation of the tree from the parts. It outlives
a connection, so a resumed snapshot needs no further disk space and repeats no work.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import socket
import tempfile
from struct import Struct
from typing import Any, BinaryIO, Final, NamedTuple

import apsw

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import Malformed
from zkd.base.jute.quorum import Kind, encode
from zkd.server.peer.wire.compression import FRAME_BYTES
from zkd.server.peer.wire.history import OUTRUN_CHECK_S, PurgeHolds, is_purged
from zkd.server.peer.wire.link import QUEUE_BYTES_MAX, Link
from zkd.server.peer.wire.link_writer import LinkWriter
from zkd.server.peer.wire.snapshots import (
    HeldTree,
    ReceivedTree,
    SnapshotChild,
    SnapshotSettings,
    StreamTotals,
    generation_of,
)
from zkd.server.peer.wire.sockets import log
from zkd.storage.files import LOG_NAME, database_files, tree_path
from zkd.storage.treefile.generation import remove_tree
from zkd.storage.txnlog.log import LogReader
from zkd.zab.leading.synchronize import count_rows

KEEP_S: Final = 600.0
"""The seconds for which both sides keep an interrupted snapshot transfer, to resume it."""
WAITING_MAX: Final = 4
"""The maximum number of snapshots that are kept for disconnected learners."""
HISTORY_BYTES_MAX: Final = QUEUE_BYTES_MAX
"""A snapshot is not resumed if more bytes of transactions than this have been logged after it,
because the learner must install those transactions with the snapshot, in one commit."""
PART_BYTES: Final = FRAME_BYTES - len(encode(Kind.SNAP_PART, 0))
POLL_S: Final = 0.01
KEEP_ALIVE_S: Final = 0.5
"""The seconds between empty keep-alive parts while no new bytes of a snapshot are ready to send."""

ID_BYTES: Final = 16
_POSITION: Final = Struct(f">{ID_BYTES}sQ")


class SnapshotPosition(NamedTuple):
    """A snapshot's ID and the byte offset at which its transfer resumes."""

    id: bytes
    offset: int

    def encode(self) -> bytes:
        return _POSITION.pack(self.id, self.offset)

    @classmethod
    def read(cls, data: bytes | None) -> SnapshotPosition:
        if data is None or len(data) < _POSITION.size:
            raise Malformed("the position in a snapshot is incomplete")
        return cls(*_POSITION.unpack_from(data))


class Spool:
    """One outgoing snapshot, which a child process writes to a temporary file or a socket."""

    def __init__(
        self, child: SnapshotChild, held: HeldTree, source: BinaryIO | socket.socket
    ) -> None:
        self.id = os.urandom(ID_BYTES)
        self.zxid, self.generation = held
        self.link: Link | None = None
        """The connection over which the snapshot is being sent."""
        self.expiry: asyncio.TimerHandle | None = None
        """The timer that discards the snapshot; set while its learner is disconnected."""
        self.written = child.loop.create_task(_outcome(child))
        self._child = child
        self._source = source
        self._closed = False

    def has(self, offset: int) -> bool:
        """Return whether the snapshot can be resumed at this offset."""
        if isinstance(self._source, socket.socket):
            return False
        if self.written.done() and isinstance(self.written.result(), OperatorError):
            return False
        return offset <= os.fstat(self._source.fileno()).st_size

    def read(self, offset: int, size: int) -> bytes | None:
        """Return up to `size` bytes of the snapshot at `offset`; b"" if they are not written yet,
        None at the end. Raises OperatorError if the writing process has failed."""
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
        """Discard the snapshot: kill the process that writes it, and free its disk space."""
        if self.expiry is not None:
            self.expiry.cancel()
        if self.link is not None:
            self.link.abort("its snapshot was discarded")
        self._child.kill()
        self._closed = True
        self._child.loop.run_in_executor(None, self._source.close)  # freeing a large file is slow


async def _outcome(child: SnapshotChild) -> StreamTotals | OperatorError:
    try:
        return StreamTotals.read(await child.receive())
    except OperatorError as e:
        return e
    finally:
        await child.stop()


class Spools:
    """The snapshots that this server sends to other regions, at most one for each learner."""

    def __init__(self, settings: SnapshotSettings, holds: PurgeHolds) -> None:
        self._settings = settings
        self._holds = holds
        self._spools: dict[int, Spool] = {}

    async def send(
        self, link: Link, sid: int, wanted: SnapshotPosition | None, *, compress: bool
    ) -> int:
        """Queue a snapshot for learner `sid`, and return its zxid. If possible, resume at `wanted`,
        the position that the learner has reached. Raises OperatorError or OSError."""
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
            link.loop.call_later(OUTRUN_CHECK_S, self._watch, link.loop, sid, spool)
        if not link.closed:  # otherwise the role may have ended, and its holds with it
            self._holds.hold(spool, spool.zxid)
        link.ended.add_done_callback(lambda _: self._ended(link, sid))
        link.send(encode(Kind.SNAP_BEGIN, spool.zxid, SnapshotPosition(spool.id, offset).encode()))
        link.produce(lambda writer: self._produce(writer, link, spool, offset))
        return spool.zxid

    def _watch(self, loop: asyncio.AbstractEventLoop, sid: int, spool: Spool) -> None:
        """Free the file of a snapshot whose transactions are purged, because it is useless."""
        if self._spools.get(sid) is not spool:
            return
        if spool.link is None and is_purged(self._settings.log_dir, spool.zxid):
            self.discard(sid)
        else:
            loop.call_later(OUTRUN_CHECK_S, self._watch, loop, sid, spool)

    def _continues(self, spool: Spool, wanted: SnapshotPosition) -> bool:
        """Return whether the snapshot `spool` can be resumed at the learner's position `wanted`:
        the log must have all later transactions, and they must not exceed HISTORY_BYTES_MAX."""
        if wanted.id != spool.id or not spool.has(wanted.offset):
            return False
        with contextlib.closing(LogReader(self._settings.log_dir / LOG_NAME)) as rows:
            meta, last = rows.meta(), rows.last()
            if meta.generation != spool.generation or not meta.purged_to <= spool.zxid <= last:
                return False
            affordable = HISTORY_BYTES_MAX // max(1, rows.row_bytes(spool.zxid, last))
            return count_rows(rows, spool.zxid, last, affordable) <= affordable

    async def _start(self, link: Link, *, compress: bool) -> Spool:
        child, held = await SnapshotChild.sender(
            link, self._settings, framed=True, compress=compress
        )
        try:
            if not self._has_room(held.generation):
                return Spool(child, held, child.pipe(go=True))
            file = tempfile.TemporaryFile(dir=self._settings.data_dir, buffering=0)  # noqa: SIM115
            child.send_fd(file.fileno(), go=True)
            return Spool(child, held, file)
        except BaseException:
            await child.stop()
            raise

    def _has_room(self, generation: int) -> bool:
        """Return whether dataDir has room for one more outgoing snapshot's temporary file. This
        file, each unfinished one and a reserve are each assumed to be as large as the tree file."""
        size = 0
        for path in database_files(tree_path(self._settings.data_dir, generation)):
            with contextlib.suppress(FileNotFoundError):
                size += path.stat().st_size
        unfinished = sum(not spool.written.done() for spool in self._spools.values())
        return shutil.disk_usage(self._settings.data_dir).free >= size * (unfinished + 2)

    async def _produce(self, writer: LinkWriter, link: Link, spool: Spool, offset: int) -> None:
        began = moved = sent = link.loop.time()
        part_bytes, stall_s = min(PART_BYTES, self._settings.limit), self._settings.stall_s
        while not link.closed and (data := spool.read(offset, part_bytes)) is not None:
            now = link.loop.time()
            if not data and now - moved > stall_s:
                raise OperatorError(
                    f"the snapshot process wrote nothing for {stall_s:g} s", code="timeout"
                )
            if data or now - sent > KEEP_ALIVE_S:
                await writer.write(encode(Kind.SNAP_PART, offset, data), compressible=False)
                offset += len(data)
                sent = link.loop.time()
                moved = sent if data else moved
            await asyncio.sleep(0 if data else POLL_S)  # a fast peer must not keep the loop
        await writer.write(encode(Kind.SNAP_PART, offset))
        totals = spool.written.result()
        assert isinstance(totals, StreamTotals)
        totals._replace(size=offset).log("snapshot.sent", link, spool.zxid, began)

    def _ended(self, link: Link, sid: int) -> None:
        """Keep a disconnected learner's snapshot for KEEP_S seconds, if it can be resumed."""
        spool = self._spools.get(sid)
        if spool is None or spool.link is not link:
            return
        spool.link = None
        if not spool.has(0):
            self.discard(sid)
            return
        spool.expiry = link.loop.call_later(KEEP_S, self.discard, sid)
        waiting = {other: kept.expiry.when() for other, kept in self._spools.items() if kept.expiry}
        if len(waiting) > WAITING_MAX:
            self.discard(min(waiting, key=waiting.__getitem__))

    def discard(self, sid: int) -> None:
        if (spool := self._spools.pop(sid, None)) is not None:
            self._holds.release(spool)
            spool.close()

    def delivered(self, sid: int, link: Link) -> None:
        """Discard the snapshot of a learner that is now up to date, without ending its link."""
        if (spool := self._spools.get(sid)) is not None and spool.link is link:
            spool.link = None
        self.discard(sid)

    def clear(self) -> list[asyncio.Task[Any]]:
        """Discard all snapshots, and return the tasks that await their child processes."""
        tasks = [spool.written for spool in self._spools.values()]
        for sid in list(self._spools):
            self.discard(sid)
        return tasks


class Assembly:
    """A snapshot that is being received in parts, or is complete and not installed yet."""

    def __init__(self, snapshot_id: bytes, zxid: int, settings: SnapshotSettings) -> None:
        self.position = SnapshotPosition(snapshot_id, 0)
        """The snapshot's ID and the number of bytes received so far."""
        self.zxid = zxid
        self._settings = settings
        self._generation = generation_of(settings.log_dir) + 1
        self._child: SnapshotChild | None = None
        loop = asyncio.get_running_loop()
        self.began = loop.time()
        self._pipe: asyncio.Future[asyncio.StreamWriter] = loop.create_future()
        self.outcome = loop.create_task(self._run())
        """The task that stores the snapshot; its result is the received tree or an error."""

    async def _run(self) -> ReceivedTree | OperatorError:
        sock: socket.socket | None = None
        pipe: asyncio.StreamWriter | None = None
        try:
            self._child = await SnapshotChild.receiver(self.zxid, self._settings, framed=True)
            sock = self._child.pipe(rest=0)
            _, pipe = await asyncio.open_unix_connection(sock=sock)
            self._pipe.set_result(pipe)
            result = await self._child.receive()
        except OperatorError as e:
            return e
        except OSError as e:
            return OperatorError(f"the snapshot process cannot run: {e}")
        finally:
            if pipe is not None:
                pipe.transport.abort()
            elif sock is not None:
                sock.close()
            if self._child is not None:
                await self._child.stop()
        totals = StreamTotals.read(result)._replace(size=self.position.offset)
        return ReceivedTree(self.zxid, self._generation, result["digest"], totals)

    @property
    def failed(self) -> bool:
        return self.outcome.done() and (
            self.outcome.cancelled() or isinstance(self.outcome.result(), OperatorError)
        )

    async def add(self, part: bytes | None) -> None:
        """Pass the snapshot's next part (None at its end) to the process that stores it. Errors go
        to the task `outcome`. After a cancellation, `position` shows whether the part was added."""
        pipe = await asyncio.shield(self._pipe)
        self.position = self.position._replace(offset=self.position.offset + len(part or b""))
        if pipe.is_closing():
            return
        with contextlib.suppress(OSError, RuntimeError):  # RuntimeError: a part after the end
            if part is None:
                pipe.write_eof()
            elif part:
                pipe.write(part)
                await pipe.drain()

    def discard(self) -> None:
        """Kill the process that stores the snapshot, and remove its tree file unless installed."""
        if self._child is not None:
            self._child.kill()
        self.outcome.cancel()
        path = tree_path(self._settings.data_dir, self._generation)
        try:
            if generation_of(self._settings.log_dir) < self._generation:
                remove_tree(path)
        except (OSError, OperatorError, apsw.Error) as e:
            log.error("snapshot.not_removed", path=str(path), reason=str(e))
