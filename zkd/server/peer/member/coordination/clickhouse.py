"""Decides whether a member offers ClickHouse Keeper's operations (`clickhouse.extensions`).

Any voter may become the leader, so the last notification of each voter must have stated the key.
A voter's software and settings change only at a restart, after which it notifies the other voters.
Observers are not notified, so an observer connects to each voter and asks on each new connection.
"""

from __future__ import annotations

from typing import Final

from zkd.base.bus.messages import OfferMessage
from zkd.server.peer.frontends import FrontEndLinks
from zkd.server.peer.member.driver import Driver
from zkd.server.peer.member.network.network import ElectionChannel
from zkd.telemetry.logs import Log
from zkd.zab.quorum import voters_of

NEW_VOTER_S: Final = 3.0
"""How long the offer outlasts the arrival of a voter that this member has not heard yet."""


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
        self._patient_until = 0.0
        """The monotonic time until which a voter that has not been heard does not end the offer."""
        self._informed: set[int] = set()
        """The launches of the front-ends that know the present state."""

    def update(self, now: float) -> None:
        """Compare the voters with their statements, and inform the front-ends of a change."""
        core, links = self._driver.core, self._frontends.links
        if core is not None:
            lacking = self._find_lacking(voters_of(core.state.verifiers), now)
            if lacking != self._lacking:
                write = self._log.warning if self._lacking == [] else self._log.info
                self._lacking, self._informed = lacking, set()
                names = ",".join(map(str, lacking))
                write("clickhouse.extensions", offered=not lacking, lacking=names)
        for launch in links.keys() - self._informed:
            links[launch].outbox.send(OfferMessage(self._lacking == []))
        self._informed = set(links)

    def _find_lacking(self, voters: frozenset[int], now: float) -> list[int]:
        """Return the voters that prevent the offer."""
        election = self._election
        stated, connected = election.with_clickhouse, election.port.connected()
        for stranger in stated.keys() - voters - connected:
            del stated[stranger]
        if self._my_id not in voters:
            election.ask_silent(voters)
        lacking = sorted(sid for sid in voters - {self._my_id} if not stated.get(sid))
        if not lacking:
            self._patient_until = now + NEW_VOTER_S
        is_awaited = now < self._patient_until and stated.keys().isdisjoint(lacking)
        return [] if is_awaited and self._lacking == [] else lacking
