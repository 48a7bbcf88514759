"""Derives the settings of the Zab core and of the ports between servers from the configuration."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.session_key import SessionKey
from zkd.base.system import textfiles
from zkd.config import Config
from zkd.config.derived import (
    authenticates_members,
    is_observer,
    own_addresses,
    reachable,
    serves_observers,
)
from zkd.config.servers import ServerLine
from zkd.config.tls.contexts import Stores
from zkd.config.tls.names import stands_for
from zkd.server.peer.wire.election_connection import ElectionPortSettings
from zkd.server.peer.wire.quorum_port import LinkSettings
from zkd.server.peer.wire.remote import RemoteSettings
from zkd.server.peer.wire.snapshots import STALL_S, SnapshotSettings
from zkd.server.peer.wire.sockets import PLAIN, Address, Security, SocketOptions
from zkd.storage.identity import new_id
from zkd.storage.session_key import new_secret
from zkd.telemetry import logs
from zkd.tree.settings import TreeSettings
from zkd.zab.electing.election import CUT_OFF_POLL, OBSERVER_POLLS
from zkd.zab.leading.synchronize import DiffLimits
from zkd.zab.progress import DiskMarks
from zkd.zab.settings import ElectionSettings, StoredState, ZabSettings
from zkd.zab.zxid import epoch_of

BRIEF_FINALIZE_MS: Final = 20
"""How long an election waits for a better vote when the remaining voters already agree."""
DIFF_BYTES: Final = 16 << 20
"""The size up to which a DIFF is preferred to a snapshot. A learner can apply such a DIFF within
about `election.wait`, the time for which it keeps client connections during an election."""
CONNECT_S_MAX: Final = 130.0
"""The connect timeout if cnxTimeout=0. Linux gives up an unanswered connection after this time."""


def sync_limits(config: Config) -> DiffLimits:
    """Return the size limits of a DIFF, above which a learner gets a snapshot instead."""
    limits = DiffLimits(config.commit_log_count, config.snapshot_size_factor)
    # Limits that an operator has set apply unchanged.
    keeps_connections = config.election_wait > 0 and limits == DiffLimits()
    return DiffLimits(least_bytes=DIFF_BYTES) if keeps_connections else limits


def core_settings(config: Config) -> ZabSettings:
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
        early_commits=config.quorum_early_commits,
        delivers_ahead=True,
        heartbeat_timeout_ms=config.heartbeat_timeout,
        measures_waits=True,
        observer_delay_ms=config.observer_election_delay,
        election=ElectionSettings(
            brief_ms=BRIEF_FINALIZE_MS,
            witness_ms=(CUT_OFF_POLL + 1) * config.fastleader_min_notification_interval,
            observer_polls=OBSERVER_POLLS,
            min_interval_ms=config.fastleader_min_notification_interval,
            max_interval_ms=config.fastleader_max_notification_interval,
            reconfig_enabled=config.reconfig_enabled,
            trusts_new_members=True,
            authenticated=authenticates_members(config),
            joins=config.ensemble_join is True,
            founds=config.ensemble_join is False,
        ),
    )


def warn_of_slow_sync(took_ms: int, config: Config) -> None:
    """Warn if a synchronization took over half of initLimit: with more data it may time out."""
    enough = math.ceil(2 * took_ms / config.tick_time)
    if enough > config.init_limit:
        logs.get("peer").warning(
            "member.slow_sync",
            seconds=took_ms / 1000,
            limit_s=config.init_limit * config.tick_time / 1000,
            mend=f"set initLimit={enough} on all servers",
        )


def stored_state(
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
    progress: DiskMarks | None = None,
    session_key: SessionKey | None = None,
) -> StoredState:
    """Return the on-disk state from which a new Zab core starts. acceptedEpoch and currentEpoch are
    raised to the last zxid's epoch if lower, because imported data may lack them."""
    assert config.my_id is not None
    logged = max(durable, committed)
    current = max(current, epoch_of(logged))
    epochs = max(accepted, current), current
    return StoredState(
        config.my_id,
        *epochs,
        logged,
        committed,
        trusted,
        sound,
        doubts,
        identity,
        new_id(),
        progress,
        session_key,
        new_secret(),
    )


def read_oracle(config: Config) -> str | None:
    """Return the content of the `oraclePath` file; "" if unreadable, None if not configured."""
    if config.oracle_path is None:
        return None
    try:
        return textfiles.decode(config.oracle_path.read_bytes())
    except OSError:
        return ""


def reachability_ms(config: Config) -> int | None:
    """Return how long a server's address may be silent before its next address is used; None if the
    check is off or no server has a second address."""
    several = any(len(line.addresses) > 1 for line in config.membership.servers.values())
    wanted = several and config.multi_address_reachability_check_enabled
    return config.multi_address_reachability_check_timeout if wanted else None


def _options(config: Config, ticks: int) -> SocketOptions:
    """Return socket options that end a connection whose data is stuck for `ticks` * tickTime."""
    check_ms = reachability_ms(config)
    return SocketOptions(
        nodelay=config.leader_nodelay and config.follower_nodelay,
        keep_alive=config.tcp_keep_alive,
        dead_after_s=ticks * config.tick_time / 1000,
        probe_after_s=None if check_ms is None else check_ms / 3000,
    )


def _tls(config: Config) -> Security:
    """Return the TLS settings. Raises OperatorError if a key store or a trust store is unusable."""
    if not (config.ssl_quorum or config.port_unification):
        return PLAIN
    settings = config.quorum_tls
    stores = Stores(settings, "ssl.quorum.", logs.get("peer"))
    stores.accepting()  # raises now if a store is unusable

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
    """Return the TLS and SASL settings between servers. Raises OperatorError if unusable."""
    tls = _tls(config)
    if not config.quorum_auth_enable_sasl:
        return tls
    from zkd.server.peer.wire.login import QuorumLogins  # imports YAML, which few members need

    logins = QuorumLogins(config, loop)
    client = logins.client if config.quorum_auth_learner_require_sasl else None
    return replace(tls, server_exchange=logins.server, client_exchange=client)


def election_settings(config: Config, secured: Security) -> ElectionPortSettings:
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


def link_settings(config: Config, secured: Security) -> LinkSettings:
    """Return the settings of quorum connections. Socket timeouts are at least initLimit, because a
    learner reads nothing while it stores a snapshot. The Zab core enforces syncLimit itself."""
    ticks = max(config.init_limit, config.sync_limit)
    return LinkSettings(
        limit=config.jute_maxbuffer + config.jute_maxbuffer_extrasize,
        read_timeout_s=ticks * config.tick_time / 1000,
        options=_options(config, ticks),
        security=secured,
    )


def master_link_settings(config: Config, secured: Security) -> LinkSettings:
    """Return the settings of the observer master port, which has its own queue limit."""
    limit = config.observer_master_size_limit
    return replace(link_settings(config, secured), queue_bytes_max=limit)


def snapshot_settings(config: Config, tree: TreeSettings) -> SnapshotSettings:
    limit = config.jute_maxbuffer + config.jute_maxbuffer_extrasize
    stall_s = max(STALL_S, config.init_limit * config.tick_time / 1000)
    return SnapshotSettings(
        config.data_dir, config.data_log_dir, tree, limit, stall_s, config.memory_budget
    )


def remote_settings(config: Config, snapshots: SnapshotSettings) -> RemoteSettings:
    """Return the settings of links to other regions. Servers without a region form one region."""
    own = config.region_of(config.my_id or 0)
    return RemoteSettings(
        lambda sid: config.region_of(sid) != own, config.quorum_compression, snapshots
    )


def election_addresses(servers: Mapping[int, ServerLine]) -> dict[int, list[Address]]:
    return {
        sid: [(address.host, address.election_port) for address in line.addresses]
        for sid, line in servers.items()
    }


def quorum_addresses(config: Config) -> list[Address]:
    """Return the addresses on which this server listens for followers."""
    return [(address.host, address.quorum_port) for address in own_addresses(config)]


def owns_quorum_port(config: Config) -> bool:
    """Return whether this server may keep its quorum port open in every role. In Apache ZooKeeper
    only the leader listens there, so a configuration may use the same address for another member
    or for `observerMasterPort`."""
    others = (line for line in config.membership.servers.values() if line.id != config.my_id)
    taken = {(address.host, address.quorum_port) for line in others for address in line.addresses}
    return taken.union(master_addresses(config)).isdisjoint(quorum_addresses(config))


def master_addresses(config: Config) -> list[Address]:
    """Return the addresses on which this server listens for observers while it follows."""
    return [(host, config.observer_master_port) for host, _ in quorum_addresses(config)]
