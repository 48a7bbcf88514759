"""One process's end of the bus: its inbox, and its connections to the other inboxes."""

from __future__ import annotations

import contextlib
import socket
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import zmq

from zkd.base.bus.messages import Message, QueryMessage, ReplyMessage
from zkd.base.bus.places import UNIX, ZEROMQ
from zkd.base.bus.queries import Query, Reply, unpack
from zkd.base.bus.sockets import Inbox, NoticeOutbox, Outbox, QueueOutbox, StreamOutbox

LINGER_MS: Final = 500
"""The milliseconds for which a closed outbox still tries to deliver its queued messages."""


class Bus:
    """One process's inbox and outboxes, and the present launches of the other processes."""

    def __init__(
        self,
        name: str,
        launch: int,
        runtime_dir: Path,
        listener: socket.socket | None = None,
        transport: str = UNIX,
    ) -> None:
        """`listener` is the bound Unix socket on which senders connect. Raises ZMQError."""
        self.name = name
        self.launch = launch
        self.runtime_dir = runtime_dir
        self.launches: dict[str, int] = {}
        """The present launch of every process of the server, by name."""
        self._transport = transport
        self._context: zmq.Context[Any] = zmq.Context()
        self.inbox = Inbox(self._context, runtime_dir, name, launch, listener)
        self._kept: dict[tuple[str, int], Outbox] = {}
        """The outboxes by (name, launch), reused because new sockets would fragment the heap."""
        self._lock = threading.Lock()

    def connect(self, name: str, launch: int) -> Outbox:
        """Open a low-latency outbox to a process, for messages that clients wait for."""
        if self._transport == ZEROMQ:
            return self.connect_queue(name, launch)
        return StreamOutbox(self.inbox, self.runtime_dir, name, launch)

    def connect_queue(self, name: str, launch: int) -> Outbox:
        """Open a ZeroMQ outbox to a process, for messages that are not urgent."""
        return QueueOutbox(self._context, self.runtime_dir, name, launch)

    def connect_notices(self, name: str, launch: int) -> Outbox:
        """Open a ZeroMQ outbox to a process, for a stream of messages that may be dropped."""
        return NoticeOutbox(self._context, self.runtime_dir, name, launch)

    def send(self, name: str, launch: int, message: Message) -> None:
        """Send one message that is not urgent to a process. Any thread may call this method."""
        with self._lock:
            if (name, launch) not in self._kept:
                self._kept[name, launch] = self.connect_queue(name, launch)
            self._kept[name, launch].send(message)
            self._keep_only(self.launches)

    def _keep_only(self, launches: dict[str, int], linger_ms: int = LINGER_MS) -> None:
        """Close the cached outboxes to processes not in `launches`. The caller holds `_lock`."""
        for key in self._kept.keys() - launches.items():
            self._kept.pop(key).close(linger_ms)

    def ask(self, name: str, launch: int, ident: int, form: dict[str, Any]) -> None:
        """Send the packed query `form` to a process; its REPLY has the same `ident`."""
        self.send(name, launch, QueryMessage(ident, form, (self.name, self.launch)))

    def answer(self, message: QueryMessage, reply: Callable[[Query], Reply]) -> None:
        """Answer a QUERY: call `reply` with the unpacked query, and send the result."""
        self.reply(message, reply(unpack(message.form)))

    def reply(self, message: QueryMessage, answer: Reply) -> None:
        """Send the REPLY to a QUERY. Any thread may call this method."""
        name, launch = message.reply_to
        self.send(name, launch, ReplyMessage(message.ident, self.name, answer))

    def stay_reachable(self, runtime_dir: Path) -> None:
        """Recreate this process's socket files in `runtime_dir` if they were deleted. Close the
        cached outboxes to ended processes, or all of them if the directory has changed."""
        with self._lock:
            self._keep_only(self.launches if runtime_dir == self.runtime_dir else {})
            self.runtime_dir = runtime_dir
        with contextlib.suppress(OSError, zmq.ZMQError):  # the next call tries again
            self.inbox.listen_again(runtime_dir)

    def close(self, linger_ms: int = LINGER_MS) -> None:
        """Close the inbox and the outboxes, allowing `linger_ms` to deliver queued messages."""
        with self._lock:
            self._keep_only({}, linger_ms)
        self.inbox.close()
        self._context.destroy()
