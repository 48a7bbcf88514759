"""Separating a copy of a data directory from the ensemble of its original."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import apsw

from zkd.ensemble_identity import EnsembleIdentity
from zkd.errors import OperatorError
from zkd.ownership import give_to_owner
from zkd.storage import identity
from zkd.storage.files import MEMBERS_NAME, find_log, sync_folder
from zkd.storage.log import LogReader
from zkd.storage.restore import locked, writing


def fork(data_dir: Path, log_dir: Path) -> EnsembleIdentity:
    """Give a stopped server's data a forked identity, and drop the members that they remember.
    Returns the identity that they had. Raises OperatorError."""
    path = find_log(log_dir)
    if not path.exists():
        mend = "copy dataDir and dataLogDir of the original there first"
        raise OperatorError("there is no transaction log of zkd", str(log_dir), mend)
    with locked(data_dir, log_dir):
        try:
            with closing(LogReader(path)) as log:
                epoch = max(log.meta().accepted_epoch, log.last() >> 32)
        except apsw.Error as error:
            what = f"the log cannot be read: {error}"
            raise OperatorError(what, str(path), "run `zkd check`") from None
        before = identity.read(data_dir)
        identity.write(data_dir, before.forked(epoch))
        with writing(data_dir):
            (data_dir / MEMBERS_NAME).unlink(missing_ok=True)
            sync_folder(data_dir)
    for folder in {data_dir, log_dir}:
        give_to_owner(folder)
    return before
