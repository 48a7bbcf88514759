"""Finds the members whose release is too old, for the log and for `srvr`.

Nothing else follows from that: such a member still votes and gets transactions, because refusing it
could cost the quorum. Only the version in a member's own answer counts, and never its silence.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Final

from zkd.base import releases
from zkd.base.jute.codec import Malformed
from zkd.base.jute.member_questions import pack_question, read_answer
from zkd.server.peer.member.network.questions import MemberQuestions
from zkd.telemetry.logs import Log

LOOK_EVERY_S: Final = 2.0
"""A member is asked at the second look after it has connected, when its election is over."""
RETRY_S: Final = 60.0
"""The interval of the questions to a member that does not answer, and their time limit."""


class MemberReleases:
    """Asks each zkd member for its version, once for each election connection."""

    def __init__(self, questions: MemberQuestions, log: Log) -> None:
        self._questions = questions
        self._log = log
        self._look_at = 0.0
        self._ask_at: dict[tuple[int, float], float] = {}
        """When to ask next, by the member's ID and the start of its election connection."""
        self._versions: dict[tuple[int, float], str] = {}

    def tick(self, now: float) -> None:
        if now < self._look_at:
            return
        self._look_at = now + LOOK_EVERY_S
        present = self._questions.connected()
        self._versions = {one: text for one, text in self._versions.items() if one in present}
        self._ask_at = {one: self._ask_at.get(one, self._look_at) for one in present}
        for member in present - self._versions.keys():
            if now >= self._ask_at[member]:
                self._ask_at[member] = now + RETRY_S
                question, then = pack_question("facts", None), partial(self._answered, member)
                self._questions.ask_one(member[0], question, RETRY_S, then)

    def _answered(self, member: tuple[int, float], body: bytes) -> None:
        with suppress(Malformed):
            if isinstance(facts := read_answer(body), dict):
                self._versions[member] = version = str(facts.get("version"))
                if reason := releases.too_old(f"server {member[0]}", version):
                    self._log.warning(
                        "member.too_old", sid=member[0], code=reason.code, what=reason.text
                    )

    def too_old(self) -> list[str]:
        """Return a sentence for each connected member that is too old."""
        versions = sorted(self._versions.items())
        reasons = (releases.too_old(f"server {sid}", version) for (sid, _), version in versions)
        return [reason.text for reason in reasons if reason]
