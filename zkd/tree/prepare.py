"""Validation of a client's request into a transaction.

One request at a time: it is checked against the state in Apache ZooKeeper's order, the state is
changed, and what the peer needs comes back: (err, transaction, effects, results). A refused request
becomes an error transaction and uses its zxid up. Only a request that cannot be decoded may use
none. Nothing is accepted that a reader of the wire or of a log would refuse for its size
(`TreeSettings.txn_max_bytes`); such a request gets MARSHALLINGERROR, which every client knows, and
is named in `Preparer.refusals`.

A mistake in zkd (`DEFECTS`) that a request brings out is reported to `Preparer.on_defect`, and the
request gets MARSHALLINGERROR as in Apache ZooKeeper. That needs an unchanged state: all checks
precede the change, and a multi is rolled back. A mistake in the middle of another change is raised,
and so is one in the beginning or the end of a session, which cannot be refused.

The hot path works on slices of the request: a transaction's record is the request's bytes with
another tail.

Differences from Apache ZooKeeper: clients may not send deleteContainer (NOAUTH), which deletes
without a look at ACLs there; createTTL with flags that are no TTL mode is refused whatever its ttl
(there a negative one stops the server); quotas see what is prepared, not only what is applied;
flags 4 with create or create2 count as persistent in the digest, as the node is.

Source: `PrepRequestProcessor.java`; docs/development/client-protocol.md 8.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from librt.strings import BytesWriter, write_i32_be, write_i64_be

from zkd.base.defects import DEFECTS
from zkd.base.jute.codec import Malformed, int_, string
from zkd.base.jute.protocol import Err, Op
from zkd.base.jute.txn import DIGEST_VERSION, HEADER_BYTES
from zkd.tree import acl as acls
from zkd.tree import multi, rewrite
from zkd.tree.acl import AclRegistry, Identity
from zkd.tree.effects import Effect, settled
from zkd.tree.errors import BadForm, ClientRefusal
from zkd.tree.operations import Ask, Operations, QuotaExceeded, Record, TooLarge
from zkd.tree.settings import TreeSettings
from zkd.tree.state import TreeState

__all__ = ["Prepared", "Preparer", "QuotaExceeded", "TooLarge"]

Prepared = tuple[int, bytes, list[Effect], list[int] | None]
"""err, transaction, effects, results of a multi (RESULTS in zkd/base/bus/txns.py)."""

LONG_CHANGES: Final = 1000
TRUSTED: Final[Identity] = (acls.SUPER, "")
"""Who may send a REWRITE."""

SubPreparer = Callable[[int, bytes, Ask, list[Effect]], Record]


class Preparer(Operations):
    """Prepares the requests of all sessions, one after the other."""

    def __init__(self, state: TreeState, settings: TreeSettings, registry: AclRegistry) -> None:
        super().__init__(state, settings, registry)
        self._digested = settings.digest_enabled
        self._ask = Ask()
        self.on_defect: Callable[[BaseException, int, int], None] | None = None
        """Gets the exception, the opcode and the session. None: the exception is raised."""
        self.on_bad_form: Callable[[int, int, str], None] | None = None
        """Gets the session, the opcode and the reason of a request that is refused for its form."""
        self.on_long_work: Callable[[int], None] | None = None
        """Gets the zxid of a transaction before LONG_CHANGES or more changes are made for it."""
        self._subs: dict[int, SubPreparer] = {
            Op.CREATE: self._create,
            Op.CREATE2: self._create,
            Op.CREATE_CONTAINER: self._create,
            Op.CREATE_TTL: self._create,
            Op.DELETE: self._delete,
            Op.SET_DATA: self._set_data,
            Op.SET_ACL: self._set_acl,
            Op.DELETE_CONTAINER: self._delete_container,
            Op.CREATE_SESSION: self._create_session,
            Op.RECONFIG: self._reconfig,
        }

    def prepare(
        self,
        op: int,
        body: bytes,
        session: int,
        xid: int,
        identities: tuple[Identity, ...],
        zxid: int,
        time_ms: int,
        session_error: int = 0,
    ) -> Prepared:
        """Validate one request and make its change. `body` is the frame behind the RequestHeader.

        A request that cannot be decoded makes no transaction: the second item is empty and the
        zxid is free.

        `session_error` is the caller's error for an expired or moved session, or 0: it is
        answered at the place where Apache ZooKeeper looks at the session.
        """
        state = self.state
        effects: list[Effect] = []
        ask = self._ask
        ask.session = session
        ask.identities = identities
        ask.zxid = zxid
        ask.time_ms = time_ms
        ask.session_error = session_error
        ask.changed = False
        try:
            if op == Op.SET_DATA or op in self._subs:
                head, tail = self._one(op, body, ask, effects)
                txn = self._whole(session, xid, zxid, time_ms, op, [head, tail])
                state.reached(zxid)
                return 0, txn, effects, None
            if op == Op.MULTI:
                return self._multi(body, xid, ask)
            if op == Op.CLOSE_SESSION:
                return self._close_session(session, xid, zxid, time_ms)
            if op == Op.REWRITE and TRUSTED in identities:
                return self._rewrite(body, xid, ask)
            self._bad_form(session, op, "the operation is not supported as a request of its own")
            code = Err.UNIMPLEMENTED
        except ClientRefusal as refusal:
            if isinstance(refusal, BadForm):
                self._bad_form(session, op, refusal.reason)
            code = refusal.code
        except Malformed as malformed:
            self._bad_form(session, op, str(malformed))
            code = Err.MARSHALLING_ERROR
            # As in Apache ZooKeeper, a request that cannot be read uses no zxid.
            if op != Op.MULTI or isinstance(malformed, multi.UnreadableMulti):
                return code, b"", effects, None
        except DEFECTS as defect:
            if ask.changed or op < 0 or self.on_defect is None:
                raise
            self.on_defect(defect, op, session)
            code = Err.MARSHALLING_ERROR
        return self.error(zxid, code, session, xid, time_ms)

    def _bad_form(self, session: int, op: int, reason: str) -> None:
        if self.on_bad_form is not None:
            self.on_bad_form(session, op, reason)

    def _one(self, op: int, body: bytes, ask: Ask, effects: list[Effect]) -> Record:
        """Check one operation and make its change. The commonest are called directly, which is
        quicker than by the table."""
        if op == Op.SET_DATA:
            return self._set_data(op, body, ask, effects)
        if op == Op.CREATE or op == Op.CREATE2:
            return self._create(op, body, ask, effects)
        if op == Op.CHECK:
            return self._check(op, body, ask, effects)
        if op == Op.DELETE:
            return self._delete(op, body, ask, effects)
        return self._subs[op](op, body, ask, effects)

    def error(
        self, zxid: int, code: int, session: int = 0, xid: int = 0, time_ms: int = 0
    ) -> Prepared:
        """An error transaction: it changes nothing, but uses up the zxid."""
        self.state.reached(zxid)
        header = _header(session, xid, zxid, time_ms, Op.ERROR)
        write_i32_be(header, code)
        return code, header.getvalue(), [], None

    def _whole(
        self, session: int, xid: int, zxid: int, time_ms: int, op: int, parts: list[bytes]
    ) -> bytes:
        """A transaction: header, record, and the digest of the tree as it is now."""
        txn = _header(session, xid, zxid, time_ms, op)
        for part in parts:
            txn.write(part)
        self._end(txn)
        return txn.getvalue()

    def _end(self, txn: BytesWriter) -> None:
        """Write the digest of the tree as it is now behind the record, if there are digests."""
        if self._digested:
            write_i32_be(txn, DIGEST_VERSION)
            txn.write(self.state.digest.to_bytes(8, "big"))

    def _close_session(self, session: int, xid: int, zxid: int, time_ms: int) -> Prepared:
        """Delete all ephemerals of the session. A list too large for the wire is left out."""
        state = self.state
        effects: list[Effect] = []
        owned = state.ephemerals(session)
        if len(owned) >= LONG_CHANGES and self.on_long_work is not None:
            self.on_long_work(zxid)
        paths = sorted(owned)
        record = int_(len(paths)) + b"".join(map(string, paths))
        state.close_session(session, paths, zxid, effects)
        effects = settled(effects)
        state.reached(zxid)
        if not self.settings.close_session_txn or len(record) > self._record_max:
            header = _header(session, xid, zxid, time_ms, Op.CLOSE_SESSION)
            return 0, header.getvalue(), effects, None  # a digest alone would be taken for a list
        txn = self._whole(session, xid, zxid, time_ms, Op.CLOSE_SESSION, [record])
        return 0, txn, effects, None

    def _rewrite(self, body: bytes, xid: int, ask: Ask) -> Prepared:
        """A part of a restore: see rewrite.py. Its results are nobody's."""
        state = self.state
        effects: list[Effect] = []
        self._check_session(ask)
        if body and self.on_long_work is not None:
            self.on_long_work(ask.zxid)
        state.begin()
        try:
            kind, parts = rewrite.prepare(state, body, ask, effects)
            size = sum(map(len, parts))
            if size > self._record_max:
                self._refuse(Op.REWRITE, None, size, ask.session)
        except BaseException:
            state.rollback()
            raise
        ask.changed = True
        state.commit()
        txn = self._whole(ask.session, xid, ask.zxid, ask.time_ms, kind, list(parts))
        state.reached(ask.zxid)
        return 0, txn, effects, None

    def _multi(self, body: bytes, xid: int, ask: Ask) -> Prepared:
        """All operations or none; a failed one leaves a transaction that says which."""
        ops = multi.split(body)
        if len(ops) >= LONG_CHANGES and self.on_long_work is not None:
            self.on_long_work(ask.zxid)
        state = self.state
        effects: list[Effect] = []
        results: list[int] = []
        failed = 0
        txn = _header(ask.session, xid, ask.zxid, ask.time_ms, Op.MULTI)
        write_i32_be(txn, len(ops))
        state.begin()
        self._in_multi = True
        try:
            for op, request in ops:
                if not failed:
                    try:
                        head, tail = self._one(op, request, ask, effects)
                        write_i32_be(txn, op)
                        write_i32_be(txn, len(head) + len(tail))
                        txn.write(head)
                        txn.write(tail)
                        results.append(multi.result(op))
                        if len(txn) - HEADER_BYTES > self._record_max:
                            break  # refused below; `auth` can make it grow a thousandfold
                        continue
                    except ClientRefusal as refusal:
                        if refusal.code == Err.MARSHALLING_ERROR:
                            raise  # as Apache ZooKeeper: for the whole request, without results
                        if refusal.code == Err.OPERATION_TIMEOUT:
                            raise  # clients retry a request, not one of its results
                        if isinstance(refusal, BadForm):
                            self._bad_form(ask.session, Op.MULTI, refusal.reason)
                        failed = refusal.code
                    state.rollback()
                    effects.clear()
                    results = [Err.OK] * len(results)
                    code = failed
                else:
                    code = Err.RUNTIME_INCONSISTENCY
                write_i32_be(txn, Op.ERROR)
                write_i32_be(txn, 4)
                write_i32_be(txn, code)
                results.append(code)
            size = len(txn) - HEADER_BYTES
            if size > self._record_max:
                self._refuse(Op.MULTI, None, size, ask.session)
        except Exception:
            state.rollback()
            ask.changed = False
            raise
        finally:
            self._in_multi = False
            self._fixed_in_multi.clear()
            self._entries_in_multi = 0
        ask.changed = True
        state.commit()
        self._end(txn)
        state.reached(ask.zxid)
        return 0, txn.getvalue(), settled(effects), results


def _header(session: int, xid: int, zxid: int, time_ms: int, op: int) -> BytesWriter:
    """A writer that has a TxnHeader."""
    out = BytesWriter()
    write_i64_be(out, session)
    write_i32_be(out, xid)
    write_i64_be(out, zxid)
    write_i64_be(out, time_ms)
    write_i32_be(out, op)
    return out
