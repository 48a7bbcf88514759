"""The storage settings, with their units and defaults."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from zkd.base.budget import SMALL_BUDGET
from zkd.tree.settings import TreeSettings

KIB = 1024
MIB = 1024 * KIB


@dataclass(frozen=True)
class StorageSettings:
    """The settings of the log and the tree file. Sizes are bytes, times are seconds."""

    commit_on_append: bool = True
    """Whether a durable transaction counts as committed at once, as on a standalone server."""
    autocreate: bool = True
    """Whether a server may start without data even if dataDir has no file `initialize`."""
    must_exist: bool = False
    """Whether missing data files are an error, because this server has already been serving."""
    create_folders: bool = True
    """Whether a missing dataDir or dataLogDir is created (zookeeper.datadir.autocreate)."""
    trust_empty: bool = False
    """Whether a missing tree is rebuilt from a log that was never purged (snapshot.trust.empty)."""
    force_sync: bool = True
    """Whether `append` syncs the log (forceSync). If not, a power failure can lose writes."""
    accept_log_end: bool = False
    """Whether to start although the log has lost transactions (`zkd check --accept-log-end`)."""
    before_giving_up: Callable[[int, int], None] | None = field(
        default=None, compare=False, repr=False
    )
    """Called before a damaged log is truncated, with (new last zxid, last durable zxid)."""
    configuration: str = ""
    """The ensemble's configuration, for /zookeeper/config. "" leaves that znode unchanged."""
    configuration_version: int = 0
    """The version of the ensemble's configuration in /zookeeper/config."""
    rank: Callable[[], tuple[int, int]] | None = field(default=None, compare=False, repr=False)
    """Returns this member's position among the members, and their number, so that they can take
    turns at heavy disk work. A reconfiguration may change both. None for a standalone server."""
    tree: TreeSettings = field(default_factory=TreeSettings)
    """The settings that tell whether a znode's ephemeralOwner is a session or a TTL."""
    flush_interval_s: float = 30.0
    """The longest that a committed transaction waits to be written to the tree file."""
    flush_count: int = 50_000
    """The number of changed znodes in memory at which they are written to the tree file."""
    flush_bytes: int = 32 * MIB
    """The bytes of changes in memory at which they are written to the tree file."""
    flush_slack_bytes: int = 0
    """The further bytes of changes that may wait while many writes replace buffered values."""
    unflushed_bytes: int = 128 * MIB
    """The bytes of changes in memory at which appends wait for a flush."""
    memory_budget: int = SMALL_BUDGET
    log_wal_bytes: int = 32 * MIB
    """The size to which the log's WAL grows, and at which it is checkpointed and reused."""
    tree_wal_bytes: int = 16 * MIB
    """The size of the tree's WAL at which it is checkpointed."""
    tree_cache_bytes: int = 8 * MIB
    """The size of SQLite's page cache for the connection that writes the tree file."""
    log_cache_bytes: int = 2 * MIB
    """The size of SQLite's page cache for the connection that writes the log."""
    purge: bool = True
    """Whether old rows are removed from the log."""
    log_retain: int = 100_000
    """The number of log rows that are kept even if the tree already contains them."""
    log_retain_bytes: int = 1024 * MIB
    """The size of the log above which fewer than `log_retain` rows are kept."""
    log_values_threshold: int = 64 * KIB
    """The bytes of large transactions in a batch from which they go to a value file. With 0, none
    do, and a start moves the transactions of existing value files into their rows."""
    reserve_bytes: int = 8 * MIB
    """The size of the file that is released when the disk is full; 0 for none."""
    rewrite_bytes: int = 16 * MIB
    """The most content with which a file of an earlier release is rewritten while serving."""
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
