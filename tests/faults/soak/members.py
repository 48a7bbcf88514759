"""The ensemble of a soak, and what the operating system says of its processes and files.

Three members of `zkd ensemble create` run with TLS, SASL, the history and the audit log, each with
the memory and the volume of the nemesis's small machine. Caches and files have small limits, so
that they fill early. `zkd backup --follow` runs for member 1, and is measured like the server.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from tests.faults.nemesis.site import SMALL_MEMORY_MIB, SMALL_VOLUME_MIB
from tests.faults.soak import past
from tests.faults.soak.report import Figures, kind_of_file
from tests.harness.commands import zkd_process
from tests.harness.disks import Disk
from tests.harness.process_tree import Group, die_with_parent, kill_tree, processes
from tests.harness.secured import Secured
from tests.harness.waiting import until

MEMBERS = (1, 2, 3)
SETTINGS = (
    "tickTime=2000",
    "syncLimit=10",
    "initLimit=20",
    "cache.bytes=8MB",
    "pathStats.slotCapacity=8",
    "log.retain=10000",
    "preAllocSize=4096",
    "history.retain=4MB",
    "plugin.audit.json.maxBytes=1000000",
    "plugin.audit.json.backups=2",
)
"""Caches and files have small limits, so that they are full before the half that is judged."""
MB = 1 << 20
PAST_DAYS = 7
PAST_WRITES = 24
"""The writes of the past in every two minutes. A week of them fits into the small history."""


@contextmanager
def running(out: Path, settings: Sequence[str]) -> Iterator[Members]:
    """An ensemble of `zkd ensemble create` on small machines, which is a week old. The members end
    with this process. Their logs stay in `out`; their data are removed."""
    ensemble = Secured(out / "ensemble")
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, ensemble.directory, ignore_errors=True)
        backups = ensemble.directory / "continuous"
        settings = (*SETTINGS, f"backup.to={backups}", *settings)
        ensemble.create("--user", "app", *(f"--set={one}" for one in settings))
        backups.mkdir()
        members = Members(ensemble, out, stack)
        for member in MEMBERS:
            ensemble.install(member, "--start", "no")
            stack.enter_context(Disk(ensemble.data(member), SMALL_VOLUME_MIB, allocated=True))
            members.start(member)
        members.grow_old()
        yield members


class Members:
    """The servers of an ensemble. `stack` stops them."""

    def __init__(self, ensemble: Secured, out: Path, stack: ExitStack) -> None:
        self.ensemble = ensemble
        self._out = out
        self._stack = stack
        self._servers: dict[int, subprocess.Popen[bytes]] = {}
        self.backup: subprocess.Popen[bytes]
        self._groups = {member: stack.enter_context(Group()) for member in MEMBERS}
        for group in self._groups.values():
            group.limit(SMALL_MEMORY_MIB * MB)

    @property
    def pids(self) -> dict[int, int]:
        return {member: server.pid for member, server in self._servers.items()}

    def start(self, member: int, release: Path | None = None) -> None:
        """Start this checkout, or the sources of a `release`, which get a log of their own."""
        path = self._out / "release.log" if release else log_of(self._out, member)
        sources = {"PYTHONPATH": f"{release}:{release}/plugins"} if release else {}
        serve = sys.executable, "-P", "-m", "zkd", "serve", str(self.ensemble.config(member))
        with path.open("ab") as log:
            self._servers[member] = subprocess.Popen(
                [*self._groups[member].prefix(), *serve],
                cwd=release,
                env=os.environ | sources,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                preexec_fn=die_with_parent,
            )
        self._stack.callback(_stop, self._servers[member])

    def grow_old(self) -> None:
        """Give the new members a past, and begin a continuous backup of the first one."""
        self.leader()  # an election gives the data an epoch and an identity
        for server in self._servers.values():
            _stop(server)
        past.live([self.ensemble.config(member) for member in MEMBERS], PAST_DAYS, PAST_WRITES)
        for member in MEMBERS:
            self.start(member)
        self.leader()
        follow = sys.executable, "-P", "-m", "zkd", "backup", "--follow", self.ensemble.config(1)
        with (self._out / "backup.log").open("ab") as log:
            self.backup = subprocess.Popen(
                follow, stdout=log, stderr=log, start_new_session=True, preexec_fn=die_with_parent
            )
        self._stack.callback(self.stop_backup)

    def stop_backup(self) -> None:
        _stop(self.backup)

    def leader(self) -> int:
        """Wait until all members serve, and return the leader."""

        def leader() -> int | None:
            profile = self.ensemble.directory / "profile"
            done = zkd_process("ensemble", "status", "--profile", profile, "--json", status=None)
            members = [] if done.returncode else json.loads(done.stdout)["members"]
            return next((member["id"] for member in members if member["mode"] == "leader"), None)

        return until(leader, 120, "not all members serve")

    def restart(self, member: int, release: Path | None = None) -> None:
        _stop(self._servers[member])
        self.start(member, release)


def log_of(out: Path, member: int) -> Path:
    return out / f"member-{member}.log"


def _stop(server: subprocess.Popen[bytes]) -> None:
    server.terminate()
    try:
        server.wait(20)
    except subprocess.TimeoutExpired:
        kill_tree(server.pid)
        server.wait()


class Meter:
    """Reads the figures of the members' processes and files."""

    def __init__(self, members: Members, out: Path) -> None:
        self._ensemble = members.ensemble
        self._pids = members.pids
        self._backup = members.backup
        self._out = out
        self._known: dict[str, int] = {}
        """The ID of each process at the last reading."""
        self._cpu: dict[str, tuple[float, float]] = {}
        """The time of the last reading of each process, and its CPU seconds then."""
        self._restarts = 0

    def read(self) -> Figures:
        figures: dict[tuple[str, str], float] = {}
        found = {
            f"{member} {name.removesuffix(' 1')}": pid
            for member, root in self._pids.items()
            for name, pid in processes(root).items()
        }
        if self._backup.poll() is None:
            found["1 backup"] = self._backup.pid
        for subject, pid in self._known.items():
            if found.get(subject) != pid:
                self._restarts += 1
                self._cpu.pop(subject, None)
        self._known = found
        for subject, pid in found.items():
            with suppress(OSError, KeyError):  # it has just ended
                figures |= {(subject, name): one for name, one in self._process(subject, pid)}
        for member in self._pids:
            for kind, size in self._files(member).items():
                figures[f"{member} {kind}", "disk_mb"] = size / MB
        return figures | {("ensemble", "restarts"): self._restarts}

    def _process(self, subject: str, pid: int) -> Iterator[tuple[str, float]]:
        proc = Path(f"/proc/{pid}")
        rows = map(str.split, (proc / "smaps_rollup").read_text().splitlines()[1:])
        kb = {row[0]: int(row[1]) for row in rows}
        yield "anonymous_mb", (kb["Anonymous:"] + kb["Swap:"]) / 1024
        yield "pss_mb", kb["Pss:"] / 1024
        yield "descriptors", len(list((proc / "fd").iterdir()))
        stat = (proc / "stat").read_text().rpartition(")")[2].split()
        yield "threads", int(stat[17])
        now, cpu_s = time.monotonic(), (int(stat[11]) + int(stat[12])) / os.sysconf("SC_CLK_TCK")
        if before := self._cpu.get(subject):
            yield "cpu_percent", 100 * (cpu_s - before[1]) / (now - before[0])
        self._cpu[subject] = now, cpu_s

    def _files(self, member: int) -> Counter[str]:
        sizes: Counter[str] = Counter()
        data = self._ensemble.data(member)
        for folder, _, names in os.walk(data):
            for path in (Path(folder, name) for name in names):
                with suppress(OSError):  # it has just been removed
                    sizes[kind_of_file(str(path.relative_to(data)))] += path.stat().st_blocks * 512
        with suppress(OSError):
            sizes["server log"] = log_of(self._out, member).stat().st_size
        return sizes
