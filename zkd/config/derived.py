"""Derives the storage, tree and Zab settings from a `Config`."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from functools import partial
from shutil import disk_usage
from typing import TYPE_CHECKING

from zkd.base import budget
from zkd.config import wildcards
from zkd.config.servers import OBSERVER, Membership, PeerAddress, ServerLine
from zkd.tree.settings import TreeSettings

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.storage.settings import StorageSettings

FLUSH_MIN, FLUSH_MAX = 1 << 20, 64 << 20
FLUSH_SHARE = 8
"""The tree is flushed at this share of `cache.bytes`: with a fourth of them writes are held."""


def tree_settings(config: Config) -> TreeSettings:
    """What the configuration says about the tree."""
    return TreeSettings(
        digest_enabled=config.digest_enabled,
        extended_types_enabled=config.extended_types_enabled,
        emulate_353=config.emulate_353_ttl_nodes,
        enforce_quota=config.enforce_quota,
        skip_acl=config.skip_acl,
        close_session_txn=config.close_session_txn_enabled,
        reconfig_enabled=config.reconfig_enabled,
        clickhouse_extensions=config.clickhouse_extensions,
        txn_max_bytes=config.jute_maxbuffer + config.jute_maxbuffer_extrasize,
    )


def own_line(config: Config) -> ServerLine:
    """This server's line. A server that was removed from the ensemble keeps the ports that its
    files name."""
    line = _find_own_line(config)
    assert line is not None, "a member has a line"
    return line


def own_addresses(config: Config) -> tuple[PeerAddress, ...]:
    """Where this server listens for other servers."""
    return wildcards.bound(own_line(config), config.listed).addresses


def reachable(config: Config) -> Membership:
    """The configuration in force, with the hosts by which this server connects to the others."""
    return wildcards.with_names(config.membership, config.listed)


def serves_tls(config: Config) -> bool:
    """Whether a client port accepts TLS."""
    return config.secure_listen_port >= 0 or config.client_port_unification


def authenticates_members(config: Config) -> bool:
    """Whether the ports between servers require a certificate or a SASL login."""
    tls = config.ssl_quorum and not config.port_unification
    by_certificate = tls and config.quorum_tls.client_auth == "need"
    return by_certificate or config.quorum_auth_server_require_sasl


def serves_observers(config: Config) -> bool:
    """Whether this server is an observer master while it follows."""
    return config.observer_master_port > 0 and not is_observer(config)


def fixed_at_start(config: Config) -> tuple[object, ...]:
    """What this server's processes derive from its line when they start. A reconfiguration
    restarts them only if this changes."""
    checks_reachability = len(own_addresses(config)) > 1
    return checks_reachability, _waits_for_its_disk(config), serves_observers(config)


def is_observer(config: Config) -> bool:
    """By its server line; a server without one does not vote."""
    line = _find_own_line(config)
    return line is None or line.role == OBSERVER


def rank_among_members(config: Config) -> tuple[int, int]:
    """This server's place among the ids of all members, from 0, and the number of members: the
    arguments of zkd/storage/stagger.py. (0, 1) for a server that is alone or no member any more."""
    ids = sorted(config.membership.servers)
    if config.standalone or config.my_id is None or config.my_id not in ids:
        return 0, 1
    return ids.index(config.my_id), len(ids)


def _find_own_line(config: Config) -> ServerLine | None:
    number = config.my_id or 0
    return config.membership.servers.get(number) or config.listed.servers.get(number)


def _waits_for_its_disk(config: Config) -> bool:
    """Must what this server was given be on its disk? An observer acknowledges nothing."""
    unneeded = config.distributed and is_observer(config) and not config.sync_enabled
    return config.force_sync and not unneeded


def unflushed_bytes(config: Config) -> int:
    """The most memory that one process may use for changes that the tree file lacks."""
    return budget.UNFLUSHED.of(config.memory_budget) // (config.frontends + 1)


def storage_settings(config: Config) -> StorageSettings:
    """What the configuration says about storage."""
    from zkd.storage.settings import StorageSettings

    share = max(FLUSH_SHARE, 2 * config.frontends + 1)  # two flushes fit into a front-end's cache
    unflushed = unflushed_bytes(config)
    flush_bytes = max(FLUSH_MIN, min(FLUSH_MAX, config.cache_bytes // share, unflushed // 3))
    return replace(
        StorageSettings.of(config),
        force_sync=_waits_for_its_disk(config),
        commit_on_append=not config.distributed,
        configuration=config.membership.text() if config.distributed else "",
        configuration_version=config.membership.version,
        rank=partial(rank_among_members, config) if config.distributed else None,
        tree=tree_settings(config),
        flush_interval_s=config.flush_interval / 1000,
        flush_bytes=min(flush_bytes, config.flush_bytes or flush_bytes),
        rewrite_bytes=budget.REWRITE.of(config.memory_budget),
        unflushed_bytes=max(unflushed, 3 * flush_bytes),
        flush_slack_bytes=0 if config.flush_bytes else flush_bytes // 2,
    )


def in_progress_bytes(config: Config) -> int:
    """The limit of the transactions on their way into the log, by the memory and by the volume."""
    from zkd.storage.space.rule import IN_PROGRESS_SHARE

    limit = budget.IN_PROGRESS.of(config.memory_budget)
    with suppress(OSError):  # storage reports an unusable directory
        limit = min(limit, disk_usage(config.data_log_dir).total // IN_PROGRESS_SHARE or limit)
    return limit


def election_wait_s(config: Config) -> float:
    """How long a member's front-ends go on when its role should have ended. An observer that may
    serve old data needs a tick for the role to end before the grant does."""
    return (
        max(config.election_wait, config.tick_time if config.observer_max_staleness else 0) / 1000
    )


def staleness_s(config: Config) -> float:
    """The age of an observer's data at which it stops serving; 0 without `observer.maxStaleness`.
    Without any fault the age reaches about one tick."""
    limit_ms = config.observer_max_staleness
    return max(limit_ms, 2 * config.tick_time) / 1000 if limit_ms else 0.0


def listen_backlog(config: Config) -> int:
    """How many connections may wait to be accepted by a front-end. With Apache ZooKeeper's default
    of 50, clients meet SYN retransmissions when a few hundred of them reconnect at once."""
    return config.client_port_listen_backlog if config.client_port_listen_backlog > 0 else 1024
