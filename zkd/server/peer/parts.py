"""The components that the standalone peer and the ensemble peer have in common."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from zkd.plugins.contradictions import contradictions
from zkd.server.peer.frontends import FrontEnds
from zkd.server.peer.metrics import PeerMetrics
from zkd.server.peer.storage_link import StorageLink
from zkd.server.peer.unknown_schemes import WarningRegistry
from zkd.server.peer.validator import Validator
from zkd.telemetry import logs

if TYPE_CHECKING:
    from zkd.server.child import Child
    from zkd.server.peer.sessions import Sessions


class Parts:
    """The parts themselves. Nothing but the process knows all of them."""

    def __init__(
        self,
        child: Child,
        sessions: Sessions,
        *,
        seen_zxid: Callable[[], int],
        held: Callable[[], int],
    ) -> None:
        """`seen_zxid`: the last transaction that a client must see who gets a session now; `held`:
        how many transactions are handed out and not durable yet, in an ensemble not committed."""
        config = child.config
        self.name = child.name
        self.log = logs.get(child.name)
        plugins = child.plugins.load("peer")
        registry = WarningRegistry(plugins, config.raw, self.log)
        for one in contradictions(config, plugins.auth):
            write = self.log.warning if one.level == "warning" else self.log.info
            write("config.finding", key=one.key, what=one.what, mend=one.mend)
        self.bus = child.join_bus()
        self.metrics = PeerMetrics(
            child, self.log, sessions, tree=lambda: self.validator.tree, held=held
        )
        plugins.faults.feed(self.metrics.counter_set("zkd_plugin_faults_total").add)
        child.plugins.metrics.register(self.metrics.read_set)
        self.sessions = sessions
        self.validator = Validator(config, self.log, registry, sessions, self.metrics)
        child.on_reload = self.validator.reloaded
        self.storage = StorageLink(self.bus)
        self.frontends = FrontEnds(config, self.bus, self.storage, sessions, seen_zxid)
