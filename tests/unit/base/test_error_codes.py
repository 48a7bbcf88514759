"""An error keeps its code on its way to another process."""

import errno
import json
import pickle

import pytest

from tests.harness.errors import raises
from zkd.base.errors import OperatorError, os_errors_as
from zkd.config import ConfigError, Finding, Level
from zkd.storage.errors import DiskFull, LogCorrupt, RowDamaged

UNKNOWN = Finding(Level.ERROR, "a", "what", "where", "mend", "unknown_key")


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (OperatorError("what"), ""),
        (OperatorError("what", "where", "mend", code="timeout"), "timeout"),
        (DiskFull("where"), "disk_full"),
        (LogCorrupt("what", "where", zxid=2, good=1), "log_corrupt"),
        (RowDamaged("what", "where"), "row_damaged"),
        (ConfigError([UNKNOWN], "zoo.cfg"), "unknown_key"),
        (ConfigError([UNKNOWN, UNKNOWN], "zoo.cfg"), "invalid_config"),
    ],
)
def test_the_code_survives_json_and_pickle(error, code):
    sent = OperatorError(**json.loads(json.dumps(error.fields())))
    assert (sent.code, str(sent)) == (code, str(error))
    copy = pickle.loads(pickle.dumps(error))
    assert (type(copy), copy.code, vars(copy)) == (type(error), code, vars(error))


@pytest.mark.parametrize(
    ("number", "code"),
    [(errno.EACCES, "permission_denied"), (errno.ENOSPC, "disk_full"), (errno.EIO, "system_error")],
)
def test_an_error_of_the_system_gives_its_code(number, code):
    with raises(code, "/path", "why"), os_errors_as("what", "/path"):
        raise OSError(number, "why")
