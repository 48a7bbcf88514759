"""Targets for the files of a history and of a backup, and for the records in dataDir."""

from __future__ import annotations

import io
import json
import os
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, closing, suppress
from functools import cache
from pathlib import Path
from typing import Any, BinaryIO

import apsw

from tests.faults.fuzz import samples
from tests.faults.fuzz.samples import CALLERS, SETTINGS, TIME_MS, TREE_ZXID, scratch
from tests.harness.trees import encode_txn
from zkd.base.errors import OperatorError
from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.codec import Malformed
from zkd.base.jute.protocol import Op
from zkd.base.omitted import placeholder
from zkd.ops.archive import callers
from zkd.ops.archive.changes import ChangeFinder
from zkd.ops.archive.filed_callers import callers_in
from zkd.ops.archive.manifest import Manifest, ServerOrigin
from zkd.ops.archive.names import SegmentFile, SnapshotFile
from zkd.ops.archive.packing import packed
from zkd.ops.archive.replay import write_tree_at
from zkd.ops.archive.segment import Segment
from zkd.ops.archive.store import Store
from zkd.ops.archive.timeline import Timeline
from zkd.ops.backup import status
from zkd.ops.backup.state import BackupState
from zkd.plugins.formats import ZkdFormat
from zkd.server.admin.console.samples import FIELDS, FILE_NAME, ChartSample, SampleFile, SampleStore
from zkd.storage.treefile import schema, sums
from zkd.telemetry.logs import event_file
from zkd.telemetry.status.events import read_events

TIMELINE = "0123abcd"


class Files(Store):
    """An archive in memory."""

    where = "archive"

    def __init__(self, files: dict[str, bytes]) -> None:
        self._files = files

    def names(self) -> list[str]:
        return list(self._files)

    def open(self, name: str) -> AbstractContextManager[BinaryIO]:
        return io.BytesIO(self._files[name])

    def put(self, name: str, chunks: Iterable[bytes]) -> None:
        self._files[name] = b"".join(chunks)

    def remove(self, name: str) -> None:
        del self._files[name]

    def timeline(self) -> Timeline:
        return Timeline(self, TIMELINE, self.names())


def _packed(content: bytes) -> bytes:
    return b"".join(packed([content]))


# -- segments --------------------------------------------------------------------------------------


def _filed(data: bytes) -> tuple[Files, SegmentFile]:
    """An archive with one segment. The content of a segment is compressed, and gets the name that
    fits it. Other data is the file itself."""
    file = Segment.of(0, samples.transactions()).file(TIMELINE)
    if data.startswith(b"{"):
        with suppress(OperatorError):
            file = Segment.decode(data, "").file(TIMELINE)
        data = _packed(data)
    return Files({file.name: data}), file


def segment(data: bytes) -> None:
    """A segment is read, as by `zkd history`, and written again."""
    store, file = _filed(data)
    callers_in(store, file)
    with suppress(OperatorError, Malformed):
        for found in store.timeline().segments(1):
            found.in_order_of_time().sessions()
            Segment.decode(b"".join(found.encode()), "")
            list(ChangeFinder("/", recursive=True).changes(found))


def replay(data: bytes) -> None:
    """The tree at the end of a segment is rebuilt, as by a restore."""
    store, file = _filed(data)
    with suppress(OperatorError), scratch() as folder:
        store.timeline().read(file)
        write_tree_at(store.timeline(), file.last, folder, SETTINGS, partial=True)


def segments() -> Iterator[bytes]:
    whole = b"".join(Segment.of(0, samples.transactions(), CALLERS).encode())
    yield whole
    yield _packed(whole)
    header = txn.TxnHeader(samples.SESSION, 1, 3, TIME_MS, Op.SET_DATA)
    omitted = encode_txn(header, rec.SetDataTxn("/a", placeholder(9), 1))
    filtered = Segment.of(0, [*samples.transactions()[:2], omitted], CALLERS)
    filtered.is_filtered = True
    head, *rest = filtered.encode()
    mark = json.loads(head)["mark"]  # random
    yield head.replace(mark.encode(), b"4d" * 16) + b"".join(rest).replace(
        bytes.fromhex(mark), b"M" * 16
    )


# -- snapshots in zkd's format ---------------------------------------------------------------------


def snapshot(data: bytes) -> None:
    """A snapshot is verified and read by its plugin, and is the base of a replay. The input is JSON
    with the rows of each table, which get the right checksums, or else the SQLite file itself."""
    with scratch() as folder:
        path = folder / "snapshot.zkd"
        if not data.startswith(b"{"):
            path.write_bytes(data)
        elif not _write_rows(data, str(path)):
            return
        with suppress(ValueError):
            ZkdFormat({"extendedTypesEnabled": "true"}).verify(path)
        later = Segment.of(TREE_ZXID, samples.transactions()[TREE_ZXID:])
        store = Files({SnapshotFile(TIMELINE, TREE_ZXID, TIME_MS).name: _packed(path.read_bytes())})
        store.put(later.file(TIMELINE).name, packed(later.encode()))
        with suppress(OperatorError):
            write_tree_at(store.timeline(), later.last, folder, SETTINGS, partial=True)


def _write_rows(data: bytes, path: str) -> bool:
    """Write a tree file; False if SQLite cannot hold such rows. Text after `x:` is a blob."""

    def value(one: Any) -> Any:
        return bytes.fromhex(one[2:]) if isinstance(one, str) and one.startswith("x:") else one

    with closing(apsw.Connection(path)) as db:
        db.pragma("journal_mode", "off")
        db.pragma("synchronous", "off")
        schema.create_tree(db, bytes(16), 0)
        try:
            tables = {
                name: [[*map(value, row)] for row in rows]
                for name, rows in json.loads(data).items()
            }
            db.executemany(schema.PUT_NODE, map(_summed, tables["node"]))
            db.executemany(
                schema.PUT_SESSION, (schema.session_row(*row) for row in tables["session"])
            )
            db.executemany("INSERT INTO ephemeral VALUES(?, ?)", tables["ephemeral"])
            db.executemany("INSERT INTO special VALUES(?, ?)", tables["special"])
            if schema.OMITTED in tables:
                db.execute(f"CREATE TABLE {schema.OMITTED}(path TEXT, size INTEGER)")
                db.executemany(f"INSERT INTO {schema.OMITTED} VALUES(?, ?)", tables[schema.OMITTED])
            schema.put_tree_meta(db, dict(tables["meta"]))
        except Exception:  # noqa: BLE001  no code that is under test runs here
            return False
    return True


def _summed(row: list[Any]) -> list[Any]:
    parent, name, *node = row
    try:
        return [*row, *sums.row(schema.join(parent, name), *node)]
    except TypeError:
        return [*row, 0, 0, 0]


def snapshots() -> Iterator[bytes]:
    with scratch() as folder, samples.tree() as source:
        ZkdFormat({"extendedTypesEnabled": "true"}).write(source, folder / "snapshot.zkd")
        with closing(apsw.Connection(str(folder / "snapshot.zkd"))) as db:
            schema.put_tree_meta(db, {"id": bytes(16)})
            columns = {"node": "parent, name, data, stat, acl", "session": "id, timeout"}
            tables: dict[str, Any] = {
                name: db.execute(f"SELECT {columns.get(name, '*')} FROM {name}").fetchall()
                for name in ("meta", "session", "ephemeral", "special", "node")
            }
            db.execute("PRAGMA page_size = 512; VACUUM")
        yield (folder / "snapshot.zkd").read_bytes()
    for more in ({}, {schema.OMITTED: [["/a", 1]]}):
        yield json.dumps(tables | more, default=lambda blob: f"x:{blob.hex()}").encode()


# -- records in JSON and text ----------------------------------------------------------------------


def manifest(data: bytes) -> None:
    """The manifest of a timeline."""
    with suppress(OperatorError):
        found = Manifest.decode(data, "")
        Manifest.decode(found.encode(), "")
        Files({f"{TIMELINE}.json": data}).timeline().restorable()


def manifests() -> Iterator[bytes]:
    origin = ServerOrigin("zk1", "/var/lib/zkd", 1, ("zk1:2888", "zk2:2888"))
    yield Manifest(
        origin, 9, TIME_MS, samples.IDENTITY, ("00000001",), ("00000002",), (), 1
    ).encode()
    yield Manifest(ServerOrigin("zk1", "/var/lib/zkd")).encode()


def records(data: bytes) -> None:
    """The input is each of the records in dataDir: the callers' journal, the state and the status
    of a backup, the charts and the events. Their readers skip damage, and raise nothing."""
    folder, state, descriptor = _data_dir()
    os.ftruncate(descriptor, os.pwrite(descriptor, data, 0))
    callers.journal_lines(callers.read_journal(folder))
    callers.read_reached(folder)
    state.sent()
    for gauge in status.gauges(folder, configured=True).values():
        json.dumps(gauge(), allow_nan=False)
    charts = SampleStore(SampleFile(folder, 1).read()).peaks()
    json.dumps([one.as_object() for one in charts], allow_nan=False)
    read_events(folder)
    event_file.newest_of_each_kind(data.splitlines(True), 200)


@cache
def _data_dir() -> tuple[Path, BackupState, int]:
    """A directory in which all records are one file, its backup's state, and that file."""
    folder = Path(tempfile.mkdtemp())
    state = BackupState(folder, "destination")
    state.folder.mkdir(parents=True)
    descriptor = os.open(state.folder / "sent", os.O_WRONLY | os.O_CREAT, 0o600)
    backup = f"{status.FOLDER}/{status.BACKUP}"
    for name in (callers.JOURNAL, FILE_NAME, event_file.FILE_NAME, backup):
        (folder / name).hardlink_to(state.folder / "sent")
    return folder, state, descriptor


def written_records() -> Iterator[bytes]:
    yield callers.journal_lines(CALLERS) + callers.reached_line({1: 9, 2: 4})
    with scratch() as folder:
        state = BackupState(folder, "destination")
        with state.locked(""):
            state.record_sent("0123abcd.json", 250)
            state.record_removed("0123abcd.json")
        status.record_success(folder, status.BACKUP, TIME_MS / 1000, 1.5, 2.5)
        charts = [
            ChartSample(TIME_MS + at, False, (1.5, None, *range(len(FIELDS) - 2))) for at in (0, 1)
        ]
        SampleFile(folder, 1).write((), lambda: charts)
        yield (state.folder / "sent").read_bytes()
        yield (folder / status.FOLDER / status.BACKUP).read_bytes()
        yield (folder / FILE_NAME).read_bytes()
    slow = {"op": "getData", "path": "/a", "ms": 120.5, "client": "10.0.0.1:4000", "session": "0x1"}
    ended = {"role": "following", "leader": 2, "reason": "the connection was closed"}
    events = ("server.ready", {"port": 2181}), ("role.ended", ended), *[("request.slow", slow)] * 2
    entry = {"time_ms": TIME_MS, "until_ms": TIME_MS, "count": 2, "level": "warning"}
    entry |= {"server": "1", "process": "peer"}
    lines = (json.dumps(entry | {"event": name, "fields": fields}) for name, fields in events)
    yield "\n".join(lines).encode()
