"""The copy of the tree that a front-end serves from: its view, watches, prepared replies, one zxid.

Everything here changes only by `apply`, one committed transaction at a time. An event is queued
before the change that it announces can be read.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from zkd.config.derived import tree_settings
from zkd.server.frontend.connections import replies
from zkd.server.frontend.connections.client import Client
from zkd.server.frontend.connections.states import CLOSED
from zkd.server.frontend.reading.cache import CHILDREN, CHILDREN2, EXISTS, GET_DATA, Cache
from zkd.server.frontend.reading.tree_view import TreeView
from zkd.storage.files import LOG_NAME
from zkd.storage.treefile.reader import TreeReader, open_tree
from zkd.storage.txnlog.log import LogReader
from zkd.tree import acl as acls
from zkd.tree import effects as fx
from zkd.tree.errors import ClientRefusal, Undecided
from zkd.tree.stat import client_stat
from zkd.tree.state import TreeState
from zkd.tree.watches import WatchManager

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.plugins.auth import AuthRegistry
    from zkd.storage.errors import RowDamaged
    from zkd.telemetry.metrics.registry import Summary
    from zkd.tree.effects import Effect

READER_CACHE_BYTES: Final = 4 << 20
"""Page cache of the tree's reader; every flush empties it."""


def cache_share(cache_bytes: int, frontends: int) -> int:
    """What each front-end may use of `cache.bytes`: the peer keeps no data, and gets half of an
    equal share."""
    return (cache_bytes - cache_bytes // (frontends + 1) // 2) // frontends


class Replica:
    """The replica of one front-end. Clients may be served once `catch_up` has set `view`."""

    def __init__(
        self,
        config: Config,
        auth: AuthRegistry,
        fired: dict[int, Summary],
        *,
        queued: Callable[[Client], None],
        ended: Callable[[int], None],
        damaged: Callable[[RowDamaged], None],
    ) -> None:
        """`fired`: type of event -> metric of the watches that it fired each time. `queued`: called
        when an event was queued for a client; `ended`: when a session is over; `damaged`: when
        something in the tree's file is."""
        self.config = config
        self.configuration: tuple[bytes, int, int] | None = None
        self.auth = auth
        self.settings = tree_settings(config)
        self.skip_acl = self.settings.skip_acl
        self.watches: WatchManager[Client] = WatchManager(
            connection_limit=config.watch_limit_connection, path_limit=config.watch_limit_path
        )
        self.cache_bytes = cache_share(config.cache_bytes, config.frontends)
        self.started = False
        self.view: TreeView = None  # type: ignore[assignment]
        """None before the first catch_up, when no client is let in yet."""
        self.cache = Cache(self.cache_bytes)
        """Also the prepared replies: body by request, for requests that anyone may make."""
        self._not_kept: set[bytes] = set()
        """Opcodes whose replies are not kept prepared."""
        audited = config.audit_enable and config.audit_reads
        """Every read is audited, so none may be answered without being looked at."""
        if config.max_response_cache_size <= 0 or audited:
            self._not_kept |= {GET_DATA, EXISTS}
        self.keeps_lists = config.max_get_children_response_cache_size > 0 and not audited
        if not self.keeps_lists:
            self._not_kept |= {CHILDREN, CHILDREN2}
        self.applied = 0
        self.events = 0
        self.event_bytes = 0
        self._fired = fired
        self._queued = queued
        self._ended = ended
        self._damaged = damaged

    @property
    def pinned_bytes(self) -> int:
        """Changes that the tree on disk does not hold yet."""
        return self.view.pinned_bytes if self.started else 0

    def open_tree(self) -> TreeReader:
        """A reader of the present tree on disk."""
        config = self.config
        return open_tree(
            config.data_dir,
            config.data_log_dir,
            cache_bytes=READER_CACHE_BYTES,
            on_damage=self._damaged,
        )

    # -- applying ------------------------------------------------------------------------------

    def set_applied(self, zxid: int) -> None:
        """Everything up to zxid can be read."""
        self.applied = zxid

    def apply(self, zxid: int, effects: list[Effect]) -> None:
        """Install one committed transaction and queue the events that it fires."""
        view = self.view
        watched = self.watches.count > 0
        for effect in effects:
            if watched:
                self._fire(zxid, effect)
            view.install(zxid, effect)
        self.applied = zxid

    def _fire(self, zxid: int, effect: Effect) -> None:
        """Queue the events of one effect, which is not installed yet."""
        for kind, path, node_path, watchers in self.watches.triggered(effect):
            packet = replies.event(kind, path, zxid)
            self._fired[kind].add(len(watchers))
            if effect[0] == fx.CREATED and node_path == effect[1]:
                acl = effect[4]
            else:
                try:
                    node = self.view.get(node_path)
                except ClientRefusal:  # damaged: who may hear of it cannot be known
                    for client in watchers:
                        client.close("the data of a watched znode is damaged")
                    continue
                acl = node.acl if node is not None else None
            for client in watchers:
                if acl is None or self.may_hear(client, acl, node_path):
                    client.out.append(packet)
                    client.sent += 1
                    self.events += 1
                    self.event_bytes += len(packet)
                    self._queued(client)

    def client_stat(self, stat: bytes) -> bytes:
        """What a client gets for a raw stat."""
        return client_stat(stat, self.settings)

    def may(self, client: Client, acl: bytes | None, perm: int, path: str) -> bool:
        """Has the client one of the permissions in perm by the list of the znode at `path`? In a
        read, an empty path means the root. Raises Undecided."""
        return self.skip_acl or acls.check(acl, perm, client.identities, self.auth, path or "/")

    def may_hear(self, client: Client, acl: bytes, path: str) -> bool:
        """Whether the client may get an event of a znode with this ACL. If a plugin has not
        answered, the connection is closed: the client gets the event after it has reconnected."""
        try:
            return self.may(client, acl, 1, path)
        except Undecided:
            if client.state != CLOSED:  # by an earlier event of the same transaction
                client.refuse("auth.undecided")
            return False

    def add_watch(self, client: Client, path: str, kind: int) -> None:
        """Set a watch; raises ClientRefusal beyond the limits."""
        self.watches.add(client, path, kind)
        client.watching = True

    def catch_up(self, zxid: int, missed: Callable[[], None]) -> None:
        """Read what is committed up to zxid and has not been applied, from the tree and the log.

        Events between what was applied and what the tree holds already cannot be sent any more:
        `missed` must end the connections that watch (their clients come back, set their watches
        again and get them then).
        """
        if self.started and self.applied >= zxid and not self._replaced():
            return
        applied = self.applied
        reader = self.open_tree()
        if not self.started:
            self.started = True
            self.view = TreeView(
                reader,
                self.open_tree,
                self.cache,
                self.settings,
                prepares=GET_DATA not in self._not_kept,
            )
            applied = max(zxid, reader.zxid)
            if self.configuration is not None:
                self.view.configure(*self.configuration)
        else:
            if reader.zxid > applied and self.watches.count:
                missed()
            self.view.restart(reader)
        state = TreeState(reader, cache_bytes=1 << 20, settings=self.settings)
        log = LogReader(self.config.data_log_dir / LOG_NAME)
        try:
            # Another tree may lack what was applied here: from the log, if that holds as much.
            zxid = max(zxid, min(self.applied, log.last()))
            for at, body in log.read(reader.zxid, zxid):
                effects = state.apply(body)
                if at > applied:
                    self.apply(at, effects)
                else:
                    for effect in effects:
                        self.view.install(at, effect)
                for effect in effects:
                    if effect[0] == fx.CLOSED:
                        self._ended(effect[1])
        finally:
            log.close()
        self.set_applied(max(zxid, reader.zxid))
        self.view.applied = self.applied

    def configured(self, text: bytes, version: int, time_ms: int) -> None:
        """The ensemble's configuration, which /zookeeper/config shows."""
        self.configuration = text, version, time_ms
        if self.started:
            self.view.configure(text, version, time_ms)

    def _replaced(self) -> bool:
        """Has another tree taken the place of the one that is read?"""
        log = LogReader(self.config.data_log_dir / LOG_NAME)
        try:
            return log.meta().generation != self.view.reader.generation
        finally:
            log.close()

    # -- prepared replies ----------------------------------------------------------------------

    def prepare(self, request: bytes, body: bytes) -> None:
        """Answer the same request with body until the node changes."""
        if request[:4] not in self._not_kept:
            self.cache.keep_rarely(request, body)
