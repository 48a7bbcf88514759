"""A member's states: when its Zab core begins and ends, and in which role the server serves.

    no core --OPENED--> looking --RoleChanged--> synchronizing --Serving--> serving
                           ^                          |                        |
                           +------- RoleChanged ------+------------------------+

A core ends in any state when storage dies or cannot write, and when this server's tree is found to
be wrong. The next core is built from the disk, when storage has opened the next incarnation.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from time import monotonic
from typing import Any, Final

from zkd.base.attempts import Attempts
from zkd.base.bus.messages import FailedMessage, OpenedMessage
from zkd.config import Config
from zkd.server.peer.member import settings
from zkd.server.peer.member.clients.local_clients import LocalClients
from zkd.server.peer.member.clients.service import ClientService
from zkd.server.peer.member.clients.sessions import MemberSessions
from zkd.server.peer.member.coordination.leader_move import LeaderMove
from zkd.server.peer.member.coordination.succession import Succession
from zkd.server.peer.member.driver import Driver
from zkd.server.peer.member.health import extent
from zkd.server.peer.member.health.blockers import DiskStall, ElectionLog, EpochConflict
from zkd.server.peer.member.health.divergence import Divergence
from zkd.server.peer.member.metrics import MemberMetrics
from zkd.server.peer.member.network.network import Network
from zkd.server.peer.member.persistence.configurations import Configurations
from zkd.server.peer.member.persistence.disk import Disk, LogHistory
from zkd.server.peer.member.persistence.identity_file import IdentityFile
from zkd.server.peer.member.persistence.progress_file import ProgressFile
from zkd.server.peer.member.roles import read_only
from zkd.server.peer.member.roles.leader import LeaderRole
from zkd.server.peer.member.roles.learner import LearnerRole
from zkd.server.peer.member.roles.read_only import ReadOnlyRole
from zkd.server.peer.member.roles.resumption import Confirmations
from zkd.server.peer.parts import Parts
from zkd.server.peer.storage_link import RETRY_S
from zkd.storage.errors import LogCorrupt, RowDamaged
from zkd.storage.repair.agreement import MEND_INCOMPLETE
from zkd.telemetry import logs
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.electing.votes import ServerState
from zkd.zab.learning.freshness import Freshness
from zkd.zab.peer import QuorumPeer

ORACLE_EVERY_S: Final = 0.5
"""The interval at which the file of `oraclePath` is read."""


class Lifecycle:
    """Creates and ends the Zab core, and switches this server's role as the core decides."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        config: Config,
        configurations: Configurations,
        parts: Parts,
        sessions: MemberSessions,
        driver: Driver,
        service: ClientService,
        network: Network,
        leader_move: LeaderMove,
        metrics: MemberMetrics,
    ) -> None:
        log, storage, validator = parts.log, parts.storage, parts.validator
        self._config = config
        self._loop = loop
        self._configurations = configurations
        self._log = log
        self._storage = storage
        self._validator = validator
        self._peer_metrics = parts.metrics
        self._sessions = sessions
        self._driver = driver
        self._service = service
        self._network = network
        self._leader_move = leader_move
        self._metrics = metrics
        self._core_settings = settings.core_settings(config)
        self.roles = Roles(config, parts, sessions, driver, service, metrics)
        self.confirmations = Confirmations(driver, service, parts.frontends, sessions)
        self.identity = IdentityFile(config.data_dir, log)
        self._election_log = ElectionLog(config, log)
        self._progress = ProgressFile(config.data_dir, log)
        self.conflict = EpochConflict(log, config, self._core_settings.sync_ms / 1000)
        self._succession = Succession(metrics.failovers)
        self.disk_stall = DiskStall(log, config.data_log_dir)
        self.divergence = Divergence(
            loop, log, config.data_dir, driver, network.links, validator, parts.metrics,
            restart_core=self._restart_core,
        )  # fmt: skip
        self.disk = Disk(
            loop, config, driver, storage, validator, service, metrics,
            fences=self.divergence.fences, halt=self._halt, installed=self._snapshot_installed,
        )  # fmt: skip
        self.freshness = Freshness()
        """When this server last had all of the leader's commits. It outlives each Zab core."""
        self.looking = True
        """Whether this server knows no leader."""
        self.looking_since = 0.0
        self.led_since = 0.0
        self.role_since = 0.0
        self.attempts = Attempts()
        """The roles that have ended before this server could serve in them."""
        self.needs_snapshot = False
        """Whether the Zab core has begun with data that a leader must replace."""
        self.disk_full = False
        self._trusted = True
        """False if the data on disk is unusable for voting until a snapshot replaces it."""
        self._history: LogHistory | None = None
        self._retry_at = 0.0
        self._read_oracle_at = 0.0

    def executors(self) -> dict[type, Callable[[Any], None]]:
        """Return the handler of each type of the Zab core's output about the disk and the role."""
        disk, links, passwords = self.disk, self._network.links, self._sessions.passwords
        return {
            o.Append: disk.submit,
            o.SaveEpochs: disk.submit,
            o.Truncate: disk.submit,
            o.PutAside: lambda output: disk.keep_old_data(output.reason),
            o.StageTxns: self._stage,
            o.InstallSnapshot: self._install,
            o.SaveIdentity: self.identity.save,
            o.SaveSessionKey: lambda output: passwords.keep(output.key),
            o.SessionKeyAwaited: lambda output: passwords.awaits(output.members),
            o.SaveProgress: self._progress.save,
            o.RolledBack: self._progress.report,
            o.Stranger: self._election_log.stranger,
            o.QuorumWiped: self._election_log.quorum_wiped,
            o.RoleChanged: self._role_changed,
            o.Serving: self._serving,
            o.Confirmed: self.confirmations.confirmed,
            o.LeaderBelow: self._leader_below,
            o.Close: lambda output: links.close(output, logged=self.conflict.repeats),
            o.Warned: self._warned,
            o.Halt: self._halted,
        }

    def tick(self, now: float) -> None:
        """Do the periodic work: log stalls and waits, enter read-only mode, and retry storage."""
        core, service = self._driver.core, self._service
        self.disk.tick()
        self._progress.tick(now)
        self.disk_stall.check(core, now)
        if service.awaited and core is not None and (core.waits.disk_stalled or core.abstains()):
            service.dismiss()
        self._perhaps_read_only(now)
        if core is not None and self._validator.tree is not None:
            core.extent = extent.measure(self._validator.tree, core.extent)
        self._election_log.watch(self._driver.core, now)
        if self._config.oracle_path is not None and now >= self._read_oracle_at:
            self._read_oracle_at = now + ORACLE_EVERY_S
            self._driver.feed(i.Oracle(settings.read_oracle(self._config)))
        if self.disk_full and now >= self._retry_at:
            self._retry_at = now + RETRY_S
            self._storage.open()

    # -- the beginning and the end of a core ---------------------------------------------------

    def on_opened(self, message: OpenedMessage) -> None:
        """Build a new Zab core from the state that storage has found on disk."""
        if not self._storage.answers(message):
            return
        self._end_core("the storage process has reopened the log", keep=True)
        self._storage.opened(message.incarnation)
        self.disk_full = False
        self.looking_since = monotonic()
        self._service.start_at(message.committed)
        incomplete = message.must_synchronize
        if incomplete:
            self._log.warning("member.must_synchronise", reason=incomplete, mend=MEND_INCOMPLETE)
        blank = not (message.durable or message.committed or message.current)
        stored = settings.stored_state(
            self._config,
            message.durable,
            message.accepted,
            message.current,
            message.committed,
            trusted=self._trusted and not incomplete,
            sound=self.divergence.sound,
            doubts=self.divergence.doubts,
            identity=self.identity.read(blank=blank),
            progress=self._progress.latest,
            session_key=self._sessions.passwords.shared,
        )
        self.needs_snapshot = not (stored.trusted and stored.sound)
        if self._history is None:
            self._history = LogHistory(self._config)
        known = self._configurations
        core = QuorumPeer(
            stored, self._core_settings, self._history, known.committed, known.seen, known.lists
        )
        core.state.freshness = self.freshness
        self._driver.begin(core)
        self._log.info(
            "member.begins",
            incarnation=message.incarnation,
            zxid=hex(stored.logged),
            epoch=stored.current_epoch,
            trusted=stored.trusted,
        )
        self.disk.begin(stored.logged, awaits_snapshot=bool(incomplete))
        self._driver.feed(i.Oracle(settings.read_oracle(self._config)), i.Tick())

    def on_failed(self, message: FailedMessage) -> None:
        """Leave the ensemble until storage can append again."""
        if not self._storage.answers(message):
            return
        self._retry_at = monotonic() + RETRY_S
        if not self.disk_full:
            self.disk_full = True
            self._log.error(
                "log.not_accepting", reason=message.reason, durable=hex(message.durable)
            )
        self._end_core("the log is not accepting writes")

    def storage_launched(self, launch: int) -> None:
        """Connect to storage's `launch` (0 if down), and end the Zab core if storage has died."""
        if self._driver.core is not None and self._storage.lost(launch):
            self._end_core("the storage process has died", keep=True)
        self._storage.connect(launch)

    def _restart_core(self, reason: str) -> None:
        self._end_core(reason)
        self._storage.open()

    def _end_core(self, reason: str, *, keep: bool = False) -> None:
        """End the Zab core and its role. `keep`: client connections may wait for the next role."""
        if not keep:
            self._service.dismiss()
        if self._driver.core is None:
            return
        self._log.warning("member.ends", reason=reason)
        self._count_failure(reason)
        self._driver.end()
        self.looking = True
        self._metrics.role(ServerState.LOOKING)
        self._role_over(keep=keep)
        self.disk.end()

    def _count_failure(self, reason: str) -> None:
        """Count the end of a role as a failed attempt, unless the role has served."""
        if not self.looking and self._service.role is None:
            self.attempts.failed(reason)

    # -- data that is wrong or damaged ---------------------------------------------------------

    def _halted(self, output: o.Halt) -> None:
        if output.log_is_good:
            self.divergence.outvoted(output.reason)
            self._restart_core(output.reason)
        else:
            self._halt(output.reason)

    def _halt(self, reason: str) -> None:
        """Mark this server's data as untrusted, and restart the Zab core to get a snapshot."""
        self._log.error("member.halted", reason=reason)
        self._trusted = False
        self._restart_core(reason)

    def _stage(self, output: o.StageTxns) -> None:
        try:
            self.disk.stage(output)
        except OSError as e:
            reason = f"the transactions after the snapshot cannot be stored: {e}"
            self._loop.call_soon(self._restart_core, reason)

    def _install(self, output: o.InstallSnapshot) -> None:
        if self.disk.logged:
            self._log.info("member.data_replaced", before=hex(self.disk.logged))
        if self.divergence.suspected:
            self.disk.keep_old_data("the tree differs from the tree of the ensemble")
        self._network.transfers.installing()
        self.disk.submit(output)

    def _snapshot_installed(self, zxid: int) -> None:
        self._trusted = True
        self.needs_snapshot = False
        self.divergence.healed(zxid)
        if self._driver.core is not None:
            self._driver.core.extent = None

    def send_failed(self, error: Exception) -> None:
        """Handle damage to this server's files that was found while synchronizing a learner. Step
        down if the tree file is damaged; if the log is, stop offering the damaged part."""
        if isinstance(error, RowDamaged):
            self._peer_metrics.damaged(error)
            self._leader_move.step_down()
        elif isinstance(error, LogCorrupt) and self._history is not None:
            self._history.skip(error.zxid)

    # -- roles ---------------------------------------------------------------------------------

    def _role_changed(self, output: o.RoleChanged) -> None:
        self.looking = output.role is ServerState.LOOKING
        self.role_since = monotonic()
        self._metrics.role(output.role)
        if self._driver.core is not None:
            self._metrics.left_by_voters(self._driver.core.state.disloyal)
        leader = "" if output.leader is None else output.leader
        write = self._log.debug if self.conflict.role_changed(output) else self._log.info
        write("member.role", role=output.role.name.lower(), leader=leader)
        if isinstance(self._service.role, ReadOnlyRole):
            self._end_service(keep=False)
        if self.looking:
            self.looking_since = monotonic()
            self._service.announce()  # clients get the answers to committed requests
            self._role_over(keep=True)
        elif output.role is ServerState.LEADING:
            self._network.ports.listen_as_leader()
        else:
            self._network.ports.listen_for_neighbors()

    def _serving(self, output: o.Serving) -> None:
        """Begin to serve clients: the epoch is established, and this server is synchronized."""
        if output.role is not ServerState.LEADING and not self.disk.may_serve():
            return
        network = self._network
        self._trusted = True
        self.disk.keep_old_data("")
        self.conflict.clear()
        self._election_log.serves()
        self._sessions.serves(output.epoch)
        self.divergence.serves(self._service.committed)
        took_ms = self._metrics.serving(output.role)
        if not network.remote.agreed:  # between regions, progress extends initLimit
            settings.warn_of_slow_sync(took_ms, self._config)
        network.remote.discard_received()
        self.needs_snapshot = False
        self.attempts.clear()
        network.transfers.receipts.clear()
        network.connector.retry_delay.kept()
        core = self._driver.core  # the role may have ended in the step in which it began to serve
        after = self._succession.serves(core.role) if core and core.role else "election"
        self._log.info(
            "member.serving", role=output.role.name.lower(), epoch=output.epoch, after=after
        )
        if output.role is ServerState.LEADING:
            self.led_since = monotonic()
            self._service.take(self.roles.leader(), output)
            return
        if self._core_settings.observer_master and output.role is ServerState.FOLLOWING:
            network.ports.listen_as_observer_master()
        self._service.take(self.roles.learner(), output)

    def due_at(self) -> float:
        """While this server serves, return when `tick` has something to do; 0 means at once."""
        if self.disk.is_behind:
            return 0.0
        due = self._progress.due_at()
        return due if self._config.oracle_path is None else min(due, self._read_oracle_at)

    def _perhaps_read_only(self, now: float) -> None:
        """Enter read-only mode after a time without a leader, unless the tree may be wrong."""
        if not self._trusted or self.divergence.suspected:
            return
        core, service = self._driver.core, self._service
        if core is None or not (core.state.current or core.state.last_zxid):
            return  # an empty tree would pass for the ensemble's
        looking = self.looking and not (core.abstains() or core.state.rolled_back)
        idle = service.role is None and not service.awaited and self._validator.tree is not None
        if looking and idle and read_only.allowed(self._config, now - self.looking_since):
            self._log.warning("member.read_only", zxid=hex(service.announced))
            service.take(self.roles.read_only())

    def _role_over(self, *, keep: bool) -> None:
        """Stop serving clients, and close the quorum connections."""
        core = self._driver.core
        is_sick = core is not None and (core.waits.disk_stalled or core.aside.lasts)
        self._succession.role_over(is_sick=is_sick)
        self._driver.role_over()
        self.confirmations.role_over()
        self._end_service(keep=keep)
        self._network.role_over()
        self.disk.role_over()
        self._leader_move.role_over()

    def _end_service(self, *, keep: bool) -> None:
        self._service.end(keep=keep)
        self._sessions.reset()
        if self._validator.batch or self._service.prepared:
            self._validator.batch.clear()  # the tree has changes that will never be in the log
            self.disk.reload()

    def _leader_below(self, output: o.LeaderBelow) -> None:
        core = self._driver.core
        trees = "" if core is None else extent.describe(core, [output.leader])
        self.conflict.report(output, monotonic(), trees)
        if output.current > output.epoch:
            self._network.connector.retry_delay.refused(output.leader)

    def _warned(self, output: o.Warned) -> None:
        write = self._log.debug if self.conflict.repeats else self._log.warning
        write("quorum.warning", what=output.text)
        if output.role_over is not None:
            self._count_failure(output.role_over)
            code = self._network.links.take_loss()
            if not self.conflict.repeats:
                logs.note("warning", "member.role_over", reason=output.role_over, code=code)


class Roles:
    """Creates the leader, learner and read-only roles of a member."""

    def __init__(
        self,
        config: Config,
        parts: Parts,
        sessions: MemberSessions,
        driver: Driver,
        service: ClientService,
        metrics: MemberMetrics,
    ) -> None:
        self._config = config
        self._parts = parts
        self._sessions = sessions
        self._driver = driver
        self._service = service
        self._metrics = metrics
        self.local_clients = LocalClients(parts.log, parts.frontends, sessions)
        """The handler of local sessions, which all roles share."""

    def _local(self) -> LocalClients | None:
        """Return the handler of local sessions; None unless `localSessionsEnabled` is set."""
        return self.local_clients if self._config.local_sessions_enabled else None

    def leader(self) -> LeaderRole:
        parts, core = self._parts, self._driver.core
        assert core is not None
        assert core.next_zxid is not None
        return LeaderRole(
            parts.log,
            self._driver,
            self._service,
            parts.frontends,
            self._sessions,
            self._local(),
            parts.validator,
            parts.metrics,
            core.next_zxid - 1,
            standalone_enabled=self._config.standalone_enabled,
            multi_address=self._config.multi_address_enabled,
        )

    def learner(self) -> LearnerRole:
        return LearnerRole(
            self._config,
            self._driver,
            self._service,
            self._parts.frontends,
            self._sessions,
            self._local(),
            self._parts.validator,
            self._metrics,
        )

    def read_only(self) -> ReadOnlyRole:
        return ReadOnlyRole(
            self._service,
            self._parts.frontends,
            self._sessions,
            self.local_clients,
            self._parts.validator,
        )
