"""Validates and applies single write operations, and builds their transaction records.

Nothing is changed before the last check has passed. The order of checks is Apache ZooKeeper's.

Source: `PrepRequestProcessor.pRequest2Txn`; docs/development/client-protocol.md 8.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

from librt.strings import read_i32_be

from zkd.base.jute.codec import Malformed, Reader, boolean, int_, int_at, long, long_at, string
from zkd.base.jute.names import CREATES
from zkd.base.jute.protocol import NO_SPACE, Err, Op, Perm
from zkd.base.jute.txn import DIGEST_BYTES, HEADER_BYTES
from zkd.base.pieces import Data, copied, part_of
from zkd.tree import acl as acls
from zkd.tree import quota
from zkd.tree.acl import AclRegistry, Identity
from zkd.tree.effects import Effect
from zkd.tree.ephemeral import CONTAINER_OWNER, MAX_TTL_MS, NORMAL, kind, ttl_owner
from zkd.tree.errors import BadForm, ClientRefusal, TooLong
from zkd.tree.multi import SEQUENTIAL_FLAGS
from zkd.tree.paths import CONFIG, KEEPER, QUOTA, ROOT, SPECIAL, is_below, is_valid
from zkd.tree.room import UNLIMITED
from zkd.tree.settings import TreeSettings
from zkd.tree.stat import (
    AVERSION,
    CVERSION,
    VERSION,
    data_length,
    next_version,
    num_children,
    owner,
)
from zkd.tree.state import TreeState, acl_bytes, overhead_of
from zkd.tree.tenant_usage import TenantRefusal

_REFUSALS_MAX: Final = 1000
FEW_ENTRIES: Final = 10
MULTI_FACTOR: Final = 10
"""The ACLs of one multi may have at most this many times `acl.limit.entries` entries in total. An
ACL counts once however often it occurs, and only if it has more than FEW_ENTRIES entries."""

_WORLD_SIZE: Final = len(acls.WORLD_ALL)
_AUTH: Final = string("auth")
SINGLE_OPS: Final = frozenset(
    {
        *CREATES,
        Op.DELETE,
        Op.DELETE_CONTAINER,
        Op.SET_DATA,
        Op.SET_ACL,
        Op.CREATE_SESSION,
        Op.RECONFIG,
    }
)
"""The opcodes of the writes that are validated as a single operation, outside a multi."""


class TooLarge(NamedTuple):
    """A request refused because its transaction would be too large. `path` is None for a multi."""

    session: int
    op: int
    path: str | None
    size: int


class QuotaExceeded(NamedTuple):
    """A write that exceeds the quota of the subtree `prefix`. Only a `hard` quota refuses it."""

    session: int
    path: str
    prefix: str
    hard: bool


class AclRefusal(NamedTuple):
    """A write refused because its ACL exceeds `limit`, which the configuration key `key` sets."""

    session: int
    path: str
    key: str
    limit: int


class Refusals:
    """The refused writes that the peer has yet to report in the server's log, the latest last."""

    def __init__(self) -> None:
        self.too_large: deque[TooLarge] = deque(maxlen=_REFUSALS_MAX)
        self.quotas: deque[QuotaExceeded] = deque(maxlen=_REFUSALS_MAX)
        """The writes that exceeded a quota, including those that a soft limit let pass."""
        self.acls: deque[AclRefusal] = deque(maxlen=_REFUSALS_MAX)
        self.tenants: list[tuple[int, str, TenantRefusal]] = []
        """The writes that a tenant's limits refused, as (session, path, reason)."""
        self.no_space = 0
        """The number of writes that got NO_SPACE."""

    def any(self) -> bool:
        return bool(self.too_large or self.quotas or self.tenants or self.acls)


class RequestContext:
    """The sender, zxid and time of the request being validated. One object serves all requests."""

    __slots__ = ("changed", "identities", "is_dry", "session", "session_error", "time_ms", "zxid")

    def __init__(self) -> None:
        self.session = 0
        self.identities: tuple[Identity, ...] = ()
        self.zxid = 0
        self.time_ms = 0
        self.session_error = 0
        """The error code if the session has expired or moved, otherwise 0."""
        self.changed = False
        """Whether the request has begun to change the tree. A bug after that ends the process."""
        self.is_dry = False

    def begin_change(self) -> None:
        """Note that the last check has passed. A dry run ends here, with ClientRefusal(OK)."""
        if self.is_dry:
            raise ClientRefusal(Err.OK)
        self.changed = True


Record = tuple[bytes | memoryview, bytes]
"""A transaction's encoded record, as two byte strings that are concatenated after its header."""

NextConfiguration = Callable[[str | None, str | None, str | None, int, int], bytes]
"""Computes a reconfig's new configuration text from (joining, leaving, new members, expected
version, zxid). Raises ClientRefusal."""


class Operations:
    """Checks single operations and changes the tree. `Preparer` encodes the transactions."""

    def __init__(
        self, state: TreeState, settings: TreeSettings, registry: AclRegistry, refusals: Refusals
    ) -> None:
        self.state = state
        self.settings = settings
        self.registry = registry
        self.refusals = refusals
        self.acl_limits = acls.NO_LIMITS
        self.record_max = settings.txn_max_bytes - HEADER_BYTES - DIGEST_BYTES
        """The maximum length of a transaction's record, in bytes."""
        self.ceiling = UNLIMITED
        """The footprint up to which writes may grow the tree. Sessions and reconfigs are exempt."""
        self._checks_acl = not settings.skip_acl
        self._enforces = settings.enforce_quota
        self._reserves_keeper = settings.clickhouse_extensions
        self._fixed: dict[bytes, bytes | None] = {}
        self._in_multi = False
        self._fixed_in_multi: dict[bytes, bytes | None] = {}
        self._entries_in_multi = 0
        self.next_configuration: NextConfiguration | None = None
        """Computes the new configuration for a reconfig; None unless this server is a leader."""

    def limit_acls(self, limits: acls.AclLimits) -> None:
        self.acl_limits = limits
        self._fixed.clear()

    def begin_multi(self) -> None:
        """Treat the following operations as one multi. The caller must call `end_multi`."""
        self._in_multi = True

    def end_multi(self) -> None:
        """End a multi: clear its cache of validated ACLs and its count of ACL entries."""
        self._in_multi = False
        self._fixed_in_multi.clear()
        self._entries_in_multi = 0

    def perform(
        self, op: int, body: bytes, context: RequestContext, effects: list[Effect]
    ) -> Record:
        """Validate and apply one operation, append its effects, and return its transaction record.
        Raises ClientRefusal or Malformed."""
        if op == Op.SET_DATA:
            return self._set_data(op, body, context, effects)
        if op == Op.CREATE or op == Op.CREATE2 or op == Op.CREATE_CONTAINER or op == Op.CREATE_TTL:
            return self._create(op, body, context, effects)
        if op == Op.CHECK:
            return self._check(body, context)
        if op == Op.DELETE:
            return self._delete(body, context, effects)
        if op == Op.SET_ACL:
            return self._set_acl(op, body, context, effects)
        if op == Op.DELETE_CONTAINER:
            return self._delete_container(body, context, effects)
        if op == Op.CREATE_SESSION:
            return self._create_session(body, context, effects)
        assert op == Op.RECONFIG
        return self._reconfig(op, body, context, effects)

    def _create(
        self, op: int, body: bytes, context: RequestContext, effects: list[Effect]
    ) -> Record:
        size = int_at(body, 0)
        path_end = 4 + size
        data_size = int_at(body, path_end) if size >= -1 else -2
        data_start = path_end + 4
        if size == -1:
            path_end, data_start = 4, 8
            data_size = int_at(body, 4)
        acl_start = data_start + (data_size if data_size > 0 else 0)
        if data_size < -1 or acl_start > len(body):
            raise Malformed("the path or the data has an invalid length")
        is_open = acls.is_open_at(body, acl_start)
        if is_open:
            acl_end = acl_start + _WORLD_SIZE
        else:
            reader = Reader(body, acl_start)
            acls.skip(reader)
            acl_end = reader.pos
        flags = int_at(body, acl_end)
        ttl = long_at(body, acl_end + 4) if op == Op.CREATE_TTL else -1

        if flags or op == Op.CREATE_TTL or context.session_error:
            self._check_mode(op, flags, ttl, context)
        if size < 0:
            raise BadForm("the path is null")
        raw_path = body[4:path_end]
        try:
            path = raw_path.decode()
        except UnicodeDecodeError:
            path = raw_path.decode("utf-8", "replace")
        if "/" not in path or "\0" in path or (self._reserves_keeper and is_below(path, KEEPER)):
            raise ClientRefusal(Err.BAD_ARGUMENTS)
        acl = None
        if not is_open:
            acl = self._fix_up(body[acl_start:acl_end], path, context)

        state = self.state
        parent_path = state.parent_path(path)
        parent = state.get(parent_path)
        if parent is None:
            raise ClientRefusal(Err.NO_NODE)
        self.permit(parent.acl, Perm.CREATE, context, path)
        cversion: int = read_i32_be(parent.stat, CVERSION)
        parent_owner = owner(parent.stat)
        if flags in SEQUENTIAL_FLAGS:
            path += f"{cversion:010d}"
        if not is_valid(path):
            raise ClientRefusal(Err.BAD_ARGUMENTS)
        if path == ROOT or state.nodes.exists_below(parent, parent_path, path):
            raise ClientRefusal(Err.NODE_EXISTS)
        if parent_owner and (
            kind(parent_owner, self.settings) == NORMAL or parent_owner in state.sessions
        ):
            raise ClientRefusal(Err.NO_CHILDREN_FOR_EPHEMERALS)
        data = state.data_in(body, data_start, acl_start) if data_size >= 0 else None
        if path.startswith(QUOTA):
            self._check_quota_text(path, data)
        if self._enforces and state.quotas.limits:
            self._check_quota(path, 1, len(data or b""), context.session)
        if state.tenants.owners:
            metadata = max(len(path.encode()), len(acl or b""))
            self._check_tenant(path, 1, len(data or b""), metadata, context)
        cversion = cversion + 1 if cversion != 0x7FFFFFFF else -0x80000000

        if is_open and flags not in SEQUENTIAL_FLAGS:
            head = part_of(body, 0, acl_end)
        else:
            head = b"".join([string(path), part_of(body, path_end, acl_start), acls.expand(acl)])
        if op == Op.CREATE_CONTAINER:
            raw_owner, tail = CONTAINER_OWNER, int_(cversion)
        elif op == Op.CREATE_TTL:
            raw_owner, tail = ttl_owner(ttl), int_(cversion) + long(ttl)
        else:
            ephemeral = flags == 1 or flags == 3
            raw_owner = context.session if ephemeral else 0
            tail = boolean(ephemeral) + int_(cversion)
        if len(head) + len(tail) > self.record_max:
            self.refuse_as_too_large(op, path, len(head) + len(tail), context.session)
        if not self._in_multi:
            self._check_room(overhead_of(path, acl) + len(path) + acl_start - data_start)
        context.begin_change()
        state.create(
            path,
            parent_path,
            parent,
            data,
            acl,
            raw_owner,
            cversion,
            context.zxid,
            context.time_ms,
            effects,
        )
        return head, tail

    def _check_mode(self, op: int, flags: int, ttl: int, context: RequestContext) -> None:
        """Check the flags and the TTL of a create, and then its session. Raises ClientRefusal."""
        if not 0 <= flags <= 6:
            raise ClientRefusal(Err.BAD_ARGUMENTS)
        if flags >= 5:
            if not self.settings.extended_types_enabled:
                raise BadForm("TTL znodes require extendedTypesEnabled=true", Err.UNIMPLEMENTED)
            if not 0 < ttl <= MAX_TTL_MS:
                raise ClientRefusal(Err.BAD_ARGUMENTS)
        elif op == Op.CREATE_TTL:
            raise ClientRefusal(Err.BAD_ARGUMENTS)
        error = context.session_error
        if flags == 1 or flags == 3:
            if error == Err.UNKNOWN_SESSION:
                error = Err.SESSION_EXPIRED
        elif error == Err.EPHEMERAL_ON_LOCAL_SESSION:
            error = 0
        if error:
            raise ClientRefusal(error)

    def _set_data(
        self, op: int, body: bytes, context: RequestContext, effects: list[Effect]
    ) -> Record:
        size = int_at(body, 0)
        path_end = 4 + size if size >= 0 else 4
        data_size = int_at(body, path_end)
        data_start = path_end + 4
        data_end = data_start + data_size if data_size > 0 else data_start
        expected = int_at(body, data_end)
        if size < -1 or data_size < -1:
            raise Malformed("the path or the data has an invalid length")
        if context.session_error:
            self.check_session(context)
        raw_path = body[4:path_end]
        try:
            path = raw_path.decode()
        except UnicodeDecodeError:
            raise ClientRefusal(Err.BAD_ARGUMENTS) from None
        state = self.state
        node = state.get(path)
        if node is None:
            raise ClientRefusal(Err.NO_NODE if is_valid(path) else Err.BAD_ARGUMENTS)
        self.permit(node.acl, Perm.WRITE, context, path)
        data = state.data_in(body, data_start, data_end) if data_size >= 0 else None
        if path.startswith(QUOTA):
            self._check_quota_text(path, data)
        grown = data_end - data_start - data_length(node.stat)
        if self._enforces and state.quotas.limits:
            self._check_quota(path, 0, grown, context.session)
        version: int = read_i32_be(node.stat, VERSION)
        if expected != -1 and expected != version:
            raise ClientRefusal(Err.BAD_VERSION)
        if data_end + 4 > self.record_max:
            self.refuse_as_too_large(op, path, data_end + 4, context.session)
        if state.tenants.owners:
            self._check_tenant(path, 0, grown, 0, context)
        if grown > 0 and not self._in_multi:
            self._check_room(grown)
        version = next_version(version)
        context.begin_change()
        state.set_data(path, node, data, version, context.zxid, context.time_ms, effects)
        return part_of(body, 0, data_end), int_(version)

    def _delete(self, body: bytes, context: RequestContext, effects: list[Effect]) -> Record:
        size = int_at(body, 0)
        end = 4 + size if size >= 0 else 4
        expected = int_at(body, end)
        if context.session_error and size >= -1:
            self.check_session(context)
        if size < 0:
            if size != -1:
                raise Malformed("the path has an invalid length")
            raise BadForm("the path is null")
        path, parent_path = self._deletable(body[4:end])
        state = self.state
        parent = state.get(parent_path)
        if parent is None:
            raise ClientRefusal(Err.NO_NODE)
        self.permit(parent.acl, Perm.DELETE, context, path)
        node = state.get(path)
        if node is None:
            raise ClientRefusal(Err.NO_NODE)
        if expected != -1 and expected != read_i32_be(node.stat, VERSION):
            raise ClientRefusal(Err.BAD_VERSION)
        if num_children(node.stat) != 0:
            raise ClientRefusal(Err.NOT_EMPTY)
        context.begin_change()
        state.delete(path, node, parent_path, parent, context.zxid, effects)
        return body[:end], b""

    def _delete_container(
        self, body: bytes, context: RequestContext, effects: list[Effect]
    ) -> Record:
        size = int_at(body, 0)
        if size < 0 or 4 + size > len(body):
            raise Malformed("the path is null or incomplete")
        if context.session:
            raise ClientRefusal(Err.NO_AUTH)
        path, parent_path = self._deletable(body[4 : 4 + size])
        state = self.state
        node = state.get(path)
        if node is None:
            raise ClientRefusal(Err.NO_NODE)
        if num_children(node.stat) != 0:
            raise ClientRefusal(Err.NOT_EMPTY)
        if kind(owner(node.stat), self.settings) == NORMAL:
            raise ClientRefusal(Err.BAD_VERSION)
        parent = state.get(parent_path)
        if parent is None:
            raise ClientRefusal(Err.NO_NODE)
        context.begin_change()
        state.delete(path, node, parent_path, parent, context.zxid, effects)
        return body[: 4 + size], b""

    def _set_acl(
        self, op: int, body: bytes, context: RequestContext, effects: list[Effect]
    ) -> Record:
        reader = Reader(body)
        path = reader.string()
        path_end = reader.pos
        acls.skip(reader)
        raw_acl = body[path_end : reader.pos]
        expected = reader.int_()
        self.check_session(context)
        if path is None or not is_valid(path):
            raise ClientRefusal(Err.BAD_ARGUMENTS)
        acl = self._fix_up(raw_acl, path, context)
        node = self.state.get(path)
        if node is None:
            raise ClientRefusal(Err.NO_NODE)
        self.permit(node.acl, Perm.ADMIN, context, path)
        aversion: int = read_i32_be(node.stat, AVERSION)
        if expected != -1 and expected != aversion:
            raise ClientRefusal(Err.BAD_VERSION)
        if self.state.tenants.owners and acl is not None and len(acl) > len(acls.expand(node.acl)):
            self._check_tenant(path, 0, 0, len(acl), context)
        aversion = next_version(aversion)
        head = body[:path_end] + acls.expand(acl)
        if len(head) + 4 > self.record_max:
            self.refuse_as_too_large(op, path, len(head) + 4, context.session)
        self._check_room(acl_bytes(acl) - acl_bytes(node.acl))
        context.begin_change()
        self.state.set_acl(path, node, acl, aversion, context.zxid, effects)
        return head, int_(aversion)

    def _check(self, body: bytes, context: RequestContext) -> Record:
        reader = Reader(body)
        path = reader.string()
        end = reader.pos
        expected = reader.int_()
        self.check_session(context)
        if path is None or not is_valid(path):
            raise ClientRefusal(Err.BAD_ARGUMENTS)
        node = self.state.get(path)
        if node is None:
            raise ClientRefusal(Err.NO_NODE)
        self.permit(node.acl, Perm.READ, context, path)
        version: int = read_i32_be(node.stat, VERSION)
        if expected != -1 and expected != version:
            raise ClientRefusal(Err.BAD_VERSION)
        return body[:end], int_(next_version(version))

    def _reconfig(
        self, op: int, body: bytes, context: RequestContext, effects: list[Effect]
    ) -> Record:
        """Set /zookeeper/config to the next configuration."""
        reader = Reader(body)
        joining, leaving, members = reader.string(), reader.string(), reader.string()
        version = reader.long()
        if not self.settings.reconfig_enabled:
            raise ClientRefusal(Err.RECONFIG_DISABLED)
        self.check_session(context)
        if self.next_configuration is None:
            raise BadForm("a standalone server cannot be reconfigured", Err.UNIMPLEMENTED)
        text = self.next_configuration(joining, leaving, members, version, context.zxid)
        node = self.state.get(CONFIG)
        if node is None:
            raise ClientRefusal(Err.NO_NODE)
        self.permit(node.acl, Perm.WRITE, context, CONFIG)
        record = string(CONFIG) + int_(len(text)) + text
        if len(record) + 4 > self.record_max:
            self.refuse_as_too_large(op, CONFIG, len(record) + 4, context.session)
        context.begin_change()
        self.state.set_data(CONFIG, node, text, -1, context.zxid, context.time_ms, effects)
        return record, int_(-1)

    def _create_session(
        self, body: bytes, context: RequestContext, effects: list[Effect]
    ) -> Record:
        context.begin_change()
        self.state.create_session(context.session, int_at(body, 0), effects)
        return body[:4], b""

    # ---- parts of the checks

    def check_session(self, context: RequestContext) -> None:
        """Raise ClientRefusal if the session has expired or moved."""
        error = context.session_error
        if error and error != Err.EPHEMERAL_ON_LOCAL_SESSION:
            raise ClientRefusal(error)

    def permit(self, acl: bytes | None, perm: int, context: RequestContext, path: str) -> None:
        """Raise ClientRefusal unless `acl` gives the sender of the request the permission."""
        if acl is None or not self._checks_acl:
            return
        if not acls.check(acl, perm, context.identities, self.registry, path):
            raise ClientRefusal(Err.NO_AUTH)

    def _fix_up(self, raw: bytes, path: str, context: RequestContext) -> bytes | None:
        """Validate a request's encoded ACL, and return the ACL to store (None if open)."""
        if raw in self._fixed:
            return self._fixed[raw]
        if self._in_multi and raw in self._fixed_in_multi:
            return self._fixed_in_multi[raw]
        try:
            acl = acls.accept(raw, context.identities, self.registry, self.acl_limits)
            if self._in_multi:
                self._count_in_multi(max(int_at(raw, 0), int_at(acls.expand(acl), 0)))
                self._fixed_in_multi[raw] = acl
        except TooLong as refusal:
            self.refusals.acls.append(AclRefusal(context.session, path, refusal.key, refusal.limit))
            raise
        if len(raw) <= 256 and _AUTH not in raw:
            if len(self._fixed) >= 1024:
                self._fixed.clear()
            self._fixed[raw] = acl
        return acl

    def _count_in_multi(self, entries: int) -> None:
        if entries > FEW_ENTRIES:
            self._entries_in_multi += entries
            limit = self.acl_limits.entries * MULTI_FACTOR
            if 0 < limit < self._entries_in_multi:
                raise TooLong(acls.ENTRIES_KEY, limit)

    def refuses_growth(self, before: int, after: int) -> bool:
        """Return whether a change of the tree's footprint must get NO_SPACE, and count that."""
        if after <= self.ceiling or after <= before:
            return False
        self.refusals.no_space += 1
        return True

    def _check_room(self, growth: int) -> None:
        footprint = self.state.footprint()
        if self.refuses_growth(footprint, footprint + growth):
            raise ClientRefusal(NO_SPACE)

    def _check_quota_text(self, path: str, data: Data) -> None:
        """Refuse unparsable data for a quota node: it would crash Apache ZooKeeper up to 3.9.6."""
        if quota.is_quota_node(path) and not quota.is_readable(copied(data)):
            raise ClientRefusal(Err.BAD_ARGUMENTS)

    def _check_quota(self, path: str, count: int, size: int, session: int) -> None:
        exceeded = self.state.quotas.check(path, count, size)
        if exceeded is not None:
            prefix, limit = exceeded
            hard = limit == "hard"
            self.refusals.quotas.append(QuotaExceeded(session, path, prefix, hard))
            if hard:
                raise ClientRefusal(Err.QUOTA_EXCEEDED)

    def _check_tenant(
        self, path: str, znodes: int, size: int, metadata: int, context: RequestContext
    ) -> None:
        refusal = self.state.tenants.refusal(path, znodes, size, metadata, context.identities)
        if refusal is not None:
            self.refusals.tenants.append((context.session, path, refusal))
            raise ClientRefusal(refusal.code)

    def _deletable(self, raw: bytes) -> tuple[str, str]:
        path = raw.decode("utf-8", "replace")
        if "/" not in path or path in SPECIAL or "\0" in path:
            raise ClientRefusal(Err.BAD_ARGUMENTS)
        return path, self.state.parent_path(path)

    def refuse_as_too_large(
        self, op: int, path: str | None, record_bytes: int, session: int
    ) -> None:
        """Raise ClientRefusal for a request whose transaction is too large; queue a log entry."""
        size = record_bytes + HEADER_BYTES + DIGEST_BYTES
        self.refusals.too_large.append(TooLarge(session, op, path, size))
        raise ClientRefusal(Err.MARSHALLING_ERROR)
