"""Server settings that are stored in the tree's meta table, for commands given only dataDir.

    log_dir       dataLogDir, if that is another directory
    data_dir      with log_dir: the dataDir to which that log belongs, so that a copy is detected
    member        1 for a server of an ensemble: the end of its log may not be committed yet
    emulate_353   1 if emulate353TTLNodes was set when ephemeral and TTL znodes were indexed

Earlier versions ignore these rows, and their files lack them.
"""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any, Final

import apsw

from zkd.base import on_disk
from zkd.storage import database
from zkd.storage.errors import DiskFull
from zkd.storage.files import TREE_FILE, TREES, find_log, is_locked, tree_path
from zkd.storage.settings import StorageSettings
from zkd.storage.treefile.schema import put_meta, read_meta
from zkd.tree import ephemeral
from zkd.tree.settings import TreeSettings

_EMULATED: Final = "emulate_353"


def store(db: apsw.Connection, data_dir: Path, log_dir: Path, settings: StorageSettings) -> None:
    """Update the server's settings in the tree file's `meta`. `db` must be its only writer."""
    settle_owners(db, settings.tree)
    folder = log_dir.resolve()
    is_apart = folder != data_dir.resolve()
    wanted: dict[str, int | str | bytes] = {
        "log_dir": str(folder) if is_apart else "",
        "data_dir": str(data_dir.resolve()) if is_apart else "",
        "member": int(not settings.commit_on_append),
    }
    stored = read_meta(db)
    if any(stored.get(key, type(value)()) != value for key, value in wanted.items()):
        with db:
            put_meta(db, wanted)


def is_member(db: apsw.Connection) -> bool:
    """Whether the tree belongs to an ensemble member."""
    return read_meta(db).get("member") == 1


def log_dir_of(data_dir: Path) -> Path:
    """Return the dataLogDir of the tree in `data_dir`. That is `data_dir` itself if it contains a
    log, if the tree names no other directory with a log, or if the tree is a copy."""
    if on_disk.exists(find_log(data_dir)) or not on_disk.is_dir(data_dir):
        return data_dir
    generations = [
        int(match[1]) for path in data_dir.iterdir() if (match := TREE_FILE.match(path.name))
    ]
    if not generations:
        return data_dir
    try:
        with closing(database.open_reader(tree_path(data_dir, max(generations)), 1 << 16)) as db:
            meta = read_meta(db)
    except (apsw.Error, UnicodeDecodeError) as error:
        if database.is_full(error):
            raise DiskFull(str(data_dir)) from error
        return data_dir  # damaged: `zkd check` says so
    stored = meta.get("log_dir")
    folder = Path(stored) if stored and isinstance(stored, str) else data_dir
    if not on_disk.exists(find_log(folder)) or _is_copy(data_dir, meta.get("data_dir"), folder):
        return data_dir
    return folder


def has_foreign_log(db: apsw.Connection, data_dir: Path, log_dir: Path) -> bool:
    """Whether `data_dir` was copied from another server, whose log is the one in `log_dir`."""
    meta = read_meta(db)
    is_named = meta.get("log_dir") == str(log_dir.resolve())
    return is_named and _is_copy(data_dir, meta.get("data_dir"), log_dir)


def _is_copy(data_dir: Path, original: object, log_dir: Path) -> bool:
    """Whether `data_dir` is a copy of `original`, the dataDir recorded in the tree file. If none
    was recorded, it counts as a copy if a server has locked `log_dir` but not `data_dir`."""
    if original and isinstance(original, str):
        return any(Path(original).glob(TREES)) and not data_dir.samefile(original)
    try:
        return is_locked(log_dir) and not is_locked(data_dir)
    except PermissionError:
        return False


def settle_owners(db: apsw.Connection, settings: TreeSettings) -> None:
    """Move znodes between the tables `ephemeral` and `special` (containers and TTL znodes) if
    `emulate353TTLNodes` has changed or was not recorded. That setting decides whether a negative
    ephemeralOwner is a session or a TTL; in earlier versions, `extendedTypesEnabled` did too."""
    emulated = int(settings.emulate_353 and settings.extended_types_enabled)
    if read_meta(db).get(_EMULATED) == emulated:
        return

    def is_session(owner: int) -> bool:
        return ephemeral.kind(owner, settings) == ephemeral.NORMAL

    with db:
        find = "SELECT owner, path FROM special WHERE owner <> ?"
        rows: Any = db.execute(find, (ephemeral.CONTAINER_OWNER,))
        for owner, path in [row for row in rows if is_session(row[0])]:
            db.execute("DELETE FROM special WHERE path = ?", (path,))
            db.execute("INSERT OR REPLACE INTO ephemeral VALUES(?, ?)", (owner, path))
        rows = db.execute("SELECT owner, path FROM ephemeral WHERE owner < 0")
        for owner, path in [row for row in rows if not is_session(row[0])]:
            db.execute("DELETE FROM ephemeral WHERE owner = ? AND path = ?", (owner, path))
            db.execute("INSERT OR REPLACE INTO special VALUES(?, ?)", (path, owner))
        put_meta(db, {_EMULATED: emulated})
