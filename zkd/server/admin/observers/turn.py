"""The lock and the position of an observer that runs once for the ensemble.

    /zookeeper/observers/NAME          {"zxid": "0x..."}: all transactions up to it were delivered
    /zookeeper/observers/NAME/owner    ephemeral: the ID of the member whose turn it is

Both are ordinary znodes, which each member's admin process uses through a trusted session, so any
leader can serve them. Clients may only read them. A member confirms its lock after a `sync` before
each call of the observer, and stores the position after the call. Only a call that is in progress
when the session ends can therefore overlap with the next member's calls.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from zkd.base.errors import BAD_JSON, OperatorError
from zkd.base.jute import records as rec
from zkd.base.jute.codec import Reader
from zkd.base.jute.protocol import CreateMode, Err, Op, Perm
from zkd.base.system.flag import Flag
from zkd.ops.local.trusted import PINGS_EACH_TIMEOUT, TrustedSession
from zkd.tree.acl import SUPER
from zkd.tree.paths import OBSERVERS

SESSION_MS: Final = 6000
"""The pause after a crash of the delivering member. It outlasts an ordinary election."""
ANSWER_WITHIN_S: Final = 10.0
"""By then, the session of a member without an answer has expired."""
_READ_ONLY: Final = (rec.ACL(Perm.READ, rec.Id("world", "anyone")),)


class TurnLost(Exception):
    """The member has no session or no lock, as after an election or in a minority."""


class SharedPosition(NamedTuple):
    """The zxid up to which an observer has delivered, and the transaction that has stored it."""

    zxid: int
    stored_by: int


class ObserverTurn:
    """One member's part in the lock of one observer. One thread may use it.

    Methods raise TurnLost, or OperatorError if the ensemble refuses a write. Call `end` after that.
    """

    def __init__(self, name: str, server: int, runtime_dir: Callable[[], Path]) -> None:
        self.is_held = False
        self._name, self._server = name, server
        self._runtime_dir = runtime_dir
        self._path = f"{OBSERVERS}/{name}"
        self._owner = f"{self._path}/owner"
        self._link: _Link | None = None

    def join(self, zxid: int) -> None:
        """Open a session unless one is open. An observer without a position gets `zxid`."""
        if self._link is None:
            self._call(Op.SYNC, rec.PathRequest(self._path))
            self._protect(OBSERVERS, b"")
            if self._protect(self._path, _encoded(zxid)):
                self.store(min(self.look(zxid).zxid, zxid))  # a client cannot make it skip anything
                self._call(Op.DELETE, rec.DeleteRequest(self._owner, -1), Err.NO_NODE)

    def look(self, zxid: int) -> SharedPosition:
        """Return the ensemble's position, with `zxid` in place of an invalid value."""
        error, reply = self._call(Op.GET_DATA, rec.ReadRequest(self._path, False), Err.NO_NODE)
        if error:
            raise TurnLost("its position was deleted")
        node = rec.GetDataResponse.decode(reply)
        try:
            stored = int(json.loads(node.data or b"")["zxid"], 16)
        except BAD_JSON:
            stored = -1
        return SharedPosition(stored if 0 <= stored < node.stat.mzxid else zxid, node.stat.mzxid)

    def take(self) -> bool:
        """Take the lock if it is free, and return whether this member holds it."""
        if self._holder() is None:
            server = str(self._server).encode()
            create = rec.CreateRequest(self._owner, server, _READ_ONLY, CreateMode.EPHEMERAL)
            error, _ = self._call(Op.CREATE, create, Err.NODE_EXISTS)
            self.is_held = not error
        return self.is_held

    def confirm(self) -> None:
        """Raise TurnLost unless this member holds the lock now."""
        self._call(Op.SYNC, rec.PathRequest(self._path))
        if self._holder() != self._linked().session.id:
            raise TurnLost("its lock was deleted")

    def store(self, zxid: int) -> None:
        """Make `zxid` the ensemble's position."""
        self._call(Op.SET_DATA, rec.SetDataRequest(self._path, _encoded(zxid), -1))

    def end(self) -> None:
        """Close the session, which releases the lock."""
        link, self._link, self.is_held = self._link, None, False
        if link is not None:
            link.close()

    def _holder(self) -> int | None:
        """Return the session that holds the lock, if there is one."""
        error, reply = self._call(Op.EXISTS, rec.ReadRequest(self._owner, False), Err.NO_NODE)
        return None if error else rec.Stat.decode(reply).ephemeralOwner

    def _protect(self, path: str, data: bytes) -> bool:
        """Create a znode that clients can only read. If it exists with another ACL, replace that
        ACL, and return True."""
        error, reply = self._call(Op.GET_ACL, rec.PathRequest(path), Err.NO_NODE)
        if error:
            create = rec.CreateRequest(path, data, _READ_ONLY, CreateMode.PERSISTENT)
            self._call(Op.CREATE, create, Err.NODE_EXISTS)
            return False
        found = rec.GetACLResponse.decode(reply)
        if found.acl == _READ_ONLY:
            return False
        close = rec.SetACLRequest(path, _READ_ONLY, found.stat.aversion)
        error, _ = self._call(Op.SET_ACL, close, Err.BAD_VERSION)
        return not error  # otherwise another member was faster

    def _linked(self) -> _Link:
        if self._link is None:
            self._link = _Link(self._runtime_dir(), self._name)
        return self._link

    def _call(self, op: int, request: rec.Record, expected: int = Err.OK) -> tuple[int, Reader]:
        try:
            error, reply = self._linked().call(op, request.encode())
        except OperatorError as lost:
            raise TurnLost(lost.what) from lost
        if error in (Err.SESSION_EXPIRED, Err.SESSION_MOVED, Err.CONNECTION_LOSS):
            raise TurnLost("its session has ended")
        if error not in (Err.OK, expected):
            what = f"the ensemble refuses to store the observer's position: error {error}"
            raise OperatorError(what, self._path, "see `zkd status`")
        return error, reply


class _Link:
    """A session that stays alive while the observer blocks. Raises OperatorError."""

    def __init__(self, runtime_dir: Path, name: str) -> None:
        self.session = TrustedSession(runtime_dir, SESSION_MS, ANSWER_WITHIN_S)
        self._calling = threading.Lock()
        self._closed = Flag()
        try:
            self.session.act_for("zkd", 0, [(SUPER, f"observer {name}")])
        except OperatorError:
            self.session.close()
            raise
        threading.Thread(target=self._keep_alive, name=f"turn {name}", daemon=True).start()

    def call(self, op: int, body: bytes) -> tuple[int, Reader]:
        with self._calling:
            self.session.request(op, body)
            return self.session.reply()

    def close(self) -> None:
        self._closed.set()
        with self._calling:
            self.session.close()

    def _keep_alive(self) -> None:
        """Send reads. The unread replies to pings would fill the socket of an idle session."""
        with suppress(OperatorError):  # the next call reports it
            while not self._closed.wait(self.session.timeout_ms / 1000 / PINGS_EACH_TIMEOUT):
                self.call(Op.EXISTS, rec.ReadRequest(OBSERVERS, False).encode())


def _encoded(zxid: int) -> bytes:
    return json.dumps({"zxid": f"{zxid:#x}"}).encode()
