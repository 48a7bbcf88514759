"""Turns a stopped server's data into a new ensemble, which runs beside or replaces the old one."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path

import apsw

from zkd.base import on_disk
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.errors import OperatorError
from zkd.base.system.files import sync_folder
from zkd.base.system.ownership import give_to_owner
from zkd.storage import identity, session_key
from zkd.storage.files import MEMBERS_NAME, find_log
from zkd.storage.repair.aside import Folders
from zkd.storage.settings import StorageSettings
from zkd.storage.snapshots.renewal import Renewal, end_sessions
from zkd.storage.snapshots.restore import locked, recover_once, writing
from zkd.storage.txnlog.log import LogReader
from zkd.storage.txnlog.replay import replayer


def fork(data_dir: Path, log_dir: Path, *, keep_key: bool = False) -> EnsembleIdentity:
    """Give a stopped server's data a new ensemble ID as an independent copy, and remove its list of
    members and, unless `keep_key`, its session key. Returns the previous identity. Raises
    OperatorError."""
    path = find_log(log_dir)
    if not on_disk.exists(path):
        mend = "first copy the dataDir and dataLogDir of the original server there"
        raise OperatorError("there is no zkd transaction log", str(log_dir), mend)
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
            if not keep_key:
                session_key.discard(data_dir)
            sync_folder(data_dir)
    for folder in {data_dir, log_dir}:
        give_to_owner(folder)
    return before


@contextmanager
def recovered(
    data_dir: Path, log_dir: Path, settings: StorageSettings, renewal: Renewal
) -> Iterator[None]:
    """Make a member's data the start of a new ensemble: commit its whole log, end its sessions, and
    give it a new ensemble ID. The directories stay locked in the block. Raises OperatorError."""
    alone = replace(settings, commit_on_append=True)
    zxid, _, refusal = recover_once(data_dir, log_dir, alone, replayer(alone))
    if refusal is not None:
        raise refusal
    with locked(data_dir, log_dir):
        own = identity.read(data_dir)
        identity.write(data_dir, renewal.of_restore(own, Folders(data_dir, log_dir), zxid))
        if not renewal.keep_sessions:
            with writing(data_dir):
                end_sessions(data_dir, log_dir, settings)
        yield
