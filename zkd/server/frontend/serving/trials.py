"""Trials of required logins and of ACLs, which record the clients that a rule would refuse.

A trial only observes. It sees each request as it arrives, before the cache of replies, and each
watch event. It decides by the functions that enforce: `lacks_login`, and `Replica.may`.
Without a trial, the pipeline and the replica have no hook.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import Malformed, Reader, int_at
from zkd.base.jute.names import CREATES, OP_NAMES, ZNODE_READS
from zkd.base.jute.protocol import Op, Perm
from zkd.config import Config
from zkd.config.trial_rules import TrialRules
from zkd.server.frontend.connections.client import ClientConnection, Clients
from zkd.server.frontend.logins.client_logins import lacks_login
from zkd.server.frontend.reading.reads import lookups
from zkd.server.frontend.replica.replica import Replica
from zkd.server.frontend.reporting.reporters import Reporters
from zkd.server.frontend.serving.pipeline import Pipeline
from zkd.telemetry.logs import Log
from zkd.tree import multi
from zkd.tree.errors import ClientRefusal
from zkd.tree.paths import ROOT, parent_and_name

SURVEY_S: Final = 0.01
"""The time in each tick for checking existing watches, of which there can be millions."""
ON_ZNODE: Final = {
    **dict.fromkeys((*ZNODE_READS, Op.CHECK, Op.CHECK_NOT_EXISTS), Perm.READ),
    Op.GET_ACL: Perm.READ | Perm.ADMIN,
    Op.SET_DATA: Perm.WRITE,
    Op.SET_ACL: Perm.ADMIN,
    Op.REMOVE_RECURSIVE: Perm.DELETE,
}
"""By operation, the permissions of which the znode's ACL must grant one."""
ON_PARENT: Final = {
    **dict.fromkeys((*CREATES, Op.CREATE_IF_NOT_EXISTS), Perm.CREATE),
    **dict.fromkeys((Op.DELETE, Op.REMOVE_RECURSIVE), Perm.DELETE),
}
WATCHING: Final = (Op.ADD_WATCH, Op.SET_WATCHES, Op.SET_WATCHES2)
"""The operations that set watches without an ACL check."""


class Trials:
    """Checks the clients of a front-end against the rules on trial."""

    def __init__(
        self,
        log: Log,
        clients: Clients,
        replica: Replica,
        pipeline: Pipeline,
        reporters: Reporters,
    ) -> None:
        self._log = log
        self._clients = clients
        self._replica = replica
        self._pipeline = pipeline
        self._would_refuse = reporters.sightings.would_refuse
        self._forget_refusals = reporters.sightings.forget_refusals
        self._rules = TrialRules()
        self._unsurveyed: dict[ClientConnection, list[str] | None] = {}
        """The clients whose watches are still to be checked, with the remaining paths, if begun."""
        clients.on_close(self.remove)

    def remove(self, client: ClientConnection) -> None:
        self._unsurveyed.pop(client, None)

    def configure(self, config: Config, *, is_start: bool) -> None:
        """Read the rules again. The refusals of other rules are forgotten, but not at a start."""
        try:
            rules = TrialRules(config)
        except OperatorError as error:  # a file has changed since the supervisor has checked it
            self._log.error("trial.unreadable", **error.fields())
            return
        before, self._rules = self._rules.by_key(), rules
        self._pipeline.trial = self.examine if rules.by_key() else None
        self._replica.trial = self.heard if rules.files else None
        if rules.by_key() == before:
            return
        if rules.by_key() and not is_start:
            self._forget_refusals()
        self._unsurveyed = dict.fromkeys(self._clients.sessions.values() if rules.files else ())

    def examine(self, client: ClientConnection, frame: bytes) -> None:
        """Record the client if a rule would refuse this request, which begins with its opcode."""
        op = int_at(frame, 0)
        if op != Op.AUTH and op != Op.SASL and lacks_login(client, self._rules.schemes):
            self._would_refuse(client, "login")
        elif self._rules.files:
            if op in WATCHING:
                self._unsurveyed[client] = None
            with suppress(Malformed, UnicodeError, ClientRefusal):  # the request fails today
                self._check_request(client, op, frame)

    def _check_request(self, client: ClientConnection, op: int, frame: bytes) -> None:
        if op == Op.MULTI_READ or op in ZNODE_READS:
            for part, path in lookups(frame, len(frame)):
                if self._loses(client, path, ON_ZNODE[part], path):
                    self._would_refuse(client, f"{OP_NAMES[part]} {path}")
            return
        # An earlier write, which has not been applied yet, may create the znode.
        may_appear = op == Op.MULTI or bool(client.pending)
        demands = list(_demands(op, frame[4:]))
        for part, place, perm, path in demands:
            if self._loses(client, place, perm, path, may_appear=may_appear):
                if all(self._may_today(client, *demand[1:]) for demand in demands):
                    self._would_refuse(client, f"{OP_NAMES[part]} {path}")
                return

    def heard(self, client: ClientConnection, path: str, *, may_appear: bool = True) -> None:
        """Record the client if it would no longer get the watch events of the znode at `path`."""
        with suppress(ClientRefusal):
            if self._loses(client, path, Perm.READ, path, may_appear=may_appear):
                self._would_refuse(client, f"watch {path}")

    def survey(self) -> None:
        """Check some more watches that no checked read has set. Their clients may be idle."""
        until = time.monotonic() + SURVEY_S
        while self._unsurveyed and time.monotonic() < until:
            client, paths = self._unsurveyed.popitem()
            paths = paths or self._replica.watches.paths_of(client)
            if paths:
                self.heard(client, paths.pop() or ROOT, may_appear=False)
            if paths:
                self._unsurveyed[client] = paths

    def _loses(
        self, client: ClientConnection, place: str, perm: int, path: str, may_appear: bool = False
    ) -> bool:
        """Return whether the ACL of the znode at `place` grants `perm` in a request for `path`, and
        the ACL on trial does not. Raises ClientRefusal if that cannot be decided."""
        if self._replica.may(client, self._rules.acl_for(place), perm, path):
            return False
        if self._replica.view.get(place) is None:
            return may_appear or self._rules.creates(place)
        return self._may_today(client, place, perm, path)

    def _may_today(self, client: ClientConnection, place: str, perm: int, path: str) -> bool:
        node = self._replica.view.get(place)
        return node is None or self._replica.may(client, node.acl, perm, path)


def _demands(op: int, body: bytes) -> Iterator[tuple[int, str, int, str]]:
    """Yield the ACL checks of a write: the operation, the znode whose ACL decides, the permission,
    and the operation's path. Raises Malformed and ClientRefusal."""
    for part, request in multi.split(body, extended=True) if op == Op.MULTI else [(op, body)]:
        if part in ON_PARENT:
            path = Reader(request).string() or ""
            yield part, parent_and_name(path)[0], ON_PARENT[part], path
        if part in ON_ZNODE:
            path = Reader(request).string() or ""
            yield part, path, ON_ZNODE[part], path
