"""Targets for what is imported: the files of Apache ZooKeeper, and subtrees."""

from __future__ import annotations

import base64
import gzip
import io
import json
from collections.abc import Iterator
from contextlib import closing, suppress
from functools import cache
from pathlib import Path
from zlib import adler32

from tests.faults.fuzz import samples
from tests.faults.fuzz.samples import SETTINGS, TREE_ZXID, quiet, scratch
from zkd.base.errors import OperatorError
from zkd.base.jute import records as rec
from zkd.base.jute.codec import Malformed
from zkd.config import load
from zkd.ops.apache.folders import ApacheFolders
from zkd.ops.apache.importing import ImportOptions, import_folders
from zkd.ops.apache.model import ApacheModel
from zkd.ops.client.subtree import key_values, lines
from zkd.plugins.formats import ApacheFormat
from zkd.storage.apache import snapshot_file
from zkd.storage.apache.log_file import FOLDER, logged_above, write_txn_log
from zkd.storage.apache.snappy import SnappyWriter
from zkd.storage.settings import StorageSettings
from zkd.storage.snapshots import restore
from zkd.storage.txnlog.replay import replayer

SNAPSHOT = f"snapshot.{TREE_ZXID:x}"
LOG = f"log.{TREE_ZXID + 1:x}"
SEAL = b"<<SEAL>>"
"""Stands for the checksum of all bytes before it in a snapshot."""
RECORD = b"<<RECORD>>"
"""Stands for the checksum and the length of the transaction behind it in a log."""

# -- Apache ZooKeeper ------------------------------------------------------------------------------


def _sealed(data: bytes) -> bytes:
    """A snapshot or a log with the right checksums in the places of SEAL and RECORD."""
    if data.startswith(RECORD):
        file = io.BytesIO()
        write_txn_log(file, data.split(RECORD)[1:])
        return file.getvalue()
    content, *parts = data.split(SEAL)
    for part in parts:
        content += adler32(content).to_bytes(8, "big") + part
    return content


@cache
def _snapshot() -> bytes:
    """The sample tree as a snapshot that is not sealed."""
    with scratch() as folder, samples.tree() as source:
        ApacheFormat().write(source, folder / SNAPSHOT)
        content = (folder / SNAPSHOT).read_bytes()
    for at in reversed(range(1, len(content))):
        if content.startswith(adler32(content[:at]).to_bytes(8, "big"), at):
            content = content[:at] + SEAL + content[at + len(SEAL) :]
    return content


def _log() -> bytes:
    return b"".join(RECORD + body for body in samples.transactions()[TREE_ZXID:])


def apache_snapshot(data: bytes) -> None:
    """A snapshot is verified by its plugin."""
    with scratch() as folder:
        (folder / SNAPSHOT).write_bytes(_sealed(data))
        snapshot_file.is_snapshot(folder / SNAPSHOT)
        with suppress(ValueError):
            ApacheFormat().verify(folder / SNAPSHOT)


def apache_snapshots() -> Iterator[bytes]:
    yield _snapshot()
    yield gzip.compress(_sealed(_snapshot()), mtime=0)
    with SnappyWriter(file := io.BytesIO()) as snappy:
        snappy.write(_sealed(_snapshot()))
    yield file.getvalue()


def apache_log(data: bytes) -> None:
    """A log is read, and applied to the model that verifies an import."""
    with scratch() as folder, closing(ApacheModel(Path(":memory:"))) as model:
        (folder / LOG).write_bytes(_sealed(data))
        snapshot = snapshot_file.SnapshotReader(io.BytesIO(_sealed(_snapshot())))
        model.load(snapshot.nodes(), snapshot.sessions)
        with suppress(OperatorError, Malformed):
            for _, body in logged_above(folder, TREE_ZXID):
                model.apply(body)


def apache_logs() -> Iterator[bytes]:
    yield _log()
    yield _sealed(_log()) + bytes(40)


def migration(data: bytes) -> None:
    """A directory of Apache ZooKeeper goes through `zkd import` and `zkd restore`. The input is its
    log if it begins with RECORD, and otherwise its snapshot."""
    snapshot, log = (_snapshot(), data) if data.startswith(RECORD) else (data, _log())
    with scratch() as folder:
        (source := folder / "apache" / FOLDER).mkdir(parents=True)
        (source / SNAPSHOT).write_bytes(_sealed(snapshot))
        (source / LOG).write_bytes(_sealed(log))
        server = load(None, {"dataDir": str(folder / "imported"), "extendedTypesEnabled": "true"})
        options = ImportOptions(accept_log_end=True, accept_digest=True)
        with suppress(OperatorError):
            import_folders(ApacheFolders(source, source), server, options, quiet)
        target, settings = folder / "restored", StorageSettings(tree=SETTINGS)
        with suppress(OperatorError):
            restore.restore(
                source / SNAPSHOT,
                target,
                target,
                settings,
                effects_of=replayer(settings),
                progress=quiet,
            )


def migrations() -> Iterator[bytes]:
    yield _snapshot()
    yield _log()


# -- subtrees --------------------------------------------------------------------------------------


def subtree(data: bytes) -> None:
    """A file is read in each format of `zkd subtree import`. Its znodes must fit into requests."""
    found: list[lines.SubtreeZnode] = []
    with suppress(OperatorError):
        lines.top_of(io.BytesIO(data), "")
    with suppress(OperatorError):
        found += [znode for _, znode in lines.read(io.BytesIO(data), "")]
    for form in key_values.COMMANDS:
        with suppress(OperatorError):
            found += key_values.parse(data, form, "").znodes
    for one in found:
        rec.CreateTTLRequest(one.below("/a"), one.data, one.acl, 0, one.ttl_ms).encode()


def subtrees() -> Iterator[bytes]:
    znodes = (
        lines.SubtreeZnode("", b"text", rec.WORLD_ALL),
        lines.SubtreeZnode("a", b"\0\xff", samples.ANN, lines.TTL, 1000),
        lines.SubtreeZnode("a/b", None, rec.WORLD_ALL, lines.EPHEMERAL),
    )
    first = lines.first_line("/app", "2026-12-22T19:00:00Z", 31)
    text = "\n".join([first, *map(lines.line_of, znodes), lines.last_line(len(znodes), 1)])
    yield text.encode()
    yield text.encode("utf-16")
    key, value = (base64.b64encode(one).decode() for one in (b"/a/b", b"value"))
    yield json.dumps({"kvs": [{"key": key, "value": value, "lease": 7}], "more": False}).encode()
    yield json.dumps([{"key": name, "flags": 0, "value": value} for name in ("a/", "a/b")]).encode()
