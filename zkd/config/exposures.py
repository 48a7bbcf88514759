"""Finds the server's files that any user on the machine can read or write.

They are looked for before a server starts, and now and then while it runs: a restored copy or a key
made by hand may have any mode. At its start, a server closes its own files in its data directories.
It does not start if every user may still read its secrets or its znodes. Directories that every
user may write to are warned of: containers often have their volumes like that.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache
from operator import attrgetter
from pathlib import Path

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.system import rights
from zkd.config.model import Config
from zkd.storage.files import (
    HISTORY_NAME,
    KEY_NAME,
    LIVE_FILES,
    LOG_NAME,
    OLD_LOG_NAME,
    SNAPSHOTS_NAME,
    TREES,
)
from zkd.storage.repair.aside import SETS

STATE = tuple(f"{name}*" for name in (LOG_NAME, OLD_LOG_NAME, TREES, f"{SNAPSHOTS_NAME}/"))
"""The files of dataDir and dataLogDir that hold znodes."""
_OWN = (
    *(pattern.partition("/")[0] for pattern in (*STATE, *LIVE_FILES)),
    *(*SETS, HISTORY_NAME, "history.omit", "backup", "restore-*", "diverged.json", "*callers.json"),
    *("timeline.jsonl", "charts.jsonl", "zookeeper_audit.log*", "zookeeper-*-server-*.out"),
)
"""The glob patterns of what a server creates in dataDir and dataLogDir."""
KEY_FILES = (
    "session_key",
    "login_config",
    "sasl_users",
    "sasl_keytab",
    *(
        f"{tls}.{name}"
        for tls in ("client_tls", "quorum_tls", "metrics_tls")
        for name in ("key_store_location", "key_store_password_path", "trust_store_password_path")
    ),
)
"""Attributes of the configuration that name a file with a secret."""


def key_files(config: Config) -> Iterator[Path]:
    """The files with secrets that a configuration names or implies."""
    if config.servers:
        yield config.data_dir / KEY_NAME
    for attribute in KEY_FILES:
        path = attrgetter(attribute)(config)
        if path is not None:
            yield path


def closable(config: Config) -> list[Path]:
    """Return the server's entries in its data directories that every user may read, and whose modes
    this user can change. Other programs' files, myid and the PID file are left out."""
    if config.datadir_public:
        return []
    folders = (config.data_dir, config.data_log_dir)
    entries = {path for folder in folders for pattern in _OWN for path in folder.glob(pattern)}
    entries.update(file for file in key_files(config) if file.parent in folders)
    return sorted(path for path in entries if path.name != "myid" and _can_close(path))


def _can_close(path: Path) -> bool:
    try:
        is_ours = not on_disk.is_symlink(path) and os.geteuid() in (0, path.stat().st_uid)
        return is_ours and rights.open_to_others(path) and not rights.is_read_only(path)
    except OSError:  # a running server has removed the file
        return False


@dataclass(frozen=True, slots=True)
class Exposure:
    """What every user of the machine may do with a server's files. `command` ends it."""

    what: str
    path: Path
    command: str
    advice: str = ""
    """What else is to be done."""
    starts: bool = False
    """Whether a server starts in spite of it."""
    code: str = "files_exposed"


def open_secrets(files: Iterable[Path]) -> Iterator[Exposure]:
    """Those of some files with secrets that every user may read."""
    for file in filter(rights.open_to_others, files):
        yield Exposure(
            "any user on this machine can read a file that contains secrets",
            file,
            f"chmod o= {shlex.quote(str(file))}",
            "if other users have had access to this machine, create a new secret",
        )


def readable(config: Config) -> Iterator[Exposure]:
    """Secrets and znodes that every user may read, unless `datadir.public` accepts that. A server
    starts only if it can close them."""
    folders = dict.fromkeys((config.data_dir, config.data_log_dir))
    closed_at_start = cache(lambda: set(closable(config)))

    def will_close(path: Path) -> bool:
        return not on_disk.is_symlink(path) and not closed_at_start().isdisjoint(
            (path, path.parent)
        )

    for secret in open_secrets(key_files(config)):
        if not (config.datadir_public and any(map(secret.path.is_relative_to, folders))):
            yield replace(secret, starts=will_close(secret.path))
    for folder in () if config.datadir_public else folders:
        paths = (path for pattern in STATE for path in folder.glob(pattern))
        if found := min(filter(rights.open_to_others, paths), key=will_close, default=None):
            yield Exposure(
                "any user on this machine can read the znodes, regardless of their ACLs",
                found,
                f"chmod -R o= {shlex.quote(str(folder))}",
                starts=will_close(found),
            )


def writable(config: Config) -> Iterator[Exposure]:
    """Directories by which every user may change the server's files, and a key of another user."""
    folders = map(rights.writable_by_others, (config.data_dir, config.data_log_dir))
    for folder in dict.fromkeys(filter(None, folders)):
        yield Exposure(
            "any user on this machine can replace the server's files and its session key",
            folder,
            f"chmod o-w {shlex.quote(str(folder))}",
            starts=True,
        )
    key = config.session_key
    with suppress(OSError):  # there is none yet
        owner, me, ours = key.stat().st_uid, os.geteuid(), config.data_dir.stat()
        if owner not in (0, me, ours.st_uid):
            yield Exposure(
                f"the session key is owned by {rights.user_name(owner)}, who can read and change "
                "it",
                key,
                rights.how_to_give(key, me or ours.st_uid, ours.st_gid),
                "if that user must not know the key, create a new one",
                starts=True,
            )


def refuse_open_files(config: Config, *, after_closing: bool = False) -> None:
    """Raise OperatorError for a key or state that every user may read. Files that the server can
    close count only `after_closing`."""
    for found in readable(config):
        if after_closing or not found.starts:
            mend = "; ".join(filter(None, (found.command, found.advice)))
            raise OperatorError(found.what, str(found.path), mend, code="files_exposed")
