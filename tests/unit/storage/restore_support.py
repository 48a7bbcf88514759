"""The files of a stopped server and its snapshots, written without an engine from a few letters."""

from __future__ import annotations

import random
from contextlib import closing, contextmanager
from dataclasses import replace

import apsw
from log_support import EPOCH, descriptors
from storage_model import SMALL, Model, expected, write_tree

from tests.harness.errors import raises
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.storage import identity
from zkd.storage.apache.log_file import write_txn_log
from zkd.storage.apache.snapshot_file import write_snapshot
from zkd.storage.database import leaving_no_trace
from zkd.storage.files import LOCK_NAME, LOG_NAME
from zkd.storage.treefile.generation import GenerationWriter
from zkd.storage.treefile.reader import open_tree
from zkd.storage.treefile.schema import put_meta
from zkd.storage.txnlog.log import LogReader, LogWriter
from zkd.storage.txnlog.mark import Mark, MarkClaims
from zkd.tree.settings import TreeSettings

OURS, THEIRS = (EnsembleIdentity(digit * 16, settled=True) for digit in "12")
MEMBER = replace(SMALL, commit_on_append=False)
SESSION = -(5 << 56)
"""Only the settings tell this session, of a server with a high ID, from a TTL."""


def played(letters):
    """Return the tree and the log's rows after a history. A digit deletes the znode of that name,
    "e" is an error, which has no digest, "s" opens session 8, "?" cannot be decoded, and "+" begins
    the next epoch."""
    model, rows = Model(), []
    model.session(SESSION)
    for name in "12345e":
        model.zxid = 0
        model.create(f"/{name}", session=SESSION * (name == "e"))
    model.zxid = 0
    for letter in letters:
        if letter == "+":
            model.zxid = (model.zxid // EPOCH + 1) * EPOCH
            continue
        if letter.isdigit():
            txn = model.delete(f"/{letter}")
        else:
            txn = model.session(8) if letter == "s" else model.error()
        rows.append((txn[0], txn[5][:33] if letter == "?" else txn[5]))
    return model, rows


def tree_file(path, letters, tree_id=bytes(16), generation=1, *, digests=True, **meta):
    """Write the tree after a history, with further rows in its table `meta`."""
    model, settings = played(letters)[0], TreeSettings(digest_enabled=digests)
    path.parent.mkdir(parents=True, exist_ok=True)
    writer = GenerationWriter(path.parent, generation, tree_id, settings)
    write_tree(writer, model, random.Random(1))
    put_meta(writer.db, meta)
    writer.finish(model.zxid)
    return writer.path.rename(path)


def apache_files(folder, begun, ended, logged):
    """Write a fuzzy snapshot and a log in Apache ZooKeeper's formats. Returns the snapshot."""
    folder.mkdir(parents=True, exist_ok=True)
    model, path = played(ended)[0], folder / f"snapshot.{played(begun)[0].zxid:x}"
    nodes = [(name, *node) for name, node in sorted(expected(model).items())]
    with path.open("wb") as file:
        lists = {node[3] for node in nodes}
        write_snapshot(
            file, nodes, sessions=model.sessions, acl_lists=lists, zxid=model.zxid, digest=None
        )
    with (folder / "log.1").open("wb") as file:
        write_txn_log(file, [body for _, body in played(logged)[1]])
    return path


def execute(path, sql):
    with closing(apsw.Connection(str(path))) as db:
        db.execute(sql)


def touch(folder, *names):
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).touch()


def names(folder):
    return {path.name for path in folder.iterdir() if path.is_file()} - {LOCK_NAME, "about.json"}


class Files:
    """A server's two directories."""

    def __init__(self, folder):
        self.folder, self.data, self.logs = folder, folder / "data", folder / "log"
        self.log, self.tree = self.logs / LOG_NAME, self.data / "tree-1.db"
        self.snapshots = self.data / "snapshots"

    def write(self, logged, flushed="", *, purged=0, epochs=(0, 0), ensemble=OURS, **meta):
        """Write a log and a mark of the history `logged`, and a tree of the history `flushed`
        unless that is None. The log lacks its first `purged` rows."""
        self.logs.mkdir(parents=True, exist_ok=True), self.data.mkdir(exist_ok=True)
        with closing(LogWriter(self.log, cache_bytes=0)) as log:
            log.replace(1, purged, epochs, [played(logged)[1][purged:]])
        self.id = log.meta.id
        self.claims = MarkClaims(self.id, log.meta.cut, 0, *epochs, log.end, 1)
        self.mark()
        if flushed is not None:
            with closing(
                apsw.Connection(str(tree_file(self.tree, flushed, self.id, **meta)))
            ) as db:
                db.pragma("journal_mode", "wal")
        if ensemble:
            identity.write(self.data, ensemble)
        return self

    def mark(self, **claims):
        with closing(Mark(self.logs)) as mark:
            mark.write(replace(self.claims, **claims))

    def snapshot(self, letters, ensemble=OURS, **options):
        return tree_file(self.folder / "kept.zkd", letters, ensemble=ensemble.text(), **options)

    def live_meta(self):
        """Return the values of a log that its writer has open."""
        with closing(LogReader(self.log)) as log:
            return log.meta()

    def epochs(self):
        with leaving_no_trace(), closing(LogReader(self.log)) as log:
            return log.meta().accepted_epoch, log.meta().current_epoch

    @contextmanager
    def opened_tree(self):
        with leaving_no_trace(), closing(open_tree(self.data, self.logs, cache_bytes=0)) as tree:
            yield tree

    def sessions_after(self, letters):
        """Check that the tree file has the znodes of this history. Returns its sessions."""
        model = played(letters)[0]
        with self.opened_tree() as tree:
            assert (tree.zxid, tree.digest) == (model.zxid, model.digest)
            return tree.sessions()

    def content(self, *ignored):
        files = [path for path in self.folder.rglob("*") if path.is_file()]
        return {p: p.read_bytes() for p in files if not p.name.endswith((LOCK_NAME, *ignored))}

    @contextmanager
    def refusing(self, code, where, *facts):
        """Expect an error about the path `where`, with a remedy, after which no file differs."""
        before = self.content("-wal", "-shm")
        with raises(code, *facts) as caught:
            yield caught
        assert where is None or caught.value.where == str(where)
        assert all((caught.value.what, caught.value.mend))
        assert "None" not in str(caught.value)
        assert self.content("-wal", "-shm") == before
        assert LOCK_NAME not in descriptors(self.folder)
