"""The sockets between the processes of one server.

Each process has one inbox, named after the process and its launch, which takes messages from two
kinds of outbox:

- `QueueOutbox`, a ZeroMQ PUSH socket, for statistics and other messages that may wait a moment;
- `StreamOutbox`, a Unix stream socket, for the messages of a client's write. ZeroMQ wakes an I/O
  thread on each side for every message, which on two cores is a third of a write's latency.
  Long messages go through shared memory (shared.py). `bus.transport=zeromq` uses only ZeroMQ.

A sender need not wake the receiver: a message of `send_unheard` is read with the next message from
any sender. The receiver then stops polling that stream, so each other message on it is followed by
an empty frame on a second socket, the bell.

An outbox never blocks. It keeps the messages that the receiver does not take yet, and their sender
must bound them (zkd/base/budget.py). Only a `NoticeOutbox` drops messages. Messages keep their
order within one outbox, but not between two outboxes to the same receiver.

The supervisor binds the listener for streams before it forks the receiver, so a connect never comes
too early. Messages to a launch that has ended are dropped without an error: the supervisor reports
the end.
"""

from __future__ import annotations

import contextlib
import os
import select
import socket
from collections import deque
from pathlib import Path
from typing import Any, Final

import zmq
from librt.strings import BytesWriter, read_i32_le, write_i32_le

from zkd.base import on_disk
from zkd.base.budget import NOTICES
from zkd.base.bus.messages import Message, encode
from zkd.base.bus.places import direct_place, listen, place
from zkd.base.bus.shared import BUFFER_BYTES, SharedBuffer
from zkd.base.pieces import Encoded, joined
from zkd.base.syscalls import memory_file

RECONNECT_MS: Final = 5
"""The milliseconds between attempts to connect to a ZeroMQ inbox that is not bound yet."""
READ_BYTES: Final = 1 << 18
"""The most bytes that an inbox reads at once. A longer message gets a buffer of its own."""
SEND_BUFFER_BYTES: Final = 1 << 20
"""The SO_SNDBUF of a `StreamOutbox`. It is large, as a full buffer costs the sender wakeups."""
SHARED_BYTES: Final = 1 << 11
"""From this size on, a message goes through shared memory if there is room."""
EVENTS_MAX: Final = 32
"""The number of sockets that one poll reports. By default, each poll allocates room for 1,023."""
SLOT_BYTES: Final = 4 << 10
SLOTS: Final = NOTICES.most // SLOT_BYTES
"""The high-water mark for notices. ZeroMQ counts messages, so a long one takes several slots."""
EMPTY: Final = b""
LENGTH_BYTES: Final = 4
RING: Final = bytes(LENGTH_BYTES)
"""An empty frame, which only wakes the receiver."""
UNHEARD: Final = -1
"""A length prefix that tells the receiver to stop polling this socket, so that a message need not
wake it. The sender then wakes the receiver, when necessary, through a second socket."""
SHARED: Final = -2
"""A length prefix that is followed by the offset and the length of a message in shared memory."""
COPIED_BYTES: Final = 1 << 13
"""The size below which copying a message is cheaper than a view of it."""
_read: Final = os.read


def _pack_length(length: int) -> bytes:
    out = BytesWriter()
    write_i32_le(out, length)
    return out.getvalue()


class _Stream:
    """The receiving end of one sender's Unix stream socket, with its partly received message."""

    def __init__(self, sock: socket.socket) -> None:
        self.sock = sock
        self.fd = sock.fileno()
        self.rest = b""
        """The received bytes of an incomplete length prefix, or of a place in shared memory."""
        self.is_new = True
        """Whether nothing has been read yet. The first bytes may bring shared memory along."""
        self.shared: SharedBuffer | None = None
        self.long: memoryview | None = None
        """The buffer of a message that has not arrived completely; None between messages."""
        self.have = 0
        """The number of bytes received so far of the incomplete message."""

    def read_first(self) -> bytes:
        """Read the first bytes, and map the sender's shared memory if possible. Raises OSError."""
        data, descriptors, _, _ = socket.recv_fds(self.sock, READ_BYTES, 1)
        self.is_new = False
        for descriptor in descriptors:
            with contextlib.suppress(OSError):  # the sender then uses only the socket
                self.shared = SharedBuffer(descriptor, sender=False)
            os.close(descriptor)
        return data


class Inbox:
    """Receives all messages for this process. Messages from one outbox keep their order. The
    caller must decode each message before it asks for the next one."""

    def __init__(
        self,
        context: zmq.Context[Any],
        runtime_dir: Path,
        name: str,
        launch: int,
        listener: socket.socket | None = None,
    ) -> None:
        self._name = name
        self._launch = launch
        self.socket = context.socket(zmq.PULL)
        self.socket.set(zmq.RCVHWM, SLOTS)
        self.socket.set(zmq.LINGER, 0)
        self.socket.bind("ipc://" + place(runtime_dir, name, launch))
        self._zmq_fd: int = self.socket.get(zmq.FD)
        self._listener = listener
        self._epoll = select.epoll()
        self._epoll.register(self._zmq_fd, select.EPOLLIN)
        self._poll = self._epoll.poll
        self._streams: dict[int, _Stream] = {}
        self._full: dict[int, StreamOutbox] = {}
        """The outboxes that wait until their sockets are writable, by file descriptor."""
        self._unheard: list[_Stream] = []
        """The senders' sockets that wake nobody; they are read whenever the inbox wakes up."""
        self._ready: list[Any] = []
        """The messages that have been read. The first `_taken` of them have been returned."""
        self._taken = 0
        self._borrowed: list[SharedBuffer] = []
        """For each message that has been read from shared memory, its buffer."""
        self.unread = False
        """Whether a sender's socket may still hold bytes that the last `recv` did not read."""
        self.long_bytes = 0
        """The bytes of the long messages that this process has received or sent on streams."""
        if listener is not None:
            self._epoll.register(listener.fileno(), select.EPOLLIN)
        self.fd = self._epoll.fileno()
        """A file descriptor that is readable when messages or new connections are waiting."""

    def listen_again(self, runtime_dir: Path) -> None:
        """Recreate the inbox's socket files in this directory if they are missing. Existing
        connections stay. Raises OSError or ZMQError."""
        path = place(runtime_dir, self._name, self._launch)
        if not on_disk.exists(Path(path)):
            self.socket.bind("ipc://" + path)
            self._receive()  # binding may have used up the signal that something has come
        before = self._listener
        if before is not None and not on_disk.exists(Path(path + "d")):
            self._listener = listen(runtime_dir, self._name, self._launch)
            self._epoll.register(self._listener.fileno(), select.EPOLLIN)
            while self._accept(before):
                pass
            self._epoll.unregister(before.fileno())
            before.close()

    def wake_on(self, fd: int) -> None:
        """Let new data on `fd` end one wait of `recv`. The caller reads the data itself."""
        self._epoll.register(fd, select.EPOLLIN | select.EPOLLET)

    def recv(self, timeout_s: float = 0.0) -> Any:
        """Return the next encoded message, or b"" if none arrives within `timeout_s`; other socket
        events can end the wait early."""
        while not self._ready:
            self._release()
            self.unread = False
            events = self._poll(timeout_s, EVENTS_MAX)
            if not events:
                return EMPTY
            for fd, _ in events:
                stream = self._streams.get(fd)
                if stream is not None:
                    self._take(stream)
                else:
                    self._other(fd)
            for stream in self._unheard:
                while self._take(stream):
                    pass
            timeout_s = 0.0
        return self.read()

    def read(self) -> Any:
        """Return the next buffered message, or b"". Only `recv` reads the sockets for new ones."""
        if not self._ready:
            self._release()
            return EMPTY
        message = self._ready[self._taken]
        self._taken += 1
        if self._taken == len(self._ready):
            self._ready, self._taken = [], 0
        return message

    def take_long_bytes(self) -> int:
        """Return `long_bytes`, and count from 0 again."""
        size, self.long_bytes = self.long_bytes, 0
        return size

    def _release(self) -> None:
        while self._borrowed:
            self._borrowed.pop().release()

    def _take(self, stream: _Stream) -> bool:
        """Read from a sender's socket, and queue the messages. Return True if more may wait."""
        if stream.long is not None:
            self.unread = True
            return self._take_long(stream, stream.long)
        more = stream.is_new  # a read ends at bytes that bring a descriptor
        try:
            data: bytes = stream.read_first() if more else _read(stream.fd, READ_BYTES)
        except BlockingIOError:
            return False
        except OSError:
            data = EMPTY
        if not len(data):
            self._end(stream)
            return False
        more |= len(data) == READ_BYTES
        self.unread |= more
        if len(stream.rest):
            data, stream.rest = stream.rest + data, b""
        pos, size = 0, len(data)
        while size - pos >= LENGTH_BYTES:
            start = pos + LENGTH_BYTES
            length: int = read_i32_le(data, pos)
            if length == UNHEARD:
                self._epoll.modify(stream.sock.fileno(), 0)  # epoll still reports a hangup
                self._unheard.append(stream)
                pos = start
                continue
            if length == SHARED:
                if start + 2 * LENGTH_BYTES > size:
                    break
                shared, pos = stream.shared, start + 2 * LENGTH_BYTES
                assert shared is not None
                length = read_i32_le(data, start + LENGTH_BYTES)
                self._ready.append(shared.get(read_i32_le(data, start), length))
                self._borrowed.append(shared)
                self.long_bytes += length
                continue
            if start + length > size:
                stream.long = memoryview(bytearray(length))
                stream.have = size - start
                stream.long[: stream.have] = memoryview(data)[start:]
                return more
            pos = start + length
            if length >= COPIED_BYTES:
                self._ready.append(memoryview(data)[start:pos])
            elif length:
                self._ready.append(data[start:pos])
        if pos < size:
            stream.rest = data[pos:]
        return more

    def _take_long(self, stream: _Stream, message: memoryview) -> bool:
        """Read more of an incomplete message; return True if it is now complete."""
        try:
            size = stream.sock.recv_into(message[stream.have :])
        except BlockingIOError:
            return False
        except OSError:
            size = 0
        if not size:
            self._end(stream)
            return False
        stream.have += size
        if stream.have < len(message):
            return False
        stream.long = None
        self.long_bytes += len(message)
        self._ready.append(message)
        return True

    def _end(self, stream: _Stream) -> None:
        self._epoll.unregister(stream.sock.fileno())
        del self._streams[stream.sock.fileno()]
        if stream in self._unheard:
            self._unheard = [other for other in self._unheard if other is not stream]
        stream.sock.close()

    def _other(self, fd: int) -> None:
        if fd == self._zmq_fd:
            self._receive()
        elif fd in self._full:
            self._full[fd].flush()
        elif self._listener is not None and fd == self._listener.fileno():
            self._accept(self._listener)

    def _receive(self) -> None:
        """Read the ZeroMQ socket until it is empty, because epoll reports only new messages."""
        with contextlib.suppress(zmq.Again):
            while True:
                if frame := self.socket.recv(zmq.DONTWAIT):
                    self._ready.append(frame)

    def _accept(self, listener: socket.socket) -> bool:
        """Accept a sender's connection. Return False if none is waiting."""
        try:
            sock, _ = listener.accept()
        except BlockingIOError:
            return False
        sock.setblocking(False)
        self._streams[sock.fileno()] = _Stream(sock)
        self._epoll.register(sock.fileno(), select.EPOLLIN)
        return True

    def wait_for(self, outbox: StreamOutbox, full: bool) -> None:
        """Watch an outbox whose socket is `full`, to flush it when writable; else stop watching."""
        fd = outbox.sock.fileno()
        if full and fd not in self._full:
            self._full[fd] = outbox
            self._epoll.register(fd, select.EPOLLOUT)
        elif not full and self._full.pop(fd, None) is not None:
            self._epoll.unregister(fd)

    def close(self) -> None:
        self.socket.close(0)
        self._epoll.close()
        if self._listener is not None:
            self._listener.close()
        for stream in self._streams.values():
            stream.sock.close()
        self._streams.clear()


class Outbox:
    """Sends messages to one launch of another process. No method blocks."""

    def __init__(self, name: str, launch: int) -> None:
        self.name = name
        self.launch = launch

    def send(self, message: Message) -> None:
        self.send_frame(encode(message))

    def send_frame(self, frame: Encoded) -> None:
        raise NotImplementedError

    def send_frames(self, frames: list[Encoded]) -> None:
        raise NotImplementedError

    def send_unheard(self, frame: Encoded) -> None:
        """Queue an encoded message without waking the receiver; the next wakeup delivers it."""
        self.send_frame(frame)

    def send_state(self, frame: bytes) -> None:
        """Queue a short message that makes the previous one needless, if that one still waits.
        The outbox must carry no other messages."""
        self.send_frame(frame)

    def close(self, linger_ms: int = 0) -> None:
        """Close the outbox. Messages that are still queued after `linger_ms` are dropped."""
        raise NotImplementedError


class QueueOutbox(Outbox):
    """An outbox on a ZeroMQ PUSH socket."""

    def __init__(
        self, context: zmq.Context[Any], runtime_dir: Path, name: str, launch: int, slots: int = 0
    ) -> None:
        super().__init__(name, launch)
        self.socket = context.socket(zmq.PUSH)
        self.socket.set(zmq.SNDHWM, slots)
        self.socket.set(zmq.LINGER, 0)
        self.socket.set(zmq.RECONNECT_IVL, RECONNECT_MS)
        self.socket.connect("ipc://" + place(runtime_dir, name, launch))

    def send_frame(self, frame: Encoded) -> None:
        self.socket.send(joined(frame), zmq.DONTWAIT)

    def send_frames(self, frames: list[Encoded]) -> None:
        for frame in frames:
            self.send_frame(frame)

    def close(self, linger_ms: int = 0) -> None:
        self.socket.close(linger_ms)


class NoticeOutbox(QueueOutbox):
    """An outbox that drops messages while the receiver leaves too many bytes unread."""

    def __init__(
        self, context: zmq.Context[Any], runtime_dir: Path, name: str, launch: int
    ) -> None:
        super().__init__(context, runtime_dir, name, launch, SLOTS)

    def send_frame(self, frame: Encoded) -> None:
        with contextlib.suppress(zmq.Again):
            self.socket.send(joined(frame), zmq.DONTWAIT)
            for _ in range(len(frame) // SLOT_BYTES):
                self.socket.send(EMPTY, zmq.DONTWAIT)


class StreamOutbox(Outbox):
    """An outbox on a Unix stream socket, which needs no threads."""

    def __init__(self, inbox: Inbox, runtime_dir: Path, name: str, launch: int) -> None:
        super().__init__(name, launch)
        self._inbox = inbox
        self._waiting: deque[memoryview] = deque()
        self._place = direct_place(runtime_dir, name, launch)
        self._bell: socket.socket | None = None
        self._may_have_bell = True
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SEND_BUFFER_BYTES)
        self._send_some = self.sock.send
        self._open = True
        self._shared: SharedBuffer | None = None
        try:
            self.sock.connect(self._place)
        except OSError:  # this launch has ended already
            self._open = False
        self.sock.setblocking(False)
        with contextlib.suppress(OSError):  # the socket alone will do
            self._share_memory()

    def _share_memory(self) -> None:
        descriptor = memory_file("zkd-bus")
        try:
            os.ftruncate(descriptor, BUFFER_BYTES)
            self._shared = SharedBuffer(descriptor, sender=True)
            socket.send_fds(self.sock, [RING], [descriptor])
        finally:
            os.close(descriptor)

    def send_frame(self, frame: Encoded) -> None:
        self._send([frame])
        if self._bell is not None:
            self._ring()

    def send_unheard(self, frame: Encoded) -> None:
        if self._may_have_bell:
            self._may_have_bell = False
            self._get_bell()
        self._send([frame])
        if self._waiting and self._bell is not None:
            self._ring()

    def send_state(self, frame: bytes) -> None:
        if len(self._waiting) > 1:  # the first may be partly sent
            self._waiting.pop()
        self.send_frame(frame)

    def _get_bell(self) -> None:
        """Move wakeups to a second socket, so that data on `sock` no longer wakes the receiver."""
        bell = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            bell.connect(self._place)
        except OSError:
            bell.close()
            return
        bell.setblocking(False)
        self._bell = bell
        self._write(_pack_length(UNHEARD))

    def _ring(self) -> None:
        """Wake the receiver. If the wakeup socket is full, it will wake up anyway."""
        assert self._bell is not None
        with contextlib.suppress(OSError):
            self._bell.send(RING)

    def _send(self, frames: list[Encoded]) -> None:
        """Write each message to the socket, or only its place in shared memory."""
        shared, out = self._shared, BytesWriter()
        for frame in frames:
            size, start = len(frame), 0
            if size >= SHARED_BYTES:
                self._inbox.long_bytes += size
                start = 0 if shared is None else shared.put(frame)
            if start:
                write_i32_le(out, SHARED)
                write_i32_le(out, start)
            write_i32_le(out, size)
            if not start and size < COPIED_BYTES:
                out.write(joined(frame))
            elif not start:  # if it has to wait, the outboxes share one copy
                self._write(out.getvalue())
                self._write(joined(frame))
                out = BytesWriter()
        if len(out):
            self._write(out.getvalue())

    def send_frames(self, frames: list[Encoded]) -> None:
        """Queue several encoded messages, waking the receiver once."""
        self._send(frames)
        if self._bell is not None:
            self._ring()

    def _write(self, data: bytes) -> None:
        if not self._open:
            return
        if self._waiting:
            self._waiting.append(memoryview(data))
            return
        try:
            sent = self._send_some(data)
        except BlockingIOError:
            sent = 0
        except OSError:
            self._gone()
            return
        if sent < len(data):
            self._waiting.append(memoryview(data)[sent:])
            self._inbox.wait_for(self, True)

    def flush(self) -> None:
        """Send as much of the queued data as the socket takes."""
        self._send_waiting()
        if self._bell is not None:
            self._ring()

    def _send_waiting(self) -> None:
        waiting = self._waiting
        while waiting:
            try:
                sent = self._send_some(waiting[0])
            except BlockingIOError:
                return
            except OSError:
                self._gone()
                return
            if sent < len(waiting[0]):
                waiting[0] = waiting[0][sent:]
                return
            waiting.popleft()
        self._inbox.wait_for(self, False)

    def _gone(self) -> None:
        """Drop the queued data and all later messages, because the receiver has ended."""
        self._inbox.wait_for(self, False)
        self._waiting.clear()
        self._open = False

    def close(self, linger_ms: int = 0) -> None:
        self._inbox.wait_for(self, False)
        self._open, self._shared = False, None
        self.sock.close()
        if self._bell is not None:
            self._bell.close()
