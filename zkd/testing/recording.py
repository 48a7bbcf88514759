"""Writes of every kind, and a server's files after them, for the contract tests."""

from __future__ import annotations

import atexit
import shutil
import tempfile
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import apsw

from zkd.base import on_disk
from zkd.plugins.api import Commit
from zkd.server.admin.commits import decode
from zkd.storage.files import find_log
from zkd.storage.txnlog.log import LogReader
from zkd.testing.throwaway import Server


def write_every_kind(server: Server, root: str) -> Any:
    """Change znodes below `root` in all ways, and return a client that still owns an ephemeral."""
    from kazoo.exceptions import NodeExistsError
    from kazoo.security import make_acl

    client, leaving = server.client(), server.client()
    closed = [make_acl("world", "anyone", read=True), make_acl("ip", "127.0.0.1", all=True)]
    client.create(f"{root}/old", b"1", makepath=True)
    for name in ("deleted", "recreated", "kept"):
        client.create(f"{root}/{name}", name.encode())
    leaving.create(f"{root}/old ephemeral", b"", ephemeral=True)
    for name, data in (("null", None), ("empty", b""), ("ä '\"%", bytes(range(256)) * 40)):
        client.create(f"{root}/{name}", data)
    client.create(f"{root}/closed", b"", acl=closed)
    client.create(f"{root}/old/job-", b"", sequence=True)
    client.set(f"{root}/old", b"2")
    client.set_acls(f"{root}/old", closed)
    client.delete(f"{root}/deleted")
    with suppress(NodeExistsError):
        client.create(f"{root}/old", b"refused")
    with client.transaction() as multi:
        multi.check(f"{root}/old", 1)
        multi.delete(f"{root}/recreated")
        multi.create(f"{root}/recreated", b"1")
        multi.set_data(f"{root}/recreated", b"2")
    with client.transaction() as failing:
        failing.delete(f"{root}/kept")
        failing.check(f"{root}/old", 99)
    leaving.create(f"{root}/new ephemeral", b"", ephemeral=True)
    client.create(f"{root}/live ephemeral", b"", ephemeral=True)
    leaving.stop()
    client.set(f"{root}/old", b"3")
    return client


@dataclass(frozen=True)
class Recording:
    """The transactions of `write_every_kind`, and the data directory that they have left."""

    commits: tuple[Commit, ...]
    folder: Path

    def copy_to(self, data_dir: Path, *, is_flushed: bool) -> None:
        """Fill or update a data directory. Its tree file is at the log's end if `is_flushed`, and
        otherwise at its beginning, so that `current_tree` returns exactly the requested zxid."""
        for old in data_dir.glob("tree-*"):
            old.unlink()
        if not on_disk.exists(find_log(data_dir)):
            others = shutil.ignore_patterns("tree-*")
            shutil.copytree(self.folder / "data", data_dir, ignore=others, dirs_exist_ok=True)
        for tree in (self.folder / ("data" if is_flushed else "first")).glob("tree-*"):
            shutil.copy(tree, data_dir)


@cache
def recorded(root: str) -> Recording:
    """Run a server without observers, once in this process. A closed session does not list its
    ephemerals there, as it does not on any server if it has very many."""
    folder = Path(tempfile.mkdtemp(prefix="zkd-recording-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    (folder / "first").mkdir()
    with Server({"plugins.disabled": "observer.*", "closeSessionTxn.enabled": False}) as server:
        for tree in server.data_dir.glob("tree-*.db"):
            _copy_database(tree, folder / "first" / tree.name)
        client = write_every_kind(server, root)
        last = client.last_zxid
        server.stop()
        shutil.copytree(server.data_dir, folder / "data")
    with closing(LogReader(find_log(folder / "data"))) as log:
        return Recording(tuple(decode(*row) for row in log.read(0, last)), folder)


def _copy_database(source: Path, target: Path) -> None:
    with (
        closing(apsw.Connection(str(source), flags=apsw.SQLITE_OPEN_READONLY)) as old,
        closing(apsw.Connection(str(target))) as new,
        new.backup("main", old, "main") as backup,
    ):
        backup.step()
