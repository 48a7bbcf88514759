"""Keys of `zkd backup`. The command reads them at each start; the server only reports on it."""

# ruff: noqa: RUF009  (setting() gives a dataclass field; it is no mutable default)

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from zkd.config.key import own
from zkd.config.kinds import DAY, INT, MINUTE, OPTIONAL_PATH, SECOND, TEXT, duration


@dataclass(frozen=True, init=False, repr=False, eq=False)
class BackupSettings:
    """Where backups go, how often they get a snapshot, and what stays."""

    backup_to: Path | None = own(
        "backup.to",
        OPTIONAL_PATH,
        None,
        "Absolute path of the backup directory, which must exist. Set either this key or "
        "backup.put.",
    )
    backup_put: str = own(
        "backup.put",
        TEXT,
        "",
        "Shell command that stores its standard input as the file {name}, replacing any existing "
        "file. A file waits in dataDir/backup until the command exits with status 0. Two such "
        "commands can run at once.",
    )
    backup_get: str = own(
        "backup.get",
        TEXT,
        "",
        "Shell command that prints the file {name}. Required to verify and to restore, and to "
        "notice that the destination has the files of another ensemble or of a copy.",
    )
    backup_list: str = own(
        "backup.list",
        TEXT,
        "",
        "Shell command that prints the names of all files. Other words in its output are ignored. "
        "The command must succeed if there are no files. It is required to restore on another "
        "host.",
        default_text="none: the server's record of the files it has sent is used",
    )
    backup_delete: str = own(
        "backup.delete",
        TEXT,
        "",
        "Shell command that removes the file {name}. Transactions wait while it runs. Leave it "
        "unset for a store that never permits removals.",
        default_text="none: no file is ever removed",
    )
    backup_name: str = own(
        "backup.name",
        TEXT,
        "",
        "Name under which the server records what it has sent with backup.put. Set it so that you "
        "can edit the command without starting a new backup. For an existing backup, set it and "
        "run a backup before you edit the command.",
        default_text="none: an edited backup.put is treated as a new destination",
    )
    backup_timeout: int = own(
        "backup.timeout",
        duration("s"),
        5 * MINUTE,
        "Time after which backup.put, backup.get, backup.list or backup.delete is terminated if "
        "it neither reads input nor prints output. The command gets SIGTERM (restic: SIGINT), and "
        "SIGKILL 2 s later. When you stop `zkd backup`, a running command first gets 5 s to "
        "finish.",
        minimum=100,
    )
    backup_follow_interval: int = own(
        "backup.follow.interval",
        duration("s"),
        SECOND,
        "How often `zkd backup --follow` checks for new transactions.",
        default_text="1s; 1m for backup.put without backup.delete",
        minimum=50,
        note="Without backup.delete, the small files that this creates cannot be merged.",
    )
    backup_snapshot_interval: int = own(
        "backup.snapshot.interval",
        duration("s"),
        DAY,
        "Time after which a new snapshot is added to the backup, if the tree has changed.",
        minimum=SECOND,
    )
    backup_snapshot_transactions: int = own(
        "backup.snapshot.transactions",
        INT,
        1_000_000,
        "Number of transactions after which a new snapshot is added to the backup. This is roughly "
        "the most that a restore replays.",
        minimum=1,
    )
    backup_keep_transactions: int = own(
        "backup.keep.transactions",
        duration("h"),
        7 * DAY,
        "How far back point-in-time restore is possible. Beyond that, only snapshots are kept. A "
        "member removes another member's files only after that member has sent nothing for this "
        "time, and for at least two days.",
        minimum=0,
    )
    backup_keep_hourly: int = own(
        "backup.keep.hourly",
        INT,
        0,
        "Number of hourly snapshots to keep in the backup: the last one of each hour that has any.",
        minimum=0,
    )
    backup_keep_daily: int = own(
        "backup.keep.daily",
        INT,
        14,
        "Number of daily snapshots to keep in the backup: the last one of each day (UTC) that has "
        "any.",
        minimum=0,
    )
    backup_keep_weekly: int = own(
        "backup.keep.weekly",
        INT,
        8,
        "Number of weekly snapshots to keep in the backup: the last one of each week that has any.",
        minimum=0,
    )
