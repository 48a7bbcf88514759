"""The processes that are notified of durable transactions, and when each is notified.

A standalone server: front-ends after each commit of the log, because their clients wait for it. The
peer only drops what the disk holds, so it is not woken for each batch.
A member of an ensemble: the peer after each commit of the log, because it acknowledges to the
leader; front-ends when the tree's file has another version, which they read from then on.
The admin process: now and then, and what is committed instead.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Final

from zkd.base import failpoints
from zkd.base.bus.messages import DurableMessage, encode

if TYPE_CHECKING:
    from zkd.base.bus.bus import Bus
    from zkd.base.bus.sockets import Outbox
    from zkd.storage.engine import Engine

PEER_EVERY_S: Final = 0.01
"""How often the peer of a standalone server hears what is durable, while that changes."""
ADMIN_EVERY_S: Final = 0.1
"""How often the admin process hears what is committed, while that changes."""


class Subscribers:
    """The outboxes to these processes; `announce` is called after each commit of the log."""

    def __init__(self, bus: Bus, engine: Engine, *, alone: bool) -> None:
        """`alone`: this server is no member of an ensemble, so what is durable is committed."""
        self._bus = bus
        self._engine = engine
        self._alone = alone
        self.peer: Outbox | None = None
        self._frontends: dict[str, Outbox] = {}
        self._admin: Outbox | None = None
        self._sequence = 0
        self.tree_version = 0
        """The one that was announced last."""
        self._peer_waits = False
        """Something is durable of which the peer has not heard."""
        self._peer_at = 0.0
        self._admin_zxid = -1
        """The last committed zxid that the admin process has heard of."""
        self._admin_at = 0.0

    # -- who they are --------------------------------------------------------------------------

    def connect_peer(self, launch: int) -> Outbox:
        """The outbox to this launch of the peer."""
        if self.peer is None or self.peer.launch != launch:
            if self.peer is not None:
                self.peer.close()
            self.peer = self._bus.connect("peer", launch)
        return self.peer

    def join(self, name: str, launch: int) -> None:
        """A front-end or the admin process wants to hear what is durable."""
        if name == "admin":
            if self._admin is not None:
                if self._admin.launch >= launch:
                    return
                self._admin.close()
            self._admin = self._bus.connect_queue(name, launch)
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
        """Close the outboxes to those that have begun another launch: they join again."""
        if self._admin is not None and launches.get("admin", 0) > self._admin.launch:
            self._admin.close()
            self._admin = None
        for name, outbox in list(self._frontends.items()):
            if launches.get(name, 0) > outbox.launch:
                outbox.close()
                del self._frontends[name]

    # -- what they hear ------------------------------------------------------------------------

    def begin_incarnation(self) -> None:
        """The numbers of announcements begin anew."""
        self._sequence = 0
        self.announce()

    def announce(self) -> None:
        """Something more is durable, or the tree's file has another version."""
        engine = self._engine
        self._sequence += 1
        tree_changed = self.tree_version != engine.tree_version
        self.tree_version = engine.tree_version
        self._peer_waits = True
        if not self._alone:
            self._send_peer(0.0)  # first: the leader waits for its ack
        if self._alone or tree_changed:
            frame = self._durable(engine.durable)
            for outbox in self._frontends.values():
                outbox.send_frame(frame)
                failpoints.hit("storage.between-announcements")
        if self._alone and tree_changed:
            self._send_peer(time.monotonic())

    def tell_peer(self, now: float) -> None:
        """Send the peer what is durable, if it has not heard of it and its time has come."""
        if self._peer_waits and now >= self._peer_at:
            self._send_peer(now)

    def _send_peer(self, now: float) -> None:
        self._peer_waits = False
        self._peer_at = now + PEER_EVERY_S
        if self.peer is not None:
            failpoints.hit("storage.before-peer-hears")
            self.peer.send_frame(self._durable(self._engine.durable))

    def tell_admin(self, now: float) -> None:
        """Send the admin process what is committed, if that has changed and its time has come."""
        committed = self._engine.committed
        if self._admin is None or self._admin_zxid == committed or now < self._admin_at:
            return
        self._admin_at = now + ADMIN_EVERY_S
        self._admin_zxid = committed
        self._admin.send_frame(self._durable(committed))

    def _durable(self, zxid: int) -> bytes:
        engine = self._engine
        return encode(
            DurableMessage(
                engine.incarnation,
                self._sequence,
                zxid,
                engine.tree_zxid,
                engine.tree_version,
            )
        )
