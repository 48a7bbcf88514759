"""The log's writer and reader against a list of rows, through random changes and restarts."""

from __future__ import annotations

import random
import zlib
from dataclasses import replace

import pytest
from log_support import EPOCH, armed, opened, row

from zkd.storage import formats
from zkd.storage.errors import RowsPurged
from zkd.storage.files import value_files
from zkd.storage.treefile.schema import read_meta
from zkd.storage.txnlog.log import MAX_ZXID, LogMeta
from zkd.storage.txnlog.values import TAG

THRESHOLD = 3000
OFF, NORMAL, FULL = 0, 1, 2
"""The values of `PRAGMA synchronous`."""


class ModelLog:
    """Each change applies itself here, and returns the writer's call, fail point and result."""

    def __init__(self, chance, meta, syncs):
        self.chance, self.meta, self.syncs = chance, replace(meta), syncs
        self.rows, self.large = [], set()
        """`large` has the zxids of the rows that are in value files."""

    @property
    def end(self):
        return self.rows[-1][0] if self.rows else self.meta.purged_to

    def between(self, after, upto=MAX_ZXID):
        return [one for one in self.rows if after < one[0] <= upto]

    def crc_at(self, zxid):
        return zlib.crc32(
            b"".join(body for _, body in self.between(-1, zxid)), self.meta.chain_base
        )

    def some_zxid(self):
        return self.chance.choice([self.meta.purged_to, *(zxid for zxid, _ in self.rows)])

    def batch(self, after):
        chance, batch = self.chance, []
        sizes = chance.choice(((40, 52, 90), (40, 52, 90), (40, 1023, 1024, 2000)))
        for _ in range(chance.choice((1, 2, 6))):
            after = after + 1 if chance.random() < 0.85 else (after // EPOCH + 1) * EPOCH + 1
            filler = b"y" + TAG if chance.random() < 0.05 else b"x"
            batch.append(row(after, chance.choice(sizes), filler))
        return batch

    def set(self, **values):
        self.meta = replace(self.meta, **values)

    def append(self, log):
        batch = self.batch(self.end)
        large = {zxid: len(body) for zxid, body in batch if len(body) >= 1024}
        self.large |= large.keys() if self.syncs and sum(large.values()) >= THRESHOLD else set()
        self.rows += batch
        point = self.chance.choice(("log.before-insert", "log.before-commit"))
        return lambda: log.append(batch), point, None

    def truncate(self, log):
        zxid = self.some_zxid()
        self.rows = self.between(-1, zxid)
        self.set(cut=self.meta.cut + 1)
        return lambda: log.truncate(zxid), "log.truncate", None

    def purge(self, log):
        upto, limit = self.some_zxid(), self.chance.choice((1, 2, 5, 100))
        gone = self.between(-1, upto)[:limit]
        if gone:
            self.set(purged_to=gone[-1][0], chain_base=self.crc_at(gone[-1][0]))
            del self.rows[: len(gone)]
        return lambda: log.purge(upto, limit), "log.purge" if gone else None, len(gone)

    def give_up(self, log):
        zxid, cut = self.some_zxid(), self.meta.cut + self.chance.choice((-1, 3))
        tree = self.end + self.chance.choice((-1, 0, 1))
        if tree > self.end:
            self.rows = []
            self.set(purged_to=tree, chain_base=0)
        self.rows = self.between(-1, zxid)
        self.set(cut=max(cut, self.meta.cut) + 1, losses=self.meta.losses + 1)
        return lambda: log.give_up(zxid, tree, cut), "log.truncate", None

    def replace(self, log):
        zxid, epochs = self.end + 5, self.chance.choice((None, (8, 7)))
        first = self.batch(zxid)
        batches = self.chance.choice(([], [first, [], self.batch(first[-1][0])]))
        self.rows, self.large = [one for batch in batches for one in batch], set()
        number = self.meta.generation + 1
        self.set(generation=number, purged_to=zxid, chain_base=0, cut=self.meta.cut + 1)
        if epochs:
            self.set(accepted_epoch=8, current_epoch=7)
        return lambda: log.replace(number, zxid, epochs, batches), "log.truncate", None

    def set_epochs(self, log):
        epoch = self.chance.randrange(100)
        self.set(accepted_epoch=epoch + 1, current_epoch=epoch)
        return lambda: log.set_epochs(epoch + 1, epoch), "log.epoch", None

    def open_incarnation(self, log):
        self.set(incarnation=self.meta.incarnation + 1)
        return log.open_incarnation, "log.incarnation", self.meta.incarnation

    def mark_incomplete(self, log):
        self.set(incomplete_at=self.meta.cut)
        return log.mark_incomplete, "log.truncate", None

    def name_tree(self, log):
        number, is_converted = self.meta.generation + 1, self.chance.random() < 0.5
        self.set(generation=number, converted=number if is_converted else -1)
        return lambda: log.name_tree(number, is_converted=is_converted), "log.truncate", None


CHANGES = ["append"] * 9 + ["purge"] * 3 + ["truncate", "give_up", "replace"]
CHANGES += ["set_epochs", "open_incarnation", "mark_incomplete", "name_tree"]


def compare_files(model, log):
    """The listed value files exist, no others do, and they decide the format."""
    stored, files = read_meta(log.db), value_files(log.path.parent)
    listed = sorted(key for key in stored if key.startswith("values-"))
    assert [file.name for file in files] == [f"transactions.db-{key}" for key in listed]
    assert all(stored[key] > model.meta.purged_to for key in listed)
    model.set(format=formats.LOG_WITH_VALUES if listed else formats.LOG)
    assert stored["since"] == formats.LOGS[model.meta.format].since
    model.large &= {zxid for zxid, _ in model.rows}
    sizes = dict(log.db.execute("SELECT zxid, length(body) FROM txn"))
    assert sizes == {zxid: 52 if zxid in model.large else len(body) for zxid, body in model.rows}


def compare_reads(model, log, reader):
    purged, zxids = model.meta.purged_to, [zxid for zxid, _ in model.rows]
    assert log.meta == reader.meta() == model.meta
    assert log.end == reader.last() == model.end
    assert log.first() == reader.first() == min(zxids, default=None)
    assert list(reader.backwards(pytest.fail)) == model.rows[::-1]
    assert list(log.verify(-1)) == list(reader.read(purged)) == model.rows
    for shift in (0, 1):
        after, upto = sorted((model.some_zxid() + shift, model.some_zxid()))
        wanted, body = model.between(after, upto), dict(model.rows).get(after)
        bodies = [body for _, body in wanted]
        assert list(log.verify(after, upto)) == list(reader.read(after, upto)) == wanted
        assert log.unchecked(after, 3) == model.between(after)[:3]
        assert log.count(after) == len(model.between(after))
        assert log.has(after) is (after in (purged, *zxids))
        assert log.crc_at(after) == model.crc_at(after)
        assert reader.body(after) == reader.intact_body(after) == body
        assert reader.first_body(after, upto) == (bodies[0] if bodies else None)
        assert reader.floor(after) == max((zxid for zxid in zxids if zxid <= after), default=None)
        joined = reader.floor(after) or purged, b"".join(bodies), list(map(len, bodies))
        assert reader.joined(after, upto, 1 << 20) == joined
    if purged:
        with pytest.raises(RowsPurged) as caught:
            reader.read(purged - 1)
        error = caught.value
        assert (error.zxid, error.good, error.where) == (purged, purged - 1, str(log.path))
        assert reader.joined(-1, MAX_ZXID, 1 << 20)[0] == purged


def change(model, log, reader):
    """Make one change. It may fail once before its commit, which must leave nothing."""
    name, before = model.chance.choice(CHANGES), (replace(log.meta), list(model.rows), log.end)
    had_files = len(log.values.files)
    call, point, result = getattr(model, name)(log)
    if point and model.chance.random() < 0.6:
        with armed(f"{point}=eio"), pytest.raises(OSError, match=point):
            call()
        assert (reader.meta(), list(log.verify(-1)), log.end) == before
        assert log.meta == before[0]
    commits = []

    def trace(cursor, sql, values):
        is_single = sql.startswith("INSERT") and not log.db.in_transaction
        if sql == "COMMIT" or is_single:
            commits.append(log.db.pragma("synchronous"))
        return True

    log.db.exec_trace = trace
    assert call() == result
    log.db.exec_trace = None
    usual = FULL if model.syncs else OFF
    if len(log.values.files) < had_files:
        assert set(commits) == {FULL}
    elif name == "purge":
        assert commits == [NORMAL if model.syncs else OFF] * bool(result)
    else:
        assert commits == [usual], name
    assert log.db.pragma("synchronous") == usual


@pytest.mark.parametrize("seed", range(8))
def test_the_log_has_the_rows_and_values_of_the_model(tmp_path, seed):
    model, syncs = None, seed % 4 != 3
    for _ in range(2):
        with opened(tmp_path, force_sync=syncs, values_threshold=THRESHOLD) as (log, reader):
            model = model or ModelLog(random.Random(seed), LogMeta(1, log.meta.id), syncs)
            assert len(log.meta.id) == 16
            for _ in range(15):
                compare_files(model, log)
                compare_reads(model, log, reader)
                change(model, log, reader)
