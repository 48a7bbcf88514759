"""Writes a snapshot in a plugin's format, for `zkd snapshot`, the schedule and the admin server.

It reads by itself, beside the server. The file is written under another name, read back and
checked, and gets its own name last, so that whatever has the name is whole.

Old snapshots in dataDir/snapshots are removed by `purge`, which the server calls every
autopurge.purgeInterval and after each snapshot of a schedule. A snapshot that was taken by hand
has a file `.NAME.by-hand` beside it: it is removed only by its name or its age
(zkd/storage/snapshots/retention.py).

If the tree has not changed, the previous snapshot is verified and gets a new timestamp instead. A
member that is not serving gives its whole log, whose last writes may be uncommitted; a scheduled
snapshot then ends at the last commit that the member has recorded.
"""

from __future__ import annotations

import contextlib
import errno
import glob
import os
import re
import threading
import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

import apsw

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.system import ownership, rights
from zkd.base.system.files import open_descriptor, sync_file, sync_folder
from zkd.base.system.flag import Flag
from zkd.base.system.ownership import give_to_owner, make_folder
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.ops.archive.space import volume_of
from zkd.ops.snapshots.by_pages import write_by_pages
from zkd.ops.snapshots.formats import formats_of
from zkd.plugins import loader
from zkd.plugins.api import SnapshotFormat
from zkd.plugins.formats import ZkdFormat
from zkd.plugins.trees import (
    CurrentTree,
    Progress,
    log_end,
    open_current,
    quiet,
    reading_tree,
    require_data,
)
from zkd.storage import database, identity
from zkd.storage.files import SNAPSHOTS_NAME
from zkd.storage.snapshots.retention import (
    KeptSnapshot,
    RetentionRule,
    by_hand_mark,
    earlier_ages,
    superfluous,
)
from zkd.storage.space.rule import STEP_MIN, divide
from zkd.storage.space.shrinking import FreePages
from zkd.storage.space.survey import file_bytes
from zkd.storage.treefile.copying import can_copy_pages
from zkd.storage.txnlog.log import MAX_ZXID
from zkd.storage.txnlog.waiting import require_log
from zkd.storage.unfinished import LOCK_SUFFIX, claimed, remove_abandoned

FOLDER: Final = SNAPSHOTS_NAME
"""The name of the snapshots' directory in dataDir."""
DEFAULT_FORMAT: Final = "zkd"
SYNC_EVERY_S: Final = 0.05
TEMPORARY: Final = ".tmp"
_UNFINISHED: Final = re.compile(r"snapshot\..*-\d+" + re.escape(TEMPORARY))


@dataclass(frozen=True, slots=True)
class Taken:
    """The result of `take`. `fresh` is false if an intact snapshot of this zxid already existed.
    `removed` are the purged older snapshots. Sizes are in bytes, times in seconds."""

    path: Path
    format: str
    zxid: int
    nodes: int
    size: int
    seconds: float
    fresh: bool = True
    removed: tuple[Path, ...] = ()

    def as_object(self) -> dict[str, Any]:
        return {
            "path": str(self.path),
            "format": self.format,
            "zxid": f"0x{self.zxid:x}",
            "nodes": self.nodes,
            "bytes": self.size,
            "seconds": round(self.seconds, 3),
            "fresh": self.fresh,
            "removed": [str(path) for path in self.removed],
        }


@rights.private()
def take(
    config: Config,
    name: str,
    output: Path | None,
    *,
    committed: int | None = None,
    by_hand: bool = False,
    scheduled: bool = False,
    progress: Progress = quiet,
) -> Taken:
    """Write a snapshot to `output`, by default into dataDir/snapshots. Raises OperatorError.

    `committed` is the last committed zxid. Without it the whole log is read. `by_hand` keeps the
    snapshot longer. A `scheduled` one purges old ones, and has only known commits: nobody reads its
    warnings, and a repair takes it as proof that its last transaction is committed."""
    began = time.monotonic()
    form = _format(config, name)
    if output is not None:
        _check_output(output)
    require_data(config)
    with reading_tree(config.data_dir):
        if committed is not None:
            require_log(config.data_log_dir, committed)
            upto = committed
        else:
            upto = MAX_ZXID if scheduled else log_end(config.data_log_dir)
        tree = open_current(
            config.data_dir,
            config.data_log_dir,
            tree_settings(config),
            upto=upto,
            progress=progress,
        )
        with contextlib.closing(tree):
            tree.ensemble = identity.read_or_empty(config.data_dir).text()
            path, fresh = _write(config, form, tree, output, progress)
    removed: tuple[Path, ...] = ()
    if output is None:
        if by_hand:
            by_hand_mark(path).touch()
        if scheduled:
            removed = purge(config, [form], path)
        give_to_owner(config.data_dir)
    seconds = time.monotonic() - began
    size = path.stat().st_size
    return Taken(path, name, tree.zxid, tree.node_count, size, seconds, fresh, removed)


def _check_output(output: Path) -> None:
    if on_disk.exists(output):
        raise OperatorError(
            "this file already exists",
            str(output),
            "specify another name, or move it away",
            code="file_exists",
        )
    if not on_disk.is_dir(output.parent):
        raise OperatorError(
            "this directory does not exist",
            str(output.parent),
            "create it, or mount it",
            code="not_found",
        )


def _format(config: Config, name: str) -> SnapshotFormat:
    """The format of this name, from the plugins that are installed."""
    plugins = formats_of(config)
    formats = {plugin.item.name: plugin.item for plugin in reversed(plugins.snapshots)}
    if name in formats:
        return formats[name]
    refusals = "; ".join(loader.unused(plugins))
    raise OperatorError(
        f"no plugin provides the snapshot format {name!r}" + (f" ({refusals})" if refusals else ""),
        "--format, or snapshot.format",
        "available formats: " + (", ".join(sorted(formats)) or "none"),
        code="plugin_missing",
    )


def _write(
    config: Config, form: SnapshotFormat, tree: CurrentTree, output: Path | None, progress: Progress
) -> tuple[Path, bool]:
    """Write, verify and publish a snapshot. Returns its path, and whether it is new."""
    path = output or config.data_dir / FOLDER / f"snapshot.{tree.zxid:x}{form.suffix}"
    temporary = path.with_name(f"{path.name}-{os.getpid()}{TEMPORARY}")
    claim = contextlib.ExitStack()
    try:
        if output is None:
            make_folder(path.parent)
            remove_interrupted(path.parent)
            if on_disk.exists(path):
                _verify(form, path, tree.zxid)
                os.utime(path)  # it is the state of this moment, too
                return path, False
            _require_room(config, form, tree)
        claim.enter_context(claimed(temporary))
        with _smoothly(temporary):
            is_native = type(form) is ZkdFormat  # a plugin's subclass may write something else
            if not (is_native and write_by_pages(tree, temporary, tree_settings(config), progress)):
                form.write(tree, temporary)
                _verify(form, temporary, tree.zxid)
        _publish(temporary, path)
    except OperatorError, apsw.CorruptError:
        raise
    except FileExistsError as error:
        raise OperatorError(
            "this file already exists", str(path), "specify another name", code="file_exists"
        ) from error
    except (OSError, *database.DISK_ERRORS) as error:
        raise OperatorError(
            f"the snapshot cannot be written: {getattr(error, 'strerror', None) or error}",
            str(path),
            ownership.mend(path.parent)
            or "check that the directory exists, that this user can write to it, and that the disk "
            "is not full",
            code=database.error_code(error),
        ) from error
    except Exception as error:
        raise OperatorError(
            f"format {form.name} failed: {type(error).__name__}: {error}",
            str(path),
            "see the documentation of its plugin (`zkd plugins` shows which plugin)",
            code="plugin_failed",
        ) from error
    finally:
        with claim, contextlib.suppress(OSError):
            for left in _parts(temporary):
                left.unlink(missing_ok=True)
    return path, True


def _require_room(config: Config, form: SnapshotFormat, tree: CurrentTree) -> None:
    """Raise OperatorError if a snapshot in dataDir/snapshots would take the server's working
    reserve. Only zkd's format and Apache ZooKeeper's uncompressed one have a known size."""
    shares = divide(volume_of(config, FOLDER))
    room = shares.snapshots + STEP_MIN
    size = 0 if form.suffix else tree.reader.data_bytes
    if form.name == DEFAULT_FORMAT:
        pages = FreePages(tree.reader.db)
        size = pages.used + (pages.free if can_copy_pages(tree.reader) else 0)
    if shares.reserve and size > room:
        raise OperatorError(
            f"the snapshot cannot be written: it takes about {size} bytes, and with more than "
            f"{room} the disk is too full for the server",
            str(config.data_dir / FOLDER),
            "write it to another volume with --output, or free disk space; `zkd purge` lists the "
            "manual snapshots, which are never removed for space",
            code="disk_full",
        )


def _publish(temporary: Path, path: Path) -> None:
    """Give the file its name. Raises FileExistsError if that has been taken meanwhile."""
    try:
        os.link(temporary, path)
    except FileExistsError:
        raise
    except OSError:  # a file system without links
        if on_disk.exists(path):
            raise FileExistsError(path) from None
        temporary.rename(path)
    sync_folder(path.parent)


def _parts(path: Path) -> Iterator[Path]:
    """Yield a temporary file and the companion files of its format."""
    paths = path.parent.glob(glob.escape(path.name) + "*")
    return (part for part in paths if part.name != path.name + LOCK_SUFFIX)


def _verify(form: SnapshotFormat, path: Path, zxid: int) -> None:
    try:
        stored = form.verify(path)
    except ValueError as error:
        raise OperatorError(
            f"the snapshot is damaged: {error}",
            str(path),
            "check the tree with `zkd check`",
            code="snapshot_damaged",
        ) from error
    if stored != zxid:
        raise OperatorError(
            f"the snapshot's zxid is 0x{stored:x}, not 0x{zxid:x}",
            str(path),
            "",
            code="snapshot_damaged",
        )


# -- old ones --------------------------------------------------------------------------------------


def whole_snapshots(data_dir: Path) -> list[Path]:
    """Return all snapshots in dataDir/snapshots, except unfinished ones."""
    return [path for path in (data_dir / FOLDER).glob("snapshot.*") if TEMPORARY not in path.name]


def purge(
    config: Config, forms: Iterable[SnapshotFormat] | None = None, taken: Path | None = None
) -> tuple[Path, ...]:
    """Remove old snapshots from dataDir/snapshots as the configuration says, and return their
    paths.

    Each of `forms` is counted separately; the default is all formats of the plugins. The snapshot
    `taken` always stays, because beside the snapshots of an earlier server it may have the lowest
    zxid.
    """
    return tuple(_purge(config, forms, taken=taken)) if config.purge else ()


def purge_by_hand(config: Config, count: int | None, *, plan: bool) -> dict[Path, int]:
    """Remove old snapshots even if the server's purging is off, and return the size of each in
    bytes. With `plan` nothing is removed. Raises OperatorError."""
    require_data(config)
    return _purge(config, count=count, plan=plan)


def remove_named(config: Config, names: Iterable[str], *, plan: bool) -> dict[Path, int]:
    """Remove the snapshots with these names or paths from dataDir/snapshots, and return the size of
    each in bytes. Nothing is removed with `plan`, or if one is missing. Raises OperatorError."""
    there = whole_snapshots(config.data_dir)
    sizes = {}
    for name in names:
        named = (one for one in there if name == one.name or Path(name).resolve() == one.resolve())
        if (path := next(named, None)) is None:
            raise OperatorError(
                f"there is no snapshot {name}, so nothing was removed",
                str(config.data_dir / FOLDER),
                "specify the name of a snapshot in this directory",
                code="not_found",
            )
        sizes[path] = file_bytes(path)
    if not plan:
        for path in sizes:
            _remove(path)
    return sizes


def manual_snapshots(data_dir: Path) -> list[Path]:
    """Return the snapshots in dataDir/snapshots that were taken by hand."""
    return sorted(path for path in whole_snapshots(data_dir) if on_disk.exists(by_hand_mark(path)))


def _remove(path: Path) -> None:
    path.unlink(missing_ok=True)
    by_hand_mark(path).unlink(missing_ok=True)


def _purge(
    config: Config,
    forms: Iterable[SnapshotFormat] | None = None,
    *,
    count: int | None = None,
    taken: Path | None = None,
    plan: bool = False,
) -> dict[Path, int]:
    """Remove old snapshots, and return the size of each. With `count`, only that number of each
    format and the manual ones that have not expired stay."""
    folder = config.data_dir / FOLDER
    if not on_disk.is_dir(folder):
        return {}
    if forms is None:
        forms = {plugin.item.name: plugin.item for plugin in formats_of(config).snapshots}.values()
    there = {form.name: _whole(folder, form) for form in forms}
    volume = volume_of(config, FOLDER)  # what is free at this moment decides nothing
    room = config.snapshot_keep_share * (volume.total - volume.tree)
    rule = RetentionRule(
        newest=config.autopurge_snap_retain_count,
        hourly=config.snapshot_keep_hourly,
        daily=config.snapshot_keep_daily,
        weekly=config.snapshot_keep_weekly,
        by_hand_s=config.snapshot_keep_manual / 1000,
        room=room / max(1, sum(map(bool, there.values()))),
    )
    if count is not None:
        rule = replace(rule, newest=count, hourly=0, daily=0, weekly=0)
    sizes, now_s = {}, time.time()
    for snapshots in there.values():
        old = superfluous(snapshots, rule, now_s)
        gone = {snapshot.path: snapshot.size for snapshot in old if snapshot.path != taken}
        sizes.update(gone)
        if not plan:
            for path in gone:
                _remove(path)
            for path, age_s in earlier_ages(snapshots, gone.keys(), rule, now_s).items():
                _write_earlier_age(path, age_s)
    return sizes


def _write_earlier_age(path: Path, age_s: float) -> None:
    """Store an age in the mark of a manual snapshot. After a failure, the snapshot stays longer."""
    flags = os.O_WRONLY | os.O_TRUNC | os.O_NOFOLLOW
    with contextlib.suppress(OSError), open_descriptor(by_hand_mark(path), flags) as descriptor:
        os.write(descriptor, b"%d\n" % age_s)


def _read_earlier_age(path: Path) -> float:
    with contextlib.suppress(OSError, ValueError):
        return int(by_hand_mark(path).read_bytes())
    return 0


def _whole(folder: Path, form: SnapshotFormat) -> list[KeptSnapshot]:
    """The snapshots of a format, compressed or not. Empty files and other names are left out."""
    plain = re.escape(re.sub(r"\.(gz|snappy)$", "", form.suffix))
    pattern = re.compile(rf"snapshot\.([0-9a-f]{{1,16}}){plain}(\.gz|\.snappy)?")
    snapshots = []
    for path in folder.iterdir():
        match = pattern.fullmatch(path.name)
        with contextlib.suppress(FileNotFoundError):  # another process has removed it
            if match is not None and (at := path.stat()).st_size:
                by_hand, age_s = on_disk.exists(by_hand_mark(path)), _read_earlier_age(path)
                snapshots.append(
                    KeptSnapshot(path, int(match[1], 16), at.st_mtime, at.st_size, by_hand, age_s)
                )
    return snapshots


def remove_interrupted(folder: Path) -> None:
    """Remove the temporary files of snapshots whose process was killed."""
    remove_abandoned(folder, _UNFINISHED)


@contextlib.contextmanager
def _smoothly(path: Path) -> Iterator[None]:
    """Sync the file at intervals within the block, because one large fsync at the end would delay
    the server's syncs. Raises the OSError of a lost write, which no later fsync would report."""
    over = Flag()
    losses: list[OSError] = []

    def sync() -> None:
        while not (losses or over.wait(SYNC_EVERY_S)):
            for part in _parts(path):
                try:
                    sync_file(part)
                except OSError as error:
                    if error.errno == errno.EIO or database.is_full(error):
                        losses.append(error)

    thread = threading.Thread(target=sync, daemon=True)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()
    if losses:
        raise losses[0]
