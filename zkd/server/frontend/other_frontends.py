"""Coordination with the other front-ends of a server: applied zxids and shared limits.

Each front-end writes the zxid that its answers reflect into its slot of the board before they
leave. A front-end that serves a client first applies up to the greatest of them: what one client
has seen, every client of the server sees. The reader pays, no write waits for another front-end.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from zkd.base.bus.messages import CountsMessage, TenantsMessage
from zkd.base.bus.sockets import Outbox
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import Client
from zkd.server.frontend.flow.tenant_meter import Report
from zkd.server.frontend.reading.replica import Replica
from zkd.server.frontend.writing.from_peer import FromPeer

if TYPE_CHECKING:
    from zkd.base.bus.bus import Bus
    from zkd.server.frontend.connections.admission import Admission


class OtherFrontEnds:
    """As one front-end knows them."""

    def __init__(
        self,
        bus: Bus,
        board: Any,
        admission: Admission,
        replica: Replica,
        from_peer: FromPeer,
        take_messages: Callable[[], None],
    ) -> None:
        """`board`: the zxids that all have applied. `take_messages`: handles what has come by the
        bus."""
        self.waiting: list[tuple[int, Callable[[], None]]] = []
        """(zxid, what is called when it is applied here)"""
        self._bus = bus
        self._board = board
        self._admission = admission
        self._replica = replica
        self._from_peer = from_peer
        self._take_messages = take_messages
        self._outboxes: dict[str, Outbox] = {}
        self._is_new = False
        """One of them does not know the counts of this front-end."""

    # -- what they have applied ----------------------------------------------------------------

    def ahead(self) -> bool:
        """Has one of them shown its clients something that is not applied here?"""
        if max(self._board) <= self._replica.applied:
            return False
        if not self._from_peer.applying:  # else the next transaction comes before the present one
            self._take_messages()
        return bool(max(self._board) > self._replica.applied)

    def applied(self) -> int:
        """The greatest zxid that any front-end has applied."""
        return int(max(self._board))

    def wait_for(self, zxid: int, then: Callable[[], None]) -> None:
        """Call `then` as soon as zxid is applied."""
        self.waiting.append((zxid, then))

    def hold(self, client: Client, data: bytes) -> None:
        """Serve this data once all that others have applied is applied here too."""
        client.hold()
        client.buffer = [data]
        self.wait_for(self.applied(), lambda: _resume(client))

    def wake(self) -> None:
        """More has been applied."""
        applied = self._replica.applied
        due = [then for zxid, then in self.waiting if zxid <= applied]
        self.waiting = [entry for entry in self.waiting if entry[0] > applied]
        for then in due:
            then()

    # -- limits per address --------------------------------------------------------------------

    def meet(self, name: str, launch: int) -> None:
        """Connect to the present launch of one of them."""
        outbox = self._outboxes.get(name)
        if not launch or (outbox is not None and outbox.launch >= launch):
            return
        if outbox is not None:
            outbox.close()
        self._outboxes[name] = self._bus.connect_queue(name, launch)
        self._admission.others(name, {})
        self._is_new = True

    def send_counts(self) -> None:
        """Send them how many connections each address has here, if that has changed."""
        if not self._outboxes:
            return
        counts = self._admission.news()
        if counts is None and self._is_new:
            counts = self._admission.own()
        if counts is not None:
            self._is_new = False
            for outbox in self._outboxes.values():
                outbox.send(CountsMessage(self._bus.name, counts))

    def send_tenants(self, reports: dict[str, Report]) -> None:
        """Send them what each tenant uses here."""
        for outbox in self._outboxes.values():
            outbox.send(TenantsMessage(self._bus.name, reports))


def _resume(client: Client) -> None:
    if client.state == states.HELD:
        client.resume()
        client.flush()
