"""Decides whether a member offers ClickHouse Keeper's operations (`clickhouse.extensions`).

Any voter may become the leader, so the last notification of each voter must have stated the key.
A voter with other software or settings has restarted, and then notifies all voters. It does not
notify observers, so an observer repeats its own notification to voters that are not connected.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zkd.base.bus.messages import OfferMessage
from zkd.zab.quorum import voters_of

if TYPE_CHECKING:
    from zkd.server.peer.frontends import FrontEndLinks
    from zkd.server.peer.member.driver import Driver
    from zkd.server.peer.member.network import ElectionChannel
    from zkd.telemetry.logs import Log


class ClickHouseVoters:
    """Tells the front-ends whether every voter serves Keeper's operations."""

    def __init__(
        self,
        my_id: int,
        log: Log,
        driver: Driver,
        election: ElectionChannel,
        frontends: FrontEndLinks,
    ) -> None:
        self._my_id = my_id
        self._log = log
        self._driver = driver
        self._election = election
        self._frontends = frontends
        self._lacking: list[int] | None = None
        """The voters that have not stated the key; None before the first `update`."""
        self._informed: set[int] = set()
        """The launches of the front-ends that know the present state."""

    def update(self) -> None:
        """Compare the voters with their statements, and inform the front-ends of a change."""
        core, election, links = self._driver.core, self._election, self._frontends.links
        if core is not None:
            voters = voters_of(core.state.verifiers)
            connected = election.port.connected()
            election.with_clickhouse &= voters | connected  # strangers must not fill memory
            if self._my_id not in voters:
                election.repeat(voters - connected)
            lacking = sorted(voters - election.with_clickhouse - {self._my_id})
            if lacking != self._lacking:
                self._lacking, self._informed = lacking, set()
                self._log.info(
                    "clickhouse.extensions",
                    offered=not lacking,
                    lacking=",".join(map(str, lacking)),
                )
        for launch in links.keys() - self._informed:
            links[launch].outbox.send(OfferMessage(self._lacking == []))
        self._informed = set(links)
