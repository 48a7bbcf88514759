"""The child process that encodes or decodes one snapshot, started with `python -m`.

Its only argument is a `Job` in JSON. It exchanges lines of JSON with its parent (snapshots.py) over
a Unix socket. A server of an older release may start it, so this protocol must not change:

    sending     child: {"zxid": z, "generation": n} of the tree file, which it has opened
                parent: {"go": true} and the descriptor to write to
                child: {"nodes": n, "bytes": n, "peak": its maximum memory in bytes}
    receiving   parent: {"rest": n}, the descriptor to read from, and n bytes already read from it
                child: {"end": true} at the snapshot's end, only with `Job.drain`
                child: {"verified": pages} repeatedly, only with `Job.pages`
                child: {"nodes", "bytes", "peak", "digest", "rest": n}, n bytes after the snapshot
    on failure  child: {"error": [what, where, mend], "damaged": true if the tree file is damaged}

The descriptor is the quorum connection's socket, a socket to the parent, or a temporary file. The
child exits when its parent does, or when no byte is transferred for `Job.stall_s` seconds.
"""

from __future__ import annotations

import errno
import hashlib
import json
import os
import resource
import select
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import apsw

from zkd.base.errors import OperatorError, system_code
from zkd.base.jute.codec import Malformed
from zkd.base.system.files import open_descriptor, sync_file
from zkd.base.system.parent import SupervisorGone, die_with_parent
from zkd.base.units import WAIT_MAX_S
from zkd.server.peer.wire.compression import Deflater, Inflater, stored
from zkd.server.peer.wire.page_stream import MAGIC, WHERE, decode_runs, encode_runs
from zkd.storage.apache.conversion import StreamEnd, read_stream, write_stream
from zkd.storage.apache.snapshot_file import CHUNK, FormatError, Readable, Writable
from zkd.storage.database import PAGE_BYTES, is_full
from zkd.storage.errors import MEND_NO_ROOM, MEND_READ, TreeDamaged
from zkd.storage.files import LOG_NAME, tree_path
from zkd.storage.paced_sync import write_range
from zkd.storage.treefile.copying import (
    as_generation,
    can_copy_pages,
    finish_copy,
    finish_generation,
    read_runs,
    write_runs,
)
from zkd.storage.treefile.generation import GenerationWriter, remove_tree
from zkd.storage.treefile.reader import open_tree
from zkd.storage.treefile.verification import PageProgress
from zkd.storage.txnlog.log import LogMeta, LogReader
from zkd.tree.settings import TreeSettings

CACHE_BYTES = 8 << 20
LINE_MAX = 64 << 10
WRITTEN_PAGES: Final = 4096
"""The number of received pages that are written to the disk between two reports."""
REPORT_S = 0.25
"""The interval between the reports that keep the leader waiting while pages are verified."""


@dataclass(frozen=True)
class Job:
    """The snapshot process's task: to send or receive one snapshot. Passed as a JSON argument."""

    send: bool
    control: int
    """The descriptor of the socket to the parent."""
    parent: int
    data_dir: str
    log_dir: str
    stall_s: float | None
    zxid: int = 0
    """When receiving: the snapshot's zxid, as the leader's SNAP packet states it."""
    limit: int = 0
    drain: bool = False
    """Whether the receiver reads to EOF, and hands its parent the packets behind the snapshot."""
    settings: dict[str, Any] | None = None
    framed: bool = False
    """Whether the snapshot is in checksummed frames, the format used between regions."""
    compress: bool = False
    pages: bool = False
    """Whether the learner has asked for the tree file's pages (page_stream.py)."""


class Descriptor:
    """Reads and writes a descriptor that may be non-blocking. Raises OperatorError if no byte moves
    for `stall_s`."""

    def __init__(self, fd: int, stall_s: float | None, before: bytes = b"") -> None:
        self.fd = fd
        self.moved = 0
        self._stall_s = None if stall_s is None else min(stall_s, WAIT_MAX_S)
        self._before = before
        self._poll = select.poll()

    def _wait(self, event: int) -> None:
        self._poll.register(self.fd, event)
        if not self._poll.poll(None if self._stall_s is None else self._stall_s * 1000):
            raise OperatorError(f"no data was transferred for {self._stall_s:g} s", code="timeout")

    def read(self, size: int, /) -> bytes:
        """Return the next bytes; b"" at the end."""
        if self._before:
            return self.take_unread()
        while True:
            self._wait(select.POLLIN)
            try:
                return os.read(self.fd, size)
            except BlockingIOError:
                continue
            except OSError as e:
                raise _ended(e) from e

    def take(self, size: int) -> bytes:
        """Return exactly `size` bytes. Raises OperatorError at the end."""
        parts = []
        while size:
            if not (part := self.read(size)):
                raise OperatorError("unexpected end of file", WHERE, code="truncated")
            part, self._before = part[:size], part[size:]
            parts.append(part)
            size -= len(part)
            self.moved += len(part)
        return b"".join(parts)

    def skip(self, prefix: bytes) -> bool:
        """Consume `prefix` if it comes next, and return whether it did."""
        if (found := self.take(len(prefix))) != prefix:
            self._before = found + self._before
        return found == prefix

    def take_unread(self) -> bytes:
        """Return the bytes that the parent has read ahead, and that nobody has consumed."""
        unread, self._before = self._before, b""
        return unread

    def write(self, data: bytes, /) -> None:
        view = memoryview(data)
        while view:
            self._wait(select.POLLOUT)
            try:
                done = os.write(self.fd, view)
            except BlockingIOError:
                continue
            except OSError as e:
                raise _ended(e) from e
            self.moved += done
            view = view[done:]


def _ended(error: OSError) -> OperatorError:
    if is_full(error) or error.errno == errno.EIO:
        return OperatorError(
            f"the spool file in dataDir cannot be written: {error.strerror}",
            code=system_code(error),
        )
    return OperatorError(f"the connection was closed: {error.strerror}", code="connection_lost")


SEAL_BYTES: Final = 32
_WHERE: Final = "the snapshot from another region"


class FrameWriter:
    """Writes a snapshot for another region in the frames of compression.py. `seal` appends a
    SHA-256 of zxid and snapshot, so the receiver can verify a transfer that was resumed."""

    def __init__(self, file: Writable, zxid: int, *, compress: bool) -> None:
        self._file = file
        self._frames = Deflater().frames if compress else stored
        self._hash = hashlib.sha256(zxid.to_bytes(8, "big", signed=True))

    def write(self, data: bytes, /) -> None:
        self._hash.update(data)
        self._file.write(self._frames(data))

    def seal(self) -> None:
        self._file.write(stored(self._hash.digest()))


class FrameReader:
    """Reads a snapshot from another region out of its frames; `verify` then checks its SHA-256.
    Both methods raise OperatorError."""

    def __init__(self, file: Readable, zxid: int) -> None:
        self._file = file
        self._inflater = Inflater()
        self._hash = hashlib.sha256(zxid.to_bytes(8, "big", signed=True))
        self._last = b""
        """The last bytes read, which are not hashed yet because they may be the final SHA-256."""

    def read(self, size: int, /) -> bytes:
        while not self._inflater.ready:
            if not (data := self._file.read(CHUNK)):
                return b""
            self._inflater.feed(data)
        try:
            content = self._inflater.take(size)
        except Malformed as e:
            raise OperatorError(str(e), _WHERE) from e
        unhashed = self._last + content
        self._hash.update(unhashed[:-SEAL_BYTES])
        self._last = unhashed[-SEAL_BYTES:]
        return content

    def verify(self, rest: bytes) -> None:
        """Check the SHA-256 after the snapshot. `rest` holds any of its bytes already read."""
        while len(rest) <= SEAL_BYTES and (more := self.read(1)):
            rest += more
        if rest != self._hash.digest():
            raise OperatorError(
                "the checksum of the whole snapshot is wrong", _WHERE, code="snapshot_damaged"
            )


class Control:
    """The snapshot process's end of the socket to its parent, which carries lines of JSON."""

    def __init__(self, fd: int) -> None:
        self.sock = socket.socket(fileno=fd)

    def send(self, more: bytes = b"", **message: Any) -> None:
        try:
            self.sock.sendall(json.dumps(message).encode() + b"\n" + more)
        except BrokenPipeError, ConnectionResetError:
            raise SupervisorGone from None

    def receive(self) -> tuple[dict[str, Any], int, bytes]:
        """Return the parent's next message, the descriptor sent with it, and any extra bytes."""
        data, fds, _, _ = socket.recv_fds(self.sock, LINE_MAX, 1)
        line, newline, more = data.partition(b"\n")
        if not newline or not fds:
            raise SupervisorGone
        return json.loads(line), fds[0], more


def send(job: Job, control: Control) -> None:
    """Write the tree file's content as a snapshot to the descriptor that the parent passes."""
    reader = open_tree(Path(job.data_dir), Path(job.log_dir), cache_bytes=CACHE_BYTES)
    with closing(reader):
        control.send(zxid=reader.zxid, generation=reader.generation)
        _, fd, _ = control.receive()
        out = Descriptor(fd, job.stall_s)
        frames = FrameWriter(out, reader.zxid, compress=job.compress) if job.framed else None
        if job.pages and can_copy_pages(reader):
            nodes = reader.node_count - 1
            for piece in encode_runs(read_runs(reader)):
                out.write(piece)
        else:
            nodes = write_stream(frames or out, reader)
        if frames is not None:
            frames.seal()
        os.close(fd)
        control.send(nodes=nodes, bytes=out.moved, peak=_peak())


def receive(job: Job, control: Control) -> None:
    """Store a snapshot, read from the descriptor that the parent passes, as the next tree file."""
    with closing(LogReader(Path(job.log_dir) / LOG_NAME)) as log:
        meta = log.meta()
    message, fd, before = control.receive()
    while len(before) < message["rest"]:
        part = control.sock.recv(message["rest"] - len(before))
        if not part:
            raise SupervisorGone
        before += part
    file = Descriptor(fd, job.stall_s, before)
    store = _store_pages if job.pages and file.skip(MAGIC) else _store_rows
    end, digest = store(job, control, file, meta)
    sizes = {"nodes": end.nodes, "bytes": end.size, "peak": _peak()}
    control.send(end.rest, digest=digest, rest=len(end.rest), **sizes)


def _store_rows(
    job: Job, control: Control, file: Descriptor, meta: LogMeta
) -> tuple[StreamEnd, int]:
    """Store a snapshot in Apache ZooKeeper's format, and return its end and its digest."""
    settings = TreeSettings(**(job.settings or {}))
    with GenerationWriter(Path(job.data_dir), meta.generation + 1, meta.id, settings) as writer:
        frames = FrameReader(file, job.zxid) if job.framed else None
        end = read_stream(frames or file, writer, limit=job.limit)
        rest = end.rest
        if frames is not None:
            frames.verify(rest)
            rest = b""
        rest += _stop_reading(job, control, file)
        return StreamEnd(end.nodes, end.size, rest), writer.finish(job.zxid)


def _store_pages(
    job: Job, control: Control, file: Descriptor, meta: LogMeta
) -> tuple[StreamEnd, int]:
    """Store and verify a snapshot of pages, and return its end and its digest."""
    settings = TreeSettings(**(job.settings or {}))
    path = tree_path(Path(job.data_dir), meta.generation + 1)
    report_at = 0.0

    def report(done: int, _total: int) -> None:
        nonlocal report_at
        if time.monotonic() >= report_at:
            report_at = time.monotonic() + REPORT_S
            control.send(verified=done)

    remove_tree(path)
    try:
        write_runs(path, decode_runs(file.take))
        rest = _stop_reading(job, control, file)
        with ThreadPoolExecutor(1) as pool:
            syncing = pool.submit(sync_file, path)  # the disk works during the verification
            tree = finish_copy(path, as_generation(meta.generation + 1, meta.id, settings), report)
            _await_disk(path, report)
        syncing.result()
        if tree is None or tree.zxid != job.zxid:
            raise OperatorError("its pages are damaged", WHERE, code="snapshot_damaged")
        if tree.longest > job.limit:
            what = f"a znode has {tree.longest} bytes, and jute.maxbuffer allows {job.limit}"
            raise OperatorError(what, WHERE, code="file_damaged")
        finish_generation(path, tree, settings)
    except BaseException:
        remove_tree(path)
        raise
    return StreamEnd(tree.znodes, file.moved, rest), tree.digest


def _await_disk(path: Path, report: PageProgress) -> None:
    """Write a file's dirty pages with reports, because one sync of all may outlast initLimit."""
    with open_descriptor(path, os.O_RDWR) as fd:
        pages = os.fstat(fd).st_size // PAGE_BYTES
        for page in range(0, pages, WRITTEN_PAGES):
            write_range(fd, page * PAGE_BYTES, WRITTEN_PAGES * PAGE_BYTES)
            report(pages, pages)


def _stop_reading(job: Job, control: Control, file: Descriptor) -> bytes:
    """Close the descriptor at a snapshot's end, and return the later bytes that are in transit."""
    rest = file.take_unread()
    if job.drain:
        control.send(end=True)
        while part := file.read(1 << 16):
            rest += part
    os.close(file.fd)
    return rest


def _peak() -> int:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024


def main(argument: str) -> int:
    """Run the `Job` given in JSON. Return 0, or 1 after reporting a failure to the parent."""
    job = Job(**json.loads(argument))
    control = Control(job.control)
    try:
        die_with_parent(job.parent)
        error = _attempt(job, control)
        if error is not None:
            damaged = job.send and isinstance(error, TreeDamaged)
            # After an upgrade, a running peer of an earlier release reads this message.
            texts = [error.what, error.where, error.mend]
            control.send(error=texts, code=error.code, damaged=damaged)
    except SupervisorGone:
        return 1
    return 0 if error is None else 1


def _attempt(job: Job, control: Control) -> OperatorError | None:
    """Send or receive the snapshot, and return the error; None on success."""
    try:
        (send if job.send else receive)(job, control)
    except FormatError as e:
        return OperatorError(e.what, e.where, code=e.code)
    except OperatorError as e:
        return e
    except apsw.CorruptError as e:
        return TreeDamaged(f"the tree cannot be read: {e}", job.data_dir, MEND_READ)
    except (apsw.Error, OSError) as e:
        if is_full(e) and not job.send:
            what = "the disk is full: the leader's snapshot does not fit beside this member's tree"
            return OperatorError(what, job.data_dir, MEND_NO_ROOM, code="disk_full")
        return OperatorError(f"{type(e).__name__}: {e}", job.data_dir)
    return None


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
