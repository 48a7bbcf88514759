"""Relays operators' queries between this server's processes and the other members.

    zkd/ops/local/members.py -- QUERY --> ask --> wire/questions.py --> other members
    other members --> wire/questions.py --> answer -- QUERY --> admin process

The bodies are not parsed here. Members answer in any role, even without a quorum.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Mapping
from functools import partial
from time import monotonic
from typing import Final, NamedTuple

from zkd.base.bus.bus import Bus
from zkd.base.bus.messages import QueryMessage, ReplyMessage
from zkd.base.bus.queries import AskMembers, pack
from zkd.base.bus.sockets import Outbox
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.jute.codec import Malformed
from zkd.base.jute.election import WireNotification
from zkd.base.jute.member_questions import TIMEOUT_S_MAX, Question, Silence, pack_silence
from zkd.config import Config
from zkd.server.peer.member.network.wait_reports import WaitReports
from zkd.server.peer.wire.election_port import ElectionNet
from zkd.server.peer.wire.questions import Askers, Asking, Then
from zkd.zab import identities

RELAYED_MAX: Final = 64
"""The maximum number of other members' queries that may wait for the admin process."""
_APACHE: Final = pack_silence("apache", "it runs Apache ZooKeeper")


class _Relayed(NamedTuple):
    """Another member's query that waits for the admin process's answer."""

    sent_at: float
    then: Then


class MemberQuestions:
    """Sends local queries to the other members, and their queries to the local admin process."""

    def __init__(
        self,
        config: Config,
        bus: Bus,
        port: ElectionNet,
        wait_reports: WaitReports,
        identity: Callable[[], EnsembleIdentity],
    ) -> None:
        self._config = config
        self._bus = bus
        self._port = port
        self._wait_reports = wait_reports
        self._identity = identity
        self._members: dict[int, Asking] = {}
        self._admin: Outbox | None = None
        self._relayed: dict[int, _Relayed] = {}
        """The queries that wait for the admin process, by the ID of their QUERY message."""
        self._idents = itertools.count(1)
        port.admit_asker = Askers(self._answer).admit

    # -- asking --------------------------------------------------------------------------------

    def ask(self, message: QueryMessage, query: AskMembers) -> None:
        """Send a local query to the other members, and reply when all have answered or failed."""
        self.members_changed()
        asked = [sid for sid in self._members if query.only is None or sid in query.only]
        bodies: dict[int, bytes] = {}

        def reply_if_complete() -> None:
            if len(bodies) == len(asked):
                slow = self._wait_reports.of_slow_members()
                reply = {
                    "server_id": self._config.my_id,
                    "bodies": bodies,
                    "connected": list(filter(self._port.is_alive, asked)),
                    "waits": {sid: list(report) for sid, report in slow.items()},
                }
                self._bus.reply(message, reply)

        def take(sid: int, body: bytes) -> None:
            bodies[sid] = body
            reply_if_complete()

        reply_if_complete()
        for sid in asked:
            if self._is_apache(sid):
                take(sid, _APACHE)
            else:
                self._members[sid].ask(query.body, query.timeout_s, partial(take, sid))

    def ask_one(self, sid: int, body: bytes, timeout_s: float, then: Then) -> None:
        """Send this process's own question to a member of `connected`."""
        self._members[sid].ask(body, timeout_s, then)

    def connected(self) -> set[tuple[int, float]]:
        """Return the ID and the start of the election connection of each member that runs zkd."""
        self.members_changed()
        heard = (sid for sid in self._members if self._port.last_notification(sid))
        return {(sid, self._port.connected_at(sid)) for sid in heard if not self._is_apache(sid)}

    def members_changed(self) -> None:
        """Keep one query client for each other member of the active configuration."""
        others = self._config.membership.servers.keys() - {self._config.my_id}
        for sid, member in list(self._members.items()):
            if sid not in others or member.addresses != self._port.addresses(sid):
                self._members.pop(sid).close()
        for sid in others - self._members.keys():
            self._members[sid] = Asking(self._port, sid, self._port.addresses(sid), self._stated)

    def _stated(self) -> bytes:
        return self._identity().text().encode()

    def _is_apache(self, sid: int) -> bool:
        """Return whether a member runs Apache ZooKeeper, whose votes carry no ensemble identity.
        Such a member is not queried, because it would log a stack trace for each connection."""
        vote = WireNotification.read(self._port.last_notification(sid))
        return vote is not None and not identities.is_stated(vote.config)

    # -- answering -----------------------------------------------------------------------------

    def _answer(self, question: Question, then: Then) -> None:
        now = monotonic()
        if len(self._relayed) >= RELAYED_MAX:  # a REPLY is lost if this process stands still
            late = now - TIMEOUT_S_MAX
            self._relayed = {ident: q for ident, q in self._relayed.items() if q.sent_at > late}
        if (silence := self._refusal(question)) is not None:
            then(pack_silence(*silence))
            return
        if self._admin is None:
            self._admin = self._bus.connect_queue("admin", self._bus.launches["admin"])
        ident = next(self._idents)
        self._relayed[ident] = _Relayed(now, then)
        form = pack(AskMembers(question.body, TIMEOUT_S_MAX))
        self._admin.send(QueryMessage(ident, form, (self._bus.name, self._bus.launch)))

    def _refusal(self, question: Question) -> Silence | None:
        try:
            theirs = EnsembleIdentity.parse(question.identity)
        except ValueError as error:
            raise Malformed(f"a question has an invalid ensemble identity: {error}") from None
        if not self._config.quorum_answers:
            return Silence("refused", "it has quorum.answers=false")
        if self._identity().excludes(theirs):
            return Silence("refused", "its data belongs to another ensemble")
        if question.receiver != self._config.my_id:
            return Silence("refused", f"its address leads to server {self._config.my_id}")
        if not self._bus.launches.get("admin"):
            return Silence("error", "its admin process is not running")
        if len(self._relayed) >= RELAYED_MAX:
            text = f"{RELAYED_MAX} questions wait for its admin process, which is the limit"
            return Silence("refused", text)
        return None

    def on_reply(self, message: ReplyMessage) -> None:
        """Send the admin process's answer to the member that has asked."""
        if (relayed := self._relayed.pop(message.ident, None)) is not None:
            relayed.then(message.answer["body"])

    def on_launches(self, launches: Mapping[str, int]) -> None:
        """Fail the queries that wait for the admin process, if that process has ended."""
        if self._admin is not None and self._admin.launch != launches.get("admin"):
            self._admin.close()
            self._admin, relayed, self._relayed = None, self._relayed, {}
            for _, then in relayed.values():
                then(pack_silence("error", "its admin process has restarted"))
