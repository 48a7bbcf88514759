"""The peer's part for connections that outlast a role; `front_end.py` has the connections.

It prepares their requests as Apache ZooKeeper's leader does: a closeSession and the writes of a
local session pass without a check of the owner. Holders of locks stay with `LeasedFront`, as if
they were the clients of a second front-end with `election.wait=0`.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from tests.faults.zab.bodies import Body, Kind, read_body, write_body
from tests.faults.zab.front import HERE
from tests.faults.zab.front_end import LOCAL, TAGS, FrontEnd
from tests.faults.zab.leased_front import LeasedFront
from tests.faults.zab.network import Conn
from tests.faults.zab.stale_front_end import StaleFrontEnd
from zkd.base.jute.protocol import Err, Op
from zkd.base.jute.quorum import read_request, request
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.inputs import Txn
from zkd.zab.leading import observer_master
from zkd.zab.learning.learner import Learner
from zkd.zab.sessions.leases import GRACE_MS
from zkd.zab.sessions.resumption import NO_CLAIM

if TYPE_CHECKING:
    from tests.faults.zab.node import Node


class ResumingFront(LeasedFront):
    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self.front_end = (StaleFrontEnd if node.group.staleness_ms else FrontEnd)(node, self)
        self.grace_ms = GRACE_MS if node.group.staleness_ms else 0
        self.roles = 0
        """It changes whenever a role ends."""
        self.detour: list[i.Input] | None = None
        """If it is a list, the front-end's requests go there until the role ends."""
        self._life = 0

    # ---- roles

    def serves(self, output: o.Serving) -> None:
        super().serves(output)
        self.front_end.role_begins(output.epoch, relayed=output.relayed)

    def ends(self) -> None:
        super().ends()
        self.roles += 1
        self.detour = None
        self.front_end.role_ends()

    def link(self) -> Conn | None:
        """The main connection of a learner."""
        role = self.node.peer.role if self.node.peer is not None else None
        return self.node.conns.get(role.conn) if isinstance(role, Learner) else None

    def answers(self, session: int) -> bool:
        return super().answers(session) or self.front_end.answers(session)

    def expires_in_ms(self, session: int) -> int | None:
        """The time that a session has left at this leader."""
        sessions = self._tracker.dump() if self._tracker is not None else ()
        return next((ms - self.node.clock_ms for one, _, ms in sessions if one == session), None)

    # ---- from the front-end; `flush` returns it

    def _submit(self, event: i.Input) -> None:
        self._flush_batch()
        (self._next if self.detour is None else self.detour).append(event)

    def forward(self, op: int, body: Body) -> None:
        if self._tracker is not None:
            self._prepare(HERE, body.session, body.cxid, op, write_body(body))
        else:
            self._submit(i.Forward([(request(body.session, body.cxid, op, write_body(body)), ())]))

    def forward_sync(self, tag: int) -> None:
        self._submit(i.Sync(tag, request(0, 0, Op.SYNC, b"/")))

    def revalidate(self, session: int, timeout_ms: int, claim_zxid: int = NO_CLAIM) -> None:
        if self._tracker is not None:
            self.front_end.revalidated(session, valid=self._take_over(session, HERE))
        else:
            self._submit(i.Revalidate(session, timeout_ms, claim_zxid))

    def report(self, tag: int) -> None:
        self._next.append(i.ReportSessions(tag))

    def heard(self, session: int, timeout_ms: int) -> None:
        self.carry(o.Touched(0, [(session, timeout_ms)]))

    # ---- the leader

    def arrives_late(self, link: Conn, event: i.Input) -> None:
        """This leader or observer master reads a request from a link that the learner has left."""
        if isinstance(event, i.Sync):
            return
        self.node.group.count("late requests of an old link")
        if self._tracker is None:
            if isinstance(event, i.Forward) and not self._has_come_here(event):
                self._next.append(event)
        elif isinstance(event, i.Revalidate):
            self._take_over(event.session, link.id, event.claim_zxid)
        else:
            self._prepare(link.id, *read_request(event.requests[0][0]))

    def _has_come_here(self, late: i.Forward) -> bool:
        """Whether this observer master would refuse the request. It is forwarded as this server's
        own, so the core cannot know that it is an observer's."""
        master = self.node.peer.role.master
        session = read_request(late.requests[0][0])[0]
        return master is not None and master.owners.known.get(session) == observer_master.HERE

    def _prepare(self, owner: object, session: int, cxid: int, op: int, data: bytes) -> None:
        body, tracker = read_body(data), self._tracker
        if not body.connection or op == Op.CREATE_SESSION:
            super()._prepare(owner, session, cxid, op, data)
            return
        if op == Op.CLOSE_SESSION:
            tracker.close(session)
        elif not session & LOCAL and (error := self._check(session, owner)):
            body = replace(body, kind=Kind.MOVED if error == Err.SESSION_MOVED else Kind.ERROR)
        before = len(self._batch)
        self._propose(body)
        if len(self._batch) > before:
            self.node.group.ledger.ordered(self._batch[-1][0], body)

    # ---- to the front-end

    def carry(self, output: o.Output) -> None:
        if isinstance(output, o.Synced) and output.tag >= TAGS:
            self.front_end.synced(output.tag)
        elif isinstance(output, o.Confirmed) and output.tag >= TAGS:
            self.front_end.confirmed(output.tag, output.late_ms)
        elif isinstance(output, o.Revalidated) and self.front_end.has_asked(output.session):
            self.front_end.revalidated(output.session, valid=output.valid)
        elif isinstance(output, o.Moved) and (output.session, output.cxid) not in self._waiting:
            self.front_end.refused_by_relay(output.session)
        else:
            super().carry(output)

    def applied(self, txns: list[Txn]) -> None:
        for zxid, raw in txns:
            body = read_body(raw)
            if body is not None:
                self._apply(body)
                self._answer(zxid, body)
            self.front_end.apply(zxid, body)

    def replaced(self, txns: list[Txn]) -> None:
        super().replaced(txns)
        zxid = txns[-1][0] if txns else 0
        if self._life == self.node.life:
            self.front_end.snapshot(zxid)
        else:
            self._life = self.node.life
            self.front_end.peer_starts(zxid)

    def crashes(self) -> None:
        """Half of the time only the peer or storage has ended."""
        if self.node.group.random.random() < 0.5:
            self.front_end.close_all("the machine is down")
