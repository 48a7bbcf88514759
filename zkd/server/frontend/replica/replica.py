"""The copy of the tree that a front-end serves from, with its watches and cached replies.

A watch event is queued before the change that it announces can be read.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from zkd.base.bus.messages import ConfiguredMessage, Replayed, Txn, decode
from zkd.base.bus.txns import EFFECTS, ZXID
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.ops.local.replaying import can_replay_again
from zkd.plugins.auth import AuthRegistry
from zkd.server.frontend.connections import replies
from zkd.server.frontend.connections.client import ClientConnection, Clients
from zkd.server.frontend.connections.states import CLOSED
from zkd.server.frontend.grant import AppliedZxid
from zkd.server.frontend.metrics import FrontEndMetrics
from zkd.server.frontend.replica.cache import CHILDREN, CHILDREN2, EXISTS, GET_DATA, Cache
from zkd.server.frontend.replica.tree_view import TreeView
from zkd.storage.errors import LOG_DAMAGE
from zkd.storage.files import LOG_NAME
from zkd.storage.treefile.prefetch import Prefetcher
from zkd.storage.treefile.reader import TreeReader, open_tree
from zkd.storage.txnlog.log import LogReader
from zkd.telemetry.metrics.registry import Summary
from zkd.tree import acl as acls
from zkd.tree import effects as fx
from zkd.tree.errors import ClientRefusal, Undecided
from zkd.tree.stat import client_stat
from zkd.tree.state import TreeState
from zkd.tree.watches import WatchManager

READER_CACHE_BYTES: Final = 4 << 20
"""The size of SQLite's page cache for reading the tree file. Each write of the file empties it."""


def cache_share(cache_bytes: int, frontends: int) -> int:
    """Return one front-end's bytes: the front-ends divide what the peer leaves of `cache.bytes`."""
    return (cache_bytes - cache_bytes // (frontends + 1) // 2) // frontends


class Replica:
    """A front-end's copy of the tree, with its watches. Call `catch_up` before serving clients."""

    def __init__(
        self,
        config: Config,
        auth: AuthRegistry,
        applied: AppliedZxid,
        clients: Clients,
        metrics: FrontEndMetrics,
    ) -> None:
        self.config = config
        self.configuration: tuple[bytes, int, int] | None = None
        self.auth = auth
        self.settings = tree_settings(config)
        self.skip_acl = self.settings.skip_acl
        self.watches: WatchManager[ClientConnection] = WatchManager()
        self.cache_bytes = cache_share(config.cache_bytes, config.frontends)
        self.started = False
        self.view: TreeView = None  # type: ignore[assignment]
        """The tree at the applied zxid; None before the first `catch_up`."""
        self.cache = Cache(self.cache_bytes)
        """The cache of znodes, and of the encoded replies that any client may receive."""
        self.prefetcher = Prefetcher()
        self._uncached_ops: set[bytes] = set()
        """The encoded opcodes whose replies are not cached."""
        # An audited read must reach its handler, so it cannot be answered from the cache.
        audited = config.audit_enable and config.audit_reads
        if config.max_response_cache_size <= 0 or audited:
            self._uncached_ops |= {GET_DATA, EXISTS}
        if config.max_get_children_response_cache_size <= 0 or audited:
            self._uncached_ops |= {CHILDREN, CHILDREN2}
        self.trial: Callable[[ClientConnection, str], None] | None = None
        """While ACLs are on trial, it gets each event's client, and the znode that decides."""
        self.events = 0
        self.event_bytes = 0
        self._applied = applied
        self._clients = clients
        self._metrics = metrics
        self._fired: dict[int, Summary] = metrics.fired
        clients.on_close(self.watches.remove_connection)

    @property
    def applied(self) -> int:
        """The zxid of the last transaction that this front-end has applied."""
        return self._applied.zxid

    @property
    def pinned_bytes(self) -> int:
        """The memory, in bytes, of the applied changes that are not yet in the tree file."""
        return self.view.pinned_bytes if self.started else 0

    def open_tree(self) -> TreeReader:
        """Open a new reader of the tree file's newest version."""
        config = self.config
        return open_tree(
            config.data_dir,
            config.data_log_dir,
            cache_bytes=READER_CACHE_BYTES,
            on_damage=self._metrics.damaged,
        )

    def advance(self) -> bool:
        """Switch to the tree file's newest version if possible, and return whether it was."""
        if not self.view.advance():
            return False
        reader = self.view.reader
        assert isinstance(reader, TreeReader)
        reader.prefetch_with(self.prefetcher)
        return True

    # -- applying ------------------------------------------------------------------------------

    def apply(self, zxid: int, effects: list[fx.Effect]) -> list[tuple[str, int]]:
        """Install one committed transaction and queue the events that it fires. Return the path and
        the number of events of each change that has fired any."""
        view = self.view
        watched = self.watches.count > 0
        fired: list[tuple[str, int]] = []
        for effect in effects:
            if watched:
                before = self.events
                self._fire(zxid, effect)
                if self.events != before:
                    fired.append((effect[fx.PATH], self.events - before))
            view.install(zxid, effect)
        self._applied.zxid = zxid
        return fired

    def _fire(self, zxid: int, effect: fx.Effect) -> None:
        """Queue the watch events of an effect. Call this before the effect is applied."""
        for kind, path, node_path, watchers in self.watches.triggered(effect):
            packet = replies.event(kind, path, zxid)
            self._fired[kind].add(len(watchers))
            if effect[fx.KIND] == fx.CREATED and node_path == effect[fx.PATH]:
                acl = effect[fx.NEW_ACL]
            else:
                try:
                    node = self.view.get(node_path)
                except ClientRefusal:  # the ACL is damaged, so the permitted watchers are unknown
                    for client in watchers:
                        client.close("the data of a watched znode is damaged")
                    continue
                acl = node.acl if node is not None else None
            for client in watchers:
                if acl is None or self.may_hear(client, acl, node_path):
                    client.out.append(packet)
                    client.count_sent(1)
                    self.events += 1
                    self.event_bytes += len(packet)
                    self._clients.unflushed.add(client)
                    if self.trial is not None:
                        self.trial(client, node_path)

    def client_stat(self, stat: bytes) -> bytes:
        """Convert a stat from its stored encoding to the Stat that a client sees."""
        return client_stat(stat, self.settings)

    def may(self, client: ClientConnection, acl: bytes | None, perm: int, path: str) -> bool:
        """Return whether `acl` gives the client one of the permissions in `perm`. An empty path
        means the root. Raise Undecided if an auth plugin has not answered."""
        return self.skip_acl or acls.check(acl, perm, client.identities, self.auth, path or "/")

    def may_hear(self, client: ClientConnection, acl: bytes, path: str) -> bool:
        """Return whether `acl` lets the client get a watch event. If an auth plugin has not
        answered, close the connection: the client gets the event after it has reconnected."""
        try:
            return self.may(client, acl, 1, path)
        except Undecided:
            if client.state != CLOSED:  # by an earlier event of the same transaction
                client.refuse("auth.undecided")
            return False

    def add_watch(self, client: ClientConnection, path: str, kind: int) -> None:
        """Set a watch. Raise ClientRefusal if the connection or the path has too many watches."""
        self.watches.add(client, path, kind)
        client.watching = True

    def catch_up(self, zxid: int, replayed: Replayed | None = None) -> None:
        """Apply the committed transactions up to `zxid` from the tree file and the log. The log is
        not read if `replayed` has all transactions that the tree file lacks.

        If the tree file is beyond the applied zxid, the events in between are lost. Connections
        with watches are then closed, so that their clients get those events by setWatches.
        """
        if not self.started or self.applied < zxid or self.is_replaced():
            self.rebuild(zxid, replayed)

    def rebuild(self, zxid: int, replayed: Replayed | None = None) -> None:
        """Like `catch_up`, but also if `zxid` is applied. What the files lack is dropped."""
        while True:
            reader = self.open_tree()
            try:
                self._replay(reader, zxid, replayed)
            except LOG_DAMAGE as error:
                if not can_replay_again(self.config, reader.zxid, error):
                    raise
            else:
                return

    def _replay(self, reader: TreeReader, zxid: int, replayed: Replayed | None) -> None:
        applied = self.applied
        if not self.started:
            self.started = True
            self.view = TreeView(
                reader,
                self.open_tree,
                self.cache,
                self.settings,
                prepares=GET_DATA not in self._uncached_ops,
                keeps_listings=self.config.max_get_children_response_cache_size > 0,
            )
            applied = max(zxid, reader.zxid)
            if self.configuration is not None:
                self.view.configure(*self.configuration)
        else:
            if reader.zxid > applied and self.watches.count:
                self._clients.close_watching()
            self.view.restart(reader)
        reader.prefetch_with(self.prefetcher)
        log = LogReader(self.config.data_log_dir / LOG_NAME)
        try:
            # A new tree may lack transactions that were applied here. Replay those in the log.
            zxid = max(zxid, min(self.applied, log.last()))
            for at, effects in self._effects(reader, log, zxid, replayed):
                if at > applied:
                    self.apply(at, effects)
                else:
                    for effect in effects:
                        self.view.install(at, effect)
                for effect in effects:
                    if effect[fx.KIND] == fx.CLOSED:
                        self._clients.end_session(effect[fx.SESSION_ID])
        finally:
            log.close()
        self._applied.zxid = max(zxid, reader.zxid)
        self.view.applied = self.applied

    def _effects(
        self, reader: TreeReader, log: LogReader, zxid: int, replayed: Replayed | None
    ) -> Iterator[tuple[int, list[fx.Effect]]]:
        """Yield the zxid and the effects of each transaction from the tree file's to `zxid`."""
        flushed = reader.zxid
        if replayed is not None:
            generation, after, upto, frames = replayed
            if generation == reader.generation and after <= flushed and zxid <= upto:
                for frame in frames:
                    txns: list[Txn] = decode(frame).txns
                    for txn in txns:
                        if flushed < txn[ZXID] <= zxid:
                            yield txn[ZXID], txn[EFFECTS]
                return
        state = TreeState(reader, cache_bytes=1 << 20, settings=self.settings)
        for at, body in log.read(flushed, zxid):
            yield at, state.apply(body)

    def take_configured(self, message: ConfiguredMessage) -> None:
        """Show the ensemble's configuration in /zookeeper/config."""
        self.configuration = message.text, message.version, message.time_ms
        if self.started:
            self.view.configure(*self.configuration)

    def is_replaced(self) -> bool:
        """Return whether a snapshot or a restore has replaced the tree file that is open here."""
        log = LogReader(self.config.data_log_dir / LOG_NAME)
        try:
            return log.meta().generation != self.view.reader.generation
        finally:
            log.close()

    # -- prepared replies ----------------------------------------------------------------------

    def prepare(self, request: bytes, body: bytes) -> None:
        """Cache `body` as the reply to requests with the same bytes, until the znode changes."""
        if request[:4] not in self._uncached_ops:
            self.cache.keep_rarely(request, body)
