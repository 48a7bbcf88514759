"""The full verification of `zkd check`, which also works while the server is running.

The files are compared with each other as at startup (agreement.py). The log's rows are verified
against their checksums; the tree, for SQLite's structure, stats, indexes, totals, checksums and
digest. Memory does not grow with the tree.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

import apsw

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.storage import database
from zkd.storage.errors import LogCorrupt, RowDamaged, inaccessible
from zkd.storage.files import TREES, find_log, find_mark, tree_path
from zkd.storage.repair.agreement import (
    GO_ON,
    MEND_LOG,
    MEND_OLD_TREE,
    MEND_TREE,
    missing,
    tree_fault,
)
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.schema import OMITTED
from zkd.storage.treefile.verification import in_znodes, verify_pages
from zkd.storage.txnlog.log import LogMeta, LogReader, count_between, follows
from zkd.storage.txnlog.mark import MarkClaims, read_mark
from zkd.tree import ephemeral, stat
from zkd.tree.digest import MASK, node_digest

SLICE = 1000
PER_KIND = 5
"""The maximum number of findings of one kind that are listed. The rest are only counted."""


@dataclass(frozen=True)
class FileFinding:
    """One defect: the file, a description, the remedy, and the code for its kind."""

    where: str
    what: str
    mend: str = ""
    code: str = ""


EMPTY_LOG: Final = "the log is empty, but 0x{:x} was durable"
REPLAYED: Final = (
    "start the server: if the tree has no other damage, replaying the log brings it up to date"
)
IN_TREE: Final = (
    "the tree already contains this transaction, so the server can start without it; "
    "`zkd check --accept-log-end` removes the damaged part of the log, and keeps all znodes and "
    "all transactions that the tree lacks"
)
SAVE_FIRST: Final = (
    "stop the server gracefully, which saves its changes in the tree file, and check again"
)
SYNC_FIRST: Final = (
    "while the other members serve, run `zkd init --empty CONFIG`, so that this member syncs from "
    "them and nothing is lost"
)
_LOSSY: Final = ("log_corrupt", "log_behind", "log_empty")
"""The codes of the findings whose remedy gives up transactions."""
_NEED_CHECK: Final = ("log_corrupt", "row_damaged", "wrong_tables")
"""The codes of the errors whose own remedy is to run this check."""
STEPS_BETWEEN_REPORTS: Final = 1_000_000
"""The number of SQLite VM instructions between progress reports during an integrity check."""
_OWNED: Final = "typeof(owner) = 'integer' AND typeof(path) = 'text'"
_TYPES: Final = {
    "node": "typeof(parent) = 'text' AND typeof(name) = 'text'",
    "session": "typeof(id) = 'integer' AND typeof(timeout) = 'integer'",
    "ephemeral": _OWNED,
    "special": _OWNED,
    OMITTED: "typeof(path) = 'text' AND typeof(size) = 'integer' AND size BETWEEN 0 AND 0x7FFFFFFF",
}
"""For each table of a tree file, the SQL condition on column types that every row must meet."""
_NODE_VALUES: Final = (
    f"typeof(stat) = 'blob' AND length(stat) = {stat.STAT_BYTES}"
    " AND typeof(data) IN ('blob', 'null') AND typeof(acl) IN ('blob', 'null')"
)

Progress = Callable[[str, int, int], None]
"""A progress callback, which takes the name of the stage, the items done, and the total."""


def _quiet(what: str, done: int, total: int) -> None:
    return None


def check(data_dir: Path, log_dir: Path, progress: Progress = _quiet) -> list[FileFinding]:
    """Return all defects in the files of one server. Raises OperatorError if a full disk or the
    permissions prevent the check."""
    log_path = find_log(log_dir)
    claims, _ = read_mark(find_mark(log_dir))
    try:
        log = LogReader(log_path)
    except (apsw.Error, OperatorError, UnicodeDecodeError) as e:
        return [_unreadable(log_path, e, "log_corrupt", MEND_LOG)]
    findings: list[FileFinding] = []
    meta: LogMeta | None = None
    try:
        meta = log.meta()
        if meta.generation == 0 and (durable := last_durable(data_dir, claims)):
            return [
                FileFinding(str(log_path), EMPTY_LOG.format(durable), MEND_LOG, code="log_behind")
            ]
        path = tree_path(data_dir, meta.generation)
        tree_zxid = _tree_zxid(path, meta)
        if tree_zxid is not None:
            findings += _check_agreement(log, meta, path, tree_zxid, claims)
        findings += _check_live_log(log, meta, tree_zxid, progress)
    except OperatorError as e:
        findings.append(_log_finding(log_path, e))
    except (apsw.Error, UnicodeDecodeError) as e:
        findings.append(_unreadable(log_path, e, "log_corrupt", MEND_LOG))
    finally:
        log.close()
    if meta is not None:
        for finding in check_tree_file(path, meta.id, progress):
            findings.append(replace(finding, mend=finding.mend or MEND_TREE))
    return findings


def last_durable(data_dir: Path, claims: MarkClaims | None, vfs: str = "") -> int:
    """Return the highest zxid in `claims` (the record of what was durable) or in any tree file; 0
    if the first start never finished. Raises apsw.Error for a damaged tree file."""
    durable = claims.zxid if claims is not None else 0
    for path in data_dir.glob(TREES):
        if _has_tables(path, vfs):
            with closing(TreeReader(path, vfs=vfs)) as reader:
                durable = max(durable, reader.zxid)
    return durable


def _has_tables(path: Path, vfs: str) -> bool:
    """Whether a tree file's tables were ever committed."""
    # A new file changes to WAL mode with a rollback journal, which a reader cannot roll back.
    if on_disk.exists(Path(f"{path}-journal")) and path.stat().st_size <= database.PAGE_BYTES:
        return False
    with closing(database.open_reader(path, 0, vfs)) as db:
        return db.table_exists(None, "meta")


def _log_finding(path: Path, error: OperatorError) -> FileFinding:
    """Return the finding for an error of the log. The error's own remedy may lose less than the
    general repair, so it comes first."""
    if error.code in _NEED_CHECK or not error.mend:
        return FileFinding(str(path), error.what, MEND_LOG, "log_corrupt")
    otherwise = f"; otherwise {MEND_LOG}" if error.code == "log_empty" else ""
    return FileFinding(str(path), error.what, error.mend + otherwise, error.code)


def with_harmless_repair(finding: FileFinding, *, is_running: bool, is_member: bool) -> FileFinding:
    """If a finding's remedy gives up transactions, put the steps that lose nothing before it."""
    if finding.code not in _LOSSY:
        return finding
    steps = [SAVE_FIRST] * is_running + [SYNC_FIRST] * is_member
    return replace(finding, mend="; failing that, ".join([*steps, finding.mend]))


def _unreadable(path: Path, error: Exception, code: str, mend: str = "") -> FileFinding:
    """Return the finding for an unreadable file, with the defaults `code` and `mend`. Raises
    OperatorError if the disk or permissions are the cause: a repair would discard intact data."""
    if isinstance(error, OperatorError):
        return FileFinding(str(path), error.what, error.mend or mend, error.code or code)
    if on_disk.exists(path) and (refusal := inaccessible(path, error)):
        raise refusal from error
    return FileFinding(str(path), f"cannot be read: {error}", mend, code)


def _tree_zxid(path: Path, meta: LogMeta) -> int | None:
    """Return the tree's zxid, or None if it cannot be opened (`check_tree_file` reports why)."""
    if not on_disk.exists(path):
        return None
    try:
        with closing(TreeReader(path, tree_id=meta.id)) as reader:
            return reader.zxid
    except apsw.Error, OperatorError, UnicodeDecodeError:
        return None


def _check_agreement(
    log: LogReader, meta: LogMeta, path: Path, tree_zxid: int, claims: MarkClaims | None
) -> list[FileFinding]:
    """Return any mismatch between the log, the tree file and `claims` (the record of what was
    durable) that prevents a start. Read `claims`, `meta` and `tree_zxid` in this order, or a
    running server's writes can look like a mismatch."""
    fault = tree_fault(meta, tree_zxid, meta.generation, claims)
    if fault:
        mend = MEND_OLD_TREE if tree_zxid < meta.purged_to else REPLAYED
        return [FileFinding(str(path), fault, mend, "tree_behind")]
    reason, _ = missing(meta, log.last(), tree_zxid, claims)
    return [FileFinding(str(log.path), reason, GO_ON, code="log_behind")] if reason else []


def _check_live_log(
    log: LogReader, meta: LogMeta, tree_zxid: int | None, progress: Progress
) -> list[FileFinding]:
    """Check the log's structure and rows, starting over if the server purges unchecked rows.
    Damage is reported as harmless only if all rows that the tree lacks are intact."""
    try:
        faults = _structure(log.db)
    except apsw.CorruptError as e:
        faults = [f"cannot be read: {e}"]
    if faults and tree_zxid is not None and not _damage_after(log, tree_zxid):
        return [
            FileFinding(str(log.path), text, IN_TREE, code="old_log_corrupt") for text in faults
        ]
    findings = [FileFinding(str(log.path), text, MEND_LOG, code="log_corrupt") for text in faults]
    meta = log.meta()  # that took a while
    while True:
        try:
            return findings + check_log(log, meta, progress)
        except LogCorrupt as e:
            meta = log.meta()
            if meta.purged_to <= e.good:
                mend, code = GO_ON, "log_corrupt"
                if tree_zxid is not None and e.zxid <= tree_zxid:
                    if loss := _damage_after(log, tree_zxid):
                        return [
                            *findings,
                            FileFinding(str(log.path), loss, mend, code="log_corrupt"),
                        ]
                    mend, code = IN_TREE, "old_log_corrupt"
                return [*findings, FileFinding(str(log.path), e.what, mend, code)]


def _damage_after(log: LogReader, zxid: int) -> str:
    """Describe the first damaged log row above `zxid`. Returns "" if those rows are intact."""
    try:
        for _ in log.read(zxid, log.last()):
            pass
    except LogCorrupt as e:
        if log.meta().purged_to <= e.good:
            return e.what
    return ""


def check_log(log: LogReader, meta: LogMeta, progress: Progress) -> list[FileFinding]:
    """Return the gaps in the log. Raises LogCorrupt at the first damaged row."""
    where = str(log.path)
    gaps = []
    before, end = meta.purged_to, log.last()
    done = 0
    for done, (zxid, _) in enumerate(log.read(before, end), 1):
        if not follows(zxid, before):
            gaps.append(
                FileFinding(
                    where, f"0x{zxid:x} does not follow 0x{before:x}", MEND_LOG, code="log_corrupt"
                )
            )
        before = zxid
        if done % SLICE == 1:
            progress("log", done, done + count_between(zxid, end))
    progress("log", done, done)
    return gaps


def _structure(db: apsw.Connection) -> list[str]:
    rows: list[Any] = db.execute("PRAGMA integrity_check(10)").fetchall()
    return [str(text) for (text,) in rows if text != "ok"]


def check_tree_readable(data_dir: Path, log_dir: Path) -> list[FileFinding]:
    """Run SQLite's integrity check on the server's tree file; skipped if the log is unreadable."""
    try:
        with closing(LogReader(find_log(log_dir))) as log:
            meta = log.meta()
    except apsw.Error, OperatorError, UnicodeDecodeError:
        return []
    path = tree_path(data_dir, meta.generation)
    findings = check_tree_file(path, meta.id, contents=False)
    return [replace(finding, mend=finding.mend or MEND_TREE) for finding in findings]


def check_tree_file(
    path: Path, tree_id: bytes | None, progress: Progress = _quiet, *, contents: bool = True
) -> list[FileFinding]:
    """Return the defects of one tree-N.db or snapshot. If `contents` is false, only SQLite's
    structure is checked. The result depends on no setting, because a command may know none."""
    where = str(path)
    if not on_disk.exists(path):
        return [FileFinding(where, "is missing", code="tree_missing")]
    try:
        reader = TreeReader(path, tree_id=tree_id)
    except OperatorError as e:
        return [FileFinding(where, e.what, "" if e.code in _NEED_CHECK else e.mend, e.code)]
    except (apsw.Error, UnicodeDecodeError) as e:
        return [_unreadable(path, e, "tree_damaged")]

    def still_working() -> bool:
        progress("tree", 0, reader.node_count)
        return False

    try:
        if contents and _has_intact_pages(reader, progress):
            return []
        reader.db.set_progress_handler(still_working, STEPS_BETWEEN_REPORTS)
        texts = _structure(reader.db)
        reader.db.set_progress_handler(None)
        if contents and not texts:
            texts = wrong_types(reader.db, values=False) or _TreeCheck(reader, progress).run()
    except (apsw.Error, UnicodeDecodeError) as e:
        texts = [_unreadable(path, e, "tree_damaged").what]
    finally:
        reader.close()
    return [FileFinding(where, text, code="tree_damaged") for text in texts]


def _has_intact_pages(reader: TreeReader, progress: Progress) -> bool:
    """Whether a tree file passes the quick verification, which is for files without a WAL."""
    if on_disk.exists(database.wal_path(reader.path.resolve())):
        return False
    count = reader.node_count - 1
    with suppress(OSError):  # SQLite reports it too
        if verify_pages(reader.path, in_znodes(partial(progress, "tree"), count)):
            progress("tree", count, count)
            return True
    return False


def wrong_types(db: apsw.Connection, *, values: bool = True) -> list[str]:
    """Return a message for each table of a tree file that has a value of the wrong type. A znode's
    data, stat and ACL are checked only if `values` is true. Raises apsw errors."""
    rules = _TYPES | {"node": f"{_TYPES['node']} AND {_NODE_VALUES}"} if values else _TYPES
    return [
        f"types: the table {table} has an invalid row"
        for table, rule in rules.items()
        if db.table_exists(None, table)
        and db.execute(f"SELECT 1 FROM {table} WHERE NOT ({rule}) LIMIT 1").fetchall()
    ]


def _all_rows(reader: TreeReader) -> Iterator[tuple[str, Any, Any, Any, bool]]:
    """Yield path, data, stat and ACL of every znode, and whether they match their checksums."""
    root = reader.unchecked("/")
    if root is not None:
        yield ("/", *root)
    place = ("", "")
    while rows := reader.scan_unchecked(place, SLICE):
        for parent, name, data, raw, acl, is_intact in rows:
            yield f"{parent}/{name}", data, raw, acl, is_intact
        place = rows[-1][:2]


def tree_digest(reader: TreeReader) -> int:
    """Compute the tree's digest by reading all znodes."""
    return sum(node_digest(path, data, raw) for path, data, raw, _ in reader.nodes()) & MASK


def _is_node(data: object, raw: object, acl: object) -> bool:
    """Whether a znode's data, raw stat and ACL have valid types, and the stat a valid length."""
    return (
        isinstance(data, bytes | None)
        and isinstance(raw, bytes)
        and len(raw) == stat.STAT_BYTES
        and isinstance(acl, bytes | None)
    )


class _TreeCheck:
    """Checks the znodes of a tree file against its stats, indexes, totals and checksums."""

    def __init__(self, reader: TreeReader, progress: Progress) -> None:
        self.reader = reader
        self.progress = progress
        self.texts: list[str] = []
        self.kinds: dict[str, int] = {}

    def report(self, kind: str, text: str) -> None:
        count = self.kinds[kind] = self.kinds.get(kind, 0) + 1
        if count <= PER_KIND:
            self.texts.append(f"{kind}: {text}")

    def run(self) -> list[str]:
        self._nodes()
        self._children()
        self._owners()
        try:
            self.reader.sessions()
        except RowDamaged as e:
            self.report("checksum", e.what)
        for kind, count in self.kinds.items():
            if count > PER_KIND:
                self.texts.append(f"{kind}: {count - PER_KIND} more")
        return self.texts

    def _nodes(self) -> None:
        reader = self.reader
        count = size = digest = 0
        for path, data, raw, acl, intact in _all_rows(reader):
            count += 1
            if not _is_node(data, raw, acl):
                self.report("types", f"{path} has invalid data, stat or ACL")
                continue
            if not intact:
                self.report("checksum", f"{path} does not match its checksum")
            size += len(path) + len(data or b"")
            digest += node_digest(path, data, raw)
            if stat.data_length(raw) != len(data or b""):
                self.report("data length", f"the stat of {path} says {stat.data_length(raw)}")
            self._owner(path, stat.owner(raw))
            if count % SLICE == 0:
                self.progress("tree", count, reader.node_count)
        self.progress("tree", count, count)
        if count + 1 != reader.node_count:
            self.report("count", f"{count} znodes found, {reader.node_count - 1} recorded")
        if size != reader.data_bytes:
            self.report("bytes", f"{size} found, {reader.data_bytes} recorded")
        if reader.digest and digest & MASK != reader.digest:
            self.report("digest", f"stored {reader.digest:x}, computed {digest & MASK:x}")

    def _owner(self, path: str, owner: int) -> None:
        """Check that the index of ephemeral, container or TTL znodes lists this znode."""
        if owner == 0:
            return
        tables = ["ephemeral"] if owner > 0 else ["special"]
        if owner < 0 and owner != ephemeral.CONTAINER_OWNER:  # the settings select the table
            tables.append("ephemeral")
        finds = (f"SELECT 1 FROM {table} WHERE owner = ? AND path = ?" for table in tables)
        if all(self.reader.db.execute(find, (owner, path)).fetchone() is None for find in finds):
            self.report("owner index", f"lacks {path}, owned by 0x{owner & MASK:x}")

    def _children(self) -> None:
        """Check that every parent exists and has the right numChildren."""
        reader = self.reader
        rows: Any = reader.db.execute(
            "SELECT parent, count(*) FROM node WHERE name <> '' GROUP BY parent"
        )
        for parent, count in rows:
            node = reader.unchecked(parent)
            if node is None:
                self.report("parent", f"{parent} is missing")
            elif _is_node(*node[:3]) and stat.num_children(node[1]) != count:
                said = stat.num_children(node[1])
                self.report("children", f"{parent or '/'} has {count}, but its stat says {said}")
        total: Any = reader.db.execute(
            "SELECT count(*) FROM node WHERE substr(stat, 57, 4) <> x'00000000'"
        ).fetchone()
        parents: Any = reader.db.execute(
            "SELECT count(DISTINCT parent) FROM node WHERE name <> ''"
        ).fetchone()
        if total[0] != parents[0]:
            self.report(
                "children",
                f"{total[0]} znodes have children according to their stat, but {parents[0]} "
                "actually do",
            )

    def _owners(self) -> None:
        """Check that each indexed ephemeral, container or TTL znode exists with that owner."""
        rows: Any = self.reader.db.execute(
            "SELECT owner, path FROM ephemeral UNION ALL SELECT owner, path FROM special"
        )
        for owner, path in rows:
            node = self.reader.unchecked(path)
            if node is None or not _is_node(*node[:3]) or stat.owner(node[1]) != owner:
                self.report("owner index", f"lists a missing znode: {path} of 0x{owner & MASK:x}")
