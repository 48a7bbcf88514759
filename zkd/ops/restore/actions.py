"""Actions: what one client did, as the user of an undo sees and names it. Pure.

An action is a run (runs.py), or several runs that belong together: the attempts of a recursive
delete, or the batches of an import. Its name lists ranges of zxids. A range stands for the writes
of one session, which is the session of the range's first transaction. The name therefore keeps its
meaning while the history grows.
"""

from __future__ import annotations

import posixpath
import re
from collections import Counter
from collections.abc import Container, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final, NamedTuple

from zkd.base.jute.changes import TxnChange
from zkd.base.units import plural
from zkd.ops.archive.changes import HistoryEntry
from zkd.ops.archive.history import time_text
from zkd.ops.restore.runs import CREATE, DELETE, SET_ACL, SET_DATA, Run, RunPage
from zkd.storage.txnlog.log import MAX_ZXID
from zkd.tree.paths import upwards

REPEAT_MS: Final = 600_000
"""The longest pause between two attempts of a recursive delete."""
ATTEMPTS_MAX: Final = 10
BATCH_PAUSE_MS: Final = 1000
"""The longest pause between two batches of different kinds that belong to one action."""
RANGES_MAX: Final = 100
_RANGE: Final = re.compile(r"(0x[0-9a-f]{1,16})(\.\.(0x[0-9a-f]{1,16})?)?", re.IGNORECASE)
_VERBS: Final = {
    DELETE: "deleted",
    CREATE: "created",
    SET_DATA: "set the data of",
    SET_ACL: "set the ACL of",
}


class WriteRange(NamedTuple):
    """The writes of the session of the transaction `first`, up to the zxid `last`."""

    first: int
    last: int

    def __str__(self) -> str:
        if self.last == self.first:
            return hex(self.first)
        return f"{self.first:#x}..{'' if self.last == MAX_ZXID else hex(self.last)}"


def read_name(name: str) -> list[WriteRange] | None:
    """Return the ranges of an action's name, the oldest first; None if the name is not valid."""
    ranges = []
    for text in name.split(","):
        if (match := _RANGE.fullmatch(text.strip())) is None:
            return None
        first = int(match[1], 16)
        last = int(match[3], 16) if match[3] else MAX_ZXID if match[2] else first
        ranges.append(WriteRange(first, last))
    is_valid = len(ranges) <= RANGES_MAX and all(0 < a <= b <= MAX_ZXID for a, b in ranges)
    return sorted(set(ranges)) if is_valid else None


@dataclass(frozen=True)
class Action:
    """Runs that are undone together, the newest first. `is_isolated`: the action is no routine,
    and its sessions did nothing else in the searched part of the history, like a command."""

    runs: Sequence[Run]
    is_isolated: bool = False

    @cached_property
    def parts(self) -> list[tuple[WriteRange, HistoryEntry, int]]:
        """Each range with its last change and the number of its changes, the oldest first."""
        groups: list[list[Run]] = []
        for run in self.runs:
            if not (groups and _precedes(run, groups[-1][-1])):
                groups.append([])
            groups[-1].append(run)
        return [
            (
                WriteRange(runs[-1].oldest.zxid, runs[0].newest.zxid),
                runs[0].newest,
                sum(run.count for run in runs),
            )
            for runs in groups
        ][::-1]

    @property
    def name(self) -> str:
        return ",".join(str(writes) for writes, _, _ in self.parts)

    @property
    def first(self) -> int:
        return min(run.oldest.zxid for run in self.runs)

    @property
    def newest(self) -> HistoryEntry:
        return max((run.newest for run in self.runs), key=lambda change: change.zxid)

    @property
    def is_complete(self) -> bool:
        return all(run.is_complete for run in self.runs)

    @cached_property
    def path(self) -> str:
        """The lowest znode whose subtree has all changes."""
        entries = (entry for run in self.runs for entry in run.entries.values())
        return posixpath.commonpath([entry.path() for entry in entries])

    @cached_property
    def counts(self) -> dict[str, int]:
        """The number of znodes for each operation. A created znode counts only as created."""
        created = set(self.paths(CREATE))
        counts = {
            op: len(created if op == CREATE else set(self.paths(op)) - created) for op in _VERBS
        }
        return {op: count for op, count in counts.items() if count}

    @property
    def size(self) -> int:
        return sum(self.counts.values())

    @property
    def summary(self) -> str:
        """What the client did, such as "deleted 21 znodes"."""
        bound = "" if self.is_complete else "at least "
        counts = self.counts.items()
        return ", ".join(f"{_VERBS[op]} {bound}{plural(count, 'znode')}" for op, count in counts)

    def __str__(self) -> str:
        what = {DELETE: "deletion", CREATE: "creation"}.get(op := self.newest.op, op)
        zxids = " to ".join(map(hex, sorted({self.first, self.newest.zxid})))
        when = f"at {zxids}, {time_text(self.newest.time_ms)}"
        return f"the {what if len(self.counts) == 1 else 'changes'} of {self.path} {when}"

    def paths(self, *ops: str) -> Iterator[str]:
        """Yield the znodes that the action has changed, or has changed with one of `ops`."""
        for run in self.runs:
            for op, entry in run.entries.items():
                if op in ops or not ops:
                    yield from entry.zxids

    def includes(self, change: TxnChange) -> bool:
        return any(
            last.session == change.session and writes.first <= change.zxid <= writes.last
            for writes, last, _ in self.parts
        )


class _Group:
    """The runs of an action while older runs may join them."""

    def __init__(self) -> None:
        self.runs: list[Run] = []
        self._paths: dict[str, set[str]] = {}
        """By operation, the znodes of the first `_indexed` runs."""
        self._indexed = 0

    def continues_batches(self, run: Run, batched: Container[Run]) -> bool:
        """Whether the run and these runs are parts of one import or the like: they follow each
        other closely, use multis, and write no znode twice."""
        if not (_closely_precedes(run, self.runs[-1]) and run in batched):
            return False
        return all(
            paths.isdisjoint(entry.zxids) or {op, later} == {SET_DATA, SET_ACL}
            for op, entry in run.entries.items()
            for later, paths in self._written().items()
        )

    def repeats_deletion(self, run: Run, is_isolated: bool) -> bool:
        """Whether the run is an earlier attempt of this deletion by the same client. A single
        delete is taken to be deliberate."""
        oldest = self.runs[-1]
        return (
            (is_isolated or _precedes(run, oldest))
            and run.count > 1
            and len(self.runs) < ATTEMPTS_MAX
            and run.newest.zxid < oldest.oldest.zxid
            and abs(oldest.oldest.time_ms - run.newest.time_ms) <= REPEAT_MS
            and _may_be_same_client(run.newest, oldest.newest)
            and not self._written()[DELETE].issuperset(run.entries[DELETE].zxids)
        )

    def _written(self) -> dict[str, set[str]]:
        for run in self.runs[self._indexed :]:
            for op, entry in run.entries.items():
                self._paths.setdefault(op, set()).update(entry.zxids)
        self._indexed = len(self.runs)
        return self._paths


def actions_of(page: RunPage) -> list[Action]:
    """Join the runs of a page into actions, the newest first."""
    groups: list[_Group] = []
    of_session: dict[int, _Group] = {}
    deletions: dict[str, _Group] = {}
    """By the top of a deletion, its oldest group so far."""
    batched = _batched(page.runs)
    for run in page.runs:
        group = of_session.get(run.session)
        group = group if group and group.continues_batches(run, batched) else None
        if run.is_deletion and run.session and not run.is_routine:
            top, is_isolated = run.entries[DELETE].path(), page.activity[run.session] == 1
            later = filter(None, map(deletions.get, upwards(top)))
            group = group or next((g for g in later if g.repeats_deletion(run, is_isolated)), None)
            if group is None:
                groups.append(group := _Group())
            deletions[top] = group
        elif group is None:
            groups.append(group := _Group())
        group.runs.append(run)
        of_session[run.session] = group
    return [Action(group.runs, _is_isolated(group.runs, page.activity)) for group in groups]


def _batched(runs: Iterable[Run]) -> set[Run]:
    """The runs of each burst that has a multi. A burst is runs that closely follow each other."""
    bursts: list[list[Run]] = []
    of_session: dict[int, list[Run]] = {}
    for run in runs:
        burst = of_session.get(run.session)
        if burst is None or not _closely_precedes(run, burst[-1]):
            bursts.append(burst := [])
            of_session[run.session] = burst
        burst.append(run)
    return {run for burst in bursts if any(one.has_multi for one in burst) for run in burst}


def _is_isolated(runs: Iterable[Run], activity: Counter[int]) -> bool:
    own = Counter(run.session for run in runs if not run.is_routine)
    return bool(own) and all(session and activity[session] == own[session] for session in own)


def _precedes(run: Run, later: Run) -> bool:
    """Whether the run is the last one of its session before `later`."""
    return (run.session, run.number) == (later.session, later.number + 1)


def _closely_precedes(run: Run, later: Run) -> bool:
    pause_ms = abs(later.oldest.time_ms - run.newest.time_ms)
    return _precedes(run, later) and pause_ms <= BATCH_PAUSE_MS


def _may_be_same_client(one: HistoryEntry, other: HistoryEntry) -> bool:
    """Whether nothing shows that two changes come from different hosts or logins."""
    callers = filter(None, (one.caller, other.caller))
    return len({(caller.address.rpartition(":")[0], caller.identity) for caller in callers}) < 2
