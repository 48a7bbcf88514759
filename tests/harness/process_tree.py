"""Finds a server's processes, and kills, stops or continues them, or limits their resources.

A process of zkd is known by its title (`zkd: frontend 1 ...`) and by descending from the one that
was started; no other process is ever touched.
"""

from __future__ import annotations

import contextlib
import ctypes
import itertools
import os
import re
import signal
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from subprocess import Popen
from typing import Self

import psutil

from tests.harness.waiting import until
from zkd.testing.throwaway import Server

WITHIN_S = 30.0
_PR_SET_PDEATHSIG = 1
_libc = ctypes.CDLL(None, use_errno=True)
_TITLE = re.compile(rb"^zkd: (frontend \d+|peer|storage|admin)\b")
held_ports: list[int] = []
"""The client ports of the servers that are inside `still`."""


def die_with_parent() -> None:
    """As `preexec_fn` of Popen: the process is killed when the thread that starts it ends."""
    _libc.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)


def descendants(pid: int) -> list[int]:
    """The process's children, theirs, and so on; parents first."""
    found: list[int] = []
    with contextlib.suppress(OSError):  # the process has ended
        for task in Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(OSError):  # only this thread has ended
                for child in (task / "children").read_text().split():
                    found += [int(child), *descendants(int(child))]
    return found


def name_of(pid: int) -> str | None:
    """Which process of zkd this is by its title; None for others, and for one just forked."""
    try:
        match = _TITLE.match(Path(f"/proc/{pid}/cmdline").read_bytes())
    except OSError:
        return None
    return match.group(1).decode() if match else None


def processes(root: int) -> dict[str, int]:
    """The running processes of one zkd by name; the one that was started is `supervisor`."""
    named = {"supervisor": root}
    for pid in descendants(root):
        name = name_of(pid)
        if name is not None and lives(pid):
            named[name] = pid
    return named


def _threads(pid: int) -> set[str]:
    """The states of a process's threads. The first one is a zombie while another one still holds
    all that the process has: files, locks, ports."""
    found = set()
    with contextlib.suppress(OSError):
        for task in Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(OSError, IndexError):
                found.add((task / "stat").read_text().rpartition(")")[2].split()[0])
    return found


def _wait(pids: Iterable[int], states: str) -> None:
    """Until all threads of these are in one of these states, or gone."""
    end = time.monotonic() + WITHIN_S
    for pid in pids:
        while not _threads(pid) <= set(states):
            if time.monotonic() > end:
                raise TimeoutError(f"process {pid} has taken no signal: {_threads(pid)}")
            time.sleep(0.001)  # between two looks, not instead of one


def wait_gone(pids: Iterable[int]) -> None:
    """Wait until these processes have ended, and with them their hold on ports and locks."""
    _wait(pids, "ZX")


def wait_still(pids: Iterable[int]) -> None:
    """Wait until these have taken SIGSTOP: until one thread has, the others go on."""
    _wait(pids, "TZX")


def signal_all(pids: Iterable[int], number: signal.Signals) -> None:
    """Send a signal to each that still exists."""
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def freeze_tree(root: int) -> list[int]:
    """SIGSTOP a process and all its descendants, top first so that none is started meanwhile; all
    stand still when this returns."""
    pids: list[int] = []
    new = [root]
    while new:
        signal_all(new, signal.SIGSTOP)
        wait_still(new)
        pids += new
        new = [pid for pid in descendants(root) if pid not in pids]
    return pids


def kill_tree(root: int) -> None:
    """SIGKILL a process and all its descendants, and wait until they are gone; stopped first, so
    none sees another die."""
    pids = freeze_tree(root)
    signal_all(pids, signal.SIGKILL)
    wait_gone(pids)


def holder(client_port: int, server_port: int, pids: Iterable[int]) -> int | None:
    """Which of `pids` holds the server's end of the loopback connection from `client_port`."""
    for pid in pids:
        with suppress(psutil.Error, OSError):
            for one in psutil.Process(pid).net_connections("tcp4"):
                if one.raddr and (one.laddr.port, one.raddr.port) == (server_port, client_port):
                    return pid
    return None


def hold(*pids: int) -> None:
    """SIGSTOP; all stand still when this returns."""
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    wait_still(pids)


@contextlib.contextmanager
def still(server: Server, *names: str) -> Iterator[None]:
    """Some processes of a server stand still meanwhile; all, if none is named. A named process that
    is being started is waited for."""

    def chosen() -> list[int]:
        running = server.pids()
        return [running[name] for name in names or running] if set(names) <= set(running) else []

    pids = until(chosen, why=f"{names} do not run")
    held_ports.append(server.port)
    try:
        hold(*pids)
        yield
    finally:
        held_ports.remove(server.port)
        signal_all(pids, signal.SIGCONT)  # the test may have killed one


def title(pid: int) -> str:
    """What ps(1) shows of a process."""
    return Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode().strip()


def lives(pid: int) -> bool:
    """Whether a process is there and is no zombie."""
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.Error, OSError:
        return False


_CGROUPS = Path("/sys/fs/cgroup")
_group_numbers = itertools.count()


class Group:
    """A control group with a memory limit, which needs root. With cgroup v1 it is two groups: one
    in the hierarchy with memory, one in the hierarchy with its pressure."""

    def __init__(self, controller: str = "memory") -> None:
        lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
        own = {name: path.lstrip("/") for _, names, path in lines for name in names.split(",")}
        name = f"zkd-test-{os.getpid()}-{next(_group_numbers)}"
        self._is_v1 = controller in own
        if self._is_v1:
            self._homes = [_CGROUPS / controller / own[controller], _CGROUPS / "unified" / own[""]]
            self._folders = [home / name for home in self._homes]
        else:  # a group that has processes cannot give its children a memory limit
            self._homes, self._folders = [_CGROUPS / own[""]], [_CGROUPS / name]

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as undo:
            for folder in self._folders:
                folder.mkdir()
                undo.callback(folder.rmdir)
            undo.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        for folder in self._folders:
            until(lambda folder=folder: folder.rmdir() is None)

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Processes that start in this block belong to the group."""
        try:
            for folder in self._folders:
                (folder / "cgroup.procs").write_text("0")
            yield
        finally:
            for home in self._homes:
                (home / "cgroup.procs").write_text("0")

    @contextmanager
    def holding(self, pids: Iterable[int]) -> Iterator[None]:
        """These running processes, and the ones that they start, belong to the group meanwhile."""
        try:
            for pid, folder in itertools.product(pids, self._folders):
                (folder / "cgroup.procs").write_text(str(pid))
            yield
        finally:
            for folder, home in zip(self._folders, self._homes, strict=True):
                for held in (folder / "cgroup.procs").read_text().split():
                    with suppress(ProcessLookupError):
                        (home / "cgroup.procs").write_text(held)

    def limit(self, size: int) -> None:
        """Set the memory limit in bytes, without swap."""
        limit, swap = "memory.max", "memory.swap.max"
        if self._is_v1:
            limit, swap = "memory.limit_in_bytes", "memory.swappiness"
        with suppress(OSError):  # a kernel without swap has no such file
            (self._folders[0] / swap).write_text("0")
        (self._folders[0] / limit).write_text(str(size))

    def prefix(self) -> tuple[str, ...]:
        """The words before a command that is to run in the group."""
        enter = 'echo 0 > "$0/cgroup.procs" && exec "$@"'
        return tuple(word for one in self._folders for word in ("sh", "-c", enter, str(one)))

    def oom_kills(self) -> int:
        """How many processes of the group the kernel has killed for lack of memory."""
        name = "memory.oom_control" if self._is_v1 else "memory.events"
        words = (self._folders[0] / name).read_text().split()
        return int(words[words.index("oom_kill") + 1])


class CpuGroup(Group):
    """A control group with a CFS quota, which is how containers get a CPU limit. Its weight
    is high, so that the quota is the limit even on a busy machine."""

    PERIOD_US = 100_000

    def __init__(self, cores: float) -> None:
        super().__init__("cpu")
        self._quota_us = round(cores * self.PERIOD_US)

    def __enter__(self) -> Self:
        folder = super().__enter__()._folders[0]
        if self._is_v1:
            (folder / "cpu.cfs_period_us").write_text(str(self.PERIOD_US))
            (folder / "cpu.cfs_quota_us").write_text(str(self._quota_us))
            (folder / "cpu.shares").write_text("10240")
        else:
            (folder / "cpu.max").write_text(f"{self._quota_us} {self.PERIOD_US}")
            (folder / "cpu.weight").write_text("1000")
        return self

    def throttled_s(self) -> float:
        """The length of all periods in which the group has used up its quota."""
        words = (self._folders[0] / "cpu.stat").read_text().split()
        return int(words[words.index("nr_throttled") + 1]) * self.PERIOD_US / 1e6


class Budget(contextlib.ExitStack):
    """The memory of one server, which starts with `prefix` and `settings`. The server gets a
    cgroup if the machine allows one, and `memory.budget` otherwise. A thread samples the
    PSS of the process that `root` returns, and of its descendants."""

    def __init__(self, size: int, root: Callable[[], Popen[bytes] | None]) -> None:
        super().__init__()
        self.size, self._root = size, root
        self.peak = 0
        self.peaks: dict[str, int] = {}
        """The peak of each process. The children of the named processes count as `helpers`."""
        self.prefix: tuple[str, ...] = ()
        self.settings = {"memory.budget": f"{size >> 20}MB"}
        self._group: Group | None = None
        self._oom_kills = self._unjudged_peak = 0
        with suppress(OSError, KeyError):
            if not os.environ.get("ZKD_NO_CGROUP"):
                group = self.enter_context(Group())
                group.limit(size)
                self._group, self.prefix, self.settings = group, group.prefix(), {}
        self._closed = threading.Event()
        self.callback(self._closed.set)
        threading.Thread(target=self._watch, daemon=True).start()

    def _watch(self) -> None:
        while not self._closed.wait(0.5):
            used = self.used()
            self.peak = max(self.peak, used.total())
            self._unjudged_peak = max(self._unjudged_peak, used.total())
            self.peaks = used | Counter(self.peaks)

    def used(self) -> Counter[str]:
        """The PSS of each process in bytes."""
        used: Counter[str] = Counter()
        if root := self._root():
            used["supervisor"] = pss_bytes([root.pid])
            for pid in descendants(root.pid):
                name = name_of(pid)  # a forked helper has its parent's title
                used[name if name and name not in used else "helpers"] += pss_bytes([pid])
        return used

    def oom_kills(self) -> int:
        return self._group.oom_kills() if self._group else 0

    def excess(self) -> str:
        """How the server has exceeded the budget since the last call; empty if it has not."""
        peak, self._unjudged_peak = self._unjudged_peak, 0
        if kills := self.oom_kills() - self._oom_kills:
            self._oom_kills += kills
            return f"{kills} OOM kills"
        return f"a peak of {peak >> 20} MiB" if peak > self.size else ""

    def __str__(self) -> str:
        kind = "cgroup" if self._group else "no cgroup"
        return f"peak {self.peak >> 20} MiB ({kind}): {in_mib(self.peaks)}"


def in_mib(sizes: Mapping[str, int]) -> str:
    """The sizes of processes, as text."""
    return ", ".join(f"{name} {size >> 20}" for name, size in sorted(sizes.items()))


def pss_bytes(pids: Iterable[int]) -> int:
    """Proportional set size of processes together."""
    total = 0
    for pid in pids:
        with suppress(psutil.Error, OSError):
            total += psutil.Process(pid).memory_full_info().pss
    return total


def frontend_bytes(server: Server) -> int:
    """Resident bytes of all front-ends."""
    pids = [pid for name, pid in server.pids().items() if name.startswith("frontend")]
    return sum(psutil.Process(pid).memory_info().rss for pid in pids)
