"""A bus without sockets, and an empty tree on disk, for tests of the peer's parts."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

from zkd.base.bus import messages as bus
from zkd.base.bus.queries import unpack
from zkd.base.bus.sockets import Inbox, Outbox, QueueOutbox
from zkd.base.bus.txns import of_message
from zkd.config import Config, load
from zkd.config.derived import storage_settings
from zkd.plugins.running import RunningPlugins
from zkd.server.child import Board
from zkd.storage.engine import Engine
from zkd.storage.txnlog.replay import replayer

LAUNCH = 7
"""Of the peer."""
FRONT_END = 11
"""The launch of "frontend 1"."""


def configured(folder: Path, **keys: str) -> Config:
    """A configuration whose dataDir holds an empty tree."""
    (folder / "data").mkdir(parents=True)
    if "server.1" in keys:
        (folder / "data" / "myid").write_text("1")
    config = load(None, {"dataDir": str(folder / "data"), "clientPort": "0", **keys})
    settings = storage_settings(config)
    Engine(config.data_dir, config.data_log_dir, settings, effects_of=replayer(settings)).close()
    return config


class _Socket:
    """Takes the place of a ZeroMQ socket."""

    def __init__(self, sent: list[tuple[Any, ...]]) -> None:
        self._sent = sent

    def send(self, frame: bytes, flags: int = 0) -> None:
        message = bus.decode(frame)
        if isinstance(message, bus.RowsMessage) and message.txns:
            message = bus.decode(message.txns)._replace(txns=of_message(message))
        self._sent.append(message)

    def set(self, option: int, value: int) -> None: ...

    def connect(self, place: str) -> None: ...

    def bind(self, place: str) -> None: ...

    def get(self, option: int) -> int:
        """A descriptor that is never readable."""
        return os.eventfd(0)

    def close(self, linger: int = 0) -> None: ...


class _Context:
    def __init__(self, sent: list[tuple[Any, ...]]) -> None:
        self._sent = sent

    def socket(self, kind: int) -> _Socket:
        return _Socket(self._sent)


class Bus:
    """Keeps what is sent, by the receiver's name."""

    def __init__(self) -> None:
        self.launch = LAUNCH
        self.launches: dict[str, int] = {}
        self.sent: dict[str, list[tuple[Any, ...]]] = {}
        context: Any = _Context([])
        self.inbox = Inbox(context, Path("/nowhere"), "peer", LAUNCH)

    def connect(self, name: str, launch: int) -> Outbox:
        context: Any = _Context(self.sent.setdefault(name, []))
        return QueueOutbox(context, Path("/nowhere"), name, launch)

    def send(self, name: str, launch: int, message: tuple[Any, ...]) -> None:
        self.sent.setdefault(name, []).append(message)

    def answer(self, message: bus.QueryMessage, reply: Any) -> None:
        self.reply(message, reply(unpack(message.form)))

    def reply(self, message: tuple[Any, ...], answer: Any) -> None:
        self.sent.setdefault("answers", []).append((answer,))

    def take(self, name: str) -> list[tuple[Any, ...]]:
        """What this process has been sent since the last time."""
        sent = self.sent.setdefault(name, [])
        taken = sent[:]
        sent.clear()
        return taken


class Child:
    """The surroundings of a peer process that is none."""

    def __init__(self, config: Config) -> None:
        self.name = "peer"
        self.launch = LAUNCH
        self.config = config
        self.deaths = 0
        self.board = Board(8)
        self.progress = ""
        self.on_launches: Callable[[dict[str, int]], None] | None = None
        self.bus = Bus()
        self.plugins = RunningPlugins(config, lambda **_: None)

    def join_bus(self) -> Bus:
        return self.bus


class Exactly:
    """Equal only to a message with the same type and fields. (Tuples ignore their types.)"""

    def __init__(self, message: bus.Message) -> None:
        self.message = message

    def __eq__(self, other: object) -> bool:
        return type(other) is type(self.message) and other == self.message

    def __hash__(self) -> int:
        return hash(self.message)

    def __repr__(self) -> str:
        return repr(self.message)


def only(kind: type, messages: list[bus.Message]) -> list[Any]:
    """The messages of one type."""
    return [message for message in messages if type(message) is kind]


def answers(messages: list[tuple[Any, ...]]) -> list[tuple[Any, ...]]:
    """All answers in these messages to a front-end: connection, xid, zxid, kind, payload."""
    return [answer for message in only(bus.AnswersMessage, messages) for answer in message.answers]


def transactions(messages: list[tuple[Any, ...]]) -> list[tuple[Any, ...]]:
    """All transactions in these messages."""
    return [txn for message in only(bus.TxnsMessage, messages) for txn in message.txns]
