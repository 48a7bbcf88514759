"""Accepts a truncated transaction log, for a server that refuses to start because of it.

The missing transactions are given up, and the server starts with the files that are left.
"""

from __future__ import annotations

from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path

import apsw

from zkd.base.errors import OperatorError
from zkd.base.system.ownership import give_to_owner
from zkd.config import Config
from zkd.config.derived import storage_settings
from zkd.ops.local.server_files import require_folders
from zkd.ops.snapshots.origin import seal_history
from zkd.storage import identity
from zkd.storage.database import leaving_no_trace
from zkd.storage.engine import Engine
from zkd.storage.files import END_SESSIONS_NAME, LOG_NAME, find_log
from zkd.storage.repair.aside import Folders, put_aside
from zkd.storage.repair.check import check_tree_readable
from zkd.storage.repair.recovery import GivenUp
from zkd.storage.snapshots.renewal import highest_zxid, order_end_of_sessions
from zkd.storage.snapshots.restore import later_snapshots, writing
from zkd.storage.treefile.reader import open_tree
from zkd.storage.treefile.stored_settings import is_member
from zkd.storage.txnlog.replay import replayer


def require_log(server: Config) -> None:
    """Raises OperatorError unless the server's directories and its log exist."""
    require_folders(server)
    if not find_log(server.data_log_dir).exists():
        raise OperatorError(
            f"{LOG_NAME} does not exist",
            str(server.data_log_dir),
            "if this is the server's dataLogDir, see docs/repair.md; otherwise specify the correct "
            "directory",
        )


def accept_log_end(server: Config) -> GivenUp:
    """Let the log of a stopped server end where it does. After an OperatorError nothing is given
    up. A tree that cannot be read is reported first, because it must be repaired first."""
    for found in check_tree_readable(server.data_dir, server.data_log_dir):
        raise OperatorError(found.what, found.where, found.mend)
    folders = Folders(server.data_dir, server.data_log_dir)
    standalone = not server.distributed and not _was_member(server)
    reached = highest_zxid(folders)
    seal_history(server, may_be_short=True)  # a loss begins a new timeline
    moved: list[Path] = []

    def renews(end: int, promised: int) -> bool:
        return standalone and promised > end  # a member gets the rest from its leader

    def prepare(end: int, promised: int) -> None:
        """All that must be durable before a server can start with the shorter log."""
        with writing(folders.data):
            if renews(end, promised):
                order_end_of_sessions(folders.data / END_SESSIONS_NAME)
                renewed = identity.if_sound(folders.data).renewed(max(reached, promised))
                identity.write(folders.data, renewed)
            moved.extend(put_aside(folders, later_snapshots(folders.data, end)))

    settings = replace(storage_settings(server), accept_log_end=True, before_giving_up=prepare)
    try:
        engine = Engine(folders.data, folders.log, settings, effects_of=replayer(settings))
        given_up = engine.given_up or GivenUp("", engine.durable, engine.durable, ())
        engine.close()
        # A complete log can have later snapshots too.
        moved.extend(put_aside(folders, later_snapshots(folders.data, given_up.end)))
    finally:
        for folder in {folders.data, folders.log}:
            give_to_owner(folder)
    renewed = renews(given_up.end, given_up.promised)
    return replace(given_up, snapshots=tuple(moved), renewed=renewed)


def _was_member(server: Config) -> bool:
    """Whether the tree is a member's, also if the command was given only its dataDir."""
    with (
        suppress(OperatorError, apsw.Error),  # the engine reports a damaged file
        leaving_no_trace(),
        closing(open_tree(server.data_dir, server.data_log_dir, cache_bytes=0)) as tree,
    ):
        return is_member(tree.db)
    return False
