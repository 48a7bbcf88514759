"""Members of a real ensemble take their scheduled snapshots one after the other."""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.harness.ensemble import Ensemble, Writer
from tests.harness.waiting import until

pytestmark = pytest.mark.alone

SLOT_S = 3


def slots(folder: Path, pattern: str, since: float) -> set[int]:
    """The slots, from 0 to 2, in which the files were written that are newer than `since`."""
    times = [path.stat().st_mtime for path in folder.glob(pattern)]
    return {int(at / SLOT_S) % 3 for at in times if at > since}


def test_members_take_scheduled_snapshots_in_their_slots() -> None:
    """By the servers' own schedule, and by a command that cron starts on all of them at once."""
    settings = {"snapshot.interval": f"{3 * SLOT_S}s", "snapshot.slot": f"{SLOT_S}s"}
    with Ensemble(3, frontends=1, **settings) as ensemble:
        writer = Writer(ensemble.client())
        servers = list(ensemble.servers.values())
        until(lambda: 0.5 < time.time() / SLOT_S % 1 < 0.7)  # too late to begin in this slot
        since = time.time()
        lines = [f"server.{sid}={line}" for sid, line in ensemble.lines.items()]
        lines += ["initLimit=10", "syncLimit=5", f"snapshot.slot={SLOT_S}s"]
        command = [sys.executable, "-m", "zkd", "snapshot", "--scheduled"]
        command += [f"--set={line}" for line in lines]
        jobs = [
            subprocess.Popen([*command, f"--data={one.data_dir}", f"--output={one.data_dir}/cron"])
            for one in servers
        ]
        assert [job.wait(30) for job in jobs] == [0, 0, 0]
        for rank, server in enumerate(servers):
            folder = server.data_dir
            assert slots(folder, "cron", since) == {rank}
            assert until(lambda at=folder: slots(at, "snapshots/*.zkd", since)) == {rank}
        writer.stop()
