"""Judges sessions and ephemeral znodes where sessions may expire.

No client is told when its session expires, but answers prove until when it has lived:

- An acknowledged write proves that the session lived when the write was called, and at its zxid.
- Members report the activity of their clients to the leader periodically. If another write was
  called a third of the session timeout after the answer to a write, and was acknowledged too, the
  leader has heard of the first. The session then lives for two thirds of the timeout from the call
  of the first, which is as long as clients rely on a silent server.
- With `Promises.leases` every answer proves that the session lived when its request was called.
  Members of zkd promise that, and members of Apache ZooKeeper do not.
- With `Promises.connected` a session with an ephemeral znode lives while its client's library says
  that it is connected.

A local session ends when its client moves. It becomes global with its first ephemeral znode.

sessions (`sessions`)
    No client is told that its session has expired while it provably lives. A client that is not
    told so gets its old session back.
ephemerals (`ephemerals`)
    No ephemeral znode is missing while its session provably lives, unless it was deleted. All
    ephemeral znodes of a session vanish at one zxid. At rest none of an ended session is left.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from math import inf

from tests.faults.chaos.checker import Violation, describe, folder_of, told_at
from tests.faults.chaos.history import History, Kind, Note, Op
from tests.harness.wire import NO_NODE

REPORTED_AFTER, RELIED_ON = 1 / 3, 2 / 3
"""Parts of the session timeout."""


@dataclass(frozen=True, slots=True)
class Promises:
    """What an ensemble promises about sessions, beyond Apache ZooKeeper's defaults."""

    leases: bool = False
    """No member answers a session that has expired."""
    connected: bool = False
    """A client loses its connection before it can lose an ephemeral znode."""
    local_sessions: bool = False
    revivals: bool = False
    """An observer creates an expired session again if it knows none of its ephemeral znodes."""


@dataclass
class Lifetime:
    """What answers prove of one session."""

    client: int = -1
    timeout_s: float = 0.0
    attachments: int = 0
    tick: int = 0
    """It lived at this tick, or was opened then."""
    zxid: int = 0
    """It lived at this zxid."""
    until_s: float = -inf
    """It could not expire before this time."""
    closing: float = inf
    """The tick at which its close was called."""
    ended: float = inf
    """The tick at which its client gave it up."""
    connected: list[tuple[int, float]] = field(default_factory=list)
    """For each connection that proves its life: the first tick, and the time of the end."""
    is_local: bool = False

    def lives_at(self, tick: int, seconds: float) -> bool:
        """Whether it provably lives at a moment."""
        is_connected = any(since < tick and seconds < end_s for since, end_s in self.connected)
        is_relied_on = is_connected or seconds < self.until_s
        return tick < self.tick or (tick < self.closing and is_relied_on)


Lifetimes = dict[int, Lifetime]


def lifetimes(history: History, promises: Promises) -> Lifetimes:
    """The lifetime of each session."""
    found: Lifetimes = defaultdict(Lifetime)
    for mark in history.marks:
        if mark.note is Note.ATTACHED:
            life = found[mark.session]
            life.client, life.timeout_s = mark.client, mark.timeout_s
            life.attachments += 1
            life.tick = life.tick or mark.tick
            life.is_local = promises.local_sessions
            if promises.connected:
                life.connected.append((mark.tick, inf))
        elif mark.note in (Note.LOST, Note.EXPIRED, Note.CLOSED):
            life = found[mark.session]
            if life.connected:
                since, end_s = life.connected.pop()
                life.connected.append((since, min(end_s, mark.seconds)))
            if mark.note is not Note.LOST:
                life.ended = min(life.ended, mark.tick)
    last_write_s: dict[int, float] = {}
    for op in reversed(history.ops):  # a session's answers are recorded in the order of its calls
        life = found[op.session]
        life.is_local &= not (op.ephemeral and op.answered)
        if op.kind is Kind.CLOSE:
            life.closing = min(life.closing, op.called)
        elif op.answered and op.writes:
            life.tick, life.zxid = max(life.tick, op.called), max(life.zxid, op.zxid)
            last_s = last_write_s.setdefault(op.session, op.called_s)
            if op.returned_s + life.timeout_s * REPORTED_AFTER <= last_s:
                life.until_s = max(life.until_s, op.called_s + life.timeout_s * RELIED_ON)
        elif op.answered and promises.leases:
            life.tick = max(life.tick, op.called)
    return found


def possible_ends(lives: Lifetimes) -> list[Op]:
    """An unanswered close of each session, called when it last provably lived. With these the rules
    that know no expiry leave open when its ephemeral znodes vanish."""
    return [Op(life.client, session, Kind.CLOSE, "", life.tick) for session, life in lives.items()]


def sessions(history: History, lives: Lifetimes) -> Iterator[Violation]:
    """See the module's docstring: sessions."""
    own: dict[int, int] = {}
    for mark in history.marks:
        if mark.note is Note.ATTACHED:
            first = own.setdefault(mark.client, mark.session)
            if first != mark.session:
                text = f"client {mark.client} got 0x{mark.session:x}, not its 0x{first:x}"
                yield Violation("sessions", text, mark.tick)
        elif mark.note in (Note.CLOSED, Note.EXPIRED):
            own.pop(mark.client, None)
            life = lives[mark.session]
            is_early = not life.is_local and life.lives_at(mark.tick, mark.seconds)
            if mark.note is Note.EXPIRED and is_early:
                text = f"client {mark.client}'s session 0x{mark.session:x} expired too early"
                yield Violation("sessions", text, mark.tick)


@dataclass
class Ephemeral:
    """An ephemeral znode that a client has asked for."""

    create: Op
    deletes: list[Op] = field(default_factory=list)
    """Those that took effect, or may have."""

    def may_be_deleted(self, tick: int) -> bool:
        """Whether a delete may have removed it before a moment."""
        return any(op.called < tick for op in self.deletes)


class Ephemerals:
    """The ephemeral znodes of a history."""

    def __init__(self, history: History, *, revivals: bool) -> None:
        self.revivals = revivals
        self.asked = {op.path: Ephemeral(op) for op in history.ops if op.ephemeral}
        for op in history.ops:
            if op.kind is Kind.DELETE and not op.err and (node := self.at(op.path)):
                node.deletes.append(op)

    def at(self, path: str) -> Ephemeral | None:
        """The znode with this path, which may have the suffix of a sequential znode."""
        return self.asked.get(path) or self.asked.get(path[:-10])

    def missed_by(self, op: Op) -> Ephemeral | None:
        """The znode that an operation was refused for, because it did not exist."""
        if op.err == NO_NODE and (op.guard or op.kind is Kind.DELETE):
            return self.at(op.guard or op.path)
        return None


def ephemerals(history: History, lives: Lifetimes, nodes: Ephemerals) -> Iterator[Violation]:
    """See the module's docstring: ephemerals."""
    for op in history.ops:
        node = nodes.missed_by(op)
        if node is None or node.may_be_deleted(told_at(op)):
            continue
        if lives[node.create.session].lives_at(told_at(op), op.returned_s):
            yield _early(op, node)
    folders = {folder_of(path) for path in nodes.asked}
    listings = [
        op for op in history.ops if op.kind is Kind.LIST and op.answered and op.path in folders
    ]
    yield from _listed(sorted(listings, key=lambda op: op.zxid), lives, nodes)
    rest = min((mark.tick for mark in history.marks if mark.note is Note.AT_REST), default=inf)
    for op in listings:
        for name in op.names if op.called > rest else ():
            node = nodes.at(f"{op.path}/{name}")
            if node is not None and lives[node.create.session].ended < rest:
                text = f"{describe(op)}: {name} is left of session 0x{node.create.session:x}"
                yield Violation("ephemerals", text, told_at(op))


def _listed(listings: list[Op], lives: Lifetimes, nodes: Ephemerals) -> Iterator[Violation]:
    """`listings` are in the order of their zxids."""
    coming = [node for node in nodes.asked.values() if node.create.answered]
    coming.sort(key=lambda node: node.create.zxid, reverse=True)
    there: dict[str, dict[str, Ephemeral]] = defaultdict(dict)
    """Folder -> path that was asked for -> znode."""
    gone: dict[int, str] = {}
    """Session -> the first of its znodes that has vanished."""
    for op in listings:
        while coming and coming[-1].create.zxid <= op.zxid:
            node = coming.pop()
            there[folder_of(node.create.path)][node.create.path] = node
        found = (nodes.at(f"{op.path}/{name}") for name in op.names)
        listed = {node.create.path: node for node in found if node is not None}
        for path, node in there[op.path].items():
            if path not in listed and not node.may_be_deleted(told_at(op)):
                life = lives[node.create.session]
                if nodes.revivals and not node.create.answered:
                    continue  # its session may have expired, and live again
                if op.zxid < life.zxid or life.lives_at(told_at(op), op.returned_s):
                    yield _early(op, node)
                else:
                    gone.setdefault(node.create.session, path)
        for path, node in listed.items():
            if other := gone.get(node.create.session):
                text = f"{describe(op)}: {path} is there, but its session has ended with {other}"
                yield Violation("ephemerals", text, told_at(op))
        there[op.path] = listed


def _early(op: Op, node: Ephemeral) -> Violation:
    path, session = node.create.created or node.create.path, node.create.session
    text = f"{describe(op)}: {path} is missing while its session 0x{session:x} lives"
    return Violation("ephemerals", text, told_at(op))
