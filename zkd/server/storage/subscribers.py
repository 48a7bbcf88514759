"""Notifies the other processes of durable transactions (DURABLE).

On a standalone server, front-ends are notified after each append, because clients are waiting; the
peer only frees memory, so it is notified at intervals. In an ensemble, the peer is notified after
each append, to acknowledge to the leader, and front-ends only when the tree file changes. The admin
process is notified at intervals, of the committed zxid instead of the durable one.
"""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING, Final

from zkd.base import failpoints
from zkd.base.bus.messages import RoomMessage, durable_frame

if TYPE_CHECKING:
    from zkd.base.bus.bus import Bus
    from zkd.base.bus.sockets import Outbox
    from zkd.storage.engine import Engine

PEER_EVERY_S: Final = 0.05
"""The minimum interval between DURABLE messages to a standalone server's peer."""
ADMIN_EVERY_S: Final = 0.1
"""The minimum interval between DURABLE messages to the admin process."""


class Subscribers:
    """Sends the last durable zxid (DURABLE) to the peer, the front-ends and the admin process."""

    def __init__(self, bus: Bus, engine: Engine, *, standalone: bool) -> None:
        self._bus = bus
        self._engine = engine
        self._standalone = standalone
        self.peer: Outbox | None = None
        self._frontends: dict[str, Outbox] = {}
        self._admin: Outbox | None = None
        self._sequence = 0
        self.tree_version = 0
        """The tree file's version (`Engine.tree_version`) at the last DURABLE announcement."""
        self._peer_is_behind = False
        """Whether the peer has yet to be sent the latest DURABLE message."""
        self._peer_at = 0.0
        self._room = (0, 0)
        self._hold_bytes = 0
        """These two are the content of the last ROOM message."""
        self._admin_zxid = -1
        """The last committed zxid that was sent to the admin process."""
        self._admin_at = 0.0

    # -- subscriptions -------------------------------------------------------------------------

    def connect_peer(self, launch: int) -> Outbox:
        """Return the outbox to this launch of the peer, and close any other."""
        if self.peer is None or self.peer.launch != launch:
            if self.peer is not None:
                self.peer.close()
            self.peer = self._bus.connect("peer", launch)
            self._send_room()
        return self.peer

    def join(self, name: str, launch: int) -> None:
        """Subscribe a launch of a front-end or of the admin process to DURABLE messages."""
        if name == "admin":
            if self._admin is not None:
                if self._admin.launch >= launch:
                    return
                self._admin.close()
            self._admin = self._bus.connect_notices(name, launch)
            self._admin_zxid = -1
            return
        old = self._frontends.get(name)
        if old is not None and old.launch == launch:
            return
        if old is not None:
            old.close()
        self._frontends[name] = self._bus.connect(name, launch)
        self.announce()

    def forget_ended(self, launches: dict[str, int]) -> None:
        """Unsubscribe restarted processes, given the current launch of each process by name."""
        if self._admin is not None and launches.get("admin", 0) > self._admin.launch:
            self._admin.close()
            self._admin = None
        for name, outbox in list(self._frontends.items()):
            if launches.get(name, 0) > outbox.launch:
                outbox.close()
                del self._frontends[name]

    # -- notifications -------------------------------------------------------------------------

    def begin_incarnation(self) -> None:
        """Restart the sequence numbers of DURABLE messages, and send the first one."""
        self._sequence = 0
        self.announce()

    def announce(self) -> None:
        """Send the durable zxid. Call this after each append and each change of the tree file."""
        engine = self._engine
        self._sequence += 1
        tree_changed = self.tree_version != engine.tree_version
        self.tree_version = engine.tree_version
        self._peer_is_behind = True
        if not self._standalone:
            self._send_peer(0.0)  # first: the leader waits for its ack
        if self._standalone or tree_changed:
            frame = self._durable(engine.durable)
            for outbox in self._frontends.values():
                outbox.send_state(frame)
                failpoints.hit("storage.between-announcements")
        if self._standalone and tree_changed:
            self._send_peer(time.monotonic())

    def due_at(self) -> float:
        """Return the monotonic time at which a postponed DURABLE message is to be sent."""
        peer_at = self._peer_at if self._peer_is_behind else math.inf
        return min(peer_at, self._admin_at) if self._admin_is_behind() else peer_at

    def notify_peer(self, now: float) -> None:
        """Send the peer a postponed DURABLE message if it is due, and a change of the room."""
        if self._peer_is_behind and now >= self._peer_at:
            self._send_peer(now)
        engine = self._engine
        if self._room != engine.space.room_after or self._hold_bytes != engine.keeper.hold_bytes:
            self._send_room()

    def _send_room(self) -> None:
        self._room, self._hold_bytes = self._engine.space.room_after, self._engine.keeper.hold_bytes
        if self.peer is not None:
            self.peer.send(RoomMessage(self._room[0], self._room[1], self._hold_bytes))

    def _send_peer(self, now: float) -> None:
        self._peer_is_behind = False
        self._peer_at = now + PEER_EVERY_S
        if self.peer is not None:
            failpoints.hit("storage.before-peer-hears")
            self.peer.send_frame(self._durable(self._engine.durable))

    def notify_admin(self, now: float) -> None:
        """Send a new committed zxid to the admin process, at most every ADMIN_EVERY_S."""
        if self._admin is None or not self._admin_is_behind() or now < self._admin_at:
            return
        self._admin_at = now + ADMIN_EVERY_S
        self._admin_zxid = self._engine.committed
        self._admin.send_frame(self._durable(self._admin_zxid))

    def _admin_is_behind(self) -> bool:
        return self._admin is not None and self._admin_zxid != self._engine.committed

    def _durable(self, zxid: int) -> bytes:
        engine = self._engine
        return durable_frame(
            engine.incarnation, self._sequence, zxid, engine.tree_zxid, engine.tree_version
        )
