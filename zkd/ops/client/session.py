"""The client that all commands use: a session, every operation, and one stream of watch events.

As in zkCli, a watch has no callback of its own: every event goes to one listener, in order of
arrival. The client sets its watches again when the session moves to another connection. Paths in
arguments and results are relative to the chroot of the connect string.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager, suppress
from itertools import islice
from typing import Any, NamedTuple

from zkd.base.errors import OperatorError
from zkd.base.jute import records as rec
from zkd.base.jute.codec import Malformed
from zkd.base.jute.protocol import NO_SPACE, Err, Op, WatcherType
from zkd.ops.client import connection, login
from zkd.ops.client import requests as rq
from zkd.ops.client.addresses import address_of, split
from zkd.ops.client.connection import Answer, SessionLink
from zkd.ops.client.requests import REQUEST_MAX, WireRequest
from zkd.ops.client.tls import Tls
from zkd.tree.paths import KEEPER_FLAGS

DATA, EXIST, CHILD, PERSISTENT, RECURSIVE = range(5)
"""Kinds of watches, in the order of setWatches2."""

_EVENT_NAMES = {
    -1: "None",
    1: "NodeCreated",
    2: "NodeDeleted",
    3: "NodeDataChanged",
    4: "NodeChildrenChanged",
    5: "DataWatchRemoved",
    6: "ChildWatchRemoved",
    7: "PersistentWatchRemoved",
}
_FIRED_BY = {1: (DATA, EXIST), 2: (DATA, EXIST, CHILD), 3: (DATA, EXIST), 4: (CHILD,)}
_REMOVED_BY = {
    WatcherType.CHILDREN: (CHILD,),
    WatcherType.DATA: (DATA, EXIST),
    WatcherType.ANY: (DATA, EXIST, CHILD, PERSISTENT, RECURSIVE),
    WatcherType.PERSISTENT: (PERSISTENT,),
    WatcherType.PERSISTENT_RECURSIVE: (RECURSIVE,),
}
_REMOVED_EVENT = {DATA: 5, EXIST: 5, CHILD: 6, PERSISTENT: 7, RECURSIVE: 7}
REMOVAL_FLAG = 0x08
"""The bit for the recursive removal in the first byte of ClickHouse Keeper's feature flags."""
LISTING_BATCH = 200
"""The number of znodes whose children one multiRead asks for."""
LISTINGS_IN_FLIGHT = 3
"""The server prepares the next listings while this client reads one."""
MULTIS_IN_FLIGHT = 10
WRITES_IN_FLIGHT = 250
"""Enough to share each fsync among many. A lost connection leaves this many writes in doubt."""
PART_BYTES = 17
"""The bytes of a delete in a multi, without its path."""
WATCHES_BATCH = 200
"""The number of watches of each kind in one setWatches2, which must not exceed `jute.maxbuffer`."""


_ERROR_NAMES = {
    **{number: name.lower() for name, number in vars(Err).items() if name.isupper()},
    NO_SPACE: "tree_full",
}


class ZkError(Exception):
    """The server's refusal of one request: its error code, and the path it was about."""

    def __init__(self, code: int, path: str | None) -> None:
        super().__init__(code, path)
        self.code = code
        self.path = path

    @property
    def name(self) -> str:
        """The refusal as an OperatorError's code, such as `no_node`; empty if it is unknown."""
        return _ERROR_NAMES.get(self.code, "")


class NotLoggedIn(ZkError):
    """The session's credentials have granted no identity. The server shows this by answering
    whoAmI, which no ACL guards, with NOAUTH."""


class ignoring(AbstractContextManager[None]):
    """Like `contextlib.suppress`, for a ZkError with one of these codes."""

    def __init__(self, *codes: int) -> None:
        self._codes = codes

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        return isinstance(error, ZkError) and error.code in self._codes


class WatchedEvent(NamedTuple):
    """A watch event or a change of the connection; printed as Apache's WatchedEvent."""

    state: str
    type: str
    path: str | None
    zxid: int

    def __str__(self) -> str:
        path = "null" if self.path is None else self.path
        return f"WatchedEvent state:{self.state} type:{self.type} path:{path} zxid: {self.zxid}"


class Sent(NamedTuple):
    """A request whose answer `Client.receive` waits for."""

    op: int
    answer: Answer


class Client:
    """One session. `listener` is called from another thread, one event at a time."""

    def __init__(
        self,
        hosts: str,
        *,
        timeout_s: float = 30.0,
        read_only: bool = False,
        auth: Sequence[tuple[str, str]] = (),
        tls: Tls | None = None,
        listener: Callable[[WatchedEvent], None] = lambda event: None,
        on_large: Callable[[int], None] = lambda size: None,
    ) -> None:
        """`on_large` gets the size of each request above REQUEST_MAX before it is sent.

        Raises OperatorError if `hosts` is not a connect string.
        """
        servers, self._chroot = _parsed(hosts)
        self.hosts = hosts
        self.timeout_s = timeout_s
        self._listener = listener
        self._on_large = on_large
        self._events = ThreadPoolExecutor(1, "zkd events")
        """Calls the listener, so that a blocked terminal does not stop the pings."""
        self._watches: tuple[set[str], ...] = (set(), set(), set(), set(), set())
        self._lock = threading.Lock()
        self._closed = False
        callbacks = (self._on_state, self._on_watch, self._watches_again)
        self._connection = SessionLink(servers, timeout_s, read_only, list(auth), tls, *callbacks)

    # -- the connection ------------------------------------------------------------------------

    def start(self) -> None:
        """Begin to connect. The listener hears the outcome."""
        self._connection.start()

    def wait_connected(self, timeout_s: float) -> bool:
        """Wait for a server's answer, and return whether one has come. If the server has refused
        the login, requests raise ZkError(AUTH_FAILED)."""
        return self._connection.settled.wait(min(timeout_s, threading.TIMEOUT_MAX))

    def close(self) -> None:
        """End the session. Does nothing if it has ended."""
        if self._closed:
            return
        was_alive, self._closed = self.alive, True
        self._connection.close()
        if was_alive and self.session_id:
            self._events.submit(self._listener, WatchedEvent("Closed", "None", None, -1))
        self._events.shutdown()

    @property
    def trouble(self) -> str:
        """The reason why the last attempt to connect has failed; empty if none has."""
        return self._connection.trouble

    @property
    def state(self) -> str:
        """The state as Apache ZooKeeper's `ZooKeeper.States` names it."""
        return connection.CLOSED if self._closed else self._connection.state

    @property
    def alive(self) -> bool:
        """False after `close` or a failed login. Nothing else ends a client."""
        return self.state not in (connection.CLOSED, connection.AUTH_FAILED)

    @property
    def session_id(self) -> int:
        return self._connection.session_id

    @property
    def last_zxid(self) -> int:
        """The newest transaction that an answer of this session has shown."""
        return self._connection.last_zxid

    @property
    def logins(self) -> tuple[tuple[str, str], ...]:
        """The scheme and the credential of each login of this session."""
        return tuple(self._connection.logins)

    def _on_state(self, state: str) -> None:
        if state == "Expired":
            with self._lock:
                for paths in self._watches:
                    paths.clear()
        self._tell(state, -1, None, -1, wait=True)

    # -- requests ------------------------------------------------------------------------------

    def send(self, request: WireRequest, then: Callable[[int], None] | None = None) -> Sent:
        """Queue a request. `then` gets the reply's error code before any later event is handled."""
        if request.size > REQUEST_MAX:
            self._on_large(request.size)
        answer: Answer = Future()
        if then is not None:
            answer.add_done_callback(lambda _: answer.cancelled() or then(answer.result()[0]))
        self._connection.submit(request, answer)
        return Sent(request.type, answer)

    def receive(self, sent: Sent, path: str | None) -> Any:
        """Wait for a reply, and return it as `requests.response` does. Raises ZkError."""
        try:
            code, reader = sent.answer.result(min(self.timeout_s, threading.TIMEOUT_MAX))
            if not code:
                return rq.response(sent.op, reader)
        except TimeoutError:
            sent.answer.cancel()
            code = Err.CONNECTION_LOSS
        except Malformed:
            code = Err.MARSHALLING_ERROR
        raise ZkError(Err.AUTH_FAILED if self.state == connection.AUTH_FAILED else code, path)

    def call(
        self, request: WireRequest, path: str | None, then: Callable[[int], None] | None = None
    ) -> Any:
        """Send a request and wait for its reply. Raises ZkError with `path`."""
        return self.receive(self.send(request, then), path)

    def full(self, path: str) -> str:
        """Return the server's path for a path that is relative to the chroot."""
        return (self._chroot + ("" if path == "/" else path)) if self._chroot else path

    def user(self, path: str) -> str:
        """Return a server's path relative to the chroot."""
        if f"{path}/".startswith(f"{self._chroot}/"):
            return path[len(self._chroot) :] or "/"
        return path

    def create(
        self, path: str, data: bytes | None, acl: Sequence[rec.ACL], mode: int, ttl_ms: int = 0
    ) -> str:
        """Create a znode, and return its path."""
        request = rq.create(self.full(path), data, acl, mode, ttl_ms)
        return self.user(self.call(request, path).path)

    def delete(self, path: str, version: int = -1) -> None:
        self.call(rq.delete(self.full(path), version), path)

    def exists(self, path: str, watch: bool = False) -> rec.Stat | None:
        with ignoring(Err.NO_NODE):
            stat: rec.Stat = self._read(Op.EXISTS, path, watch).stat
            return stat
        return None

    def get(self, path: str, watch: bool = False) -> tuple[bytes | None, rec.Stat]:
        reply = self._read(Op.GET_DATA, path, watch)
        return reply.data, reply.stat

    def children(self, path: str, watch: bool = False) -> tuple[list[str], rec.Stat]:
        reply = self._read(Op.GET_CHILDREN2, path, watch)
        return list(reply.children), reply.stat

    def _read(self, op: int, path: str, watch: bool) -> Any:
        def remember(code: int) -> None:
            if code == Err.OK:
                self._remember(CHILD if op == Op.GET_CHILDREN2 else DATA, path)
            elif code == Err.NO_NODE and op == Op.EXISTS:
                self._remember(EXIST, path)

        return self.call(rq.read(op, self.full(path), watch), path, remember if watch else None)

    def set(self, path: str, data: bytes | None, version: int = -1) -> rec.Stat:
        stat: rec.Stat = self.call(rq.set_data(self.full(path), data, version), path).stat
        return stat

    def get_acl(self, path: str) -> tuple[list[rec.ACL], rec.Stat]:
        reply = self.call(rq.about(Op.GET_ACL, self.full(path)), path)
        return list(reply.acl), reply.stat

    def set_acl(self, path: str, acl: Sequence[rec.ACL], version: int = -1) -> rec.Stat:
        stat: rec.Stat = self.call(rq.set_acl(self.full(path), acl, version), path).stat
        return stat

    def sync(self, path: str) -> None:
        self.call(rq.about(Op.SYNC, self.full(path)), path)

    def ephemerals(self, prefix: str = "/") -> list[str]:
        """Return the paths of this session's ephemeral znodes that begin with `prefix`."""
        reply = self.call(rq.about(Op.GET_EPHEMERALS, self.full(prefix)), prefix)
        return [self.user(path) for path in reply.children]

    def descendants_count(self, path: str) -> int:
        return int(self.call(rq.about(Op.GET_ALL_CHILDREN_NUMBER, self.full(path)), path).value)

    def who_am_i(self) -> list[tuple[str, str]]:
        """Return the scheme and the user of each identity of this session."""
        try:
            identities = self.call(WireRequest(Op.WHO_AM_I), None).clientInfo or ()
        except ZkError as error:
            if error.code == Err.NO_AUTH:
                raise NotLoggedIn(error.code, None) from None
            raise
        return [(identity.authScheme or "", identity.user or "") for identity in identities]

    def add_auth(self, scheme: str, credential: str) -> None:
        """Log in, now and on every later connection. Raises ZkError; a refusal ends the client."""

        def remember(code: int) -> None:
            if code == Err.OK:
                self._connection.logins.append((scheme, credential))

        self.call(login.auth(scheme, credential), None, remember)

    def reconfig(
        self, joining: str | None, leaving: str | None, members: str | None, version: int
    ) -> tuple[bytes | None, rec.Stat]:
        """Change the members of the ensemble, and return the new configuration."""
        record = rec.ReconfigRequest(joining, leaving, members, version)
        reply = self.call(WireRequest(Op.RECONFIG, record.encode()), None)
        return reply.data, reply.stat

    # -- many znodes ---------------------------------------------------------------------------

    def children_of_many(self, paths: Sequence[str]) -> list[list[str] | int]:
        """Return for each path the names of its children, or an error code."""
        count = self._fitting(paths, LISTING_BATCH)
        batches = (paths[i : i + count] for i in range(0, len(paths), count))
        asked = (
            (self.send(rq.multi_read(Op.GET_CHILDREN, map(self.full, batch))), batch)
            for batch in batches
        )
        return [one for sent in ahead(asked, LISTINGS_IN_FLIGHT) for one in self._listings(*sent)]

    def _listings(self, sent: Sent, paths: Sequence[str]) -> list[list[str] | int]:
        """Receive a multiRead of listings. If it exceeds the server's limits, list each path."""
        with ignoring(Err.BAD_ARGUMENTS):
            results = self.receive(sent, paths[0])
            return [one if isinstance(one, int) else list(one.children) for one in results]
        listings: list[list[str] | int] = []
        for path in paths:
            try:
                listings.append(self.children(path)[0])
            except ZkError as error:
                if error.code not in (Err.NO_NODE, Err.NO_AUTH):
                    raise
                listings.append(error.code)
        return listings

    def _fitting(self, paths: Sequence[str], most: int) -> int:
        """Return how many of these paths, up to `most`, are sure to fit into one request."""
        longest = max((len(self.full(path).encode()) for path in paths), default=0)
        return max(1, min(most, REQUEST_MAX // (longest + PART_BYTES) - 1))

    def deletes_subtrees(self) -> bool:
        """Return whether the server announces ClickHouse Keeper's recursive removal. After a plain
        getData of the flags, the server would send this session ClickHouse's error codes."""
        with ignoring(Err.NO_NODE, Err.NO_AUTH):
            stat = self.call(rq.read(Op.EXISTS, KEEPER_FLAGS), None).stat
            if stat.czxid == 0:  # a stored copy says nothing about this server
                (flags,) = self.call(rq.multi_read(Op.GET_DATA, [KEEPER_FLAGS]), None)
                data = None if isinstance(flags, int) else flags.data
                return bool(data and data[0] & REMOVAL_FLAG)
        return False

    def delete_subtree(self, path: str, limit: int) -> bool:
        """Delete a subtree in one transaction. Return False, with nothing deleted, if the subtree
        has more than `limit` znodes or needs other permissions than single deletes do."""
        with ignoring(Err.NOT_EMPTY, Err.NO_AUTH, Err.BAD_ARGUMENTS):
            self.call(rq.remove_recursive(self.full(path), limit), path)
            return True
        return False

    def delete_many(
        self, paths: Sequence[str], batch: int, progress: Callable[[int], None] = lambda done: None
    ) -> bool:
        """Delete znodes in the given order, `batch` in each transaction. Return False if a
        transaction has failed. `progress` gets the number of deleted znodes."""
        done, batch = True, self._fitting(paths, batch)
        batches = (paths[i : i + batch] for i in range(0, len(paths), batch) if done)
        multis = (rq.multi(rq.delete(self.full(path), -1) for path in some) for some in batches)
        for number, sent in enumerate(ahead(map(self.send, multis), MULTIS_IN_FLIGHT), 1):
            done = not any(self.receive(sent, None)) and done
            if done:
                progress(min(number * batch, len(paths)))
        return done

    def set_acl_of_many(
        self, paths: Iterable[str], acl: Sequence[rec.ACL], version: int = -1
    ) -> Iterator[ZkError]:
        """Set the ACL of each znode, and yield the errors in order. A multi cannot set an ACL, so
        these are single writes. Each is sent before the next path is taken, so a read by `paths`
        sees all earlier ones. If `paths` raises ZkError, the earlier errors come first."""
        waiting: deque[tuple[Sent, str]] = deque()

        def errors(left: int) -> Iterator[ZkError]:
            while len(waiting) > left:
                try:
                    self.receive(*waiting.popleft())
                except ZkError as error:
                    yield error

        try:
            for path in paths:
                waiting.append((self.send(rq.set_acl(self.full(path), acl, version)), path))
                if len(waiting) == WRITES_IN_FLIGHT:
                    yield from errors(WRITES_IN_FLIGHT // 2)
        except ZkError:
            yield from errors(0)
            raise
        yield from errors(0)

    # -- watches -------------------------------------------------------------------------------

    def add_watch(self, path: str, recursive: bool) -> None:
        """Set a persistent watch."""

        def remember(code: int) -> None:
            if code == Err.OK:
                self._remember(RECURSIVE if recursive else PERSISTENT, path)

        record = rec.WatchesRequest(self.full(path), int(recursive))
        self.call(WireRequest(Op.ADD_WATCH, record.encode()), path, remember)

    def remove_watches(self, path: str, kind: int, local: bool) -> None:
        """Remove the watches of a `WatcherType`; with `local`, even if no server can be reached.

        Raises ZkError(NO_WATCHER) if none is set.
        """
        with self._lock:
            held = [k for k in _REMOVED_BY[kind] if path in self._watches[k]]
        if not held:
            raise ZkError(Err.NO_WATCHER, path)
        record = rec.WatchesRequest(self.full(path), kind)
        with ignoring(Err.CONNECTION_LOSS) if local else ignoring():
            self.call(WireRequest(Op.REMOVE_WATCHES, record.encode()), path)
        with self._lock:
            for k in held:
                self._watches[k].discard(path)
        for event in sorted({_REMOVED_EVENT[k] for k in held}):
            self._tell("SyncConnected", event, path, -1, wait=True)

    def _remember(self, kind: int, path: str) -> None:
        with self._lock:
            self._watches[kind].add(path)

    def _on_watch(self, event: rec.WatcherEvent, zxid: int) -> None:
        path = self.user(event.path or "")
        with self._lock:
            for k in _FIRED_BY.get(event.type, ()):
                self._watches[k].discard(path)
        self._tell("SyncConnected", event.type, path, zxid)

    def _tell(self, state: str, kind: int, path: str | None, zxid: int, wait: bool = False) -> None:
        """Pass an event to the listener. With `wait`, return only after the listener has handled
        it."""
        event = WatchedEvent(state, _EVENT_NAMES.get(kind, str(kind)), path, zxid)
        with suppress(RuntimeError):  # the client is closed
            delivery = self._events.submit(self._listener, event)
            if wait:
                delivery.exception()

    def _watches_again(self) -> list[WireRequest]:
        """Return the requests that set this session's watches on a new connection."""
        with self._lock:
            kinds = [tuple(map(self.full, sorted(paths))) for paths in self._watches]
        requests = []
        for i in range(0, max(map(len, kinds)), WATCHES_BATCH):
            record = rec.SetWatches2(
                self.last_zxid, *(paths[i : i + WATCHES_BATCH] for paths in kinds)
            )
            requests.append(WireRequest(Op.SET_WATCHES2, record.encode()))
        return requests


def ahead[Item](sending: Iterator[Item], count: int) -> Iterator[Item]:
    """Yield the items of an iterator that sends requests, while `count` of them are in progress."""
    waiting = deque(islice(sending, count))
    while waiting:
        yield waiting.popleft()
        waiting.extend(islice(sending, 1))


def _parsed(hosts: str) -> tuple[list[tuple[str, int]], str]:
    """Return the addresses and the chroot of a connect string. Raises OperatorError."""
    servers, chroot = split(hosts)
    names = [name for name in chroot.split("/") if name]
    if {".", ".."} & {*names}:
        raise OperatorError(
            "the chroot is a relative path",
            hosts,
            "specify HOST:PORT/CHROOT",
            code="invalid_address",
        )
    return list(map(address_of, servers)), "".join(f"/{name}" for name in names)
