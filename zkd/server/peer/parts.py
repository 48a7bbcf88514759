"""The objects that the peer uses both standalone and in an ensemble, and their statistics."""

from __future__ import annotations

import math
import os
import time
from collections.abc import Callable
from typing import Any, Final

from zkd.base.bus.queries import Reply, Reset, Statistics
from zkd.plugins.api import Config
from zkd.plugins.auth import BUILT_IN, AuthRegistry
from zkd.plugins.contradictions import contradictions
from zkd.plugins.loader import PluginSet
from zkd.server.child import Child
from zkd.server.peer.frontends import FrontEndLinks
from zkd.server.peer.metrics import PeerMetrics
from zkd.server.peer.sessions import SessionTable
from zkd.server.peer.storage_link import StorageLink
from zkd.server.peer.validator import Validator
from zkd.telemetry import logs
from zkd.telemetry.logs import Log


class Parts:
    """Creates and holds the objects that a peer uses both standalone and in an ensemble."""

    def __init__(
        self,
        child: Child,
        sessions: SessionTable,
        *,
        seen_zxid: Callable[[], int],
        held: Callable[[], int],
    ) -> None:
        """Load the plugins, join the bus, and create the objects. `seen_zxid` returns the zxid that
        a new client must see, and `held` the number of uncommitted or unlogged transactions."""
        config = child.config
        self.name = child.name
        self.log = logs.get(child.name)
        plugins = child.plugins.load("peer")
        registry = WarningRegistry(plugins, config.raw, self.log)
        for finding in contradictions(config, plugins.auth):
            write = self.log.warning if finding.level == "warning" else self.log.info
            write("config.finding", **finding.fields())
        self.bus = child.join_bus()
        self.metrics = PeerMetrics(
            child, self.log, sessions, tree=lambda: self.validator.tree, held=held
        )
        plugins.faults.feed(self.metrics.counter_set("zkd_plugin_faults_total").add)
        child.plugins.register(self.metrics.read_set)
        self.sessions = sessions
        self.validator = Validator(config, self.log, registry, sessions, self.metrics)
        child.on_reload = self.validator.reloaded
        self.storage = StorageLink(self.bus)
        self.frontends = FrontEndLinks(
            config, self.bus, self.storage, sessions, seen_zxid, child.board.view
        )

    def reset(self, order: Reset) -> None:
        """Reset the peer's metrics if the command's scope is the whole server."""
        if order.scope == "server":
            self.metrics.reset()

    def statistics(self, asked: Statistics, role: Reply) -> Reply:
        """Return the peer's statistics (`Peer` in zkd/telemetry/status/answers.py). `role` has the
        current role's values: at least the keys serving, accepting, hindrance, hindrance_code and
        zxid."""
        metrics, tree = self.metrics, self.validator.tree
        answer: dict[str, Any] = {
            "name": self.name,
            "pid": os.getpid(),
            "mode": "standalone",
            "read_only": False,
            "durable": self.storage.durable,
            "incarnation": self.storage.incarnation,
            "node_count": tree.node_count if tree is not None else 0,
            "data_bytes": tree.data_bytes if tree is not None else 0,
            "uptime_ms": metrics.uptime_ms(),
            "server_id": 0,
            "session_count": len(self.sessions),
        } | role
        if tree is None:
            return answer
        if (full_member := self.validator.growth.fullness.member) is not None:
            answer["full_member"] = full_member
        if tree.digest_known:
            answer["tree_mismatches"] = tree.digest_mismatches
        if asked.steps:
            answer["steps"] = metrics.steps(list(asked.steps))
        if "sessions" in asked.parts:
            answer["sessions"] = self.sessions.dump(time.monotonic(), time.time())
        if "ephemerals" in asked.parts:
            answer["ephemerals"] = tree.ephemerals_by_session()
        if "digests" in asked.parts:
            answer["digests"] = digests = list(self.validator.digests)
            if tree.digest_known and (not digests or digests[-1][0] < tree.zxid):
                digests.append((tree.zxid, tree.digest))
        if "metrics" in asked.parts:
            metrics.accepting = bool(role["accepting"])
            answer["metrics"] = metrics.dump()
        return answer


AGAIN_S: Final = 60.0
SCHEMES_MAX: Final = 16
"""The most unknown auth schemes logged in AGAIN_S seconds; clients can invent any number."""
SCHEME_CHARS_MAX: Final = 64
MEND: Final = "if other members have a plugin for this scheme, install and configure it here too"


class WarningRegistry(AuthRegistry):
    """A registry of auth providers that logs a warning when an unknown scheme is used. Otherwise a
    plugin missing on the leader would show only as INVALIDACL for the clients of all members."""

    def __init__(self, plugins: PluginSet, config: Config, log: Log) -> None:
        super().__init__(plugins, config)
        self._log = log
        self._warned: set[str] = set()
        self._forget_at = -math.inf

    def is_valid(self, scheme: str, acl_id: str) -> bool:
        self._warn_if_unknown(scheme)
        return super().is_valid(scheme, acl_id)

    def is_authenticated(self, scheme: str) -> bool:
        """Return whether this scheme's identities count as logins; warn of an unknown scheme."""
        self._warn_if_unknown(scheme)
        return super().is_authenticated(scheme)

    def _warn_if_unknown(self, scheme: str) -> None:
        if self.knows(scheme) or scheme in BUILT_IN:
            return
        if (now := time.monotonic()) >= self._forget_at:
            self._warned, self._forget_at = set(), now + AGAIN_S
        scheme = scheme[:SCHEME_CHARS_MAX]
        if scheme not in self._warned and len(self._warned) < SCHEMES_MAX:
            self._warned.add(scheme)
            self._log.warning("auth.unknown_scheme", scheme=scheme, mend=MEND)
