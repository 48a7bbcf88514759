"""The verdict on a run of the nemesis, and its figures.

Beside the rules of tests/integration/ensembles/judge.py, it applies lifetimes.py, locks.py,
connections.py, records.py and linearizability.py. With `observer.maxStaleness`, an observer's read
must show every write that was acknowledged that long before, plus 1.5 s for the line.

These refusals are allowed: a moved session after a reconnect, a missing ephemeral znode, and an
expired session if some member runs another release. So is DATAINCONSISTENCY during disk-fails.
During disk-full and the next episode, a write may get SYSTEMERROR, and must then have no effect.
CONNECTIONLOSS is never a reply.

An episode's stall is the longest time without an acknowledged write, between the first fault and
the recovery.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from itertools import accumulate, pairwise
from pathlib import Path

from tests.faults.chaos import checker
from tests.faults.chaos.checker import Violation
from tests.faults.chaos.history import History, Kind, Op
from tests.faults.nemesis import connections, lifetimes, linearizability, locks, records
from tests.faults.nemesis.lifetimes import Promises
from tests.harness.wire import SESSION_EXPIRED, SESSION_MOVED
from tests.integration.ensembles import judge as ensembles
from zkd import config as configuration
from zkd.base.errors import OperatorError
from zkd.ops.archive.history import ArchiveHistory as Archive
from zkd.ops.archive.store import FolderStore
from zkd.ops.local.histories import backup_history, server_history

NO_PROMISES = Promises()


def judge(
    history: History, promises: Promises = NO_PROMISES, *, allow: Collection[str] = ()
) -> list[Violation]:
    """What the project's checker and Porcupine find, in the order of the ticks, except the
    violations of the checks in `allow`."""
    found = [*by_own_checker(history, promises), *linearizability.violations(history)]
    return sorted((one for one in found if one.check not in allow), key=lambda one: one.tick)


def by_own_checker(history: History, promises: Promises) -> list[Violation]:
    """The rules for ensembles, where sessions may expire, and the rules for locks."""
    lives = lifetimes.lifetimes(history, promises)
    nodes = lifetimes.Ephemerals(history, revivals=promises.revivals)

    def is_explained(op: Op) -> bool:
        """A connection attempt that a client has given up can take its session to that member."""
        has_moved = op.err == SESSION_MOVED and lives[op.session].attachments > 1
        has_expired = op.err == SESSION_EXPIRED and not promises.connected
        return has_moved or has_expired or nodes.missed_by(op) is not None

    refused = [op for op in history.ops if op.err and not is_explained(op)]
    # The close of a local session is no transaction.
    ops = [op for op in history.ops if op.kind is not Kind.CLOSE or not lives[op.session].is_local]
    ended = replace(history, ops=[*ops, *lifetimes.possible_ends(lives)])
    return [
        *ensembles.judge(ended, without=("sessions", "answers")),
        *checker.answers(replace(history, ops=refused)),
        *lifetimes.sessions(history, lives),
        *lifetimes.ephemerals(history, lives, nodes),
        *locks.locks(history, lives, nodes),
        *locks.fencing(history, nodes),
    ]


def too_old(history: History, hosts: Collection[str], limit_s: float) -> Iterator[Violation]:
    """The reads at these servers that lack a write which was acknowledged `limit_s` before."""
    writes = [op for op in checker.in_order(history) if op.answered and op.writes]
    times = [op.returned_s for op in writes]
    zxids = [0, *accumulate((op.zxid for op in writes), max)]
    for connection in connections.of(history):
        for op in connection.ops if connection.began.host in hosts else ():
            due = zxids[bisect_left(times, op.called_s - limit_s)]
            if op.answered and not op.writes and op.zxid < due:
                text = f"0x{op.zxid:x} lacks 0x{due:x}, which is more than {limit_s:g} s old"
                yield Violation("staleness", f"{checker.describe(op)}: {text}", checker.told_at(op))


def recorded(
    history: History, top: str, directory: Path, *, upto: int = 0, ordered: bool = False
) -> list[Violation]:
    """Where the history in the data directory of a stopped or running member differs from what
    clients saw below `top`. The load must have stopped. `upto` is a zxid that the member must have
    reached; without it the member may lag. `ordered`: the writes of each session must be in the
    order of their calls, including the sets of abandoned connections."""
    config = configuration.load(None, {"dataDir": str(directory)})
    committed = server_history(config, whole_log=False)
    return _compared("history", history, top, committed, upto, ordered=ordered)


def backed_up(
    history: History, top: str, backup_directory: Path, *, upto: int = 0
) -> list[Violation]:
    """The same for the transactions in a backup."""
    return _compared("backup", history, top, _backup(backup_directory), upto)


@contextmanager
def _backup(directory: Path) -> Iterator[Archive]:
    yield backup_history(FolderStore(directory))


def _compared(
    check: str,
    history: History,
    top: str,
    opening: AbstractContextManager[Archive],
    upto: int,
    *,
    ordered: bool = False,
) -> list[Violation]:
    try:
        with opening as archive:
            changes, spans = records.read(archive, top)
    except OperatorError as error:
        return [Violation(check, f"it cannot be read: {error}", 0)]
    found = list(records.differences(history, changes, spans))
    if ordered:
        found += records.overtaken(history, changes)
    if (end := max((last for _, last in spans), default=0)) < upto:
        found.append((f"it ends at 0x{end:x}, before 0x{upto:x}", 0))
    return [Violation(check, text, tick) for text, tick in found]


def acknowledged_writes(history: History) -> int:
    """How many writes took effect and were answered. A multi is one write."""
    return sum(op.answered and op.writes for op in history.ops)


def longest_without_writes(ops: Iterable[Op], begin_s: float, end_s: float) -> float:
    """The most seconds between two values of time.monotonic() in which none of these operations was
    an acknowledged write."""
    times = (op.returned_s for op in ops if op.answered and op.writes)
    within = sorted(seconds for seconds in times if begin_s < seconds < end_s)
    return max(later - earlier for earlier, later in pairwise([begin_s, *within, end_s]))
