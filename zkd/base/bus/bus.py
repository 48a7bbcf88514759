"""One process's end of the bus: its inbox, and its connections to the other inboxes."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import zmq

from zkd.base.bus.messages import Message, QueryMessage, ReplyMessage
from zkd.base.bus.places import UNIX, ZEROMQ
from zkd.base.bus.queries import Query, Reply, unpack
from zkd.base.bus.sockets import Inbox, Outbox, QueueOutbox, StreamOutbox

if TYPE_CHECKING:
    import socket

LINGER_MS: Final = 500
"""How long the messages of a closed outbox wait for their receiver."""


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
        """`listener` accepts stream connections (`places.listen`). Raises ZMQError if the inbox
        cannot be created."""
        self.name = name
        self.launch = launch
        self.runtime_dir = runtime_dir
        self.launches: dict[str, int] = {}
        """The present launch of every process of the server, by name."""
        self._transport = transport
        self._context: zmq.Context[Any] = zmq.Context()
        self.inbox = Inbox(self._context, runtime_dir, name, launch, listener)
        self._kept: dict[tuple[str, int], Outbox] = {}
        """The outboxes of `send`. A socket for each message would fragment the C library's heap."""
        self._lock = threading.Lock()

    def connect(self, name: str, launch: int) -> Outbox:
        """Open an outbox for messages that clients wait for."""
        if self._transport == ZEROMQ:
            return self.connect_queue(name, launch)
        return StreamOutbox(self.inbox, self.runtime_dir, name, launch)

    def connect_queue(self, name: str, launch: int) -> Outbox:
        """Open an outbox for messages that may wait a moment."""
        return QueueOutbox(self._context, self.runtime_dir, name, launch)

    def send(self, name: str, launch: int, message: Message) -> None:
        """Send a single message that may wait a moment. Any thread may call this method."""
        with self._lock:
            if (name, launch) not in self._kept:
                self._kept[name, launch] = self.connect_queue(name, launch)
            self._kept[name, launch].send(message)
            self._keep_only(self.launches)

    def _keep_only(self, launches: dict[str, int], linger_ms: int = LINGER_MS) -> None:
        """Close the outboxes of `send`, except those to these launches. The caller must hold the
        lock."""
        for key in self._kept.keys() - launches.items():
            self._kept.pop(key).close(linger_ms)

    def ask(self, name: str, launch: int, ident: int, form: dict[str, Any]) -> None:
        """Send a QUERY; the REPLY has the same `ident`."""
        self.send(name, launch, QueryMessage(ident, form, (self.name, self.launch)))

    def answer(self, message: QueryMessage, reply: Callable[[Query], Reply]) -> None:
        """Answer a QUERY with what `reply` returns for its query."""
        self.reply(message, reply(unpack(message.form)))

    def reply(self, message: QueryMessage, answer: Reply) -> None:
        """Send the REPLY to a QUERY. Any thread may call this method."""
        name, launch = message.reply_to
        self.send(name, launch, ReplyMessage(message.ident, self.name, answer))

    def stay_reachable(self, runtime_dir: Path) -> None:
        """Listen again, in this directory, if the sockets of the inbox have been removed. Stop
        connecting to ended processes, and to the earlier directory."""
        with self._lock:
            self._keep_only(self.launches if runtime_dir == self.runtime_dir else {})
            self.runtime_dir = runtime_dir
        with contextlib.suppress(OSError, zmq.ZMQError):  # the next call tries again
            self.inbox.listen_again(runtime_dir)

    def close(self, linger_ms: int = LINGER_MS) -> None:
        """Close the inbox and all outboxes. Messages of `send` wait up to `linger_ms` for their
        receivers."""
        with self._lock:
            self._keep_only({}, linger_ms)
        self.inbox.close()
        self._context.destroy()
