"""What must hold for clients whose connections outlast a role (docs/development/zab.md).

    once       no write is committed twice
    order      the writes of a connection are committed in its order, without a gap
    results    a reply to a write is that write's own transaction; a refused write is not committed
    reads      the zxids that a client sees never go back
    watches    a client gets the event of a watch before it sees a later state
    abandoned  a write that the leader orders after the client has continued its session on another
               connection is not committed
    locks      no lease lasts longer than its session at the leader
    timers     a reply from a member without a role does not keep the owner of a lock connected
               beyond the expiry of its session

A member and the observers behind it are one owner for the leader. An observer master cannot refuse
the write of an observer that states no identity, so it can be committed after its client has moved,
and the run counts it. It is still a violation if a member releases the write after its client has
left.
"""

from __future__ import annotations

import bisect
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from tests.faults.zab.bodies import Body, Kind
from zkd.zab.zxid import text

if TYPE_CHECKING:
    from tests.faults.zab.group import Group

ZNODES = 16
RULES = frozenset({"once", "order", "results", "reads", "watches", "abandoned", "timers"})


def znode_of(zxid: int) -> int:
    """The znode that the transaction with this zxid changes."""
    return zxid % ZNODES


@dataclass
class Account:
    """The writes of one connection."""

    session: int
    sent: list[int] = field(default_factory=list)
    """Their xids, in the client's order."""
    committed: set[int] = field(default_factory=set)
    refused: set[int] = field(default_factory=set)
    left: bool = False
    """The client has given up the connection."""
    released_late: bool = False
    """The member has released its requests afterwards."""


class Ledger:
    def __init__(self, group: Group) -> None:
        self.group = group
        self.accounts: dict[int, Account] = {}
        """By the number of the connection."""
        self.latest: dict[int, int] = {}
        """The last connection that each session was granted on."""
        self.relayed: set[int] = set()
        """The sessions that have had a connection on such an observer."""
        self.revived: set[int] = set()
        """The sessions that an observer has created again."""
        self.timers: dict[int, int] = {}
        """By session: when its client gives up a member that has answered without a role."""
        self._overtaken: set[int] = set()
        """Of these, the sessions in which a write of an abandoned connection was committed."""
        self._ordered_late: set[int] = set()

    def open(self, session: int) -> int:
        """Return the number of a new connection."""
        self.accounts[len(self.accounts) + 1] = Account(session)
        return len(self.accounts)

    def _demand(self, held: bool, rule: str, body: Body, what: str) -> None:
        if not held and body.session not in self._overtaken:
            write = f"write {body.cxid} of connection {body.connection}"
            self.group.checks.demand(False, rule, f"{write} {what}")

    # ---- writes

    def ordered(self, zxid: int, body: Body) -> None:
        """A leader proposes a write."""
        if self.latest.get(body.session, 0) > body.connection:
            self._ordered_late.add(zxid)

    def committed(self, zxid: int, body: Body) -> None:
        """The first server delivers a transaction."""
        if body.kind is not Kind.WRITE:
            return
        account, at = self.accounts[body.connection], f"is committed at {text(zxid)}"
        self._demand(body.cxid not in account.committed, "once", body, f"{at} again")
        self._demand(body.cxid not in account.refused, "results", body, f"{at}, and was refused")
        if body.cxid not in account.committed:
            due = account.sent[len(account.committed)]
            self._demand(body.cxid == due, "order", body, f"{at}, and write {due} is not")
        account.committed.add(body.cxid)
        if zxid not in self._ordered_late or not self.group.guarantees.clocks_agree:
            return
        if body.session in self.relayed and not account.released_late:
            self.group.count("abandoned writes committed behind an observer master")
            self._overtaken.add(body.session)
        self._demand(False, "abandoned", body, f"{at}, after its client has moved")

    def answered(self, connection: int, xid: int, zxid: int, body: Body) -> None:
        """A client gets the reply to a write."""
        account = self.accounts[connection]
        write = Body(Kind.WRITE, account.session, 1, xid, connection=connection)
        if body.kind is Kind.WRITE:
            what = f"is answered by {text(zxid)} of connection {body.connection}"
            self._demand(body == write, "results", write, what)
        else:
            account.refused.add(xid)
            self._demand(xid not in account.committed, "results", write, "is committed and refused")

    def expired(self, session: int) -> None:
        """The first server delivers the expiry of a session."""
        left_ms = self.timers.pop(session, 0) - self.group.now
        what = f"session {session:x} expires {left_ms} ms before its client gives up"
        self.group.checks.demand(left_ms <= 0, "timers", what)

    # ---- watches

    def first_change(self, znode: int, after: int, upto: int) -> int | None:
        """The zxid of the first change of a znode in this part of the history."""
        history = self.group.history
        for at in range(bisect.bisect_right(history, after, key=lambda txn: txn[0]), len(history)):
            zxid = history[at][0]
            if zxid > upto:
                break
            if znode_of(zxid) == znode:
                return zxid
        return None
