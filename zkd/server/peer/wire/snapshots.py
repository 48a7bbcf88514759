"""Sends and receives a whole tree over a link: the parent's side of snapshot_child.py.

The tree is never in this process. Without TLS, the child reads or writes the link's own socket
while the link is idle. Under TLS, the bytes pass through this process. The child ends with its
link. Between regions, resumable.py uses the same child in another way.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import socket
import sys
from collections import deque
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from zkd.base.budget import SMALL_BUDGET
from zkd.base.errors import OperatorError
from zkd.base.jute.codec import DEFAULT_LIMIT
from zkd.base.jute.quorum import Kind, encode
from zkd.base.system.child_process import ChildProcess
from zkd.server.peer.wire.link import Link
from zkd.server.peer.wire.link_writer import LinkWriter
from zkd.server.peer.wire.snapshot_child import Job
from zkd.server.peer.wire.sockets import log
from zkd.storage.errors import RowDamaged
from zkd.storage.files import LOG_NAME, tree_path
from zkd.storage.treefile.generation import remove_tree
from zkd.storage.txnlog.log import LogReader
from zkd.tree.settings import TreeSettings

MODULE = "zkd.server.peer.wire.snapshot_child"
PIECE = 256 << 10
"""The maximum number of bytes in one read from the snapshot process."""
STALL_S = 30.0
"""The default for the seconds without progress after which a snapshot transfer fails."""


@dataclass(frozen=True)
class SnapshotSettings:
    """The directories and limits of this server's snapshot transfers."""

    data_dir: Path
    log_dir: Path
    tree: TreeSettings = field(default_factory=TreeSettings)
    limit: int = DEFAULT_LIMIT
    """The maximum size in bytes of a packet's data, and of a value in a snapshot."""
    stall_s: float = STALL_S
    """The seconds without progress after which a snapshot transfer fails."""
    memory_budget: int = SMALL_BUDGET


class HeldTree(NamedTuple):
    """Identifies the tree that the snapshot process holds in a read transaction for sending."""

    zxid: int
    generation: int


class StreamTotals(NamedTuple):
    """The statistics of a completed snapshot transfer, for the log."""

    nodes: int
    size: int
    """The size of the snapshot in bytes."""
    peak: int
    """The peak memory of the snapshot process in bytes."""

    @classmethod
    def read(cls, message: dict[str, Any]) -> StreamTotals:
        """Extract the statistics from the last message of the snapshot process."""
        return cls(message["nodes"], message["bytes"], message["peak"])

    def log(self, event: str, link: Link, zxid: int, began: float) -> None:
        """Log the end of a transfer that started at the loop's time `began`."""
        seconds = round(link.loop.time() - began, 3)
        log.info(event, peer=link.where, zxid=hex(zxid), seconds=seconds, **self._asdict())


class ReceivedTree(NamedTuple):
    """A snapshot that was received and stored as the next tree file, but is not installed yet."""

    zxid: int
    generation: int
    digest: int
    """The unsigned digest of all nodes."""
    totals: StreamTotals


async def send_snapshot(link: Link, settings: SnapshotSettings) -> int:
    """Queue SNAP and a snapshot of the tree file, ahead of later packets, and return its zxid.
    Raises OperatorError or OSError if the tree cannot be read. A later error ends the link."""
    child, held = await SnapshotChild.sender(link, settings, pages=link.allows_pages)
    stream = _Stream(child, link, held.zxid)
    link.ended.add_done_callback(stream.link_ended)
    link.send(encode(Kind.SNAP, held.zxid))
    link.produce(stream)
    return held.zxid


class _Stream:
    """Sends a snapshot, written by a child process, when its turn in the send queue comes."""

    def __init__(self, child: SnapshotChild, link: Link, zxid: int) -> None:
        self._child, self._link, self._zxid = child, link, zxid
        self._begun = False
        self._stopping: asyncio.Task[None] | None = None

    def link_ended(self, _: asyncio.Future[None]) -> None:
        """Kill the snapshot process. Reap it too, unless sending has begun and will reap it."""
        self._child.kill()
        if not self._begun:
            self._stopping = self._child.loop.create_task(self._child.stop())

    async def __call__(self, writer: LinkWriter) -> None:
        self._begun = True
        child, began = self._child, self._child.loop.time()
        try:
            await writer.drained()
            fd = writer.fileno()
            if fd is None:
                with child.pipe(go=True) as pipe:
                    while data := await child.loop.sock_recv(pipe, PIECE):
                        await writer.write(data)
            else:
                child.send_fd(fd, go=True)
            totals = StreamTotals.read(await child.receive())
        finally:
            await child.stop()
        totals.log("snapshot.sent", self._link, self._zxid, began)


async def receive_snapshot(link: Link, zxid: int, settings: SnapshotSettings) -> ReceivedTree:
    """Receive the snapshot that follows a SNAP, store it durably as the next tree file, and resume
    reading packets. On OperatorError or OSError, the link is ended and the partial file removed."""
    drain, began = link.under_tls, link.loop.time()
    generation = generation_of(settings.log_dir) + 1
    child: SnapshotChild | None = None
    try:
        child = started = await SnapshotChild.receiver(
            zxid, settings, drain=drain, pages=link.allows_pages
        )
        if link.closed:
            raise ConnectionError(link.reason)
        link.ended.add_done_callback(lambda _: started.kill())
        result, rest = await (_from_tls(link, child) if drain else _from_socket(link, child))
    except BaseException as e:
        reason = link.reason if link.closed else ""
        link.abort(f"the snapshot was not received: {e}")
        if child is not None:
            await child.stop()
        remove_tree(tree_path(settings.data_dir, generation))
        if reason and isinstance(e, OperatorError):
            raise ConnectionError(reason) from e
        raise
    await child.stop()
    link.end_stream(rest)
    totals = StreamTotals.read(result)
    totals.log("snapshot.received", link, zxid, began)
    return ReceivedTree(zxid, generation, result["digest"], totals)


def generation_of(log_dir: Path) -> int:
    """Return the generation of the current tree, as recorded in the log."""
    with contextlib.closing(LogReader(log_dir / LOG_NAME)) as reader:
        return reader.meta().generation


async def _from_socket(link: Link, child: SnapshotChild) -> tuple[dict[str, Any], bytes]:
    """Let `child` read a snapshot from the socket; return its report and any bytes read beyond."""
    before, fd = link.begin_stream()
    child.send_fd(fd, rest=len(before))
    if before:
        await child.loop.sock_sendall(child.control, before)
    return await _stored(link, child)


async def _stored(link: Link, child: SnapshotChild) -> tuple[dict[str, Any], bytes]:
    """Return the last report of `child`, and its bytes. Tell the leader of any progress before."""
    while "verified" in (result := await child.receive()):
        link.send(encode(Kind.SNAP_PROGRESS, result["verified"]))
    return result, await child.take(result["rest"])


async def _from_tls(link: Link, child: SnapshotChild) -> tuple[dict[str, Any], bytes]:
    """Pass `child` a snapshot from a TLS link; return its report and any bytes read beyond."""
    arrived: deque[bytes] = deque()
    more = asyncio.Event()
    over = False

    def on_bytes(data: bytes) -> None:
        link.pause_stream(True)
        arrived.append(data)
        more.set()

    async def pump(pipe: socket.socket) -> None:
        while not over or arrived:
            await more.wait()
            more.clear()
            while arrived:
                await child.loop.sock_sendall(pipe, arrived.popleft())
            if not over:
                link.pause_stream(False)
        pipe.shutdown(socket.SHUT_WR)

    before, _ = link.begin_stream(on_bytes)
    with child.pipe(rest=0) as pipe:
        if before:
            on_bytes(before)
        pumping = child.loop.create_task(pump(pipe))
        try:
            await child.receive()  # "end": the child now drains the pipe until the pump ends
            over = True
            link.pause_stream(True)
            more.set()
            result, rest = await _stored(link, child)
            return result, rest + b"".join(arrived)
        finally:
            pumping.cancel()
            await asyncio.gather(pumping, return_exceptions=True)


class SnapshotChild:
    """The parent's handle on a child process that sends or receives one snapshot."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        process: ChildProcess,
        control: socket.socket,
    ) -> None:
        self.loop = loop
        self.control = control
        self._process = process
        self._buffer = b""

    @classmethod
    async def sender(
        cls, link: Link, settings: SnapshotSettings, **options: Any
    ) -> tuple[SnapshotChild, HeldTree]:
        """Start a process that sends a snapshot, and wait until it has opened the tree file.
        `options` are fields of its `Job`. The caller gives it a descriptor and stops it."""
        child = await cls._start(True, settings, settings.stall_s, **options)
        link.snapshot_process = child._process
        try:
            message = await child.receive()
            if link.closed:
                raise ConnectionError(link.reason)
        except BaseException:
            await child.stop()
            raise
        return child, HeldTree(message["zxid"], message["generation"])

    @classmethod
    async def receiver(
        cls, zxid: int, settings: SnapshotSettings, *, framed: bool = False, **options: bool
    ) -> SnapshotChild:
        """Start a process that stores a snapshot; the caller gives it a descriptor and stops it.
        `framed` (between regions, with no stall timeout) and `options` are fields of its `Job`."""
        job = {"zxid": zxid, "limit": settings.limit, "settings": asdict(settings.tree)}
        stall_s = None if framed else settings.stall_s
        return await cls._start(False, settings, stall_s, framed=framed, **job, **options)

    @classmethod
    async def _start(
        cls, send: bool, settings: SnapshotSettings, stall_s: float | None, /, **options: Any
    ) -> SnapshotChild:
        control, theirs = socket.socketpair()
        control.setblocking(False)
        with theirs:
            fd, directories = theirs.fileno(), (str(settings.data_dir), str(settings.log_dir))
            job = Job(send, fd, os.getpid(), *directories, stall_s, **options)
            command = sys.executable, "-m", MODULE, json.dumps(asdict(job))
            try:
                process = ChildProcess(command, pass_fds=(fd,))
            except BaseException:
                control.close()
                raise
        return cls(asyncio.get_running_loop(), process, control)

    def pipe(self, **message: Any) -> socket.socket:
        """Send the child `message` with one end of a new socket pair; return the other end."""
        ours, theirs = socket.socketpair()
        ours.setblocking(False)
        with theirs:
            try:
                self.send_fd(theirs.fileno(), **message)
            except BaseException:
                ours.close()
                raise
        return ours

    def send_fd(self, fd: int, **message: Any) -> None:
        """Send the child `message` as JSON, together with a file descriptor."""
        socket.send_fds(self.control, [json.dumps(message).encode() + b"\n"], [fd])

    async def receive(self) -> dict[str, Any]:
        """Return the child's next message. Raises RowDamaged if the tree to send is damaged, and
        OperatorError if the child has failed otherwise or has exited."""
        while b"\n" not in self._buffer:
            await self._more()
        line, _, self._buffer = self._buffer.partition(b"\n")
        message: dict[str, Any] = json.loads(line)
        if "error" in message:
            if message["damaged"]:
                raise RowDamaged(*message["error"])
            raise OperatorError(*message["error"], code=message.get("code", ""))
        return message

    async def take(self, size: int) -> bytes:
        """Return the `size` raw bytes that follow the child's last message."""
        while len(self._buffer) < size:
            await self._more()
        taken, self._buffer = self._buffer[:size], self._buffer[size:]
        return taken

    async def _more(self) -> None:
        try:
            data = await self.loop.sock_recv(self.control, PIECE)
        except ConnectionResetError:
            data = b""
        if not data:
            status = await self._process.wait()
            raise OperatorError(f"the snapshot process exited (status {status})")
        self._buffer += data

    def kill(self) -> None:
        self._process.kill()

    async def stop(self) -> None:
        """Kill the child if it still runs, and wait for its exit."""
        if self.control.fileno() < 0:
            return
        self.control.close()
        self.kill()
        await self._process.wait()
