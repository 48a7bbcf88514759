"""Reading a log past its faults, while its server goes on."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.trees import encode_txn
from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.protocol import Op
from zkd.storage.txnlog.log import ALL_ZXIDS, MAX_ZXID, LogWriter
from zkd.storage.txnlog.scan import Fault, ZkdLog

LATER = 2 << 32


def create(zxid: int, path: str) -> bytes:
    header = txn.TxnHeader(0x100, 0, zxid, 0, Op.CREATE)
    return encode_txn(header, rec.CreateTxn(path, b"data", (), False, 1))


@pytest.fixture
def writer(tmp_path: Path) -> Iterator[LogWriter]:
    """A log with the transactions 1 to 600, which its server has open."""
    log = LogWriter(tmp_path / "transactions.db", cache_bytes=1 << 20)
    log.append([(zxid, create(zxid, f"/{zxid}")) for zxid in range(1, 601)])
    yield log
    log.close()


def read(log: LogWriter, faults: list[Fault]) -> Iterator[int]:
    scanned = ZkdLog(log.path)
    try:
        for zxid, _ in scanned.rows(ALL_ZXIDS, MAX_ZXID, faults.append):
            yield zxid
    finally:
        scanned.close()


def test_what_is_appended_meanwhile_is_read(writer: LogWriter) -> None:
    faults: list[Fault] = []
    found = read(writer, faults)
    assert next(found) == 1
    writer.append([(601, create(601, "/later"))])
    assert list(found) == list(range(2, 602))
    assert faults == []


def test_a_member_that_replaces_the_end_of_its_log_has_no_fault(writer: LogWriter) -> None:
    """The row from which the reader goes on is not there any more."""
    faults: list[Fault] = []
    found = read(writer, faults)
    assert next(found) == 1
    writer.truncate(100)
    writer.append([(LATER + 1, create(LATER + 1, "/new"))])
    assert list(found)[-2:] == [256, LATER + 1]
    assert faults == []


def test_what_the_server_removes_meanwhile_is_named_and_no_damage(writer: LogWriter) -> None:
    faults: list[Fault] = []
    found = read(writer, faults)
    assert next(found) == 1
    writer.purge(400, 400)
    assert list(found) == [*range(2, 257), *range(401, 601)]
    assert [fault.harmless for fault in faults] == [True]
    assert re.search(r"removed .* 0x190", faults[0].what)
