"""Coordination with the other front-ends of a server: one order of replies, and shared limits.

A front-end serves a request only after it has applied every zxid on the board (grant.py): what one
client has seen, every client of the server sees.
"""

from __future__ import annotations

from collections.abc import Callable

from zkd.base.bus.bus import Bus
from zkd.base.bus.messages import CountsMessage, TenantsMessage
from zkd.base.bus.sockets import Outbox
from zkd.server.frontend.flow.admission import Admission
from zkd.server.frontend.flow.tenant_meter import Report
from zkd.server.frontend.grant import AppliedZxid


class OtherFrontEnds:
    """One front-end's view of the other front-ends of its server."""

    def __init__(
        self,
        frontends: int,
        bus: Bus,
        applied: AppliedZxid,
        admission: Admission,
        take_messages: Callable[[], None],
    ) -> None:
        """`take_messages` handles the messages that have arrived on the bus, if that is safe."""
        self._exist = frontends > 1
        self._bus = bus
        self._applied = applied
        self._admission = admission
        self._take_messages = take_messages
        self._waiting: list[tuple[int, Callable[[], None]]] = []
        """Each function to call, with the zxid that must be applied first."""
        self._outboxes: dict[str, Outbox] = {}
        self._must_send_counts = False
        """Whether a front-end has started that does not know the counts of this one."""

    # -- applied zxids -------------------------------------------------------------------------

    def are_ahead(self) -> bool:
        """Return whether another front-end has shown a zxid that is not applied here. To catch up,
        this may handle messages of the bus, which may close any connection."""
        applied = self._applied
        if not self._exist or applied.highest() <= applied.zxid:
            return False
        self._take_messages()
        return applied.highest() > applied.zxid

    def wait_for(self, zxid: int, then: Callable[[], None]) -> None:
        """Call `then` as soon as `zxid` is applied."""
        self._waiting.append((zxid, then))

    def wait_for_all(self, then: Callable[[], None]) -> None:
        """Call `then` as soon as every zxid that is now on the board is applied."""
        self.wait_for(self._applied.highest(), then)

    def wake(self) -> None:
        """Call the waiting functions whose zxids are applied by now."""
        if not self._waiting:
            return
        applied = self._applied.zxid
        due = [then for zxid, then in self._waiting if zxid <= applied]
        self._waiting = [(zxid, then) for zxid, then in self._waiting if zxid > applied]
        for then in due:
            then()

    # -- shared limits -------------------------------------------------------------------------

    def connect(self, name: str, launch: int) -> None:
        """Connect to this launch of another front-end, unless it is connected already."""
        outbox = self._outboxes.get(name)
        if not launch or (outbox is not None and outbox.launch >= launch):
            return
        if outbox is not None:
            outbox.close()
        self._outboxes[name] = self._bus.connect_queue(name, launch)
        self._admission.set_counts_of(name, {})
        self._must_send_counts = True

    def send_counts(self) -> None:
        """Send the others this front-end's connections per address, if these have changed."""
        if not self._outboxes:
            return
        counts = self._admission.changed_counts()
        if counts is None and self._must_send_counts:
            counts = self._admission.own_counts()
        if counts is not None:
            self._must_send_counts = False
            for outbox in self._outboxes.values():
                outbox.send(CountsMessage(self._bus.name, counts))

    def send_tenants(self, reports: dict[str, Report]) -> None:
        """Send the others each tenant's use of this front-end."""
        for outbox in self._outboxes.values():
            outbox.send(TenantsMessage(self._bus.name, reports))
