"""Coordination with a server's other front-ends: one order of replies, and shared limits."""

from __future__ import annotations

from collections.abc import Callable

from zkd.base.bus.bus import Bus
from zkd.base.bus.messages import CountsMessage, TenantsMessage
from zkd.base.bus.sockets import Outbox
from zkd.server.frontend.flow.admission import Admission
from zkd.server.frontend.flow.tenant_meter import Report
from zkd.server.frontend.grant import AppliedZxid


class OtherFrontEnds:
    """Keeps this front-end as current as the others, and sends them its use of shared limits."""

    def __init__(
        self,
        frontends: int,
        bus: Bus,
        applied: AppliedZxid,
        admission: Admission,
        take_messages: Callable[[], None],
    ) -> None:
        """`frontends` includes this one. `take_messages` handles the waiting bus messages."""
        self._exist = frontends > 1
        self._bus = bus
        self._applied = applied
        self._admission = admission
        self._take_messages = take_messages
        self._waiting: list[tuple[int, Callable[[], None]]] = []
        """The callbacks of `wait_for`, each with the zxid that must be applied first."""
        self._outboxes: dict[str, Outbox] = {}
        self._must_send_counts = False
        """Whether a newly started front-end lacks this front-end's connection counts."""

    # -- applied zxids -------------------------------------------------------------------------

    def are_ahead(self) -> bool:
        """Return whether another front-end has shown a zxid that is not applied here. It first
        tries to catch up by handling bus messages, which may close any connection."""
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

    def when_current(self, then: Callable[[], None]) -> None:
        """Call `then` now, or as soon as this front-end has caught up with the others."""
        if self._exist and self._applied.highest() > self._applied.zxid:
            self.wait_for_all(then)
        else:
            then()

    def wake(self) -> None:
        """Call the callbacks of `wait_for` whose zxids are applied by now."""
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
        self._outboxes[name] = self._bus.connect_notices(name, launch)
        self._admission.set_counts_of(name, {})
        self._must_send_counts = True

    def send_counts(self) -> None:
        """Send the other front-ends the number of connections per address, if it has changed."""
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
        """Send the other front-ends each tenant's request rate and watch count here."""
        for outbox in self._outboxes.values():
            outbox.send(TenantsMessage(self._bus.name, reports))
