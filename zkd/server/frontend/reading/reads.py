"""The requests that a front-end answers by itself: reads, watches, pings and logins.

Each handler gets the connection, the xid and the request from its opcode on, and queues a reply. A
malformed request is answered with MARSHALLINGERROR, and its connection stays open
(`FinalRequestProcessor.java`; docs/development/client-protocol.md 7, 8 and 12)."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from struct import Struct
from typing import Final

from zkd.base.bus.messages import READ_ONLY
from zkd.base.defects import DEFECTS
from zkd.base.jute.codec import Malformed, Reader, int_, int_at, text
from zkd.base.jute.names import FORWARDED_OPS, LISTINGS, MULTI_READ_OPS, OP_LABELS, ZNODE_READS
from zkd.base.jute.protocol import Err, Op, Perm
from zkd.base.units import hexadecimal
from zkd.config import Config
from zkd.plugins.auth import AuthRegistry
from zkd.server.frontend.connections import replies, states
from zkd.server.frontend.connections.client import ClientConnection, Clients
from zkd.server.frontend.connections.replies import data_reply, string, strings
from zkd.server.frontend.counters import Tally
from zkd.server.frontend.flow.tenants import Tenants
from zkd.server.frontend.flow.watch_limits import WatchLimits
from zkd.server.frontend.grant import Grant
from zkd.server.frontend.logins.authenticator import Authenticator
from zkd.server.frontend.reading.clickhouse import ALL, CHILD_BYTES, ClickHouseOffer, list_kind
from zkd.server.frontend.reading.long_reads import LongRead, LongReads
from zkd.server.frontend.reading.streams import Streams
from zkd.server.frontend.replica.cache import Node
from zkd.server.frontend.replica.frozen_tree import FrozenTree
from zkd.server.frontend.replica.replica import Replica
from zkd.server.frontend.replica.sorted_names import NO_NAMES, Vector
from zkd.server.frontend.replica.tree_view import NAME_BYTES, is_leaf
from zkd.server.frontend.reporting.costs import Costs
from zkd.server.frontend.reporting.reporters import Reporters
from zkd.server.frontend.writing.audit import Audit
from zkd.telemetry.audit.events import READS
from zkd.telemetry.logs import Log
from zkd.tree import acl as acls
from zkd.tree import watches
from zkd.tree.clickhouse.codes import PROBES
from zkd.tree.errors import ClientRefusal
from zkd.tree.paths import KEEPER
from zkd.tree.stat import num_children

_MULTI: Final = Struct(">i?i")
SLICE_NAMES: Final = 2000
"""The number of names of a long listing that are read before other clients are served."""
STAT_BYTES: Final = 68
ESTIMATE_MAX: Final = 1 << 20
"""The size at which the estimate of a multiRead stops looking up znodes."""
STREAMED_REQUEST: Final = 128 << 10
STREAMED_REPLY: Final = 2 << 20
"""The sizes of a request and of a reply above which a multiRead of ClickHouse is streamed."""
PAGE_MAX: Final = 10_000
"""The maximum number of names that a client may ask for in one paginated getChildren."""
TRIMMED: Final = "".join(map(chr, range(0x21)))
"""The characters that Java's String.trim removes."""
HOT_MAX: Final = 64 << 10
"""The size in bytes from which a reply is not cached."""
NOT_READ_ONLY: Final = (FORWARDED_OPS | {Op.CHECK}) - {Op.CREATE_SESSION, Op.CLOSE_SESSION}
"""The operations that a server in read-only mode refuses (`ReadOnlyRequestProcessor.java`)."""
CLICKHOUSE_READS: Final = MULTI_READ_OPS | {Op.EXISTS, Op.GET_CHILDREN2, Op.FILTERED_LIST}
"""The operations that ClickHouse Keeper allows in a multiRead."""

Answer = Callable[[ClientConnection, int, bytes], None]


class ReadHandler:
    """The function that answers an opcode, and the count of that opcode's requests."""

    def __init__(self, answer: Answer, requests: Tally) -> None:
        self.answer = answer
        self.requests = requests


class Reads:
    """Answers, for all connections, the requests that do not go to the peer."""

    def __init__(
        self,
        config: Config,
        log: Log,
        auth: AuthRegistry,
        clients: Clients,
        grant: Grant,
        replica: Replica,
        tenants: Tenants,
        authenticator: Authenticator,
        long_reads: LongReads,
        reporters: Reporters,
    ) -> None:
        self._config = config
        self._log = log
        self._auth = auth
        self._grant = grant
        self._replica = replica
        self._tenants = tenants
        self.watch_limits = WatchLimits(replica.watches, log)
        self._authenticator = authenticator
        self._long_reads = long_reads
        self._streams = Streams(replica, long_reads)
        self._reporters = reporters
        self._costs: Costs = reporters.costs
        self._audit = reporters.audit
        answers: dict[int, Answer] = {
            Op.EXISTS: self._exists,
            Op.GET_DATA: self._get_data,
            Op.GET_ACL: self._get_acl,
            Op.GET_CHILDREN: self._children,
            Op.GET_CHILDREN2: self._children2,
            Op.GET_CHILDREN_PAGE: self._children_page,
            Op.GET_ALL_CHILDREN_NUMBER: self._count_descendants,
            Op.GET_EPHEMERALS: self._get_ephemerals,
            Op.PING: self._ping,
            Op.WHO_AM_I: self._who_am_i,
            Op.ADD_WATCH: self._add_watch,
            Op.CHECK_WATCHES: self._check_watches,
            Op.REMOVE_WATCHES: self._remove_watches,
            Op.SET_WATCHES: self._set_watches,
            Op.SET_WATCHES2: self._set_watches2,
            Op.MULTI_READ: self._multi_read,
            Op.AUTH: self._auth_packet,
            Op.SASL: self._sasl,
        }
        self.clickhouse: ClickHouseOffer | None = None
        if config.clickhouse_extensions:
            self.clickhouse = ClickHouseOffer(replica, clients)
            answers[Op.FILTERED_LIST] = self._filtered_list
        self.handlers: dict[int, ReadHandler] = {}
        """The handler of each opcode that has the trait LOCAL (zkd/base/jute/names.py)."""
        for op, plain in answers.items():
            answer = plain
            if self._audit is not None and self._audit.reads and op in READS:
                answer = _audited(self._audit, op, plain)
            self.handlers[op] = ReadHandler(answer, reporters.counters.slow_reads[op])

    def run(self, client: ClientConnection, xid: int, op: int, frame: bytes) -> None:
        """Answer one request, or close the connection if its opcode is unknown."""
        handler = self.handlers.get(op)
        if handler is None:
            if op in NOT_READ_ONLY and self._grant.writes == READ_ONLY:
                client.reply(xid, Err.NOT_READONLY)
                return
            client.out.append(replies.header(0, xid, -1, Err.UNIMPLEMENTED))
            client.flush()
            client.refuse("opcode.unknown", opcode=op)
            return
        handler.requests.count += 1
        if op != Op.AUTH and op != Op.SASL:  # logging in hides no request
            client.last_op = op
        answer = handler.answer
        try:
            answer(client, xid, frame)
        except ClientRefusal as refusal:
            client.reply(xid, refusal.err)
            if refusal.err == Err.NO_AUTH:
                self._report_denied(client, op, _path(frame)[0])
        except (Malformed, UnicodeError) as error:
            self._reporters.malformed.report(client.session, op, str(error), client.host_port)
            client.reply(xid, Err.MARSHALLING_ERROR)
        except DEFECTS as defect:
            client.fail(defect)
        self._costs.handled(client, op, frame)

    def _report_denied(self, client: ClientConnection, op: int, path: str) -> None:
        """Count and audit a read that an ACL has forbidden."""
        self._reporters.metrics.denied.add(OP_LABELS.get(op, "NA"))
        if self._audit is not None:
            self._audit.read(client, op, path, Err.NO_AUTH)

    def _set_watch(self, client: ClientConnection, path: str, kind: int) -> None:
        """Set a watch. Raise ClientRefusal if one of the limits on watches refuses it."""
        if self._tenants.on:
            self._tenants.check_watch(client, path, kind)
        if self._replica.watches.size >= self.watch_limits.free_below:
            self.watch_limits.check(client, path, kind)
        self._replica.add_watch(client, path, kind)

    def _readable(self, client: ClientConnection, path: str, perm: int = Perm.READ) -> Node:
        """Return the znode at `path`. Raise ClientRefusal if it is missing or `perm` is denied."""
        node = self._replica.view.get(path or "/")
        if node is None:
            raise ClientRefusal(Err.NO_NODE)
        if node.acl is not None:
            self._check_acl(client, node, perm, path)
        return node

    def _check_acl(self, client: ClientConnection, node: Node, perm: int, path: str) -> None:
        if not self._replica.may(client, node.acl, perm, path):
            raise ClientRefusal(Err.NO_AUTH)

    def _prepare(self, frame: bytes, path: str, stop: int, node: Node, body: bytes) -> None:
        """Cache `body` as the reply to `frame` if anyone may read it. The path ends at `stop`."""
        if node.acl is None and len(body) < HOT_MAX and len(frame) == stop + 1 and path.isascii():
            self._replica.prepare(frame, body)
            node.prepared |= 1 << frame[3]

    def _virtual(self, client: ClientConnection, op: int, path: str) -> bytes | None:
        """Return the reply to a read of a virtual znode below /keeper; None for any other read."""
        if self.clickhouse is None or not path.startswith(KEEPER):
            return None
        return self.clickhouse.virtual(client, op, path)

    def _get_data(self, client: ClientConnection, xid: int, frame: bytes) -> None:
        path, stop = _path(frame)
        watch = _watch_flag(frame, stop)
        if self.clickhouse is not None and path.startswith(KEEPER):
            client.is_clickhouse |= path in PROBES
            self.clickhouse.recognize(client, path)
            if virtual := self.clickhouse.virtual(client, Op.GET_DATA, path):
                client.reply(xid, 0, virtual)
                return
        replica = self._replica
        request = frame if not watch and len(frame) == stop + 1 and path else b""
        entry = replica.view.find(path or "/", request)
        if isinstance(entry, bytes):
            body = entry
        else:
            if not entry.stat:
                client.is_clickhouse |= path.endswith(PROBES)
                raise ClientRefusal(Err.NO_NODE)
            if entry.acl is not None:
                self._check_acl(client, entry, Perm.READ, path)
            body = data_reply(entry.data, replica.client_stat(entry.stat))
            if not watch:
                self._prepare(frame, path, stop, entry, body)
        if watch:
            self._set_watch(client, path, watches.DATA)
        client.reply(xid, 0, body)

    def _exists(self, client: ClientConnection, xid: int, frame: bytes) -> None:
        path, stop = _path(frame)
        watch = _watch_flag(frame, stop)
        if "\0" in path:
            raise ClientRefusal(Err.BAD_ARGUMENTS)
        if virtual := self._virtual(client, Op.EXISTS, path):
            client.reply(xid, 0, virtual)
            return
        node = self._replica.view.get(path or "/")
        if node is not None and node.acl is not None:
            self._check_acl(client, node, Perm.READ, path)
        if watch:
            self._set_watch(client, path, watches.DATA)
        if node is None:
            raise ClientRefusal(Err.NO_NODE)
        body = self._replica.client_stat(node.stat)
        if not watch:
            self._prepare(frame, path, stop, node, body)
        client.reply(xid, 0, body)

    def _children(self, client: ClientConnection, xid: int, frame: bytes) -> None:
        self._list(client, xid, frame, with_stat=False)

    def _children2(self, client: ClientConnection, xid: int, frame: bytes) -> None:
        self._list(client, xid, frame, with_stat=True)

    def _list(self, client: ClientConnection, xid: int, frame: bytes, *, with_stat: bool) -> None:
        path, stop = _path(frame)
        watch = _watch_flag(frame, stop)
        node = self._readable(client, path)
        if watch:
            self._set_watch(client, path, watches.CHILD)
        stat = self._replica.client_stat(node.stat) if with_stat else b""
        count = num_children(node.stat)
        if count == 0:
            body = NO_NAMES + stat
            if not watch and not is_leaf(node.stat):
                self._prepare(frame, path, stop, node, body)
            client.reply(xid, 0, body)
            return
        path = path or "/"
        view = self._replica.view
        if count > SLICE_NAMES and not view.listings.is_ready(path):
            steps = view.children_in_steps(path, SLICE_NAMES, client)
            self._list_long(client, xid, path, stat, steps)
            return
        body = view.children(path, SLICE_NAMES).reply(stat)
        if not watch:
            self._prepare(frame, path, stop, node, body)
        client.reply(xid, 0, body)

    def _filtered_list(self, client: ClientConnection, xid: int, frame: bytes) -> None:
        """Answer ClickHouse's listing of either the persistent or the ephemeral children."""
        if self.clickhouse is None or not self.clickhouse.stands:
            raise ClientRefusal(Err.UNIMPLEMENTED)
        path, stop = _path(frame)
        watch, kind = _watch_flag(frame, stop), list_kind(frame, stop + 1)
        if kind == ALL:
            self._children2(client, xid, frame)
            return
        node = self._readable(client, path)
        stat = self._replica.client_stat(node.stat)
        is_long = num_children(node.stat) > SLICE_NAMES
        path = path or "/"
        steps = self.clickhouse.filtered(client, path, kind, SLICE_NAMES, in_steps=is_long)
        names = [] if is_long else [name for part in steps for name in part]
        if watch:
            self._set_watch(client, path, watches.CHILD)
        if is_long:
            self._list_long(client, xid, path, stat, _encoded(self._reported(client, path, steps)))
        else:
            client.reply(xid, 0, strings(names) + stat)

    def _reported(
        self, client: ClientConnection, path: str, steps: Iterator[list[str]]
    ) -> Iterator[list[str]]:
        """Yield the slices of a filtered listing, and report it if a child's ACL forbids it."""
        try:
            yield from steps
        except ClientRefusal as refusal:
            if refusal.err == Err.NO_AUTH:
                self._report_denied(client, Op.GET_CHILDREN, path)
            raise

    def _list_long(
        self, client: ClientConnection, xid: int, path: str, stat: bytes, steps: Iterator[Vector]
    ) -> None:
        """Begin to list many children in slices. Only this connection waits for the listing."""
        names: Vector = []

        def end() -> bytes:
            return b"".join([*names, stat])

        read = LongRead(client, xid, Op.GET_CHILDREN, path, steps, names.extend, end)
        read.reply_bytes = self._result_bytes(Op.GET_CHILDREN, path, False)
        self._long_reads.start(read)

    def reply_bytes(self, op: int, frame: bytes, may_wait: bool) -> int:
        """Estimate the size of the reply to a read of znodes. Return 0 for any other request.
        With `may_wait` no data is loaded, because the cache might drop it before its turn."""
        size = 0
        try:
            if op == Op.MULTI_READ:
                if self.clickhouse is not None and len(frame) > STREAMED_REQUEST:
                    return STREAMED_REPLY
                for part, path, _ in _reads_of(frame, CLICKHOUSE_READS):
                    size += STAT_BYTES + self._result_bytes(part, path, may_wait)
                    if size > ESTIMATE_MAX:
                        break
            elif op == Op.GET_DATA or op == Op.GET_ACL or op in LISTINGS:
                size = self._result_bytes(op, _path(frame)[0], may_wait)
        except Malformed, UnicodeError, ClientRefusal:  # `run` will answer with the error
            pass
        return size

    def _result_bytes(self, op: int, path: str, may_wait: bool) -> int:
        if may_wait and op == Op.GET_DATA:
            return self._replica.view.data_bytes(path or "/")
        node = self._replica.view.get(path or "/")
        if node is None or op == Op.EXISTS:
            return 0
        if op == Op.GET_DATA:
            return len(node.data or b"")
        if op in LISTINGS:
            count = num_children(node.stat)
            return self._replica.view.listing_bytes(path or "/", count) if count else 0
        return len(node.acl or b"")

    def takes_long(self, op: int, frame: bytes) -> bool:
        """Return whether a request may be answered in steps, such as a large listing. If so, the
        connection's later writes should not be sent to the peer before the read is done."""
        if op not in (Op.GET_CHILDREN, Op.GET_CHILDREN2, Op.FILTERED_LIST):
            return op == Op.GET_ALL_CHILDREN_NUMBER
        try:
            node = self._replica.view.get(_path(frame)[0] or "/")
        except Malformed, ClientRefusal:  # `run` will answer with the error
            return False
        return node is not None and num_children(node.stat) > SLICE_NAMES

    def _children_page(self, client: ClientConnection, xid: int, frame: bytes) -> None:
        """Answer zkd's paginated getChildren: {path, after, limit} gets {names, more, Stat}."""
        reader = Reader(frame, 4)
        path, after, limit = reader.string(), reader.string(), reader.int_()
        if path is None:
            raise Malformed("the path is null")
        if not 0 < limit <= PAGE_MAX:
            raise ClientRefusal(Err.BAD_ARGUMENTS)
        node = self._readable(client, path)
        names, more = self._replica.view.page(path or "/", after or "", limit)
        stat = self._replica.client_stat(node.stat)
        client.reply(xid, 0, strings(names) + (b"\1" if more else b"\0") + stat)

    def _count_descendants(self, client: ClientConnection, xid: int, frame: bytes) -> None:
        path, _ = _path(frame)
        self._readable(client, path)
        total = 0 if path else 1  # the root is below "" (server/DataTree.java getAllChildrenNumber)

        def take(count: int) -> None:
            nonlocal total
            total += count

        def end() -> bytes:
            return int_(total)

        steps = self._replica.view.descendants(path or "/", SLICE_NAMES)
        read = LongRead(client, xid, Op.GET_ALL_CHILDREN_NUMBER, path, steps, take, end)
        self._long_reads.start(read)

    def _get_acl(self, client: ClientConnection, xid: int, frame: bytes) -> None:
        path, _ = _path(frame)
        node = self._readable(client, path, Perm.READ | Perm.ADMIN)
        may_see = self._replica.may(client, node.acl, Perm.ADMIN, path)
        shown = acls.expand(node.acl) if may_see else acls.redact(node.acl)
        client.reply(xid, 0, shown + self._replica.client_stat(node.stat))

    def _get_ephemerals(self, client: ClientConnection, xid: int, frame: bytes) -> None:
        size = int_at(frame, 4)
        prefix = "" if size == -1 else _path(frame)[0]
        paths = self._replica.view.owned(client.session)
        is_whole = prefix.strip(TRIMMED) in ("", "/")
        client.reply(xid, 0, paths.reply(b"") if is_whole else paths.starting_with(prefix))

    def _ping(self, client: ClientConnection, xid: int, frame: bytes) -> None:
        client.reply(-2, 0)

    def _who_am_i(self, client: ClientConnection, xid: int, frame: bytes) -> None:
        registry = self._auth
        parts = [int_(len(client.identities))]
        for scheme, id_ in client.identities:
            # As in Apache ZooKeeper, a client gets its own credential back if that has no colon.
            name = id_.partition(":")[0] if scheme == "digest" else registry.user_name(scheme, id_)
            parts += (string(scheme), string(id_ if name is None else name))
        client.reply(xid, 0, b"".join(parts))

    # -- watches -------------------------------------------------------------------------------

    def _add_watch(self, client: ClientConnection, xid: int, frame: bytes) -> None:
        reader = Reader(frame, 4)
        path, mode = reader.string(), reader.int_()
        if mode not in (0, 1):
            raise Malformed(f"unknown watch mode {mode}")
        if path is not None:  # a null path is accepted, and never fires
            self._set_watch(client, path, watches.RECURSIVE if mode else watches.PERSISTENT)
        client.reply(xid, 0, b"\0\0\0\0")

    def _check_watches(self, client: ClientConnection, xid: int, frame: bytes) -> None:
        path, code = _watch_named(frame)
        if path is None or not self._replica.watches.check(client, path, code):
            raise ClientRefusal(Err.NO_WATCHER)
        client.reply(xid, 0)

    def _remove_watches(self, client: ClientConnection, xid: int, frame: bytes) -> None:
        path, code = _watch_named(frame)
        if path is None or not self._replica.watches.remove(client, path, code):
            raise ClientRefusal(Err.NO_WATCHER)
        client.reply(xid, 0)

    def _set_watches(self, client: ClientConnection, xid: int, frame: bytes) -> None:
        self._restore_watches(client, xid, frame, lists=3)

    def _set_watches2(self, client: ClientConnection, xid: int, frame: bytes) -> None:
        self._restore_watches(client, xid, frame, lists=5)

    def _restore_watches(
        self, client: ClientConnection, xid: int, frame: bytes, *, lists: int
    ) -> None:
        reader = Reader(frame, 4)
        relative_zxid = reader.long()
        paths, whole = _before_a_null([reader.vector(Reader.string) for _ in range(lists)])
        paths += [[] for _ in range(5 - lists)]
        most = watches.most_bytes(sum([len(one) for one in paths]), len(frame))
        is_tight = self._replica.watches.size + most >= self.watch_limits.free_below
        try:
            missed = self._send_missed(client, relative_zxid, paths, is_tight)
            self._reporters.metrics.missed_events(missed)
        except watches.AtLimit:  # clients ignore an error here, and would wait for ever
            client.refuse("watch.limit")
            return
        except watches.NoRoom:
            client.refuse("tenant.watches")
            return
        if not whole:
            raise Malformed("a list of watches or a path is null")
        client.reply(xid, 0)

    def _send_missed(
        self, client: ClientConnection, relative_zxid: int, paths: list[list[str]], is_tight: bool
    ) -> int:
        """Restore a reconnected client's watches, and queue the events that it has missed since
        `relative_zxid`. Return the number of events. `paths` holds a setWatches2's five lists.
        `is_tight`: the watches may exceed the bound on their memory."""
        replica = self._replica

        def lookup(path: str) -> bytes | None:
            node = replica.view.get(path or "/")
            return None if node is None else node.stat

        def fits(path: str, kind: int) -> bool:
            if self._tenants.on and not self._tenants.may_restore(client, path, kind):
                return False
            if is_tight:
                self.watch_limits.check_restored(client, path, kind)
            return True

        missed = 0
        limit = fits if self._tenants.on or is_tight else None
        client.watching = True  # even if a limit refuses some of the watches
        data, exist, child, persistent, recursive = paths
        for kind, path in replica.watches.set_watches(
            client, relative_zxid, data, exist, child, persistent, recursive, lookup, limit
        ):
            node = replica.view.get(path or "/")
            if (
                node is not None
                and node.acl is not None
                and not replica.may_hear(client, node.acl, path)
            ):
                if client.state == states.CLOSED:
                    break
                continue
            client.out.append(replies.event(kind, path, -1))
            missed += 1
        return missed

    # -- multiRead -----------------------------------------------------------------------------

    def over_limit(self, client: ClientConnection, op: int, key: str, limit: int) -> ClientRefusal:
        """Log that a request exceeds the configuration key `key`; return the error to raise."""
        self._log.warning(
            "request.refused",
            op=OP_LABELS.get(op, "NA"),
            client=client.host_port,
            session=hexadecimal(client.session),
            key=key,
            limit=limit,
        )
        return ClientRefusal(Err.BAD_ARGUMENTS)

    def _multi_read(self, client: ClientConnection, xid: int, frame: bytes) -> None:
        """Answer a multiRead, in which each read has its own result or error."""
        may_stream = client.multi_read_max > 0 and not client.forwarded()
        bytes_max: int = (
            STREAMED_REPLY if may_stream else self._config.multi_read_max_response_bytes
        )
        if not may_stream or len(frame) <= STREAMED_REQUEST:
            results: list[tuple[int, str, int]] = []
            body = self._read_at_once(client, frame, bytes_max, may_stream, results)
            if body or not may_stream:  # a stream reports its own results
                for op, path, code in results:
                    self._report_part(client, op, path, code)
                if not body:
                    key = "multiRead.maxResponseBytes"
                    raise self.over_limit(client, Op.MULTI_READ, key, bytes_max)
                client.reply(xid, 0, body)
                return
        self._streams.start(client, xid, len(frame), partial(self._streamed, client, frame))

    def _read_at_once(
        self,
        client: ClientConnection,
        frame: bytes,
        bytes_max: int,
        may_stream: bool,
        results: list[tuple[int, str, int]],
    ) -> bytes:
        """Return the reply to a multiRead; b"" if it exceeds `bytes_max`. Add the opcode, path and
        code of each read that may have to be reported to `results`."""
        is_extended = self.clickhouse is not None and self.clickhouse.stands
        reads = list(_reads_of(frame, CLICKHOUSE_READS if is_extended else MULTI_READ_OPS))
        self._check_count(client, len(reads))
        size = 0
        parts = []
        for op, path, kind in reads:
            is_weighed = kind != ALL or (may_stream and op in LISTINGS)
            if is_weighed and (listed := self._replica.view.get(path or "/")) is not None:
                size += num_children(listed.stat) * (NAME_BYTES if kind == ALL else CHILD_BYTES)
                if 0 < bytes_max < size:
                    return b""
            try:
                parts.append(_MULTI.pack(op, False, 0) + self._read_part(client, op, path, kind))
                code = 0
            except ClientRefusal as refusal:
                code = refusal.err
                parts.append(self._failed_part(client, op, refusal))
            if code or self._audit is not None:
                results.append((op, path, code))
            size += len(parts[-1])
            self._costs.read_path(client, Op.MULTI_READ, path, len(parts[-1]))
            if 0 < bytes_max < size:
                return b""
        parts.append(replies.MULTI_END)
        return b"".join(parts)

    def _streamed(
        self, client: ClientConnection, frame: bytes, tree: FrozenTree, reports: bool
    ) -> Iterator[bytes]:
        """Yield the reply to a multiRead in pieces. With `reports`, count and audit its reads."""
        try:
            for count, (op, path, kind) in enumerate(_reads_of(frame, CLICKHOUSE_READS), 1):
                self._check_count(client, count)
                code, failed, size = 0, b"", 0
                try:
                    for piece in self._streamed_part(client, tree, op, path or "/", kind):
                        size += len(piece)
                        yield piece
                except ClientRefusal as refusal:
                    code, failed = refusal.err, self._failed_part(client, op, refusal)
                if reports:
                    self._report_part(client, op, path, code)
                    self._costs.read_path(client, Op.MULTI_READ, path, size + len(failed))
                if failed:
                    yield failed
        except (Malformed, UnicodeError) as error:
            malformed = self._reporters.malformed
            malformed.report(client.session, Op.MULTI_READ, str(error), client.host_port)
            raise ClientRefusal(Err.MARSHALLING_ERROR) from None
        yield replies.MULTI_END

    def _streamed_part(
        self, client: ClientConnection, tree: FrozenTree, op: int, path: str, kind: int
    ) -> Iterator[bytes]:
        """Yield the result of one read. Only empty pieces precede a ClientRefusal."""
        assert self.clickhouse is not None
        header: bytes = _MULTI.pack(op, False, 0)
        if op not in LISTINGS and (virtual := self._virtual(client, op, path)):
            yield header + virtual
            return
        node = tree.get(path)
        if node is None:
            raise ClientRefusal(Err.NO_NODE)
        if node.acl is not None:
            self._check_acl(client, node, Perm.READ, path)
        stat = b"" if op == Op.GET_CHILDREN else self._replica.client_stat(node.stat)
        if op not in LISTINGS:
            yield header + (data_reply(node.data, stat) if op == Op.GET_DATA else stat)
            return
        view = self._replica.view
        if kind == ALL and num_children(node.stat) > 0 and view.stat(path) == node.stat:
            steps = view.children_in_steps(path, SLICE_NAMES, client)  # no child has come or gone
        else:
            steps = _encoded(self.clickhouse.children(client, tree, path, kind, SLICE_NAMES))
        names: Vector = []
        for pieces in steps:
            names += pieces
            yield b""
        yield from [header, *names, stat]

    def _check_count(self, client: ClientConnection, count: int) -> None:
        ops_max: int = self._config.multi_read_max_ops
        if 0 < ops_max < count:
            raise self.over_limit(client, Op.MULTI_READ, "multiRead.maxOps", ops_max)

    def _failed_part(self, client: ClientConnection, op: int, refusal: ClientRefusal) -> bytes:
        """Return the result of a refused read in a multiRead."""
        if refusal.err == Err.OPERATION_TIMEOUT:
            raise ClientRefusal(refusal.err)  # clients retry a request, not one of its results
        code = client.code_for(refusal.err)
        if self.clickhouse is not None and self.clickhouse.is_known_to(client):
            return _MULTI.pack(op, False, code)  # ClickHouse needs Keeper's form
        return _MULTI.pack(-1, False, code) + int_(code)

    def _report_part(self, client: ClientConnection, op: int, path: str, code: int) -> None:
        if code == Err.NO_AUTH:
            self._report_denied(client, op, path)
        elif self._audit is not None and self._audit.reads:
            self._audit.read(client, op, path, code)

    def _read_part(self, client: ClientConnection, op: int, path: str, kind: int) -> bytes:
        """Return the result of one read in a multiRead. `kind` filters a listing."""
        is_listing = op == Op.GET_CHILDREN or op == Op.GET_CHILDREN2
        if not is_listing and (virtual := self._virtual(client, op, path)):
            return virtual
        node = self._readable(client, path)
        stat = b"" if op == Op.GET_CHILDREN else self._replica.client_stat(node.stat)
        if not is_listing:
            return data_reply(node.data, stat) if op == Op.GET_DATA else stat
        if num_children(node.stat) == 0:  # most znodes, which need no lookup
            return NO_NAMES + stat
        if kind == ALL or self.clickhouse is None:
            return self._replica.view.children(path or "/", SLICE_NAMES).reply(stat)
        steps = self.clickhouse.filtered(client, path or "/", kind, SLICE_NAMES, in_steps=False)
        return strings([name for part in steps for name in part]) + stat

    # -- auth ----------------------------------------------------------------------------------

    def _auth_packet(self, client: ClientConnection, xid: int, frame: bytes) -> None:
        try:
            reader = Reader(frame, 4)
            reader.int_()
            scheme = reader.string()
            data = reader.buffer()
        except Malformed:
            client.refuse("auth.malformed")
            return
        self._authenticator.start(client, xid, scheme or "", data)

    def _sasl(self, client: ClientConnection, xid: int, frame: bytes) -> None:
        """Pass a SASL token to the auth provider. If no provider exists, the reply is empty."""
        try:
            token = Reader(frame, 4).buffer()
        except Malformed:
            token = None
        if token is None:
            client.refuse("sasl.malformed")
            return
        self._authenticator.step(client, xid, token)


def lookups(frame: bytes, most: int) -> list[tuple[int, str]]:
    """Return the opcode and path of the first `most` znodes that a request reads here."""
    op = int_at(frame, 0)
    found: list[tuple[int, str]] = []
    try:
        if op in ZNODE_READS:
            found.append((op, _path(frame)[0] or "/"))
        elif op == Op.MULTI_READ:
            for part, path, _ in _reads_of(frame, CLICKHOUSE_READS):
                found.append((part, path or "/"))
                if len(found) == most:
                    break
    except Malformed:  # `Reads.run` will answer with the error
        pass
    return found


def _encoded(slices: Iterator[list[str]]) -> Iterator[Vector]:
    """Encode names that cannot be cached. Yield [] after each slice, and at last all pieces."""
    total = 0
    pieces: list[bytes] = []
    for names in slices:
        total += len(names)
        pieces.append(strings(names)[4:])
        yield []
    yield [int_(total), *pieces]


def _path(frame: bytes, start: int = 4) -> tuple[str, int]:
    """Return the path of the record that begins at `start`, and the offset after the path."""
    size = int_at(frame, start)
    stop = start + 4 + size
    if size < 0 or stop > len(frame):
        raise Malformed("the path is null or incomplete")
    return text(frame[start + 4 : stop]), stop


def _watch_flag(frame: bytes, pos: int) -> bool:
    if pos >= len(frame):
        raise Malformed("the watch flag is missing")
    return frame[pos] != 0


def _watch_named(frame: bytes) -> tuple[str | None, int]:
    """Return the path and the watcher type in a checkWatches or removeWatches request."""
    reader = Reader(frame, 4)
    path, code = reader.string(), reader.int_()
    if not 1 <= code <= 5:
        raise Malformed(f"unknown watcher type {code}")
    return path, code


def _before_a_null(lists: list[list[str | None] | None]) -> tuple[list[list[str]], bool]:
    """Cut the path lists of a setWatches at the first null. Return the lists, and True if nothing
    was cut. As in ZooKeeper, a null path of a persistent or recursive watch is skipped."""
    paths: list[list[str]] = [[] for _ in lists]
    for number, listed in enumerate(lists):
        if listed is None:
            return paths, False
        for path in listed:
            if path is not None:
                paths[number].append(path)
            elif number < 3:
                return paths, False
    return paths, True


def _reads_of(frame: bytes, allowed: frozenset[int]) -> Iterator[tuple[int, str, int]]:
    """Parse a multiRead into the opcode, path and kind of listing of each read, or raise Malformed.
    A filtered listing gets the opcode of its reply, getChildren2."""
    pos = 4
    while True:
        op = int_at(frame, pos)
        int_at(frame, pos + 5)
        pos += 9
        if frame[pos - 5] != 0:  # the end
            return
        if op not in allowed:
            raise Malformed(f"operation {op} is not allowed in a multiRead")
        path, stop = _path(frame, pos)
        _watch_flag(frame, stop)
        pos, kind = stop + 1, ALL
        if op == Op.FILTERED_LIST:
            op, kind = Op.GET_CHILDREN2, list_kind(frame, pos)
            pos += 1
        yield op, path, kind


def _audited(audit: Audit, op: int, handler: Answer) -> Answer:
    """Wrap `handler` so that each of its reads is written to the audit log."""

    def answer(client: ClientConnection, xid: int, frame: bytes) -> None:
        try:
            handler(client, xid, frame)
        except ClientRefusal as refusal:
            if refusal.err != Err.NO_AUTH:  # `run` audits a denied read
                audit.read(client, op, _first_string(frame), refusal.err)
            raise
        audit.read(client, op, _first_string(frame), 0)

    return answer


def _first_string(frame: bytes) -> str:
    """Return the path or prefix that a read asks for. Raise Malformed if it cannot be read."""
    return Reader(frame, 4).string() or ""
