"""The mark file: its two slots, torn writes, its syncs, and the committed zxid."""

from __future__ import annotations

import errno
import os
import struct
import zlib
from dataclasses import astuple, replace

import pytest
from log_support import descriptors, failing, opened, rows, system_calls, without_standard_input

from zkd.storage.txnlog.log import LogMeta
from zkd.storage.txnlog.mark import (
    SLOT,
    Mark,
    MarkClaims,
    committed_in,
    marked_committed,
    read_mark,
)

OLD = MarkClaims(b"i" * 16, 1, 2, 3, 4, 5, 6, 7, 8)
NEW = MarkClaims(b"j" * 16, 11, 12, 13, 14, 15, 16, 17, 18)
NAME = "transactions.mark"


def slot(number, claims, magic=b"zkdm"):
    """A slot as docs/development/storage-formats.md describes it."""
    fields = struct.pack(">4s4xq16s7q", magic, number, *astuple(claims)[:-1])
    committed = struct.pack(">q", claims.committed)
    sums = (struct.pack(">I", zlib.crc32(part)) for part in (fields, fields + committed))
    return (fields + next(sums) + committed + next(sums)).ljust(SLOT, b"\0")


@pytest.fixture
def mark(tmp_path):
    made = Mark(tmp_path)
    yield made
    made.close()
    made.close()
    assert descriptors(tmp_path) == []


def test_the_slots_are_written_in_turn_also_after_a_restart(mark, tmp_path):
    assert (mark.claims, mark.path.read_bytes()) == (None, bytes(2 * SLOT))
    assert read_mark(mark.path) == read_mark(tmp_path / "missing") == (None, 0)
    mark.write(OLD)
    assert read_mark(mark.path) == (OLD, 1)
    mark.write(NEW)
    assert mark.path.read_bytes() == slot(2, NEW) + slot(1, OLD)
    with without_standard_input():
        again = Mark(tmp_path)
        assert read_mark(mark.path) == (NEW, 2)
        again.write(OLD)
        again.close()
    assert (again.claims, read_mark(mark.path)) == (NEW, (OLD, 3))


@pytest.mark.parametrize("newer", [0, 1])
def test_a_torn_slot_leaves_the_other_or_only_loses_the_committed_zxid(tmp_path, newer):
    path = tmp_path / NAME
    for at in range(104):
        torn = bytearray(slot(8, NEW))
        torn[at] ^= 1
        path.write_bytes(slot(7, OLD) + torn if newer else torn + slot(7, OLD))
        assert read_mark(path) == ((OLD, 7) if at < 92 else (replace(NEW, committed=0), 8))


@pytest.mark.parametrize("second", [slot(8, NEW)[:91], slot(8, NEW, b"else"), slot(7, NEW)])
def test_a_slot_that_is_short_foreign_or_not_newer_is_ignored(tmp_path, second):
    (tmp_path / NAME).write_bytes(slot(7, OLD) + second)
    assert read_mark(tmp_path / NAME) == (OLD, 7)


def test_a_new_file_is_synced_and_a_write_is_not(tmp_path):
    umask = os.umask(0)
    with system_calls("fsync", "fdatasync") as calls:
        mark = Mark(tmp_path)
        os.umask(umask)
        mark.write(OLD)
        assert (calls, mark.path.stat().st_mode & 0o777) == ([("fsync", NAME)], 0o644)
        mark.path.unlink()
        mark.renew(NEW)
        assert calls[1:] == [("fsync", NAME), ("fdatasync", NAME)]
    assert (read_mark(mark.path), descriptors(tmp_path)) == ((NEW, 2), [NAME])
    os.truncate(mark.path, 2 * SLOT - 1)
    mark.renew(OLD)
    mark.close()
    assert mark.path.read_bytes() == bytes(SLOT) + slot(3, OLD)


def test_only_a_full_disk_may_keep_the_older_mark(mark, monkeypatch):
    for number in (errno.ENOSPC, errno.EDQUOT):
        monkeypatch.setattr(os, "pwrite", failing(number))
        mark.write(NEW)
    monkeypatch.setattr(os, "pwrite", failing(errno.EIO))
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        mark.write(NEW)


def test_the_committed_zxid_counts_only_for_the_same_log():
    meta = LogMeta(1, OLD.log_id, generation=OLD.generation, cut=OLD.cut)
    assert (committed_in(OLD, meta), committed_in(None, meta)) == (OLD.committed, 0)
    for change in ({"log_id": NEW.log_id}, {"cut": 0}, {"generation": 0}):
        assert committed_in(replace(OLD, **change), meta) == 0


def test_the_committed_zxid_ends_with_the_log(tmp_path):
    with opened(tmp_path) as (log, reader):
        log.append(rows(1, [40] * 5))
        for committed in (3, 9):
            (tmp_path / NAME).write_bytes(slot(1, MarkClaims(log.meta.id, committed=committed)))
            assert marked_committed(tmp_path, reader) == min(committed, 5)
        (tmp_path / "unreadable" / NAME).mkdir(parents=True)
        assert marked_committed(tmp_path / "unreadable", reader) == 0
