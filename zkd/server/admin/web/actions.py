"""Commands that act on the whole server. They require all permissions on the root, or a role.

(`Commands.java`: ShedConnectionsCommand)
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from typing import Any, Final

from zkd.base.bus import queries
from zkd.server.admin.web import commands
from zkd.server.admin.web.answers import AnyCommandHandler
from zkd.server.admin.web.handlers import json_of

PERCENTAGE: Final = "percentage"


class Limiter:
    """Lets one request through per interval. (`RateLimiter.java`)"""

    def __init__(self, interval_s: Callable[[], float]) -> None:
        self._interval_s = interval_s
        self._last: float | None = None

    def wait_s(self) -> float:
        """0: this request may go on, and counts; otherwise the time until the next one may."""
        now = time.monotonic()
        if self._last is not None:
            left = self._last + self._interval_s() - now
            if left > 0:
                return left
        self._last = now
        return 0.0

    def give_back(self) -> None:
        """The request that went through has come to nothing: the next one need not wait."""
        self._last = None


class Action(AnyCommandHandler):
    """`command`: its first name."""

    command = ""

    async def is_serving(self) -> bool:
        """Whether the server serves; if not, that has been answered."""
        gathered, _ = await self.site.gather(queries.Statistics())
        if not commands.is_serving(gathered):
            self.say(200, error=commands.NOT_SERVING)
            return False
        return True

    def passes(self, limiter: Limiter, counter: str) -> bool:
        """Whether it is not too soon; if it is, that has been answered and counted."""
        wait_s = limiter.wait_s()
        if not wait_s:
            return True
        self.site.count(counter)
        self.set_header("Retry-After", str(math.ceil(wait_s)))
        self.say(429, error=f"Too soon after the previous request: wait {math.ceil(wait_s)} s")
        return False

    def say(self, status: int, error: str | None = None, **fields: Any) -> None:
        """The command's answer, which is reported, too."""
        self.report(status, succeeded=error is None)
        self.reply(status, commands.answer(self.command, fields, error))


class Shed(Action):
    """Close about the given percentage of the client connections."""

    command = "shed_connections"

    async def post(self) -> None:
        if not await self.is_serving():
            return
        try:
            percent = _percentage(self.request.body)
        except ValueError as error:
            self.say(400, error=str(error))
            return
        gathered, _ = await self.site.gather(queries.Shed(percent))
        closed = sum(frontend.get("shed", 0) for frontend in gathered.answered)
        self.say(200, connections_shed=closed, percentage_requested=percent)


def _percentage(body: bytes) -> int:
    """Raises ValueError with Apache ZooKeeper's text."""
    if not body:
        raise ValueError("Request body is required")
    try:
        found = json_of(body)
    except ValueError as error:
        raise ValueError(f"Invalid JSON or failed to read request body: {error}") from None
    if not isinstance(found, dict) or PERCENTAGE not in found:
        raise ValueError(f"Missing required field: {PERCENTAGE}")
    percent = found[PERCENTAGE]
    if not isinstance(percent, int | float) or not 0 <= percent <= 100:
        raise ValueError("Percentage must be between 0 and 100")
    return int(percent)
