"""The requests that a front-end answers by itself: reads, watches, pings and auth.

Each handler gets the parts of the front-end, the client, the xid and the frame from the opcode on,
and replies to the client. A body that cannot be read is answered MARSHALLINGERROR, and the
connection stays (server/FinalRequestProcessor.java of Apache ZooKeeper;
docs/development/client-protocol.md 7, 8 and 12).
"""

from __future__ import annotations

from collections.abc import Callable
from struct import Struct
from typing import Final

from zkd.base.bus.messages import READ_ONLY
from zkd.base.defects import DEFECTS
from zkd.base.jute.codec import Malformed, Reader, int_, int_at, text
from zkd.base.jute.names import OP_LABELS
from zkd.base.jute.protocol import Err, Op, Perm
from zkd.base.units import hexadecimal
from zkd.server.frontend.connections import replies, states
from zkd.server.frontend.connections.client import Client
from zkd.server.frontend.connections.replies import data_reply, string, strings
from zkd.server.frontend.logins import login
from zkd.server.frontend.reading.cache import Node
from zkd.server.frontend.reading.long_reads import LongRead
from zkd.server.frontend.reading.tree_view import is_leaf
from zkd.server.frontend.reporting.audit import Audit
from zkd.server.frontend.shared import Shared
from zkd.telemetry.audit.events import READS
from zkd.tree import acl as acls
from zkd.tree import watches
from zkd.tree.errors import ClientRefusal
from zkd.tree.stat import num_children

_MULTI: Final = Struct(">i?i")
SLICE_NAMES: Final = 2000
"""How many names of a long listing are read before others are served."""
PAGE_MAX: Final = 10_000
TRIMMED: Final = "".join(map(chr, range(0x21)))
"""What Java's String.trim takes off."""
NO_NAMES: Final = bytes(4)
"""The encoded names of the children of a znode that has none."""
HOT_MAX: Final = 64 << 10
"""Replies larger than this are not kept prepared."""
WRITES: Final = frozenset(
    {
        Op.CREATE, Op.CREATE2, Op.CREATE_CONTAINER, Op.CREATE_TTL, Op.DELETE, Op.DELETE_CONTAINER,
        Op.SET_DATA, Op.SET_ACL, Op.MULTI, Op.SYNC, Op.RECONFIG, Op.CLOSE_SESSION,
    }
)  # fmt: skip
"""What goes to the peer, in the client's order (also sync, which has no transaction)."""
NOT_READ_ONLY: Final = frozenset(
    {
        Op.SYNC, Op.CREATE, Op.CREATE2, Op.CREATE_TTL, Op.CREATE_CONTAINER, Op.DELETE,
        Op.DELETE_CONTAINER, Op.SET_DATA, Op.RECONFIG, Op.SET_ACL, Op.MULTI, Op.CHECK,
    }
)  # fmt: skip
"""What a server that is cut off refuses (server/quorum/ReadOnlyRequestProcessor.java)."""

Handler = Callable[[Shared, Client, int, bytes], None]


def run(shared: Shared, client: Client, xid: int, op: int, frame: bytes) -> None:
    """Answer one request, or close the connection if its opcode is unknown."""
    handler = shared.handlers.get(op)
    if handler is None:
        if op in NOT_READ_ONLY and shared.grant.writes == READ_ONLY:
            client.reply(xid, Err.NOT_READONLY)
            return
        client.out.append(replies.header(0, xid, -1, Err.UNIMPLEMENTED))
        client.flush()
        client.refuse("opcode.unknown", opcode=op)
        return
    shared.counters.slow_reads[op & 127] += 1
    if op != Op.AUTH and op != Op.SASL:  # logging in hides no request
        client.last_op = op
    try:
        handler(shared, client, xid, frame)
    except ClientRefusal as e:
        client.reply(xid, e.code)
        if e.code == Err.NO_AUTH:
            _denied(shared, client, op, _path(frame)[0])
    except (Malformed, UnicodeError) as error:
        shared.malformed.report(client.session, op, str(error), client.peer)
        client.reply(xid, Err.MARSHALLING_ERROR)
    except DEFECTS as defect:
        client.fail(defect)


def _denied(shared: Shared, client: Client, op: int, path: str) -> None:
    """An ACL has forbidden a read."""
    shared.metrics.denied.add(OP_LABELS.get(op, "NA"))
    if shared.audit is not None:
        shared.audit.read(client, op, path, Err.NO_AUTH)


def _path(frame: bytes) -> tuple[str, int]:
    """The path at the beginning of the record, and the position behind it."""
    size = int_at(frame, 4)
    stop = 8 + size
    if size < 0 or stop > len(frame):
        raise Malformed("the path is null or incomplete")
    return text(frame[8:stop]), stop


def _watch(frame: bytes, pos: int) -> bool:
    if pos >= len(frame):
        raise Malformed("the watch flag is missing")
    return frame[pos] != 0


def _set_watch(shared: Shared, client: Client, path: str, kind: int) -> None:
    """Raises ClientRefusal beyond a limit of watches."""
    if shared.tenants.on:
        shared.tenants.check_watch(client, path, kind)
    shared.replica.add_watch(client, path, kind)


def _readable(shared: Shared, client: Client, path: str, perm: int = Perm.READ) -> Node:
    """The node, if it is there and the connection may read it."""
    node = shared.replica.view.get(path or "/")
    if node is None:
        raise ClientRefusal(Err.NO_NODE)
    if node.acl is not None:
        _check(shared, client, node, perm, path)
    return node


def _check(shared: Shared, client: Client, node: Node, perm: int, path: str) -> None:
    if not shared.replica.may(client, node.acl, perm, path):
        raise ClientRefusal(Err.NO_AUTH)


def _prepare(
    shared: Shared, client: Client, frame: bytes, path: str, stop: int, node: Node, body: bytes
) -> None:
    """Keep a reply ready for the next request of the same bytes, if anyone may have it."""
    if node.acl is None and len(body) < HOT_MAX and len(frame) == stop + 1 and path.isascii():
        shared.replica.prepare(frame, body)
        node.prepared |= 1 << frame[3]


def _get_data(shared: Shared, client: Client, xid: int, frame: bytes) -> None:
    path, stop = _path(frame)
    watch = _watch(frame, stop)
    replica = shared.replica
    request = frame if not watch and len(frame) == stop + 1 and path else b""
    found = replica.view.find(path or "/", request)
    if isinstance(found, bytes):
        body = found
    else:
        if not found.stat:
            raise ClientRefusal(Err.NO_NODE)
        if found.acl is not None:
            _check(shared, client, found, Perm.READ, path)
        body = data_reply(found.data, replica.client_stat(found.stat))
        if not watch:
            _prepare(shared, client, frame, path, stop, found, body)
    if watch:
        _set_watch(shared, client, path, watches.DATA)
    client.reply(xid, 0, body)


def _exists(shared: Shared, client: Client, xid: int, frame: bytes) -> None:
    path, stop = _path(frame)
    watch = _watch(frame, stop)
    if "\0" in path:
        raise ClientRefusal(Err.BAD_ARGUMENTS)
    node = shared.replica.view.get(path or "/")
    if node is not None and node.acl is not None:
        _check(shared, client, node, Perm.READ, path)
    if watch:
        _set_watch(shared, client, path, watches.DATA)
    if node is None:
        raise ClientRefusal(Err.NO_NODE)
    body = shared.replica.client_stat(node.stat)
    if not watch:
        _prepare(shared, client, frame, path, stop, node, body)
    client.reply(xid, 0, body)


def _children(shared: Shared, client: Client, xid: int, frame: bytes) -> None:
    _list(shared, client, xid, frame, with_stat=False)


def _children2(shared: Shared, client: Client, xid: int, frame: bytes) -> None:
    _list(shared, client, xid, frame, with_stat=True)


def _list(shared: Shared, client: Client, xid: int, frame: bytes, *, with_stat: bool) -> None:
    path, stop = _path(frame)
    watch = _watch(frame, stop)
    node = _readable(shared, client, path)
    if watch:
        _set_watch(shared, client, path, watches.CHILD)
    stat = shared.replica.client_stat(node.stat) if with_stat else b""
    if num_children(node.stat) == 0:
        body = NO_NAMES + stat
        if not watch and not is_leaf(node.stat):
            _prepare(shared, client, frame, path, stop, node, body)
        client.reply(xid, 0, body)
        return
    path = path or "/"
    view = shared.replica.view
    names = view.children(path)
    if names is None:
        if num_children(node.stat) > SLICE_NAMES:
            _list_long(shared, client, xid, path, stat)
            return
        names = strings(_names(shared, path, node))
        if shared.replica.keeps_lists:
            view.remember_children(path, names)
    body = names + stat
    if not watch:
        _prepare(shared, client, frame, path, stop, node, body)
    client.reply(xid, 0, body)


def _names(shared: Shared, path: str, node: Node) -> list[str]:
    """The names of a znode's children. Most znodes have none, and then the tree is not asked."""
    if num_children(node.stat) == 0:
        return []
    return [name for part in shared.replica.view.listing(path, SLICE_NAMES) for name in part]


def _list_long(shared: Shared, client: Client, xid: int, path: str, stat: bytes) -> None:
    """A listing in slices; only this connection waits for it."""
    parts: list[bytes] = []
    total = 0

    def take(names: list[str]) -> None:
        nonlocal total
        total += len(names)
        parts.append(strings(names)[4:])

    def end() -> bytes:
        return b"".join((int_(total), *parts, stat))

    steps = shared.replica.view.listing(path, SLICE_NAMES)
    LongRead(shared, client, path, steps, take, end).start(xid, Op.GET_CHILDREN)


def takes_long(shared: Shared, client: Client, op: int, frame: bytes) -> bool:
    """Will this request be done in slices? Then what follows it should not be sent on before."""
    if op not in (Op.GET_CHILDREN, Op.GET_CHILDREN2):
        return op == Op.GET_ALL_CHILDREN_NUMBER
    try:
        path, _ = _path(frame)
    except Malformed:
        return False
    node = shared.replica.view.get(path or "/")
    return node is not None and num_children(node.stat) > SLICE_NAMES


def _children_page(shared: Shared, client: Client, xid: int, frame: bytes) -> None:
    """zkd's own: {path, after, limit} -> {names, more, Stat} (docs/clients.md)."""
    reader = Reader(frame, 4)
    path, after, limit = reader.string(), reader.string(), reader.int_()
    if path is None:
        raise Malformed("the path is null")
    if not 0 < limit <= PAGE_MAX:
        raise ClientRefusal(Err.BAD_ARGUMENTS)
    node = _readable(shared, client, path)
    names, more = shared.replica.view.page(path or "/", after or "", limit)
    stat = shared.replica.client_stat(node.stat)
    client.reply(xid, 0, strings(names) + (b"\1" if more else b"\0") + stat)


def _count(shared: Shared, client: Client, xid: int, frame: bytes) -> None:
    path, _ = _path(frame)
    _readable(shared, client, path)
    total = 0 if path else 1  # the root is below "" (server/DataTree.java getAllChildrenNumber)

    def take(count: int) -> None:
        nonlocal total
        total += count

    def end() -> bytes:
        return int_(total)

    steps = shared.replica.view.descendants(path or "/", SLICE_NAMES)
    LongRead(shared, client, path, steps, take, end).start(xid, Op.GET_ALL_CHILDREN_NUMBER)


def _get_acl(shared: Shared, client: Client, xid: int, frame: bytes) -> None:
    path, _ = _path(frame)
    node = _readable(shared, client, path, Perm.READ | Perm.ADMIN)
    may_see = shared.replica.may(client, node.acl, Perm.ADMIN, path)
    shown = acls.expand(node.acl) if may_see else acls.redact(node.acl)
    client.reply(xid, 0, shown + shared.replica.client_stat(node.stat))


def _get_ephemerals(shared: Shared, client: Client, xid: int, frame: bytes) -> None:
    size = int_at(frame, 4)
    prefix = "" if size == -1 else _path(frame)[0]
    paths = shared.replica.view.ephemerals(client.session)
    if prefix.strip(TRIMMED) not in ("", "/"):
        paths = {p for p in paths if p.startswith(prefix)}
    client.reply(xid, 0, strings(sorted(paths)))


def _ping(shared: Shared, client: Client, xid: int, frame: bytes) -> None:
    client.reply(-2, 0)


def _who_am_i(shared: Shared, client: Client, xid: int, frame: bytes) -> None:
    registry = shared.auth
    parts = [int_(len(client.identities))]
    for scheme, id_ in client.identities:
        # As in Apache ZooKeeper, a client gets its own credential back if that has no colon.
        name = id_.partition(":")[0] if scheme == "digest" else registry.user_name(scheme, id_)
        parts += (string(scheme), string(id_ if name is None else name))
    client.reply(xid, 0, b"".join(parts))


# -- watches -----------------------------------------------------------------------------------


def _add_watch(shared: Shared, client: Client, xid: int, frame: bytes) -> None:
    reader = Reader(frame, 4)
    path, mode = reader.string(), reader.int_()
    if mode not in (0, 1):
        raise Malformed(f"unknown watch mode {mode}")
    if path is not None:  # a null one is accepted, and nothing ever happens there
        _set_watch(shared, client, path, watches.RECURSIVE if mode else watches.PERSISTENT)
    client.reply(xid, 0, b"\0\0\0\0")


def _watch_named(frame: bytes) -> tuple[str | None, int]:
    """Path and type of a watch; nobody watches a null path."""
    reader = Reader(frame, 4)
    path, code = reader.string(), reader.int_()
    if not 1 <= code <= 5:
        raise Malformed(f"unknown watcher type {code}")
    return path, code


def _check_watches(shared: Shared, client: Client, xid: int, frame: bytes) -> None:
    path, code = _watch_named(frame)
    if path is None or not shared.replica.watches.check(client, path, code):
        raise ClientRefusal(Err.NO_WATCHER)
    client.reply(xid, 0)


def _remove_watches(shared: Shared, client: Client, xid: int, frame: bytes) -> None:
    path, code = _watch_named(frame)
    if path is None or not shared.replica.watches.remove(client, path, code):
        raise ClientRefusal(Err.NO_WATCHER)
    client.reply(xid, 0)


def _set_watches(shared: Shared, client: Client, xid: int, frame: bytes) -> None:
    _rearm(shared, client, xid, frame, lists=3)


def _set_watches2(shared: Shared, client: Client, xid: int, frame: bytes) -> None:
    _rearm(shared, client, xid, frame, lists=5)


def _rearm(shared: Shared, client: Client, xid: int, frame: bytes, *, lists: int) -> None:
    reader = Reader(frame, 4)
    relative_zxid = reader.long()
    paths, whole = _before_a_null([reader.vector(Reader.string) for _ in range(lists)])
    paths += [[] for _ in range(5 - lists)]
    try:
        shared.metrics.missed_events(_send_missed(shared, client, relative_zxid, paths))
    except watches.AtLimit:  # clients ignore an error here, and would wait for ever
        client.refuse("watch.limit")
        return
    except watches.NoRoom:
        client.refuse("tenant.watches")
        return
    if not whole:
        raise Malformed("a list of watches or a path is null")
    client.reply(xid, 0)


def _before_a_null(lists: list[list[str | None] | None]) -> tuple[list[list[str]], bool]:
    """The paths that Apache ZooKeeper comes to, and whether those are all: it stops at a null list
    and at a null path, but takes a null path for a persistent or recursive watch."""
    paths: list[list[str]] = [[] for _ in lists]
    for number, found in enumerate(lists):
        if found is None:
            return paths, False
        for path in found:
            if path is not None:
                paths[number].append(path)
            elif number < 3:
                return paths, False
    return paths, True


def _send_missed(shared: Shared, client: Client, relative_zxid: int, paths: list[list[str]]) -> int:
    """Set watches, and send events of what has happened there since relative_zxid; how many.
    `paths`: the lists of a setWatches2."""
    served = shared.replica

    def lookup(path: str) -> bytes | None:
        node = served.view.get(path or "/")
        return None if node is None else node.stat

    def fits(path: str, kind: int) -> bool:
        return shared.tenants.may_restore(client, path, kind, len(shared.config.servers))

    missed = 0
    limit = fits if shared.tenants.on else None
    client.watching = True  # also if there are more than it may have
    data, exist, child, persistent, recursive = paths
    for kind, path in served.watches.set_watches(
        client, relative_zxid, data, exist, child, persistent, recursive, lookup, limit
    ):
        node = served.view.get(path or "/")
        if (
            node is not None
            and node.acl is not None
            and not served.may_hear(client, node.acl, path)
        ):
            if client.state == states.CLOSED:
                break
            continue
        client.out.append(replies.event(kind, path, -1))
        missed += 1
    return missed


# -- multiRead ---------------------------------------------------------------------------------


def _reads_of(frame: bytes) -> list[tuple[int, str]]:
    """Opcode and path of each read in a multiRead. Raises Malformed."""
    pos = 4
    reads: list[tuple[int, str]] = []
    while True:
        op = int_at(frame, pos)
        int_at(frame, pos + 5)
        pos += 9
        if frame[pos - 5] != 0:  # the end
            return reads
        if op not in (Op.GET_DATA, Op.GET_CHILDREN):
            raise Malformed(f"operation {op} is not allowed in a multiRead")
        path, stop = _path(frame[pos - 4 :])
        stop += pos - 4
        _watch(frame, stop)
        pos = stop + 1
        reads.append((op, path))


def _beyond(shared: Shared, client: Client, key: str, limit: int) -> ClientRefusal:
    """The refusal of a multiRead that is beyond a limit; the log names its key."""
    shared.log.warning(
        "request.refused",
        op=OP_LABELS[Op.MULTI_READ],
        client=client.peer,
        session=hexadecimal(client.session),
        key=key,
        limit=limit,
    )
    return ClientRefusal(Err.BAD_ARGUMENTS)


def _multi_read(shared: Shared, client: Client, xid: int, frame: bytes) -> None:
    """A multiRead: each read has its own result (docs/development/client-protocol.md 8.7)."""
    reads = _reads_of(frame)
    ops_max: int = shared.config.multi_read_max_ops
    bytes_max: int = shared.config.multi_read_max_response_bytes
    if 0 < ops_max < len(reads):
        raise _beyond(shared, client, "multiRead.maxOps", ops_max)
    size = 0
    parts = []
    audit = shared.audit
    for op, path in reads:
        try:
            node = _readable(shared, client, path)
            if op == Op.GET_DATA:
                body = data_reply(node.data, shared.replica.client_stat(node.stat))
            else:
                body = strings(_names(shared, path or "/", node))
            parts.append(_MULTI.pack(op, False, 0) + body)
            code = 0
        except ClientRefusal as e:
            code = e.code
            if code == Err.OPERATION_TIMEOUT:
                raise  # clients retry a request, not one of its results
            parts.append(_MULTI.pack(-1, False, code) + int_(code))
        if code == Err.NO_AUTH:
            _denied(shared, client, op, path)
        elif audit is not None and audit.reads:
            audit.read(client, op, path, code)
        size += len(parts[-1])
        if 0 < bytes_max < size:
            raise _beyond(shared, client, "multiRead.maxResponseBytes", bytes_max)
    parts.append(replies.MULTI_END)
    client.reply(xid, 0, b"".join(parts))


# -- auth --------------------------------------------------------------------------------------


def _auth(shared: Shared, client: Client, xid: int, frame: bytes) -> None:
    try:
        reader = Reader(frame, 4)
        reader.int_()
        scheme = reader.string()
        data = reader.buffer()
    except Malformed:
        client.refuse("auth.malformed")
        return
    login.start(shared, client, xid, scheme or "", data)


def _sasl(shared: Shared, client: Client, xid: int, frame: bytes) -> None:
    """A step of a login; without a provider the answer is empty, as Apache ZooKeeper's."""
    try:
        token = Reader(frame, 4).buffer()
    except Malformed:
        token = None
    if token is None:
        client.refuse("sasl.malformed")
        return
    login.step(shared, client, xid, token)


HANDLERS: Final[dict[int, Handler]] = {
    Op.EXISTS: _exists,
    Op.GET_DATA: _get_data,
    Op.GET_ACL: _get_acl,
    Op.GET_CHILDREN: _children,
    Op.GET_CHILDREN2: _children2,
    Op.GET_CHILDREN_PAGE: _children_page,
    Op.GET_ALL_CHILDREN_NUMBER: _count,
    Op.GET_EPHEMERALS: _get_ephemerals,
    Op.PING: _ping,
    Op.WHO_AM_I: _who_am_i,
    Op.ADD_WATCH: _add_watch,
    Op.CHECK_WATCHES: _check_watches,
    Op.REMOVE_WATCHES: _remove_watches,
    Op.SET_WATCHES: _set_watches,
    Op.SET_WATCHES2: _set_watches2,
    Op.MULTI_READ: _multi_read,
    Op.AUTH: _auth,
    Op.SASL: _sasl,
}


def audited(audit: Audit) -> dict[int, Handler]:
    """HANDLERS, but every read that is answered is audited."""
    return {
        op: _audited(audit, op, handler) if op in READS else handler
        for op, handler in HANDLERS.items()
    }


def _audited(audit: Audit, op: int, handler: Handler) -> Handler:
    def answer(shared: Shared, client: Client, xid: int, frame: bytes) -> None:
        try:
            handler(shared, client, xid, frame)
        except ClientRefusal as e:
            if e.code != Err.NO_AUTH:  # `run` does that
                audit.read(client, op, _first_string(frame), e.code)
            raise
        audit.read(client, op, _first_string(frame), 0)

    return answer


def _first_string(frame: bytes) -> str:
    """What a read asks for; Malformed if that is not readable."""
    return Reader(frame, 4).string() or ""
