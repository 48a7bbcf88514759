"""Turns a client's request into a transaction, and applies it to the tree in memory.

A refused request becomes an error transaction and consumes its zxid; only an undecodable request
may consume none. A request whose transaction would exceed `TreeSettings.txn_max_bytes` gets
MARSHALLINGERROR, which every client knows.

A request that exposes a bug in zkd (`DEFECTS`) also gets MARSHALLINGERROR, as in Apache ZooKeeper,
if the tree is unchanged or a multi can be rolled back. Otherwise, and always for createSession and
closeSession, the bug's exception reaches the caller.

Differences from Apache ZooKeeper: a client's deleteContainer, which ignores ACLs and which older
members forward, is refused (NOAUTH); createTTL without TTL flags is always refused (a negative TTL
would stop Apache's server); quotas count uncommitted writes too; create or create2 with the
container flag (4) makes a persistent node, which the digest also treats as persistent.

Source: `PrepRequestProcessor.java`; docs/development/client-protocol.md 8.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from librt.strings import BytesWriter, write_i32_be, write_i64_be

from zkd.base.defects import DEFECTS
from zkd.base.jute.codec import Malformed, int_, string
from zkd.base.jute.protocol import NO_SPACE, Err, Op
from zkd.base.jute.txn import DIGEST_VERSION, HEADER_BYTES
from zkd.tree import acl as acls
from zkd.tree import multi, rewrite
from zkd.tree.acl import AclRegistry, Identity
from zkd.tree.clickhouse.writes import ANY_VERSION, ClickHouseWrites
from zkd.tree.effects import Effect
from zkd.tree.errors import BadForm, ClientRefusal
from zkd.tree.operations import (
    SINGLE_OPS,
    Operations,
    Record,
    Refusals,
    RequestContext,
)
from zkd.tree.paths import ROOT
from zkd.tree.settings import TreeSettings
from zkd.tree.state import TreeState

Prepared = tuple[int, bytes, list[Effect], list[int] | None]
"""A validated request: (error code, encoded transaction, effects, a multi's results or None)."""

LONG_CHANGES: Final = 1000
TRUSTED: Final[Identity] = (acls.SUPER, "")
"""The superuser's identity, which REWRITE (zkd's internal write for a restore) requires."""


class Preparer:
    """Turns the requests of all sessions into transactions, one after the other."""

    def __init__(self, state: TreeState, settings: TreeSettings, registry: AclRegistry) -> None:
        self.state = state
        self.settings = settings
        self.refusals = Refusals()
        self.operations = Operations(state, settings, registry, self.refusals)
        self._clickhouse = ClickHouseWrites(state, self.operations, self._grows)
        self._digested = settings.digest_enabled
        self._context = RequestContext()
        self.on_defect: Callable[[BaseException, int, int], None] | None = None
        """Called with (exception, opcode, session) if a request hits a bug; None: it is raised."""
        self.on_bad_form: Callable[[int, int, str], None] | None = None
        """Called with (session, opcode, reason) for a malformed or unsupported request."""
        self.on_long_work: Callable[[int], None] | None = None
        """Called with the zxid before work that may delay the leader's heartbeats: a batch of a
        restore, or a transaction with at least LONG_CHANGES changes."""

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
        """Validate and apply a request; return (error code, transaction, effects, multi results).

        `body` follows the RequestHeader. If it cannot be decoded, the transaction is empty and
        `zxid` stays unused. `session_error` is the code for an expired or moved session, or 0; it
        is returned at the point where Apache ZooKeeper checks the session.
        """
        state = self.state
        effects: list[Effect] = []
        context = self._context
        context.session = session
        context.identities = identities
        context.zxid = zxid
        context.time_ms = time_ms
        context.session_error = session_error
        context.changed = False
        try:
            if op == Op.SET_DATA or op in SINGLE_OPS:
                head, tail = self.operations.perform(op, body, context, effects)
                txn = self._encode(session, xid, zxid, time_ms, op, [head, tail])
                state.reached(zxid)
                return 0, txn, effects, None
            if op == Op.MULTI:
                return self._multi(body, xid, context)
            if op == Op.CLOSE_SESSION:
                return self._close_session(session, xid, zxid, time_ms)
            if op == Op.REWRITE and TRUSTED in identities:
                return self._rewrite(body, xid, context)
            self._bad_form(session, op, "the operation is not supported as a request of its own")
            code = Err.UNIMPLEMENTED
        except ClientRefusal as refusal:
            if isinstance(refusal, BadForm):
                self._bad_form(session, op, refusal.reason)
            code = refusal.err
        except Malformed as malformed:
            self._bad_form(session, op, str(malformed))
            code = Err.MARSHALLING_ERROR
            # As in Apache ZooKeeper, a request that cannot be read uses no zxid.
            if op != Op.MULTI or isinstance(malformed, multi.UnreadableMulti):
                return code, b"", effects, None
        except DEFECTS as defect:
            if context.changed or op < 0 or self.on_defect is None:
                raise
            self.on_defect(defect, op, session)
            code = Err.MARSHALLING_ERROR
        return self.error(zxid, code, session, xid, time_ms)

    def _grows(self, changes: int) -> None:
        """Announce long work if the present transaction will have this number of changes."""
        if changes >= LONG_CHANGES and self.on_long_work is not None:
            self.on_long_work(self._context.zxid)

    def _bad_form(self, session: int, op: int, reason: str) -> None:
        if self.on_bad_form is not None:
            self.on_bad_form(session, op, reason)

    def error(
        self, zxid: int, code: int, session: int = 0, xid: int = 0, time_ms: int = 0
    ) -> Prepared:
        """Return an error transaction, which changes nothing but uses up the zxid."""
        self.state.reached(zxid)
        header = _header(session, xid, zxid, time_ms, Op.ERROR)
        write_i32_be(header, code)
        return code, header.getvalue(), [], None

    def _encode(
        self, session: int, xid: int, zxid: int, time_ms: int, op: int, parts: list[Any]
    ) -> bytes:
        """Encode a transaction: header, record, and the present digest of the tree."""
        header, digest = _header(session, xid, zxid, time_ms, op), BytesWriter()
        self._write_digest(digest)
        return b"".join([header.getvalue(), *parts, digest.getvalue()])

    def _write_digest(self, txn: BytesWriter) -> None:
        """Append the tree's current digest to a transaction, if digests are enabled."""
        if self._digested:
            write_i32_be(txn, DIGEST_VERSION)
            txn.write(self.state.digest.to_bytes(8, "big"))

    def _close_session(self, session: int, xid: int, zxid: int, time_ms: int) -> Prepared:
        """Prepare a closeSession. It lists the deleted ephemerals unless the list is too long."""
        state = self.state
        effects: list[Effect] = []
        paths = state.ephemerals(session)
        self._grows(len(paths))
        record = int_(len(paths)) + b"".join(map(string, paths))
        state.close_session(session, paths, zxid, effects)
        state.reached(zxid)
        if not self.settings.close_session_txn or len(record) > self.operations.record_max:
            header = _header(session, xid, zxid, time_ms, Op.CLOSE_SESSION)
            return 0, header.getvalue(), effects, None  # a digest alone would be taken for a list
        txn = self._encode(session, xid, zxid, time_ms, Op.CLOSE_SESSION, [record])
        return 0, txn, effects, None

    def _rewrite(self, body: bytes, xid: int, context: RequestContext) -> Prepared:
        """Prepare a REWRITE, zkd's internal request for one batch of a restore's changes."""
        state = self.state
        effects: list[Effect] = []
        self.operations.check_session(context)
        if body and self.on_long_work is not None:
            self.on_long_work(context.zxid)
        footprint = state.footprint()
        state.begin()
        try:
            kind, parts = rewrite.prepare(state, body, context, effects)
            size = sum(map(len, parts))
            if size > self.operations.record_max:
                self.operations.refuse_as_too_large(Op.REWRITE, None, size, context.session)
            if self.operations.refuses_growth(footprint, state.footprint()):
                raise ClientRefusal(NO_SPACE)
        except BaseException:
            state.rollback()
            raise
        context.changed = True
        state.commit()
        txn = self._encode(context.session, xid, context.zxid, context.time_ms, kind, list(parts))
        state.reached(context.zxid)
        return 0, txn, effects, None

    def _multi(self, body: bytes, xid: int, context: RequestContext) -> Prepared:
        """Prepare a multi: all operations or none. The transaction of a failed multi has an error
        code for the failed operation and for each later one. If the tree has no room for the net
        growth, the first operation after which the tree was larger fails."""
        is_extended = self.settings.clickhouse_extensions and multi.is_extended(body)
        ops = multi.split(body, is_extended)
        self._grows(len(ops))
        state = self.state
        effects: list[Effect] = []
        results: list[int] = []
        failed = 0
        footprint, grows_at = state.footprint(), -1
        full = HEADER_BYTES + self.operations.record_max
        txn = _multi_header(context, xid, len(ops))
        state.begin()
        self.operations.begin_multi()
        if is_extended:
            self._clickhouse.begin_multi()
        try:
            for place, (op, request) in enumerate(ops):
                if not failed:
                    try:
                        if op < Op.CHECK_NOT_EXISTS:  # the lowest of CLICKHOUSE_WRITES
                            record = self.operations.perform(op, request, context, effects)
                            results.append(_write_part(txn, op, record))
                        else:
                            room = full - len(txn)
                            parts = self._clickhouse.perform(op, request, context, effects, room)
                            results += [_write_part(txn, kind, part) for kind, part in parts]
                        if grows_at < 0 and state.footprint() > footprint:
                            grows_at = place
                        if len(txn) > full:
                            break  # refused below; `auth` can make it grow a thousandfold
                        continue
                    except ClientRefusal as refusal:
                        if refusal.err == Err.MARSHALLING_ERROR:
                            raise  # as Apache ZooKeeper: for the whole request, without results
                        if refusal.err == Err.OPERATION_TIMEOUT:
                            raise  # clients retry a request, not one of its results
                        if isinstance(refusal, BadForm):
                            self._bad_form(context.session, Op.MULTI, refusal.reason)
                        failed = refusal.err
                    state.rollback()
                    effects.clear()
                    if len(results) > place:  # undone removals would fill the log
                        txn = _undone_multi(context, xid, len(ops), place)
                    results = [Err.OK] * place
                    code = failed
                else:
                    code = Err.RUNTIME_INCONSISTENCY
                _write_error(txn, code)
                results.append(code)
            size = len(txn) - HEADER_BYTES
            if size > self.operations.record_max:
                self.operations.refuse_as_too_large(Op.MULTI, None, size, context.session)
            if grows_at >= 0 and self.operations.refuses_growth(footprint, state.footprint()):
                state.rollback()
                effects.clear()
                txn = _undone_multi(context, xid, len(ops), grows_at)
                errors = [NO_SPACE] + [Err.RUNTIME_INCONSISTENCY] * (len(ops) - grows_at - 1)
                for code in errors:
                    _write_error(txn, code)
                results = [Err.OK] * grows_at + errors
        except Exception:
            state.rollback()
            context.changed = False
            raise
        finally:
            self.operations.end_multi()
        context.changed = True
        state.commit()
        self._write_digest(txn)
        state.reached(context.zxid)
        encoded = txn.getvalue()
        if len(results) != len(ops):  # a recursive removal has several parts
            encoded = encoded[:HEADER_BYTES] + int_(len(results)) + encoded[HEADER_BYTES + 4 :]
        return 0, encoded, effects, results


def _multi_header(context: RequestContext, xid: int, parts: int) -> BytesWriter:
    txn = _header(context.session, xid, context.zxid, context.time_ms, Op.MULTI)
    write_i32_be(txn, parts)
    return txn


def _undone_multi(context: RequestContext, xid: int, parts: int, undone: int) -> BytesWriter:
    """Begin a failed multi's transaction, with a check in place of each undone operation."""
    txn = _multi_header(context, xid, parts)
    for _ in range(undone):
        _write_part(txn, Op.CHECK, (string(ROOT), ANY_VERSION))
    return txn


def _write_error(txn: BytesWriter, code: int) -> None:
    write_i32_be(txn, Op.ERROR)
    write_i32_be(txn, 4)
    write_i32_be(txn, code)


def _write_part(txn: BytesWriter, op: int, record: Record) -> int:
    """Append a successful operation to a multi's transaction, and return its result type."""
    head, tail = record
    write_i32_be(txn, op)
    write_i32_be(txn, len(head) + len(tail))
    txn.write(head if isinstance(head, bytes) else bytes(head))
    txn.write(tail)
    return multi.result(op)


def _header(session: int, xid: int, zxid: int, time_ms: int, op: int) -> BytesWriter:
    """Return a writer that already holds the TxnHeader."""
    out = BytesWriter()
    write_i64_be(out, session)
    write_i32_be(out, xid)
    write_i64_be(out, zxid)
    write_i64_be(out, time_ms)
    write_i32_be(out, op)
    return out
