"""The members of an ensemble for `zkd top`, asked by a thread so that a dead one delays nothing."""

from __future__ import annotations

import time
from contextlib import suppress
from threading import Thread
from typing import Final

from zkd.base.errors import OperatorError
from zkd.client.access import Access
from zkd.ensemble.member import Ensemble, Member
from zkd.ensemble.survey import asked_again, survey

ASK_EVERY_S: Final = 3.0
LIST_EVERY_S: Final = 60.0
"""The list of members is read less often than their state: reading it may open a session."""


class Members:
    """The last known state of each member of the ensemble of one server."""

    def __init__(self, access: Access) -> None:
        self._access = access
        self._ensemble: Ensemble | None = None
        self._thread: Thread | None = None
        self._ask_at = self._list_at = 0.0

    @property
    def known(self) -> list[Member]:
        """The members; empty until they have been asked, and for a server without an ensemble."""
        members = self._ensemble.members if self._ensemble is not None else []
        return [one for one in members if one.line is not None]

    def refresh(self) -> None:
        """Begin to ask the members, unless that is under way or was done a moment ago."""
        if time.monotonic() >= self._ask_at and not (self._thread and self._thread.is_alive()):
            self._ask_at = time.monotonic() + ASK_EVERY_S
            self._thread = Thread(target=self._ask, daemon=True)
            self._thread.start()

    def wait(self) -> None:
        """Wait for the answers to the last `refresh`."""
        if self._thread is not None:
            self._thread.join()

    def _ask(self) -> None:
        with suppress(OperatorError):
            if time.monotonic() >= self._list_at:
                found = survey(self._access.target, self._access)
                if found.membership.servers:
                    self._ensemble, self._list_at = found, time.monotonic() + LIST_EVERY_S
                    return
            if self._ensemble is not None:
                self._ensemble = asked_again(self._ensemble, self._access)
