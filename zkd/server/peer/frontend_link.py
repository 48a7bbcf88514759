"""One front-end and its clients' connections, as the peer sees them."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from zkd.base.bus.sockets import Outbox

if TYPE_CHECKING:
    from zkd.plugins.api import Identity


@dataclass
class FrontEndLink:
    """One launch of a front-end, and the way to it."""

    name: str
    launch: int
    outbox: Outbox
    conns: dict[int, Conn] = field(default_factory=dict)
    """Its clients' connections, by number."""
    answers: list[tuple[Any, ...]] = field(default_factory=list)
    """Answers that need no transaction and have not been sent yet."""
    living: list[Any] = field(default_factory=list)
    """Connections that it says it has and that have not been taken over yet."""
    heard_ms: float = 0.0
    """When it last reported which sessions it has heard of, in ms of CLOCK_MONOTONIC."""


class Conn:
    """A client's connection to some front-end."""

    __slots__ = ("identities", "link", "number", "session")

    def __init__(
        self, link: FrontEndLink, number: int, session: int, identities: tuple[Identity, ...]
    ) -> None:
        self.link = link
        self.number = number
        self.session = session
        self.identities = identities
