"""Judges lost connections: a member closes a connection only for a reason that the manual names.

connections (`connections`)
    A client with a long session loses its connection only if one of these conditions holds:

    - A fault has ended the member's front-end, or has struck the link to its clients.
    - The member has completed no write for `election.wait`. An observer with `maxStaleness` must
      still keep a connection that only reads, for that time.
    - The member has logged that its disk is full or stalled, that it is late, or that it has loaded
      a snapshot.
    - The member's role has ended, and a write without a fence was in flight: of a local session, or
      through a relay or an observer master.

Short sessions are not judged, because their leases also end when a busy machine is late.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from tests.faults.chaos.checker import Violation, told_at
from tests.faults.chaos.history import History, Kind, Loss, Mark, Note, Op
from tests.faults.nemesis.plan import Fault
from tests.faults.nemesis.topology import Layout, Topology

ELECTION_WAIT_S = 4.0
LONG_SESSION_S = 10.0
_NOTICED_WITHIN_S = 1.0
"""The longest time between a line in a member's log and the loss that belongs to it."""
_CLOSING_KINDS = frozenset({
    "kill", "kill-some", "kill-all", "vanish", "power", "power-all", "wipe", "foreign", "roll-back",
    "rolling-restart", "disk-fails", "disk-full", "cut-clients", "reset-clients", "remove",
    "power-slow",
})  # fmt: skip
_CLOSES_ALL = re.compile(r" member\.(disk_stalled|late) | member\.synchronising by=SNAP ")
_ROLE_ENDS = re.compile(r" member\.(role|begins) ")


@dataclass(slots=True)
class Connection:
    """One connection of a client, with the operations that were sent on it."""

    began: Mark
    lost: Mark | None = None
    ops: list[Op] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Period:
    """The faults between two readings of the logs, and what each member has logged meanwhile."""

    begin_s: float
    end_s: float
    faults: Sequence[Fault]
    logs: Mapping[int, str]


def of(history: History) -> list[Connection]:
    """All connections of a history."""
    by_client: dict[int, list[Connection]] = defaultdict(list)
    for mark in history.marks:
        if mark.note is Note.ATTACHED:
            by_client[mark.client].append(Connection(mark))
        elif mark.note is Note.LOST:
            by_client[mark.client][-1].lost = mark
    for op in history.ops:
        own = by_client[op.client]
        own[bisect_left(own, op.called, key=lambda one: one.began.tick) - 1].ops.append(op)
    return [connection for own in by_client.values() for connection in own]


def ruled_out(
    history: History, topology: Topology, sids: Mapping[str, int], periods: Sequence[Period]
) -> Iterator[Violation]:
    """See the module's docstring. `sids` has the server ID for each host."""
    connections = of(history)
    writes: dict[str, list[Op]] = defaultdict(list)
    for one in connections:
        writes[one.began.host] += (op for op in one.ops if op.answered and op.kind is Kind.SET)
    owners = {op.session for op in history.ops if op.ephemeral}
    for connection in connections:
        lost = connection.lost
        if lost is None or lost.text == Loss.DROPPED or lost.timeout_s < LONG_SESSION_S:
            continue
        sid, now = sids[lost.host], lost.seconds
        near = [
            one
            for one in periods
            if one.begin_s - _NOTICED_WITHIN_S < now < one.end_s + _NOTICED_WITHIN_S
        ]
        faults = [fault for one in near for fault in one.faults if sid in fault.members]
        log = "".join(one.logs[sid] for one in near)
        if _closes(faults, topology) or _CLOSES_ALL.search(log):
            continue
        is_observer = sid > topology.voters
        changes_role = any(fault.kind == "change-role" for fault in faults)
        open_kinds = {op.kind for op in connection.ops if op.returned is None}
        only_reads = open_kinds <= {Kind.GET, Kind.LIST} and lost.session not in owners
        waits_s = ELECTION_WAIT_S
        if is_observer and only_reads and not changes_role:
            # Its data are old from the leader's last heartbeat on, which precedes the last write.
            waits_s = max(waits_s, topology.modes.max_staleness_s - _NOTICED_WITHIN_S)
        # The member has closed the connection before it completed a write of a later connection.
        earlier = (op for op in writes[lost.host] if told_at(op) < lost.tick)
        if not any(now - waits_s < op.called_s for op in earlier):
            continue
        is_local = topology.modes.local_sessions and not _is_global(history, lost)
        is_relayed = topology.modes.is_relayed and (is_observer or changes_role)
        writes_in_flight = open_kinds - {Kind.GET, Kind.LIST, Kind.SYNC}
        if writes_in_flight and (is_local or is_relayed) and _ROLE_ENDS.search(log):
            continue
        text = f"client {lost.client}'s connection to member {sid} was {lost.text}"
        yield Violation("connections", f"{text} (session 0x{lost.session:x})", lost.tick)


def _closes(faults: Iterable[Fault], topology: Topology) -> bool:
    """Whether one of a member's faults ends its connections. With `observerMasterPort` a member
    restarts its processes when its role changes."""
    return any(
        fault.kind in _CLOSING_KINDS
        or (fault.kind == "kill-process" and fault.process.startswith(("frontend", "supervisor")))
        or (fault.kind == "change-role" and topology.modes.layout is Layout.MASTERS)
        for fault in faults
    )


def _is_global(history: History, mark: Mark) -> bool:
    """Whether a session had created an ephemeral znode before a moment."""
    created = (op for op in history.ops if op.ephemeral and op.answered)
    return any(op.session == mark.session and op.called < mark.tick for op in created)
