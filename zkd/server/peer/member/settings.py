"""The settings of the core and of the ports between servers, from the configuration."""

from __future__ import annotations

import asyncio
import math
import random
from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.system import textfiles
from zkd.config.derived import is_observer, own_addresses, reachable, serves_observers
from zkd.config.tls.contexts import Stores
from zkd.config.tls.names import stands_for
from zkd.server.peer.wire.election_connection import ElectionPortSettings
from zkd.server.peer.wire.quorum_port import LinkSettings
from zkd.server.peer.wire.remote import RemoteSettings
from zkd.server.peer.wire.sockets import PLAIN, Address, Security, SocketOptions
from zkd.storage.identity import new_id
from zkd.telemetry import logs
from zkd.zab.leading.synchronize import DiffLimits
from zkd.zab.settings import ElectionSettings, StoredState, ZabSettings

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.config.servers import ServerLine
    from zkd.server.peer.wire.snapshots import SnapshotSettings

QUORUM_QUEUE_BYTES_MAX = 256 << 20
BRIEF_FINALIZE_MS: Final = 20
"""A leader that has left its role and still runs has this long to vote."""
DIFF_BYTES: Final = 16 << 20
"""A learner takes about `election.wait` to apply this many bytes of small transactions."""
CONNECT_S_MAX: Final = 130.0
"""After this Linux gives up a connection that is not answered: the limit with cnxTimeout=0."""


def sync_limits(config: Config) -> DiffLimits:
    """When a learner gets a snapshot. Limits that an operator has changed apply as they are."""
    limits = DiffLimits(config.commit_log_count, config.snapshot_size_factor)
    keeps_connections = config.election_wait > 0 and limits == DiffLimits()
    return DiffLimits(least_bytes=DIFF_BYTES) if keeps_connections else limits


def core_settings(config: Config) -> ZabSettings:
    """The numbers of the core."""
    wait_ms = config.leader_max_time_to_wait_for_epoch
    return ZabSettings(
        tick_ms=config.tick_time,
        init_limit=config.init_limit,
        sync_limit=config.sync_limit,
        reconfig_enabled=config.reconfig_enabled,
        sync_limits=sync_limits(config),
        snap_syncs_max=config.leader_max_concurrent_snap_syncs,
        diff_syncs_max=config.leader_max_concurrent_diff_syncs,
        epoch_wait_ms=wait_ms if wait_ms >= 0 else None,
        force_snapshot=config.force_snapshot_sync,
        observer_master=serves_observers(config),
        behind_master=config.observer_master_port > 0 and is_observer(config),
        region=frozenset(config.regions.get(config.region_of(config.my_id or 0), ())),
        side_connections=True,
        heartbeat_timeout_ms=config.heartbeat_timeout,
        observer_delay_ms=config.observer_election_delay,
        election=ElectionSettings(
            brief_ms=BRIEF_FINALIZE_MS,
            founding_ms=2 * config.tick_time,
            min_interval_ms=config.fastleader_min_notification_interval,
            max_interval_ms=config.fastleader_max_notification_interval,
            reconfig_enabled=config.reconfig_enabled,
        ),
    )


def tell_slow_sync(took_ms: int, config: Config) -> None:
    """Warn if a learner needed more than half of initLimit: the next time, with more data, its
    leader may give it up before it is there."""
    enough = math.ceil(2 * took_ms / config.tick_time)
    if enough > config.init_limit:
        logs.get("peer").warning(
            "member.slow_sync",
            seconds=took_ms / 1000,
            limit_s=config.init_limit * config.tick_time / 1000,
            mend=f"set initLimit={enough} on all servers",
        )


def standing_of(
    config: Config,
    durable: int,
    accepted: int,
    current: int,
    committed: int,
    *,
    trusted: bool,
    sound: bool = True,
    doubts: int | None = None,
    identity: EnsembleIdentity | None = None,
) -> StoredState:
    """What the disk says. A database that came from elsewhere may bring no epochs: they are those
    of its last zxid then, as for Apache ZooKeeper (QuorumPeer.loadDataBase)."""
    assert config.my_id is not None
    logged = max(durable, committed)
    current = max(current, logged >> 32)
    epochs = max(accepted, current), current
    return StoredState(
        config.my_id, *epochs, logged, committed, trusted, sound, doubts, identity, new_id()
    )


def oracle_says(config: Config) -> str | None:
    """The file of `oraclePath`: "" if it cannot be read, None if there is none."""
    if config.oracle_path is None:
        return None
    try:
        return textfiles.decode(config.oracle_path.read_bytes())
    except OSError:
        return ""


def reachability_ms(config: Config) -> int | None:
    """How long a network may be silent; None: there is no other one to go to."""
    several = any(len(line.addresses) > 1 for line in config.membership.servers.values())
    wanted = several and config.multi_address_reachability_check_enabled
    return config.multi_address_reachability_check_timeout if wanted else None


def _options(config: Config, ticks: int) -> SocketOptions:
    """`ticks`: how long the other side may accept no data."""
    check_ms = reachability_ms(config)
    return SocketOptions(
        nodelay=config.leader_nodelay and config.follower_nodelay,
        keep_alive=config.tcp_keep_alive,
        dead_after_s=ticks * config.tick_time / 1000,
        probe_after_s=None if check_ms is None else check_ms / 3000,
    )


def _tls(config: Config) -> Security:
    """OperatorError if there is none with this configuration."""
    if not (config.ssl_quorum or config.port_unification):
        return PLAIN
    settings = config.quorum_tls
    stores = Stores(settings, "ssl.quorum.", logs.get("peer"))
    stores.accepting()  # fails now if something is wrong with them

    def allows(certificate: Mapping[str, Any], address: str) -> bool:
        lines = reachable(config).servers.values()
        hosts = (place.host for line in lines for place in line.addresses)
        return any(stands_for(certificate, host) for host in (address, *hosts))

    named = settings.hostname_verification and settings.client_hostname_verification
    return Security(
        server_tls=stores.accepting,
        client_tls=stores.client if config.ssl_quorum else None,
        either=config.port_unification,
        first_byte_s=settings.handshake_detection_timeout / 1000,
        allows=allows if named else None,
    )


def security(config: Config, loop: asyncio.AbstractEventLoop) -> Security:
    """How connections between servers are protected, and how they prove to each other who they are.
    OperatorError if one could not."""
    tls = _tls(config)
    if not config.quorum_auth_enable_sasl:
        return tls
    from zkd.server.peer.wire.login import QuorumLogins  # with YAML, which few members need

    logins = QuorumLogins(config, loop)
    client = logins.client if config.quorum_auth_learner_require_sasl else None
    return replace(tls, server_exchange=logins.server, client_exchange=client)


def election_settings(config: Config, secured: Security) -> ElectionPortSettings:
    """The election port of this server."""
    assert config.my_id is not None
    handshake_ms = config.quorum_cnxn_timeout
    if handshake_ms < 0:
        handshake_ms = config.sync_limit * config.tick_time
    return ElectionPortSettings(
        config.my_id,
        [(address.host, address.election_port) for address in own_addresses(config)],
        multi_address=config.multi_address_enabled,
        listen_on_all=config.quorum_listen_on_all_ips,
        bind_retry=config.election_port_bind_retry,
        connect_timeout_s=config.cnx_timeout / 1000 or CONNECT_S_MAX,
        handshake_timeout_s=handshake_ms / 1000,
        options=_options(config, config.sync_limit),
        security=secured,
    )


def master_link_settings(config: Config, secured: Security) -> LinkSettings:
    """The connections of the observer master port: what waits for an observer is limited."""
    return replace(
        link_settings(config, secured), queue_bytes_max=config.observer_master_size_limit
    )


def link_settings(config: Config, secured: Security) -> LinkSettings:
    """The connections of the quorum port. They start with the synchronization limits: a learner
    reads nothing while it stores a snapshot. The core applies syncLimit from UPTODATE on."""
    ticks = max(config.init_limit, config.sync_limit)
    return LinkSettings(
        limit=config.jute_maxbuffer + config.jute_maxbuffer_extrasize,
        queue_bytes_max=QUORUM_QUEUE_BYTES_MAX,
        read_timeout_s=ticks * config.tick_time / 1000,
        options=_options(config, ticks),
        security=secured,
    )


def remote_settings(config: Config, snapshots: SnapshotSettings) -> RemoteSettings:
    """Return the settings of connections to other regions. Servers without a region count as one
    region."""
    own = config.region_of(config.my_id or 0)
    return RemoteSettings(
        lambda sid: config.region_of(sid) != own, config.quorum_compression, snapshots
    )


def election_addresses(servers: Mapping[int, ServerLine]) -> dict[int, list[Address]]:
    """Where each server listens for votes."""
    return {
        sid: [(address.host, address.election_port) for address in line.addresses]
        for sid, line in servers.items()
    }


def quorum_addresses(config: Config) -> list[Address]:
    """Where this server listens while it leads."""
    return [(address.host, address.quorum_port) for address in own_addresses(config)]


def master_addresses(config: Config) -> list[Address]:
    """Where it listens for observers while it follows."""
    return [(host, config.observer_master_port) for host, _ in quorum_addresses(config)]


class Masters:
    """To whom an observer connects instead of the leader: all voters, in an order of this
    launch."""

    def __init__(self, config: Config, rng: random.Random) -> None:
        port = config.observer_master_port
        voters = reachable(config).voters() if port and is_observer(config) else []
        self._rng = rng
        self._delay_s = config.observer_reconnect_delay / 1000
        self._all = [
            (line.id, [(address.host, port) for address in line.addresses]) for line in voters
        ]
        self._rng.shuffle(self._all)
        self._tried = 0

    def __bool__(self) -> bool:
        return bool(self._all)

    def next(self, leader: int, first: int | None = None) -> tuple[dict[Address, int], float]:
        """The addresses to try, in order, with their servers; and how long to wait first, when each
        has been the first once. The leader's port is closed, and the last choice may be dead.
        `first`: a server that precedes the others."""
        at = self._tried % len(self._all)
        pause_s = self._rng.random() * self._delay_s if self._tried and not at else 0.0
        self._tried += 1
        order = self._all[at:] + self._all[:at]
        order.sort(key=lambda master: master[0] != first)
        masters = [master for master in order if master[0] != leader] or order
        return {address: sid for sid, addresses in masters for address in addresses}, pause_s
