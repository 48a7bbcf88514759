"""The members' answers about themselves, which all viewers of the console share."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from zkd.base.errors import OperatorError
from zkd.ops.local.members import Replies, ask
from zkd.server.admin.console.cached import Cached
from zkd.server.admin.console.errors import ApiError
from zkd.telemetry.status.contacts import Contacts

EVERY_S: Final = {"facts": 2.0, "contacts": 5.0, "tenants": 2.0, "backups": 5.0}
"""How long the answers to each topic are used."""
WITHIN_S: Final = 1.5


class Reports:
    """Asks all members. It is safe for threads, and its methods block."""

    def __init__(self, runtime_dir: Callable[[], Path]) -> None:
        self._runtime_dir = runtime_dir
        self._replies = {topic: Cached(partial(self._ask, topic)) for topic in EVERY_S}
        self._contacts: dict[int, Contacts] = {}

    def get(self, topic: str) -> Replies:
        """Return recent answers. Raises ApiError if no member can be asked."""
        return self._replies[topic].get(EVERY_S[topic])

    def facts(self) -> Replies:
        """Return the members' facts with their roles; none if no member can be asked."""
        with suppress(ApiError):
            return self.get("facts")
        return Replies()

    def contacts(self) -> dict[int, Contacts]:
        """Return the last report of each member that has ever answered. A former leader's report
        remains the only record of who left during its term. Times are by this server's clock."""
        with suppress(ApiError):
            replies = self.get("contacts")
            ahead_ms = replies.clocks_ahead_ms()
            self._contacts = self._contacts | {
                sid: Contacts.of_object(one).earlier_by(ahead_ms.get(sid, 0))
                for sid, one in replies.answers.items()
            }
        return self._contacts

    def _ask(self, topic: str) -> Replies:
        """The overview asks for facts and then for contacts, and waits only once for a member."""
        arguments = {"role": True} if topic == "facts" else None
        only = self.get("facts").answers.keys() if topic == "contacts" else None
        try:
            return ask(self._runtime_dir(), topic, arguments, timeout_s=WITHIN_S, only=only)
        except OperatorError as error:
            raise ApiError("unavailable", f"The members cannot be asked: {error.what}.") from None
