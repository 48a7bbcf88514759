"""Logs requests that fail for their form, of which the client learns only an error code."""

from __future__ import annotations

import re
from typing import Final

from zkd.base.units import hexadecimal
from zkd.telemetry.logs import Log

REMEMBERED_MAX: Final = 4096
_NUMBER: Final = re.compile(r"-?\d+")


class MalformedRequests:
    """Logs each kind of fault once for a session and an operation. The log's rate limits the lines
    of clients that open new sessions."""

    def __init__(self, log: Log) -> None:
        self._log = log
        self._logged: set[tuple[int, int, str]] = set()

    def report(self, session: int, op: int, reason: str, client: str = "") -> None:
        """`client` is the client's address, if this process knows it."""
        kind = (session, op, _NUMBER.sub("", reason))
        if kind in self._logged:
            return
        if len(self._logged) >= REMEMBERED_MAX:
            self._logged.clear()
        self._logged.add(kind)
        where = {"client": client} if client else {}
        self._log.warning(
            "request.malformed", session=hexadecimal(session), opcode=op, reason=reason, **where
        )
