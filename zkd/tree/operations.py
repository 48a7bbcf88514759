"""The writes of clients, one by one: checks, the change, and the record of the transaction.

A record comes in two pieces: most of the request's bytes, and a new tail. Nothing is changed before
the last check has passed. The order of checks is Apache ZooKeeper's.
Source: `PrepRequestProcessor.pRequest2Txn`; docs/development/client-protocol.md 8.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

from librt.strings import read_i32_be

from zkd.base.jute.codec import Malformed, Reader, boolean, int_, int_at, long, long_at, string
from zkd.base.jute.protocol import Err, Op, Perm
from zkd.base.jute.txn import DIGEST_BYTES, HEADER_BYTES
from zkd.tree import acl as acls
from zkd.tree import quota
from zkd.tree.acl import AclRegistry, Identity
from zkd.tree.effects import Effect
from zkd.tree.ephemeral import CONTAINER_OWNER, MAX_TTL_MS, NORMAL, kind, ttl_owner
from zkd.tree.errors import BadForm, ClientRefusal, TooLong
from zkd.tree.paths import CONFIG, QUOTA, ROOT, SPECIAL, is_valid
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
from zkd.tree.state import TreeState
from zkd.tree.tenant_usage import TenantRefusal

_REMEMBERED: Final = 1000
FEW_ENTRIES: Final = 10
MULTI_FACTOR: Final = 10
"""The different ACLs of one multi with more than FEW_ENTRIES entries may together have
MULTI_FACTOR times the entries of `acl.limit.entries`."""

_WORLD_SIZE: Final = len(acls.WORLD_ALL)
_AUTH: Final = string("auth")
_SEQUENTIAL: Final = frozenset({2, 3, 6})


class TooLarge(NamedTuple):
    """A request whose transaction would be too large. `size` in bytes; `path` None for a multi."""

    session: int
    op: int
    path: str | None
    size: int


class QuotaExceeded(NamedTuple):
    """A write beyond a limit of the quota on `prefix`; it was refused if `hard`."""

    session: int
    path: str
    prefix: str
    hard: bool


class AclRefusal(NamedTuple):
    """A write whose ACL is beyond `limit`, which the configuration sets by `key`."""

    session: int
    path: str
    key: str
    limit: int


class Ask:
    """Who asks, and what a transaction's changes are stamped with."""

    __slots__ = ("changed", "identities", "session", "session_error", "time_ms", "zxid")

    session: int
    identities: tuple[Identity, ...]
    zxid: int
    time_ms: int
    session_error: int
    changed: bool
    """All checks have passed, and the state may have been changed."""


Record = tuple[bytes, bytes]
"""A transaction's record in two pieces: most of the request, and a new tail."""

NextConfiguration = Callable[[str | None, str | None, str | None, int, int], bytes]
"""The text of the next configuration, for the request's joining servers, leaving servers, new
members and version, and the transaction's zxid. Raises ClientRefusal."""


class Operations:
    """The checks and changes of single operations; `Preparer` makes transactions of them."""

    def __init__(self, state: TreeState, settings: TreeSettings, registry: AclRegistry) -> None:
        self.state = state
        self.settings = settings
        self.registry = registry
        self.refusals: deque[TooLarge] = deque(maxlen=_REMEMBERED)
        """Requests that would make too large a transaction, the latest last: for the log."""
        self.quota_exceeded: deque[QuotaExceeded] = deque(maxlen=_REMEMBERED)
        """Writes beyond a quota, the latest last: for the log."""
        self.tenant_refusals: list[tuple[int, str, TenantRefusal]] = []
        """Session, path and reason of writes that a tenant's key has refused, until they are
        logged and counted."""
        self.acl_refusals: deque[AclRefusal] = deque(maxlen=_REMEMBERED)
        """Writes with too long an ACL, the latest last: for the log."""
        self.acl_limits = acls.NO_LIMITS
        self._record_max = settings.txn_max_bytes - HEADER_BYTES - DIGEST_BYTES
        self._checks_acl = not settings.skip_acl
        self._enforces = settings.enforce_quota
        self._fixed: dict[bytes, bytes | None] = {}
        self._in_multi = False
        self._fixed_in_multi: dict[bytes, bytes | None] = {}
        self._entries_in_multi = 0
        self.next_configuration: NextConfiguration | None = None
        """None where no ensemble can be changed: on a standalone server, and on members that
        follow."""

    def limit_acls(self, limits: acls.Limits) -> None:
        """Apply these limits to the ACLs of further writes."""
        self.acl_limits = limits
        self._fixed.clear()

    def has_refusals(self) -> bool:
        """Whether there are refusals to log."""
        return bool(
            self.refusals or self.quota_exceeded or self.tenant_refusals or self.acl_refusals
        )

    def _create(self, op: int, body: bytes, ask: Ask, effects: list[Effect]) -> Record:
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

        if flags or op == Op.CREATE_TTL or ask.session_error:
            self._check_mode(op, flags, ttl, ask)
        if size < 0:
            raise BadForm("the path is null")
        raw_path = body[4:path_end]
        try:
            path = raw_path.decode()
        except UnicodeDecodeError:
            path = raw_path.decode("utf-8", "replace")
        slash = path.rfind("/")
        if slash < 0 or "\0" in path:
            raise ClientRefusal(Err.BAD_ARGUMENTS)
        acl = None
        if not is_open:
            acl = self._fix_up(body[acl_start:acl_end], path, ask)

        state = self.state
        parent_path = path[:slash] or ROOT
        parent = state.get(parent_path)
        if parent is None:
            raise ClientRefusal(Err.NO_NODE)
        if parent.acl is not None and self._checks_acl:
            self._permit(parent.acl, Perm.CREATE, ask.identities, path)
        cversion: int = read_i32_be(parent.stat, CVERSION)
        parent_owner = owner(parent.stat)
        if flags in _SEQUENTIAL:
            path += f"{cversion:010d}"
        if not is_valid(path):
            raise ClientRefusal(Err.BAD_ARGUMENTS)
        if path == ROOT or state.exists_below(parent, parent_path, path):
            raise ClientRefusal(Err.NODE_EXISTS)
        if parent_owner and (
            kind(parent_owner, self.settings) == NORMAL or parent_owner in state.sessions
        ):
            raise ClientRefusal(Err.NO_CHILDREN_FOR_EPHEMERALS)
        data = body[data_start:acl_start] if data_size >= 0 else None
        if path.startswith(QUOTA):
            self._check_quota_text(path, data)
        if self._enforces and state.book.limits:
            self._check_quota(path, 1, len(data or b""), ask.session)
        if state.tenants.owners:
            metadata = max(len(path.encode()), len(acl or b""))
            self._check_tenant(path, 1, len(data or b""), metadata, ask)
        cversion = cversion + 1 if cversion != 0x7FFFFFFF else -0x80000000

        head = body[:acl_end]
        if not is_open or flags in _SEQUENTIAL:
            head = string(path) + body[path_end:acl_start] + acls.expand(acl)
        if op == Op.CREATE_CONTAINER:
            raw_owner, tail = CONTAINER_OWNER, int_(cversion)
        elif op == Op.CREATE_TTL:
            raw_owner, tail = ttl_owner(ttl), int_(cversion) + long(ttl)
        else:
            ephemeral = flags == 1 or flags == 3
            raw_owner = ask.session if ephemeral else 0
            tail = boolean(ephemeral) + int_(cversion)
        if len(head) + len(tail) > self._record_max:
            self._refuse(op, path, len(head) + len(tail), ask.session)
        ask.changed = True
        state.create(
            path,
            parent_path,
            parent,
            data,
            acl,
            raw_owner,
            cversion,
            ask.zxid,
            ask.time_ms,
            effects,
        )
        return head, tail

    def _check_mode(self, op: int, flags: int, ttl: int, ask: Ask) -> None:
        """Flags and ttl, then the session."""
        if not 0 <= flags <= 6:
            raise ClientRefusal(Err.BAD_ARGUMENTS)
        if flags >= 5:
            if not self.settings.extended_types_enabled:
                raise BadForm("TTL znodes require extendedTypesEnabled=true", Err.UNIMPLEMENTED)
            if not 0 < ttl <= MAX_TTL_MS:
                raise ClientRefusal(Err.BAD_ARGUMENTS)
        elif op == Op.CREATE_TTL:
            raise ClientRefusal(Err.BAD_ARGUMENTS)
        error = ask.session_error
        if flags == 1 or flags == 3:
            if error == Err.UNKNOWN_SESSION:
                error = Err.SESSION_EXPIRED
        elif error == Err.EPHEMERAL_ON_LOCAL_SESSION:
            error = 0
        if error:
            raise ClientRefusal(error)

    def _set_data(self, op: int, body: bytes, ask: Ask, effects: list[Effect]) -> Record:
        size = int_at(body, 0)
        path_end = 4 + size if size >= 0 else 4
        data_size = int_at(body, path_end)
        data_start = path_end + 4
        data_end = data_start + data_size if data_size > 0 else data_start
        expected = int_at(body, data_end)
        if size < -1 or data_size < -1:
            raise Malformed("the path or the data has an invalid length")
        if ask.session_error:
            self._check_session(ask)
        raw_path = body[4:path_end]
        try:
            path = raw_path.decode()
        except UnicodeDecodeError:
            raise ClientRefusal(Err.BAD_ARGUMENTS) from None
        state = self.state
        node = state.get(path)
        if node is None:
            raise ClientRefusal(Err.NO_NODE if is_valid(path) else Err.BAD_ARGUMENTS)
        if node.acl is not None and self._checks_acl:
            self._permit(node.acl, Perm.WRITE, ask.identities, path)
        data = body[data_start:data_end] if data_size >= 0 else None
        if path.startswith(QUOTA):
            self._check_quota_text(path, data)
        if self._enforces and state.book.limits:
            grown = data_end - data_start - data_length(node.stat)
            self._check_quota(path, 0, grown, ask.session)
        version: int = read_i32_be(node.stat, VERSION)
        if expected != -1 and expected != version:
            raise ClientRefusal(Err.BAD_VERSION)
        if data_end + 4 > self._record_max:
            self._refuse(op, path, data_end + 4, ask.session)
        if state.tenants.owners:
            self._check_tenant(path, 0, data_end - data_start - data_length(node.stat), 0, ask)
        version = next_version(version)
        ask.changed = True
        state.set_data(path, node, data, version, ask.zxid, ask.time_ms, effects)
        return body[:data_end], int_(version)

    def _delete(self, op: int, body: bytes, ask: Ask, effects: list[Effect]) -> Record:
        size = int_at(body, 0)
        end = 4 + size if size >= 0 else 4
        expected = int_at(body, end)
        if ask.session_error and size >= -1:
            self._check_session(ask)
        if size < 0:
            if size != -1:
                raise Malformed("the path has an invalid length")
            raise BadForm("the path is null")
        path, parent_path = self._deletable(body[4:end])
        state = self.state
        parent = state.get(parent_path)
        if parent is None:
            raise ClientRefusal(Err.NO_NODE)
        if parent.acl is not None and self._checks_acl:
            self._permit(parent.acl, Perm.DELETE, ask.identities, path)
        node = state.get(path)
        if node is None:
            raise ClientRefusal(Err.NO_NODE)
        if expected != -1 and expected != read_i32_be(node.stat, VERSION):
            raise ClientRefusal(Err.BAD_VERSION)
        if num_children(node.stat) != 0:
            raise ClientRefusal(Err.NOT_EMPTY)
        ask.changed = True
        state.delete(path, node, parent_path, parent, ask.zxid, effects)
        return body[:end], b""

    def _delete_container(self, op: int, body: bytes, ask: Ask, effects: list[Effect]) -> Record:
        size = int_at(body, 0)
        if size < 0 or 4 + size > len(body):
            raise Malformed("the path is null or incomplete")
        if ask.session:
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
        ask.changed = True
        state.delete(path, node, parent_path, parent, ask.zxid, effects)
        return body[: 4 + size], b""

    def _set_acl(self, op: int, body: bytes, ask: Ask, effects: list[Effect]) -> Record:
        reader = Reader(body)
        path = reader.string()
        path_end = reader.pos
        acls.skip(reader)
        raw_acl = body[path_end : reader.pos]
        expected = reader.int_()
        self._check_session(ask)
        if path is None or not is_valid(path):
            raise ClientRefusal(Err.BAD_ARGUMENTS)
        acl = self._fix_up(raw_acl, path, ask)
        node = self.state.get(path)
        if node is None:
            raise ClientRefusal(Err.NO_NODE)
        if node.acl is not None and self._checks_acl:
            self._permit(node.acl, Perm.ADMIN, ask.identities, path)
        aversion: int = read_i32_be(node.stat, AVERSION)
        if expected != -1 and expected != aversion:
            raise ClientRefusal(Err.BAD_VERSION)
        if self.state.tenants.owners and acl is not None and len(acl) > len(acls.expand(node.acl)):
            self._check_tenant(path, 0, 0, len(acl), ask)
        aversion = next_version(aversion)
        head = body[:path_end] + acls.expand(acl)
        if len(head) + 4 > self._record_max:
            self._refuse(op, path, len(head) + 4, ask.session)
        ask.changed = True
        self.state.set_acl(path, node, acl, aversion, ask.zxid, effects)
        return head, int_(aversion)

    def _check(self, op: int, body: bytes, ask: Ask, effects: list[Effect]) -> Record:
        reader = Reader(body)
        path = reader.string()
        end = reader.pos
        expected = reader.int_()
        self._check_session(ask)
        if path is None or not is_valid(path):
            raise ClientRefusal(Err.BAD_ARGUMENTS)
        node = self.state.get(path)
        if node is None:
            raise ClientRefusal(Err.NO_NODE)
        if node.acl is not None and self._checks_acl:
            self._permit(node.acl, Perm.READ, ask.identities, path)
        version: int = read_i32_be(node.stat, VERSION)
        if expected != -1 and expected != version:
            raise ClientRefusal(Err.BAD_VERSION)
        return body[:end], int_(next_version(version))

    def _reconfig(self, op: int, body: bytes, ask: Ask, effects: list[Effect]) -> Record:
        """Set /zookeeper/config to the next configuration."""
        reader = Reader(body)
        joining, leaving, members = reader.string(), reader.string(), reader.string()
        version = reader.long()
        if not self.settings.reconfig_enabled:
            raise ClientRefusal(Err.RECONFIG_DISABLED)
        self._check_session(ask)
        if self.next_configuration is None:
            raise BadForm("a standalone server cannot be reconfigured", Err.UNIMPLEMENTED)
        text = self.next_configuration(joining, leaving, members, version, ask.zxid)
        node = self.state.get(CONFIG)
        if node is None:
            raise ClientRefusal(Err.NO_NODE)
        if node.acl is not None and self._checks_acl:
            self._permit(node.acl, Perm.WRITE, ask.identities, CONFIG)
        record = string(CONFIG) + int_(len(text)) + text
        if len(record) + 4 > self._record_max:
            self._refuse(op, CONFIG, len(record) + 4, ask.session)
        ask.changed = True
        self.state.set_data(CONFIG, node, text, -1, ask.zxid, ask.time_ms, effects)
        return record, int_(-1)

    def _create_session(self, op: int, body: bytes, ask: Ask, effects: list[Effect]) -> Record:
        ask.changed = True
        self.state.create_session(ask.session, int_at(body, 0), effects)
        return body[:4], b""

    # ---- parts of the checks

    def _check_session(self, ask: Ask) -> None:
        error = ask.session_error
        if error and error != Err.EPHEMERAL_ON_LOCAL_SESSION:
            raise ClientRefusal(error)

    def _permit(self, acl: bytes, perm: int, identities: tuple[Identity, ...], path: str) -> None:
        if not acls.check(acl, perm, identities, self.registry, path):
            raise ClientRefusal(Err.NO_AUTH)

    def _fix_up(self, raw: bytes, path: str, ask: Ask) -> bytes | None:
        """The list as it is stored. A short one that does not depend on who asks is remembered;
        another one only until the end of its multi."""
        if raw in self._fixed:
            return self._fixed[raw]
        if self._in_multi and raw in self._fixed_in_multi:
            return self._fixed_in_multi[raw]
        try:
            acl = acls.accept(raw, ask.identities, self.registry, self.acl_limits)
            if self._in_multi:
                self._count_in_multi(max(int_at(raw, 0), int_at(acls.expand(acl), 0)))
                self._fixed_in_multi[raw] = acl
        except TooLong as refusal:
            self.acl_refusals.append(AclRefusal(ask.session, path, refusal.key, refusal.limit))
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

    def _check_quota_text(self, path: str, data: bytes | None) -> None:
        """Refuse data of a quota that no server can read: Apache ZooKeeper up to 3.9.6 ends at the
        next write below such a quota."""
        if quota.is_quota_node(path) and not quota.is_readable(data):
            raise ClientRefusal(Err.BAD_ARGUMENTS)

    def _check_quota(self, path: str, count: int, size: int, session: int) -> None:
        found = self.state.book.check(path, count, size)
        if found is not None:
            prefix, limit = found
            hard = limit == "hard"
            self.quota_exceeded.append(QuotaExceeded(session, path, prefix, hard))
            if hard:
                raise ClientRefusal(Err.QUOTA_EXCEEDED)

    def _check_tenant(self, path: str, znodes: int, size: int, metadata: int, ask: Ask) -> None:
        refusal = self.state.tenants.refusal(path, znodes, size, metadata, ask.identities)
        if refusal is not None:
            self.tenant_refusals.append((ask.session, path, refusal))
            raise ClientRefusal(refusal.code)

    def _deletable(self, raw: bytes) -> tuple[str, str]:
        path = raw.decode("utf-8", "replace")
        slash = path.rfind("/")
        if slash < 0 or path in SPECIAL or "\0" in path:
            raise ClientRefusal(Err.BAD_ARGUMENTS)
        return path, path[:slash] or ROOT

    def _refuse(self, op: int, path: str | None, record_bytes: int, session: int) -> None:
        size = record_bytes + HEADER_BYTES + DIGEST_BYTES
        self.refusals.append(TooLarge(session, op, path, size))
        raise ClientRefusal(Err.MARSHALLING_ERROR)
