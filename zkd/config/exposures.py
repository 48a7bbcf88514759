"""Finds the server's files that any user on the machine can read or write.

They are looked for before a server starts, and now and then while it runs: a restored copy or a key
made by hand may have any mode. A server does not start if every user may read its secrets or its
znodes. Directories that every user may write to are warned of: containers often have their volumes
like that.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from operator import attrgetter
from pathlib import Path

from zkd.base.errors import OperatorError
from zkd.base.system import rights
from zkd.config.model import Config
from zkd.storage.files import LOG_NAME, OLD_LOG_NAME, SNAPSHOTS_NAME, TREES

STATE = tuple(f"{name}*" for name in (LOG_NAME, OLD_LOG_NAME, TREES, f"{SNAPSHOTS_NAME}/"))
"""The files of dataDir and dataLogDir that hold znodes."""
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
    """The files with secrets that a configuration names."""
    for attribute in KEY_FILES:
        path = attrgetter(attribute)(config)
        if path is not None:
            yield path


def open_state(folder: Path) -> Path | None:
    """Return a file with znodes in a directory that every user may read, if there is one."""
    paths = (path for pattern in STATE for path in folder.glob(pattern))
    return next(filter(rights.open_to_others, paths), None)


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
    """Secrets and znodes that every user may read: with these a server does not start."""
    yield from open_secrets(key_files(config))
    for folder in dict.fromkeys((config.data_dir, config.data_log_dir)):
        found = open_state(folder)
        if found is not None:
            yield Exposure(
                "any user on this machine can read the znodes, regardless of their ACLs",
                found,
                f"chmod -R o= {shlex.quote(str(folder))}",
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


def refuse_open_files(config: Config) -> None:
    """Raises OperatorError for a key or state that everybody on this machine may read."""
    for found in readable(config):
        mend = "; ".join(filter(None, (found.command, found.advice)))
        raise OperatorError(found.what, str(found.path), mend, code="files_exposed")
