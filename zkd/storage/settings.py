"""The storage settings, with their units and defaults."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from zkd.tree.settings import TreeSettings

KIB = 1024
MIB = 1024 * KIB


@dataclass(frozen=True)
class StorageSettings:
    """The settings of the engine. Sizes are bytes, times are seconds."""

    commit_on_append: bool = True
    """Whether a durable transaction is also committed, as on a standalone server. In an ensemble,
    `Engine.commit` commits."""
    autocreate: bool = True
    """Whether an empty database is created if none exists (db.autocreate). If False, this requires
    the file `initialize` in dataDir, which is then removed."""
    must_exist: bool = False
    """Whether this server has already served, so that missing data must have been removed."""
    create_folders: bool = True
    """Whether a missing dataDir or dataLogDir is created (zookeeper.datadir.autocreate)."""
    trust_empty: bool = False
    """Whether a missing tree is rebuilt from a log that was never purged (snapshot.trust.empty)."""
    force_sync: bool = True
    """Whether `append` syncs the log (forceSync). If not, a power failure can lose writes."""
    accept_log_end: bool = False
    """Whether the operator accepts the loss of the log's end (`zkd check --accept-log-end`)."""
    before_giving_up: Callable[[int, int], None] | None = field(
        default=None, compare=False, repr=False
    )
    """Called with `GivenUp.end` and `GivenUp.promised` just before the log is shortened."""
    configuration: str = ""
    """The ensemble's configuration, for /zookeeper/config. "" leaves that znode unchanged."""
    configuration_version: int = 0
    """The version of `configuration`."""
    rank: Callable[[], tuple[int, int]] | None = field(default=None, compare=False, repr=False)
    """Returns this member's rank and the number of members, which determine its slots (stagger.py).
    A reconfiguration may change both at any time. None for a standalone server."""
    tree: TreeSettings = field(default_factory=TreeSettings)
    """The settings that tell whether a znode's ephemeralOwner is a session or a TTL."""
    flush_interval_s: float = 2.0
    """The age of the oldest unflushed transaction at which the tree is flushed."""
    flush_count: int = 50_000
    """The number of changed znodes at which the tree is flushed earlier."""
    flush_bytes: int = 32 * MIB
    """The memory of unflushed changes at which the tree is flushed earlier."""
    log_wal_bytes: int = 32 * MIB
    """The size to which the log's WAL grows, and at which it is checkpointed and reused."""
    tree_wal_bytes: int = 16 * MIB
    """The size of the tree's WAL at which it is checkpointed."""
    tree_cache_bytes: int = 8 * MIB
    """Page cache of the tree's writer."""
    log_cache_bytes: int = 2 * MIB
    """Page cache of the log's writer."""
    purge: bool = True
    """Whether old rows are removed from the log."""
    log_retain: int = 100_000
    """The number of log rows that are kept even if the tree already contains them."""
    log_retain_bytes: int = 1024 * MIB
    """The size of the log above which fewer than `log_retain` rows are kept."""
    reserve_bytes: int = 8 * MIB
    """The size of the file that is released when the disk is full; 0 for none."""
    vfs: str = ""
    """The name of the SQLite VFS, by which tests inject faults; "" for the default."""

    @classmethod
    def of(cls, config: object) -> StorageSettings:
        """Return the settings from a configuration. A missing attribute keeps its default."""
        names = {
            "commit_on_append": "standalone",
            "create_folders": "datadir_autocreate",
            "autocreate": "db_autocreate",
            "trust_empty": "snapshot_trust_empty",
            "accept_log_end": "accept_log_end",
        }
        values = {}
        for name in cls.__dataclass_fields__:
            value = getattr(config, names.get(name, name), None)
            if value is not None:
                values[name] = value
        return cls(**values)
