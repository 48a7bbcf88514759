"""Handles the existing data that `zkd ensemble install` finds in a member's dataDir."""

from __future__ import annotations

import os
from contextlib import closing
from pathlib import Path

import apsw

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.jute.protocol import Op
from zkd.base.jute.txn import TxnHeader
from zkd.base.system.ownership import give_to_owner
from zkd.ops.ensemble.secured import texts
from zkd.ops.ensemble.secured.directory import read_text
from zkd.ops.ensemble.secured.member_files import MemberFiles, stored_id
from zkd.ops.local.first_directories import data_in
from zkd.storage.files import MEMBERS_NAME, find_log
from zkd.storage.treefile import schema
from zkd.storage.treefile.reader import open_tree
from zkd.storage.txnlog.log import LogReader


def has_data(member: MemberFiles) -> bool:
    """Whether a server has stored anything in the member's directories."""
    return any(data_in(member.data_dir)) or any(data_in(member.log_dir))


def refuse_used(member: MemberFiles) -> None:
    """Raise OperatorError if the installation would displace a server that has been used.

    That server's data is in the member's directories, or where the present zoo.cfg has them.
    """
    if what := _use_of(member.data_dir, member.log_dir):
        mend = "nothing was changed; --empty moves the data aside and starts the member empty"
        raise OperatorError(what, str(member.data_dir), mend, code="data_exists")
    present = texts.values(read_text(member.config)) if on_disk.exists(member.config) else {}
    if "dataDir" in present:
        data_dir = Path(present["dataDir"])
        if _use_of(data_dir, Path(present.get("dataLogDir", data_dir))):
            raise OperatorError(
                f"this is the configuration of a server with data in {data_dir}",
                str(member.config),
                "nothing was changed; --empty replaces that server and leaves its data in place",
                code="data_exists",
            )


def refuse_unrelated(member: MemberFiles) -> None:
    """Raise OperatorError if the server's user would get files that belong to no server."""
    own = (member.data_dir, member.log_dir)
    if has_data(member) or stored_id(member) is not None:
        return
    for directory in own:
        if on_disk.is_dir(directory) and directory.stat().st_uid == os.geteuid():
            for path in directory.iterdir():
                if path.name != "lost+found" and path not in own:
                    what = f"the server's user would become the owner of {path.name}"
                    mend = "move it away, or give the server a dedicated directory"
                    raise OperatorError(what, str(directory), mend)


def _use_of(data_dir: Path, log_dir: Path) -> str:
    """Return why the data in these directories may still be needed. The result is empty if there is
    no data, or only that of a standalone server without znodes."""
    if not (any(data_in(data_dir)) or any(data_in(log_dir))):
        return ""
    if on_disk.exists(data_dir / MEMBERS_NAME):
        return "this directory contains data from another member or another ensemble"
    is_unused = _is_unused(data_dir, log_dir)
    return "" if is_unused else "this directory contains data that may be in use"


def _is_unused(data_dir: Path, log_dir: Path) -> bool:
    """Whether the tree is a new one, and the log has only sessions after it. The server may run."""
    fresh = {(path, data) for path, data, _, _ in schema.FRESH_NODES}
    try:
        with closing(open_tree(data_dir, log_dir, cache_bytes=0)) as tree:
            rows = tree.scan(limit=len(fresh) + 1)
            zxid = tree.zxid
        znodes = {(schema.join(parent, name), data or b"") for parent, name, data, _, _ in rows}
        with closing(LogReader(find_log(log_dir))) as log:
            kinds = (TxnHeader.decode(body).type for _, body in log.read(zxid))
            return znodes <= fresh and all(
                kind in (Op.CREATE_SESSION, Op.CLOSE_SESSION) for kind in kinds
            )
    except apsw.Error, OperatorError, OSError:
        return False
    finally:
        for directory in (data_dir, log_dir):  # SQLite may have created files
            give_to_owner(directory)
