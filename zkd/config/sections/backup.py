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
        "Folder for backups, as an absolute path; it must exist. Either this or backup.put.",
        default_text="none",
    )
    backup_put: str = own(
        "backup.put",
        TEXT,
        "",
        "Shell command that stores its standard input as the file {name}, replacing an old one.",
        default_text="none",
    )
    backup_get: str = own(
        "backup.get",
        TEXT,
        "",
        "Shell command that prints the file {name}; needed to verify and to restore.",
        default_text="none",
    )
    backup_list: str = own(
        "backup.list",
        TEXT,
        "",
        "Shell command that prints the names of all files; other words in its output are ignored.",
        default_text="none: the files that this server has sent",
    )
    backup_delete: str = own(
        "backup.delete",
        TEXT,
        "",
        "Shell command that removes the file {name}.",
        default_text="none: no file is ever removed",
    )
    backup_name: str = own(
        "backup.name",
        TEXT,
        "",
        "Name of the destination of backup.put, under which the server remembers what it has sent; "
        "with it the command can be edited.",
        default_text="none: an edited backup.put is a new destination",
    )
    backup_timeout: int = own(
        "backup.timeout",
        duration("s"),
        5 * MINUTE,
        "One of these four commands is ended if it neither reads nor prints for so long.",
        minimum=100,
    )
    backup_follow_interval: int = own(
        "backup.follow.interval",
        duration("s"),
        SECOND,
        "Time between two looks for new transactions with `zkd backup --follow`.",
        minimum=50,
        note="Without backup.delete small files cannot be merged, and the default is 1m.",
    )
    backup_snapshot_interval: int = own(
        "backup.snapshot.interval",
        duration("s"),
        DAY,
        "Time after which a backup gets a new snapshot, if the tree has changed.",
        minimum=SECOND,
    )
    backup_snapshot_transactions: int = own(
        "backup.snapshot.transactions",
        INT,
        1_000_000,
        "Number of transactions after which a backup gets a new snapshot; a restore replays "
        "about so many at most.",
        minimum=1,
    )
    backup_keep_transactions: int = own(
        "backup.keep.transactions",
        duration("h"),
        7 * DAY,
        "How far back every moment can be restored. Of earlier times only snapshots stay.",
        minimum=0,
    )
    backup_keep_hourly: int = own(
        "backup.keep.hourly",
        INT,
        0,
        "A backup keeps the last snapshot of each of so many hours that have one.",
        minimum=0,
    )
    backup_keep_daily: int = own(
        "backup.keep.daily",
        INT,
        14,
        "A backup keeps the last snapshot of each of so many days (UTC) that have one.",
        minimum=0,
    )
    backup_keep_weekly: int = own(
        "backup.keep.weekly",
        INT,
        8,
        "A backup keeps the last snapshot of each of so many weeks that have one.",
        minimum=0,
    )
