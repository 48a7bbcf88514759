"""Snapshots that the server takes itself, on a schedule or on a request to the admin server.

Snapshots are taken one at a time, each by a short-lived process (`snapshot_child.py`) that reads
while the server runs. A plugin may block there, and its memory is freed when it exits.

Only that process imports third-party formats. It is therefore also started to report their state:
at the start, after a snapshot, after a change of their settings, and while one of them is refused.
"""

from __future__ import annotations

import contextlib
import json
import math
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from zkd.base import on_disk
from zkd.base.attempts import cause_of
from zkd.base.bus.queries import Statistics
from zkd.base.errors import OperatorError
from zkd.base.system.flag import Flag
from zkd.config import Config, keys
from zkd.config.derived import rank_among_members
from zkd.ops.snapshots.taking import DEFAULT_FORMAT, FOLDER, whole_snapshots
from zkd.plugins import inventory, loader, states
from zkd.plugins.guard import PluginFaults
from zkd.server.admin.thread_queries import ThreadQueries
from zkd.storage.snapshots.recognition import NoSnapshot
from zkd.storage.stagger import wait_for_slot
from zkd.telemetry.logs import Log

CHILD: Final = "zkd.server.admin.snapshot_child"
LOOK_EVERY_S: Final = 1.0
LEFT: Final = "restore-*.tmp*"
"""The pattern of the files in dataDir that remain if the admin process is killed during a restore
over HTTP."""
BEHIND_S: Final = 30.0
"""How long a member may take to log what the ensemble has committed."""
RETRY_S: Final = 60.0
"""The pause after a failed snapshot, and after a plugin was refused."""
LISTING_LIMIT_S: Final = 120.0
"""The time for the process that only loads the plugins. It has a low priority on a busy machine."""


class Snapshots:
    """Takes, verifies and removes snapshots. For any thread but the main one."""

    def __init__(
        self,
        config: Config,
        log: Log,
        queries: ThreadQueries,
        failed: Callable[[], None],
        runtime_dir: Callable[[], Path],
    ) -> None:
        """Prepare the snapshots of a server. `failed` is called for each failed snapshot."""
        self._config = config
        self._runtime_dir = runtime_dir
        self._log = log
        self._queries = queries
        self._failed = failed
        self._one = threading.Lock()
        self._ending = Flag()
        self._child: subprocess.Popen[str] | None = None
        self.rows: Sequence[states.PluginRow] = ()
        """The state of the snapshot plugins; empty until it is known."""
        self._faults = PluginFaults()
        self._listed_with: object = None
        """The settings that `rows` are about; None if `rows` may be outdated."""
        self._listed_at = -math.inf
        for left in config.data_dir.glob(LEFT):
            shutil.rmtree(left) if on_disk.is_dir(left) else left.unlink()

    def take(self, name: str, *, by_hand: bool = False, scheduled: bool = False) -> dict[str, Any]:
        """Write a snapshot in the format `name` to dataDir/snapshots, and return the object that
        `zkd snapshot --json` prints. Raises OperatorError.

        A snapshot `by_hand` is kept for some time. After a `scheduled` snapshot, old snapshots are
        removed.
        """
        job = {"format": name, "by_hand": by_hand, "scheduled": scheduled}
        with self._one:
            try:
                taken = self._run({**job, "committed": self._committed()})
            except OperatorError as error:
                self._failed()
                self._log.error("snapshot.failed", **error.fields())
                raise
            finally:
                self._listed_with = None
        self._log.info("snapshot.taken", **taken)
        return taken

    def _committed(self) -> int | None:
        """Return the highest zxid that a front-end of this member has applied, which is committed;
        None for a standalone server."""
        if self._config.standalone:
            return None
        answers = self._queries.wait(Statistics()).by_name.values()
        return max((answer.get("applied", 0) for answer in answers), default=0)

    def _raw(self) -> dict[str, str]:
        """Return the configuration for a child process. It lacks the server lines, so
        `standaloneEnabled` is left out. The keys for snapshots get their present values, which a
        reload may have changed."""
        raw = {key: text for key, text in self._config.raw.items() if key != "standaloneEnabled"}
        for key in keys.TABLE:
            if key.reloadable and key.name.startswith(("autopurge.", "snapshot.keep.")):
                raw[key.name] = key.kind.show(getattr(self._config, key.attribute))
        return raw | {"snapshot.format": self._config.snapshot_format}

    def _run(self, job: dict[str, Any], limit_s: float | None = None) -> dict[str, Any]:
        """Run a job in a child process, and return its result. Raises OperatorError.

        The job is sent through a pipe, because the configuration may hold secrets and `ps` shows
        arguments.
        """
        text = json.dumps({"raw": self._raw(), **job})
        pipe = subprocess.PIPE
        command = [sys.executable, "-m", CHILD]
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as child:
            self._child = child
            try:
                output, _ = child.communicate(text, limit_s)
            except subprocess.TimeoutExpired:
                child.kill()
                what = f"the snapshot process did not answer within {limit_s:g} s"
                raise OperatorError(what) from None
            finally:
                self._child = None
        try:
            answer: dict[str, Any] = json.loads(output)
        except ValueError:
            raise OperatorError(
                f"the snapshot process exited with status {child.returncode}",
                str(self._config.data_dir / FOLDER),
                "see its output in the server's log",
            ) from None
        if "error" in answer:
            kind = NoSnapshot if answer.get("no_snapshot") else OperatorError
            raise kind(*answer["error"], code=answer.get("code", ""))
        return answer

    def verify(self, path: Path, *, other_ensemble: bool = False) -> int:
        """Verify a snapshot of any format, and return its zxid. Raises OperatorError, or NoSnapshot
        if the file is no snapshot. `other_ensemble` allows a snapshot of another ensemble."""
        with self._one:
            zxid: int = self._run({"verify": str(path), "other_ensemble": other_ensemble})["zxid"]
            return zxid

    def put_back(
        self, path: Path, confirm: Callable[[], None], *, delete_ephemerals: bool = False
    ) -> tuple[int, str]:
        """Replace the ensemble's tree with a snapshot's tree, while the ensemble serves
        (zkd/ops/restore/live.py).

        Return the zxid at which the trees were equal, and the path of a snapshot of the previous
        tree. `confirm` is called before the first write, and may raise. Raises OperatorError.
        """
        from zkd.ops.local.rewriting import RestoreSession

        try:
            session = RestoreSession(self._runtime_dir())  # can it be done?
            session.close()
            before = self._take_all_up_to(session.zxid)
            confirm()
            self._log.warning("restore.begins", snapshot=str(path), before=before)
            # The child of release 1.3.0, which a rollback may have installed, reads "live".
            job = {"restore": str(path), "live": before, "runtime_dir": str(self._runtime_dir())}
            with self._one:
                done = self._run(job | {"delete_ephemerals": delete_ephemerals})
        except OperatorError as error:
            self._log.error("restore.failed", **error.fields())
            raise
        zxid: int = done.pop("zxid")
        self._log.warning("restore.done", zxid=hex(zxid), **done)
        return zxid, before

    def _take_all_up_to(self, zxid: int) -> str:
        """Take a snapshot that has all transactions up to `zxid`, and return its path. Raises
        OperatorError."""
        deadline = time.monotonic() + BEHIND_S
        while True:
            taken = self.take(DEFAULT_FORMAT, by_hand=True)
            if int(taken["zxid"], 16) >= zxid:
                return str(taken["path"])
            if time.monotonic() > deadline:
                raise OperatorError(
                    f"this server's log ends at {taken['zxid']}, but the ensemble is at "
                    f"{zxid:#x}, so the restore would be impossible to undo",
                    taken["path"],
                    "nothing was changed; send the snapshot to another member",
                    code="log_behind",
                )
            time.sleep(LOOK_EVERY_S)

    def stop(self, timeout_s: float) -> None:
        """End the schedule, and abort a snapshot that is being taken. No partial file remains."""
        self._ending.set()
        if self._child is not None:
            self._child.terminate()

    # -- the state of the plugins --------------------------------------------------------------

    def _list_plugins_if_due(self) -> None:
        settings = self._config.plugin_settings, self._config.snapshot_format
        is_refused = any(row.is_problem for row in self.rows)
        is_retry = is_refused and time.monotonic() - self._listed_at >= RETRY_S
        if settings != self._listed_with or is_retry:
            self._listed_with = settings
            self.rows = self._list_plugins()
            self._listed_at = time.monotonic()

    def _list_plugins(self) -> list[states.PluginRow]:
        """Return the state of the snapshot plugins. The built-in ones need no process."""
        raw = self._raw()
        if not (foreign := loader.third_party(raw, "snapshot")):
            return inventory.rows_of(loader.gather(raw, ("snapshot",), faults=self._faults))
        try:
            with self._one:
                listed = self._run({"plugins": True}, LISTING_LIMIT_S)["plugins"]
            rows = [states.unpacked(key) for key in listed]
        except (OperatorError, OSError) as error:
            if self._ending.is_set():
                return []
            reason = f"the snapshot plugins cannot be loaded: {cause_of(error)}"
            rows = [inventory.row_of(source, "refused", (), reason) for source in foreign]
        for row in rows:
            if row.is_problem:
                self._faults.report(row.source, "import", f"is not used: {row.reason}")
        return rows

    # -- by a schedule -------------------------------------------------------------------------

    def run(self) -> None:
        """Take snapshots when they are due, and remove old ones, until `stop`. This is a thread's
        main loop."""
        failed_at = -RETRY_S
        purged_at = -math.inf
        self._list_plugins_if_due()
        while not self._ending.wait(LOOK_EVERY_S):
            self._list_plugins_if_due()
            purge_s = self._config.autopurge_purge_interval / 1000
            if purge_s and time.monotonic() - purged_at >= purge_s:
                purged_at = time.monotonic()
                self._purge()
            interval_s = self._config.snapshot_interval / 1000
            if not interval_s or time.monotonic() - failed_at < RETRY_S:
                continue
            if not self._wait_until_due(interval_s):
                continue
            try:
                self.take(self._config.snapshot_format, scheduled=True)
            except OperatorError, OSError, TimeoutError:
                failed_at = time.monotonic()

    def _wait_until_due(self, interval_s: float) -> bool:
        """Whether a snapshot is to be taken now. A member takes it in its own slot, and waits here
        if that begins before the next look. It may be one slot early: the newest file is younger
        than the last slot by the time that it took to write."""
        rank, members = rank_among_members(self._config)
        slot_s = min(self._config.snapshot_slot / 1000, interval_s / members) if members > 1 else 0
        now = time.time()
        wait_s = wait_for_slot(rank, members, slot_s, now)
        if wait_s > LOOK_EVERY_S or now + wait_s - self._newest_s() < interval_s - slot_s:
            return False
        return not self._ending.wait(wait_s)

    def _purge(self) -> None:
        """Remove old snapshots, also those that the server did not take. If there are only few, no
        process is started for it."""
        if len(whole_snapshots(self._config.data_dir)) <= self._config.autopurge_snap_retain_count:
            return
        try:
            with self._one:
                removed = self._run({"purge": True})["removed"]
        except (OperatorError, OSError) as error:
            self._log.error("snapshot.not_removed", reason=str(error))
            return
        if removed:
            self._log.info("snapshot.removed", paths=removed)

    def _newest_s(self) -> float:
        """Return the Unix time of the newest snapshot file, by which the schedule survives a
        restart. A time in the future is ignored, because the clock has been set back since."""
        now, times = time.time(), [0.0]
        for path in whole_snapshots(self._config.data_dir):
            with contextlib.suppress(FileNotFoundError):  # `zkd snapshot` removes old ones, too
                times.append(path.stat().st_mtime)
        return max(at for at in times if at <= now)
