"""The audit events of a completed request, as in Apache ZooKeeper. Pure.

Writes only: a read needs no more than its name in `READS`. A multi that succeeds gives one event
for each create, delete and setData in it; one that fails a single `multiOperation` without a path.
Unlike Apache ZooKeeper's, ACLs are redacted (no digest belongs into a log), and a create inside a
multi always has its type. A malformed request gives no event: it never became a transaction.
(`AuditHelper.java`, `DataTree.killSession`)
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Final, Protocol

from zkd.base.jute import messages
from zkd.base.jute import records as rec
from zkd.base.jute.codec import Malformed, Reader
from zkd.base.jute.names import OP_NAMES, ZNODE_READS, ZNODE_WRITES
from zkd.base.jute.protocol import Err, Op
from zkd.plugins.api import AuditEvent, AuditResult, Identity
from zkd.telemetry.audit.sinks import acl_text
from zkd.tree.clickhouse import requests as clickhouse
from zkd.tree.effects import CREATED, DELETED, KIND, PATH, Effect
from zkd.tree.multi import is_extended, split

OPERATIONS: Final = {op: OP_NAMES[op] for op in ZNODE_WRITES} | {Op.MULTI: "multiOperation"}
_ALONE: Final = (Op.CREATE_IF_NOT_EXISTS, Op.REMOVE_RECURSIVE)
"""ClickHouse Keeper's writes whose failure outside a multi is audited as a create or a delete."""

READS: Final = {op: OP_NAMES[op] for op in ZNODE_READS}
"""The reads that zkd can audit. Apache ZooKeeper audits no reads."""

MODES: Final = (
    "persistent",
    "ephemeral",
    "persistent_sequential",
    "ephemeral_sequential",
    "container",
    "persistent_with_ttl",
    "persistent_sequential_with_ttl",
)

CONFIG_PATH: Final = "/zookeeper/config"

Redact = Callable[[str, str], str]
"""(scheme, id) -> id without its secret: `AuthRegistry.redact`."""


class Registry(Protocol):
    """What the authentication providers say of identities."""

    def users(self, identities: Sequence[Identity]) -> str | None: ...

    def redact(self, scheme: str, acl_id: str) -> str: ...


@dataclass(frozen=True, slots=True)
class Described:
    """What an audit event says of a caller's identities. `user`: their names, comma-separated.
    `identities`: without secrets."""

    user: str | None
    identities: tuple[Identity, ...]

    @classmethod
    def of(cls, registry: Registry, identities: Sequence[Identity]) -> Described:
        shown = tuple((scheme, registry.redact(scheme, own_id)) for scheme, own_id in identities)
        return cls(registry.users(identities), shown)


@dataclass(frozen=True, slots=True)
class Who:
    """The client: `user` and `identities` as `Described` has them, `ip` without port."""

    user: str | None
    session: int
    ip: str
    identities: tuple[Identity, ...] = ()


def request_events(
    op: int,
    request: bytes,
    who: Who,
    *,
    err: int,
    effects: Sequence[Effect],
    results: Sequence[int] | None,
    time_ms: int,
    zxid: int,
    redact: Redact,
) -> list[AuditEvent]:
    """The events of one write. `request`: the frame after the RequestHeader. `err`, `effects`,
    `results`, `zxid`: of its transaction."""
    name = OPERATIONS.get(op)
    if name is None:
        return []
    result: AuditResult = "success" if err == 0 else "failure"
    event = AuditEvent(
        name,
        result,
        time_ms,
        who.user,
        who.session,
        who.ip,
        zxid=zxid,
        error=err,
        identities=who.identities,
    )
    try:
        if op == Op.MULTI:
            if is_extended(request):
                alone = clickhouse.asked(request)
                if alone in _ALONE and results and results[0] < 0:
                    path = Reader(split(request, extended=True)[0][1]).string()
                    failure = replace(event, result="failure", error=results[0])
                    return [replace(failure, operation=OP_NAMES[alone], znode=path)]
                request = clickhouse.executed(request, results, effects)
            return _multi(event, request, effects, results) if err == 0 else [event]
        if op == Op.RECONFIG:
            return [replace(event, znode=None if err else CONFIG_PATH)]
        return [_single(event, op, request, effects, redact)]
    except Malformed:
        return []


def _single(
    event: AuditEvent, op: int, request: bytes, effects: Sequence[Effect], redact: Redact
) -> AuditEvent:
    record = messages.REQUESTS[op].decode(Reader(request))
    if isinstance(record, (rec.CreateRequest, rec.CreateTTLRequest)):
        made = next((effect[PATH] for effect in effects if effect[KIND] == CREATED), None)
        return replace(event, znode=made or record.path, znode_type=_mode(record.flags))
    if isinstance(record, rec.SetACLRequest):
        return replace(event, znode=record.path, acl=_acl(record, redact))
    assert isinstance(record, (rec.DeleteRequest, rec.SetDataRequest, rec.PathRequest))
    return replace(event, znode=record.path)


def _multi(
    event: AuditEvent, request: bytes, effects: Sequence[Effect], results: Sequence[int] | None
) -> list[AuditEvent]:
    """The events of a multi. `results`: RESULTS in zkd/base/bus/txns.py."""
    operations = messages.decode_multi(Reader(request))
    if results and results[0] <= 0:
        return [replace(event, result="failure", error=_reason(results))]
    found = []
    made = (effect[PATH] for effect in effects if effect[KIND] == CREATED)
    for op, record in operations if results else ():
        name = OPERATIONS.get(op)
        if isinstance(record, (rec.CreateRequest, rec.CreateTTLRequest)):
            mode = _mode(record.flags)
            path = next(made, record.path)
            found.append(replace(event, operation="create", znode=path, znode_type=mode))
        elif name is not None and isinstance(record, (rec.DeleteRequest, rec.SetDataRequest)):
            found.append(replace(event, operation=name, znode=record.path))
    return found


def _reason(codes: Sequence[int]) -> int:
    """The error that has undone the others of a multi."""
    return next((code for code in codes if code not in (0, Err.RUNTIME_INCONSISTENCY)), 0)


def _acl(record: rec.SetACLRequest, redact: Redact) -> str:
    entries = []
    for entry in record.acl or ():
        scheme, own_id = entry.id.scheme, entry.id.id
        if scheme is not None and own_id is not None:
            own_id = redact(scheme, own_id)
        entries.append((entry.perms, scheme, own_id))
    return acl_text(entries)


def _mode(flags: int) -> str | None:
    return MODES[flags] if 0 <= flags < len(MODES) else None


def session_end_events(
    session: int, effects: Iterable[Effect], *, user: str, time_ms: int, zxid: int
) -> list[AuditEvent]:
    """The ephemerals that a session's end removed; `user`: who runs the server."""
    return [
        AuditEvent(
            "ephemeralZNodeDeletionOnSessionCloseOrExpire",
            "success",
            time_ms,
            user,
            session,
            znode=effect[PATH],
            zxid=zxid,
        )
        for effect in effects
        if effect[KIND] == DELETED
    ]
