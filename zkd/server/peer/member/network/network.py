"""Assembles the objects that connect the Zab core to other servers.

ElectionChannel (here)          exchanges votes over the election port
QuorumLinks (links.py)          exchanges packets over the quorum connections
LeaderConnector (connector.py)  opens those connections as a learner
LearnerPorts (ports.py)         accepts them as a leader, observer master or relay
SyncTransfers (transfers.py)    transfers parts of the log, and snapshots
VoterChecks (checks.py)         tests the voters' names and ports between elections
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Final

from zkd.base.jute import election as votes
from zkd.config import Config
from zkd.config.derived import own_addresses, tree_settings
from zkd.ops.local.processes import FLUSH_WITHIN_S, refresh_tree_file
from zkd.server.peer.member import settings
from zkd.server.peer.member.clients.service import ClientService
from zkd.server.peer.member.clients.sessions import MemberSessions
from zkd.server.peer.member.driver import Driver
from zkd.server.peer.member.metrics import MemberMetrics
from zkd.server.peer.member.network.checks import VoterChecks
from zkd.server.peer.member.network.connector import LeaderConnector
from zkd.server.peer.member.network.links import QuorumLinks
from zkd.server.peer.member.network.ports import LearnerPorts
from zkd.server.peer.member.network.transfers import SyncTransfers
from zkd.server.peer.member.network.wait_reports import WaitReports
from zkd.server.peer.member.persistence.configurations import Configurations
from zkd.server.peer.wire.election_port import ElectionNet
from zkd.server.peer.wire.history import PurgeHolds
from zkd.server.peer.wire.lagging import LaggingLearners
from zkd.server.peer.wire.reachability import ReachabilityCheck, Watched
from zkd.server.peer.wire.remote import Remote
from zkd.server.peer.wire.sockets import Security, Tasks, log
from zkd.zab import identities
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.electing.votes import Notification, ServerState

_STATES: Final = frozenset(ServerState)
PROBED_MAX: Final = 1024
"""The most servers that are remembered to answer probes. Strangers count, because they may join."""


class ElectionChannel:
    """Translates between the Zab core's votes and the messages of the election port."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        config: Config,
        security: Security,
        configurations: Configurations,
        driver: Driver,
    ) -> None:
        self._configurations = configurations
        self._driver = driver
        members = settings.election_addresses(configurations.servers())
        own = settings.election_settings(config, security)
        self.port = ElectionNet(loop, own, members, self, random.Random())
        self.wait_reports = WaitReports(config, self.port)
        self.with_clickhouse: dict[int, bool] = {}
        """By server, whether its last notification has stated `clickhouse.extensions`."""
        self.probed: set[int] = set()
        """The servers whose last notification has stated that they answer probes."""
        self._is_probed = settings.owns_quorum_port(config)
        self._has_clickhouse = config.clickhouse_extensions
        self._sid = config.my_id or 0
        self._looking = b""
        """The last notification that this server has sent while it looked for a leader."""

    def members_changed(self) -> None:
        self.port.set_members(settings.election_addresses(self._configurations.servers()))

    def on_message(self, sid: int, message: bytes) -> None:
        """Pass a vote, or a message about the leader's health, to the Zab core. Keep a member's
        report of its waits, and drop the rest."""
        report = votes.WaitReport.read(message)
        if report is not None:
            self.wait_reports.received(sid, report)
            return
        doubt = votes.Doubt.read(message)
        if doubt is not None:
            self._driver.feed(i.Doubted(sid, doubt))
            return
        trip = votes.Trip.read(message)
        if trip is not None:
            self._driver.feed(i.TripArrived(sid, trip))
            return
        vote = votes.WireNotification.read(message)
        if vote is None or vote.state not in _STATES:
            return
        try:
            config, identity = identities.split(vote.config)
        except ValueError as fault:
            log.warning("quorum.warning", what=f"server {sid}: invalid ensemble identity: {fault}")
            return
        fields = (vote.leader, vote.zxid, vote.round, vote.peer_epoch, config, vote.version)
        mark = identities.read_mark(vote.config, self._sid)
        roll_call = identities.announces_roll_call(vote.config)
        founds = identities.announces_founding(vote.config)
        extent = identities.read_extent(vote.config)
        notification = Notification(
            ServerState(vote.state), *fields, identity, roll_call, mark, founds, extent
        )
        if self._has_clickhouse:
            self.with_clickhouse[sid] = identities.announces_clickhouse(vote.config)
        if identities.announces_probes(vote.config) and len(self.probed) < PROBED_MAX:
            self.probed.add(sid)
        else:
            self.probed.discard(sid)
        self._driver.feed(i.Notified(sid, notification))

    def notify(self, output: o.Notify) -> None:
        vote = output.notification
        fields = (vote.state, vote.leader, vote.zxid, vote.round, vote.peer_epoch, vote.version)
        config = identities.before(
            vote.config,
            vote.identity,
            roll_call=vote.roll_call,
            clickhouse=self._has_clickhouse,
            probes=self._is_probed,
            founds=vote.founds,
            marks={output.to_sid: vote.mark} if vote.mark else None,
            extent=vote.extent,
        )
        message = votes.WireNotification(*fields, config).encode()
        if vote.state is ServerState.LOOKING:
            self._looking = message
        self.port.send(output.to_sid, message)

    def ask_silent(self, voters: Iterable[int]) -> None:
        """As an observer, get a notification from each voter that has sent none on its present
        connection. Voters answer only a server that looks for a leader."""
        for sid in voters:
            if self._looking and not self.port.last_notification(sid):
                self.port.send(sid, self._looking)

    def send_doubt(self, output: o.SendDoubt) -> None:
        self.port.say(output.to_sid, output.doubt.encode())

    def send_trip(self, output: o.SendTrip) -> None:
        self.port.say(output.to_sid, output.trip.encode())


class Network:
    """All connections of a member to other servers."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        config: Config,
        configurations: Configurations,
        driver: Driver,
        service: ClientService,
        sessions: MemberSessions,
        metrics: MemberMetrics,
        *,
        failed: Callable[[BaseException], None],
        send_failed: Callable[[Exception], None],
        keep_log_after: Callable[[int], None],
    ) -> None:
        """Create the ports and links; raise OperatorError if a file for TLS or SASL is missing.
        `failed` gets a task's exception, and must end the process. `send_failed` gets errors in
        synchronizing a learner. `keep_log_after` gets the zxid above which the log must be kept."""
        security = settings.security(config, loop)
        link = settings.link_settings(config, security)
        snapshots = settings.snapshot_settings(config, tree_settings(config))
        self._config, self._own = config, own_addresses(config)
        self._tasks = tasks = Tasks(loop, failed)
        self.holds = holds = PurgeHolds(keep_log_after)
        self.remote = remote = Remote(
            settings.remote_settings(config, snapshots), metrics.compressed, holds
        )
        self.election = ElectionChannel(loop, config, security, configurations, driver)
        lagging = LaggingLearners(config.data_log_dir, holds)
        self.links = links = QuorumLinks(
            config, log, driver, service, sessions, metrics, remote, lagging, link.read_timeout_s
        )
        self.connector = LeaderConnector(loop, config, link, driver, links, remote, tasks)
        self.ports = LearnerPorts(
            loop,
            config,
            link,
            driver,
            links,
            self.connector.addresses,
            tasks,
            self.election.port.pong,
        )
        self.checks = VoterChecks(
            config, self.election.port, tasks,
            probed=self.election.probed, own_name_moved=self.ports.move,
        )  # fmt: skip
        wait_s = min(FLUSH_WITHIN_S, config.init_limit * config.tick_time / 1000 / 8)
        refresh_tree = partial(refresh_tree_file, config, wait_s)
        self.transfers = SyncTransfers(
            snapshots,
            driver,
            links,
            remote,
            holds,
            tasks,
            metrics,
            send_failed,
            refresh_tree,
            self.connector.retry_delay.lacked_room,
        )
        check_ms = settings.reachability_ms(config)
        self._check = None if check_ms is None else ReachabilityCheck(loop, check_ms, self._all)

    def executors(self) -> dict[type, Callable[[Any], None]]:
        """Return the handlers of the Zab core's outputs that use the network, by output type."""
        election, links, transfers = self.election, self.links, self.transfers
        return {
            o.Notify: election.notify,
            o.SendDoubt: election.send_doubt,
            o.SendTrip: election.send_trip,
            o.ConnectAll: lambda _: election.port.connect_all(),
            o.Connect: self.connector.connect,
            o.ConnectSide: self.connector.connect_side,
            o.AskNeighbor: self.ports.quorum.ask,
            o.AnswerNeighbor: self.ports.quorum.answer,
            o.SendPackets: links.send_packets,
            o.SendProposals: links.send_proposals,
            o.SendInforms: links.send_informs,
            o.SendCommits: links.send_commits,
            o.SendAcks: links.send_acks,
            o.SendPing: links.send_ping,
            o.SendHistory: transfers.send_history,
            o.SendSnapshot: transfers.send_snapshot,
            o.ReceiveSnapshot: transfers.receive_snapshot,
        }

    def members_changed(self) -> None:
        """Use the addresses of the current configuration for later connections."""
        self.election.members_changed()
        self.connector.members_changed()

    def voters_changed(self) -> None:
        """Open the quorum port if this server votes, and check the voters of the configuration in
        force. Also called at the start."""
        self.ports.update()
        self.checks.update()

    def listen_at_own_line(self) -> None:
        """Move the listening ports if this server's addresses have changed. Connections stay."""
        before, self._own = self._own, own_addresses(self._config)
        if self._own != before:
            addresses = [(address.host, address.election_port) for address in self._own]
            self._tasks.spawn(self.election.port.move(addresses))
            self.ports.move()

    def _all(self) -> list[Watched]:
        return [*self.links.by_number.values(), *self.election.port.connections]

    def role_over(self) -> None:
        """Close the quorum connections, transfers and listening port of the role that has ended."""
        self.holds.clear()
        self.links.role_over()
        self.transfers.role_over()
        self.ports.role_over()

    async def stop(self) -> None:
        if self._check is not None:
            self._check.stop()
        self.role_over()
        await self.links.wait_closed()
        await asyncio.gather(*self.remote.clear(), return_exceptions=True)
        await self.election.port.close()
        await self._tasks.cancel()
        await self.ports.close()
