"""The configurable settings of the tree."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class TreeSettings:
    """Apache ZooKeeper's properties for validating writes; equal on all members of an ensemble."""

    digest_enabled: bool = True
    """`zookeeper.digest.enabled`: keep the tree's digest and append it to transactions."""

    extended_types_enabled: bool = False
    """`zookeeper.extendedTypesEnabled`: whether clients may create TTL nodes."""

    emulate_353: bool = False
    """`zookeeper.emulate353TTLNodes`: with extended types, read TTL nodes as 3.5.3 wrote them."""

    enforce_quota: bool = False
    """`zookeeper.enforceQuota`: whether a write that exceeds a hard quota is refused."""

    skip_acl: bool = False
    """`zookeeper.skipACL`: no permission is checked."""

    close_session_txn: bool = True
    """`zookeeper.closeSessionTxn.enabled`: whether closeSession lists the deleted ephemerals."""

    reconfig_enabled: bool = False

    clickhouse_extensions: bool = False
    """zkd's `clickhouse.extensions`: whether ClickHouse Keeper's writes are accepted."""

    txn_max_bytes: int = 2 * 0xFFFFF
    """The maximum bytes of a transaction: `jute.maxbuffer` +
    `zookeeper.jute.maxbuffer.extrasize`."""
