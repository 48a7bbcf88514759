"""The storage process, as the peer sees it.

An incarnation is the time in which storage and the peer agree on what the log holds. Storage begins
one when the peer asks for it (OPEN); its number is kept in the log and grows with each. Every
message on the bus carries it, and whoever is in another incarnation drops the message.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from zkd.base.bus.messages import FailedMessage, Message, OpenedMessage, OpenMessage

if TYPE_CHECKING:
    from zkd.base.bus.bus import Bus
    from zkd.base.bus.sockets import Outbox

RETRY_S: Final = 1.0
"""How long to wait before a storage process that could not write is asked again."""
DISK_FULL: Final = "the disk is full"


class StorageLink:
    """The way to the storage process, and the state that it has reported."""

    def __init__(self, bus: Bus) -> None:
        self._bus = bus
        self.outbox: Outbox | None = None
        self.incarnation = 0
        self.seq = 1
        """The number of the next message with transactions in this incarnation."""
        self.durable = 0
        """The last transaction that is durable in the log."""
        self.tree_version = 0
        """It changes whenever storage has taken transactions into the tree's file."""

    def lost(self, launch: int) -> bool:
        """Has the process that this link leads to ended? `launch`: its present one, 0 for none."""
        return not launch or self.outbox is None or self.outbox.launch < launch

    def connect(self, launch: int) -> None:
        """Open an incarnation with a storage process that has just begun."""
        if launch and self.lost(launch):
            if self.outbox is not None:
                self.outbox.close()
            self.outbox = self._bus.connect("storage", launch)
            self.open()

    def open(self) -> None:
        """Ask for a new incarnation."""
        self.send(OpenMessage(self._bus.launch))

    def answers(self, message: OpenedMessage | FailedMessage) -> bool:
        """Is this OPENED or FAILED meant for this process, and not for its last launch?"""
        return message.peer_launch == self._bus.launch

    def opened(self, incarnation: int) -> None:
        """A new incarnation has begun."""
        self.incarnation, self.seq = incarnation, 1

    def send(self, message: Message) -> None:
        """Send a message to the storage process, which must be connected."""
        assert self.outbox is not None
        self.outbox.send(message)
