"""The short-lived process that takes or restores a snapshot for a running server.

Standard input: {"raw": the configuration's texts, ...} and a job. Standard output: its answer, or
{"error": [what, where, mend]}, with "no_snapshot": true if the file is not a snapshot.

| job | answer |
|---|---|
| "format", "committed", "by_hand", "scheduled" | what `zkd snapshot --json` prints |
| "purge" | {"removed": paths} |
| "plugins" | {"plugins": the packed rows of zkd/plugins/states.py} |
| "verify": a path; "other_ensemble" | {"zxid"} |
| "restore": a path; "runtime_dir", "delete_ephemerals" | what `put_back` returns |
"""

from __future__ import annotations

import json
import os
import signal
import sys
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import apsw

from zkd import config as configuration
from zkd.base.errors import OperatorError
from zkd.base.system import rights
from zkd.base.system.parent import die_with_parent
from zkd.base.system.priority import lower_priority
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.ops.local.replaying import passing_damage
from zkd.ops.snapshots.formats import formats_of
from zkd.ops.snapshots.taking import purge, take
from zkd.plugins import inventory, states
from zkd.storage.repair.check import check_tree_file
from zkd.storage.snapshots.recognition import NoSnapshot
from zkd.storage.snapshots.snapshot import ensemble_of, opened, require_related
from zkd.storage.treefile.reader import TreeReader
from zkd.tree.paths import ROOT


@contextmanager
def _unpacked(path: Path, config: Config) -> Iterator[tuple[TreeReader, Path]]:
    """Yield a snapshot's tree and a temporary directory in dataDir. If this process is killed, the
    admin process removes the directory."""
    with (
        rights.private(),
        TemporaryDirectory(".tmp", "restore-", config.data_dir, ignore_cleanup_errors=True) as name,
        opened(path, Path(name), tree_settings(config)) as reader,
    ):
        yield reader, Path(name)


def verify(path: Path, config: Config, *, other_ensemble: bool = False) -> int:
    """Verify a snapshot of Apache ZooKeeper or zkd, and return its zxid. Raises OperatorError, or
    NoSnapshot if the file is no snapshot. `other_ensemble` allows a snapshot of another
    ensemble."""
    try:
        with _unpacked(path, config) as (reader, _):
            findings = check_tree_file(reader.path, None)
            if findings:
                raise _damaged(path, findings[0].what)
            if not other_ensemble:
                folders = config.data_dir, config.data_log_dir
                option = "?other_ensemble=true"
                require_related(ensemble_of(path, reader), str(path), *folders, option)
            return reader.zxid
    except (apsw.Error, UnicodeDecodeError) as error:
        raise _damaged(path, str(error)) from error


def _damaged(path: Path, reason: str) -> OperatorError:
    what = f"the snapshot is damaged: {reason}"
    return OperatorError(what, str(path), "send another snapshot", code="snapshot_damaged")


def main() -> int:
    """Run the job on standard input, and write its result to standard output. The result keeps its
    form, because a running server of an earlier release starts this program after an upgrade."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # what is half done is removed
    die_with_parent(os.getppid())
    job = json.load(sys.stdin)
    answer: dict[str, Any]
    try:
        config = configuration.load(None, job["raw"])
        if "verify" in job:
            other = job.get("other_ensemble", False)
            answer = {"zxid": verify(Path(job["verify"]), config, other_ensemble=other)}
        elif "restore" in job:
            from zkd.ops.restore.live import Request, put_back

            request = Request(config, ROOT, False, True, job["delete_ephemerals"])
            with _unpacked(Path(job["restore"]), config) as (wanted, scratch):
                answer = put_back(wanted, request, Path(job["runtime_dir"]), scratch)
        elif "plugins" in job:
            answer = {"plugins": list(map(states.packed, inventory.rows_of(formats_of(config))))}
        elif "purge" in job:
            answer = {"removed": [str(path) for path in purge(config)]}
        else:
            flags = {name: job.get(name, False) for name in ("by_hand", "scheduled")}
            taken = passing_damage(config, take)(
                config, job["format"], None, committed=job["committed"], **flags
            )
            answer = taken.as_object()
    except OperatorError as error:
        answer = {"error": [error.what, error.where, error.mend], "code": error.code}
        answer["no_snapshot"] = isinstance(error, NoSnapshot)
    except (apsw.Error, OSError, ValueError) as error:
        traceback.print_exc()
        answer = {"error": [f"{type(error).__name__}: {error}", job["raw"].get("dataDir", ""), ""]}
    with suppress(BrokenPipeError):  # the server has stopped meanwhile
        os.write(sys.stdout.fileno(), json.dumps(answer).encode())
    return 0


if __name__ == "__main__":
    lower_priority()
    sys.exit(main())
