"""The server in memory of tests.faults.chaos.model, with a lock, conditional sets and expiring
sessions.

A tick is a millisecond. One client at a time falls silent: its session expires after the timeout,
and later the client learns of it. It then goes on as if it still held its lock.
"""

from __future__ import annotations

from dataclasses import replace

from tests.faults.chaos.history import History, Kind, Mark, Note, Op, State
from tests.faults.chaos.model import EPHEMERAL, REGISTERS, Model, ModelClient
from tests.harness.wire import BAD_VERSION, NO_NODE

LOCK, FENCED = "/lock", "/fenced"
TIMEOUT = 60
"""Of sessions, in ticks."""

FAULTS = {
    "version ignored": "conditions",
    "right version refused": "conditions",
    "two holders": "locks",
    "token goes back": "locks",
    "guard ignored after the next holder's write": "fencing",
    "guard ignored after the release": "fencing",
    "guard refused": "ephemerals",
    "session expires early": "sessions",
    "ephemeral outlives its session": "ephemerals",
    "ephemerals vanish one by one": "ephemerals",
    "expired session writes": "ephemerals",
    "expired session reads": "ephemerals",
}
"""The faults that only this model can plant, and the check that must find each."""


def with_synced_reads(history: History) -> History:
    """The history of one server, where every read is as good as one after a sync."""
    ops = [replace(op, synced=op.called) if op.kind is Kind.GET else op for op in history.ops]
    return replace(history, ops=ops)


class LockModel(Model):
    """One run: `LockModel(seed).run()`. With a fault, `planted` says whether it came about."""

    def __init__(self, seed: int, fault: str = "", *, steps: int = 700) -> None:
        super().__init__(seed, fault, steps=steps)
        self.registers[FENCED] = self.previous[FENCED] = State(FENCED, "", 1, 0)
        self.suffixes[LOCK], self.changed[LOCK] = 100, 0
        self.locks: dict[int, str] = {}
        """Client -> its lock znode."""
        self.holding: set[int] = set()
        self.versions = dict.fromkeys(REGISTERS, 0)
        """The last version of each register that a client was told."""
        self.last_guard = ""
        self.silent: ModelClient | None = None
        self.expires_at = self.wakes_at = 0

    def _mark(self, note: Note, client: ModelClient, text: str = "") -> None:
        tick = self.history.tick()
        mark = Mark(note, tick, tick / 1000, client.number, client.session, text, TIMEOUT / 1000)
        self.history.marks.append(mark)

    def _move(self, may_plant: bool) -> None:
        super()._move(may_plant)
        if self.silent is not None:
            self._pass_time(self.silent)
        elif not self.planted and self.random.random() < 0.02:
            holders = [client for client in self.clients if client.number in self.holding]
            self._fall_silent(self.random.choice(holders or self.clients))

    def _settle(self) -> None:
        """Each client has a last turn at the lock, reads everything, and writes."""
        self.may_plant = False
        while self.silent is not None:
            self._pass_time(self.silent)
        for client in self.clients * 4:
            self._drain(client)
            self._do(client, self._lock_step(client))
        self.history.marks.append(Mark(Note.AT_REST, self.history.tick(), 0.0))
        super()._settle()
        for client in self.clients:
            self._do(client, self._op(client, Kind.LIST, LOCK))
            for path in REGISTERS:
                self._do(client, self._write(client, Kind.SET, path))

    def _do(self, client: ModelClient, op: Op) -> None:
        client.requests.append(op)
        self._drain(client)

    # -- a client ------------------------------------------------------------------------------

    def _op(self, client: ModelClient, kind: Kind, path: str) -> Op:
        op = super()._op(client, kind, path)
        return replace(op, called_s=op.called / 1000)

    def _write(self, client: ModelClient, kind: Kind, path: str) -> Op:
        self.unique += 1
        return replace(self._op(client, kind, path), states=(State(path, f"v{self.unique}"),))

    def _under_way(self, *clients: ModelClient) -> list[Op]:
        queued = (one for client in clients for one in (*client.requests, *client.messages))
        return [one for one in queued if isinstance(one, Op)]

    def _call(self, client: ModelClient) -> Op:
        dice = self.random.random()
        if dice < 0.15:
            path = self.random.choice(REGISTERS)
            return replace(self._write(client, Kind.SET, path), expected=self.versions[path])
        if not any(op.guard or op.path.startswith(LOCK) for op in self._under_way(client)):
            return self._lock_step(client)
        return super()._call(client)

    def _lock_step(self, client: ModelClient) -> Op:
        lock = self.locks.get(client.number)
        if lock is None:
            self.unique += 1
            create = self._op(client, Kind.CREATE, f"{LOCK}/v{self.unique}-")
            return replace(create, sequential=True, ephemeral=True)
        if client.number not in self.holding:
            return self._op(client, Kind.LIST, LOCK)
        if self.random.random() < 0.6:
            return replace(self._write(client, Kind.MULTI, FENCED), guard=lock)
        self.holding.remove(client.number)
        return self._op(client, Kind.DELETE, self.locks.pop(client.number))

    def _deliver(self, client: ModelClient) -> None:
        op = client.messages[0]
        super()._deliver(client)
        if not isinstance(op, Op) or op.err:
            return
        if op.path in self.versions:
            self.versions[op.path] = max(self.versions[op.path], op.states[0].version)
        elif op.created.startswith(LOCK):
            self.locks[client.number] = op.created
        elif op.path == LOCK and op.names and client.number not in self.holding:
            first = f"{LOCK}/{min(op.names, key=lambda name: name[-10:])}"
            if first == self.locks.get(client.number):
                self.holding.add(client.number)
                self._mark(Note.LOCKED, client, first)
        elif op.kind is Kind.DELETE and op.path.startswith(LOCK) and not client.closing:
            client.requests.append(replace(self._write(client, Kind.MULTI, FENCED), guard=op.path))

    def _new_session(self, client: ModelClient) -> None:
        if client.number not in self.holding:
            self.locks.pop(client.number, None)
        super()._new_session(client)

    def _break(self, client: ModelClient) -> None:
        if client is not self.silent:
            super()._break(client)

    # -- the server ----------------------------------------------------------------------------

    def _execute(self, client: ModelClient) -> None:
        op = client.requests[0]
        if error := self._refusal(op):
            client.messages.append(replace(client.requests.popleft(), zxid=self.zxid, err=error))
            while self.fault == "right version refused" and self.planted and client.messages:
                self._deliver(client)  # before another write can explain the refusal
            return
        if op.kind is Kind.CREATE and op.path.startswith(LOCK):
            released = self.last_guard and any(
                one.path == self.last_guard and one.answered for one in self.history.ops
            )
            if released and self._all_stay() and self._chance("token goes back"):
                self.suffixes[LOCK] = 0
        self.last_guard = op.guard or self.last_guard
        super()._execute(client)
        lock = self.locks.get(client.number)
        is_held = any(self.locks[holder] in self.nodes for holder in self.holding)
        waits = op.path == LOCK and lock in self.nodes and is_held and self._all_stay()
        if lock and waits and self._chance("two holders"):
            client.messages[-1] = replace(
                op, zxid=self.zxid, names=frozenset({lock.rpartition("/")[2]})
            )
            while client.messages:
                self._deliver(client)  # before the holder releases the lock

    def _all_stay(self) -> bool:
        return not any(client.closing for client in self.clients)

    def _refusal(self, op: Op) -> int:
        if op.expected >= 0:
            now = self.registers[op.path]
            if op.expected != now.version:
                return 0 if self._chance("version ignored") else BAD_VERSION
            others = (one for one in self._under_way(*self.clients) if one.path == op.path)
            is_alone = sum(one.writes for one in others) == 1 and self._told(now) < op.called
            return BAD_VERSION if is_alone and self._chance("right version refused") else 0
        if op.guard in self.nodes:
            return NO_NODE if self._all_stay() and self._chance("guard refused") else 0
        if op.guard:
            fault = ""
            if any(one.path == op.guard and one.answered for one in self.history.ops):
                fault = "guard ignored after the release"
            elif self.last_guard[-10:] > op.guard[-10:] and self._told_fenced():
                fault = "guard ignored after the next holder's write"
            return 0 if fault and self._chance(fault) else NO_NODE
        return NO_NODE if op.kind is Kind.DELETE and op.path not in self.nodes else 0

    def _told_fenced(self) -> bool:
        return self._told(self.registers[FENCED]) < self.history.tick()

    def _fall_silent(self, client: ModelClient) -> None:
        self.may_plant, may_plant = False, self.may_plant
        self._drain(client)
        self.may_plant = may_plant
        ticks = TIMEOUT
        closes = (op for op in self.history.ops if op.kind is Kind.CLOSE)
        if all(op.session != client.session for op in closes) and self._chance(
            "session expires early"
        ):
            ticks, until = 0, self.history.tick() + TIMEOUT // 2
            while self.history.tick() < until:  # so long that a leader would have heard of it
                self._do(client, self._write(client, Kind.SET, REGISTERS[0]))
        now = self.history.tick()
        self.silent, client.closing = client, True
        self.expires_at, self.wakes_at = now + ticks, now + 3 * ticks

    def _pass_time(self, client: ModelClient) -> None:
        now = self.history.tick()
        if self.expires_at and now >= self.expires_at:
            self.expires_at = 0
            self._expire(client)
        if now >= self.wakes_at:
            self._drain(client)
            self._mark(Note.EXPIRED, client)
            self.silent = None
            self._new_session(client)

    def _expire(self, client: ModelClient) -> None:
        known = {op.created for op in self.history.ops}
        own = [
            path for path, session in self.nodes.items()
            if session == client.session and path in known and path.startswith(EPHEMERAL)
        ]  # fmt: skip
        witness = next((other for other in self.clients if not other.closing), None)
        close = self._op(client, Kind.CLOSE, "")
        stays = bool(own) and self._chance("ephemeral outlives its session")
        has_lock = self.nodes.get(self.locks.get(client.number, "")) == client.session
        lags = own and has_lock and witness and self._chance("ephemerals vanish one by one")
        for path in own if stays or lags else ():
            self.nodes[path] = -1
        self.zxid += 1
        self._close(close)
        if not own or witness is None:
            return
        for folder in (LOCK, EPHEMERAL):
            self._do(witness, self._op(witness, Kind.LIST, folder))
        if lags:
            self.zxid += 1
            self._close(replace(close, session=-1))
        elif self._chance("expired session writes"):
            self._do(client, self._write(client, Kind.SET, REGISTERS[0]))
        elif self._chance("expired session reads"):
            self._do(client, self._op(client, Kind.GET, REGISTERS[0]))
