"""The recent requests of several front-ends, merged with the log."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.trees import encode_txn
from zkd.base.jute import records, txn
from zkd.base.jute.protocol import Op
from zkd.ops.diagnosis.requests import rows_of
from zkd.storage.files import LOG_NAME
from zkd.storage.txnlog.log import LogWriter


def test_a_write_has_its_result_while_another_frontend_lags(tmp_path: Path) -> None:
    body = encode_txn(txn.TxnHeader(7, 1, 1, 5000, Op.DELETE), records.DeleteTxn("/a"))
    request = (5.0, "127.0.0.1", 4000, 7, "DELE", "/a", 20, 1, 0.1, 1, ())
    answers = {
        "frontend 1": {"requests": [], "log_dir": str(tmp_path), "applied": 0},
        "frontend 2": {"requests": [request], "log_dir": str(tmp_path), "applied": 1},
    }
    with closing(LogWriter(tmp_path / LOG_NAME, cache_bytes=0)) as log:
        log.append([(1, body)])
        assert [(row.zxid, row.result) for row in rows_of(answers, pytest.fail)] == [("0x1", "ok")]
