"""Checks that the log, the tree file and the mark file (a record of what was durable) agree.

    last purged zxid <= tree file's zxid <= end of the log
    end of the log >= the mark file's zxid           else durable transactions are missing
    tree file's zxid >= the mark file's tree_synced  else the tree file is damaged or an old copy

While the server runs, the caller must read the mark file, the log's `meta`, the tree file's zxid
and the log's end in this order, so that concurrent writes cannot make them look inconsistent.

A standalone server checks the whole tree of a copy that was made while its server ran. It replays
the log on an older tree. If the tree is newer than the log and the mark file, all in one directory,
it starts as after a restore, except with forceSync=no. It refuses a log that is otherwise too
short, a tree from before the log's start, and a tree that does not match its -wal file.
"""

from __future__ import annotations

from zkd.storage.files import MARK_NAME
from zkd.storage.txnlog.log import LogMeta
from zkd.storage.txnlog.mark import MarkClaims

GO_ON = "`zkd check --accept-log-end` continues from the end of the log"
MEND_TREE = (
    "`zkd restore SNAPSHOT --keep-log` rebuilds the tree and replays the log (docs/repair.md)"
)
MEND_OLD_TREE = (
    f"{MEND_TREE}. In a copy of a running server's files, `zkd restore DATADIR/tree-N.db "
    "--replace` continues from the tree without the log"
)
MEND_WAL = (
    "run `cp DATADIR/tree-N.db ALONE.db`, then `zkd restore ALONE.db --keep-log`; if that is "
    "refused, restore a snapshot (docs/repair.md)"
)
MEND_MEMBER = (
    "If the other members are serving, `zkd init --empty CONFIG` lets this member sync from them"
)
MEND_INCOMPLETE = (
    "no action is needed if the other members are serving: this member gets a snapshot from the "
    'leader and does not vote until then. Otherwise see "A member has lost its log" in '
    "docs/repair.md"
)
MEND_LOG = (
    "run `zkd restore SNAPSHOT --replace`, where SNAPSHOT may be this server's own tree-N.db "
    "(docs/repair.md)"
)


def tree_fault(meta: LogMeta, tree_zxid: int, generation: int, claims: MarkClaims | None) -> str:
    """Return why replaying the log cannot update the tree file at `tree_zxid`, or "" if it can: the
    rows are purged, or the file is older than `claims`, the record of what was durable."""
    if tree_zxid < meta.purged_to:
        return f"the tree is at 0x{tree_zxid:x}, but the log starts after 0x{meta.purged_to:x}"
    if (
        claims is not None
        and claims.log_id == meta.id
        and claims.generation == generation
        and tree_zxid < claims.tree_synced
    ):
        return f"the tree is at 0x{tree_zxid:x}, but 0x{claims.tree_synced:x} was on disk"
    return ""


def was_copied_before_tree(
    meta: LogMeta, end: int, tree_zxid: int, claims: MarkClaims | None
) -> bool:
    """Whether a backup of a running server seems to have copied the log before the tree: the tree
    is beyond `end`, the log's last zxid, yet the log has all that `claims` calls durable."""
    agree = claims is not None and claims.cut == meta.cut and not missing(meta, end, 0, claims)[0]
    return agree and tree_zxid > end


def missing(meta: LogMeta, end: int, tree_zxid: int, claims: MarkClaims | None) -> tuple[str, int]:
    """Return what durable data the log lacks, and the zxid that it should reach, or ("", 0). `end`,
    its last zxid, is compared with the tree file and `claims`, the record of what was durable."""
    if tree_zxid > end:
        return f"the log ends at 0x{end:x}, before its own tree (0x{tree_zxid:x})", tree_zxid
    if meta.incomplete_at == meta.cut:
        return "the log may lack transactions that this server has acknowledged", end
    if claims is None:
        return "", 0
    if claims.log_id != meta.id:
        return f"{MARK_NAME} belongs to another log", claims.zxid
    if claims.cut > meta.cut:
        return "the last truncation is missing from the log", claims.zxid
    if claims.cut == meta.cut and claims.zxid > end:
        return f"the log ends at 0x{end:x}, but 0x{claims.zxid:x} was durable", claims.zxid
    lost = (
        claims.incarnation > meta.incarnation
        or claims.accepted_epoch > meta.accepted_epoch
        or claims.current_epoch > meta.current_epoch
    )
    if lost:
        return "an epoch or incarnation that was durable is missing from the log", claims.zxid
    return "", 0
