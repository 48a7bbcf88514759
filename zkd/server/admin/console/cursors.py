"""Search cursors. The position stays on the server and the caller gets a random token, because a
search may stop at a znode that the caller is not allowed to see.
"""

from __future__ import annotations

import secrets
import threading
from collections import OrderedDict
from typing import Final, Generic, TypeVar

from zkd.server.admin.console.errors import ApiError

KEPT_MAX: Final = 1000
Place = TypeVar("Place")


class Cursors(Generic[Place]):
    """The places of the last KEPT_MAX cursors. It is safe for threads."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._places: OrderedDict[str, Place] = OrderedDict()

    def add(self, place: Place) -> str:
        """A new cursor for a place."""
        cursor = secrets.token_urlsafe(12)
        with self._lock:
            self._places[cursor] = place
            if len(self._places) > KEPT_MAX:
                self._places.popitem(last=False)
        return cursor

    def place(self, cursor: str) -> Place:
        """The place of a cursor. Raises ApiError if it is not known."""
        with self._lock:
            if cursor not in self._places:
                raise ApiError("bad_request", "This cursor has expired. Start the search again.")
            return self._places[cursor]
