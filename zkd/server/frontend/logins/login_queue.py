"""A queue of calls to one auth provider, from which disconnected clients' calls are removed.

A thread pool's own queue would keep every call until a hanging back end answers again.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from concurrent.futures import Executor
from dataclasses import dataclass
from functools import partial
from typing import Any

from zkd.base.blocking import WouldBlock
from zkd.plugins.api import AuthFailed, Disconnect, Unavailable


@dataclass(eq=False, slots=True)
class ProviderCall:
    """A call to an auth provider: `work` runs in a thread, then `done` in the event loop."""

    work: Callable[[], object]
    done: Callable[[Any], None]
    timeout_s: float
    timer: asyncio.TimerHandle | None = None
    over: bool = False


class CallQueue:
    """Runs up to `width` calls to an auth provider at a time. A call that times out gets the result
    Unavailable; if it was already running, `late` is called too.

    `clients_wait` means that clients are blocked on the calls. The time limit then includes time in
    the queue, and the newest call runs first, because the oldest call's client is about to give up.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        threads: Executor | None,
        width: int,
        late: Callable[[], None],
        *,
        clients_wait: bool,
    ) -> None:
        self.waiting: OrderedDict[ProviderCall, None] = OrderedDict()
        self._loop = loop
        self._threads = threads
        self._free = width
        self._late = late
        self._clients_wait = clients_wait

    def add(self, call: ProviderCall) -> None:
        """Queue a call. `call.done` never runs before this method returns."""
        self.waiting[call] = None
        if self._clients_wait:
            self._limit(call)
        self._start()

    def drop(self, call: ProviderCall) -> None:
        """Forget a call. If it is running, its result is ignored."""
        call.over = True
        self.waiting.pop(call, None)
        if call.timer is not None:
            call.timer.cancel()
            call.timer = None

    def _limit(self, call: ProviderCall) -> None:
        call.timer = self._loop.call_later(call.timeout_s, self._time_out, call)

    def _start(self) -> None:
        while self._free and self.waiting:
            call, _ = self.waiting.popitem(last=self._clients_wait)
            self._free -= 1
            if not self._clients_wait:
                self._limit(call)
            running = self._loop.run_in_executor(self._threads, outcome, call.work)
            running.add_done_callback(partial(self._returned, call))

    def _returned(self, call: ProviderCall, running: asyncio.Future[object]) -> None:
        self._free += 1
        if not call.over:
            self.drop(call)
            call.done(running.result())
        self._start()

    def _time_out(self, call: ProviderCall) -> None:
        if call in self.waiting:
            reason = "no thread of the auth provider became free within auth.timeout"
        else:
            reason = "the auth provider timed out"
            self._late()
        self.drop(call)
        call.done(Unavailable(reason))


def outcome(work: Callable[[], object]) -> object:
    """Return the result of a call to an auth provider, or the exception that it has raised."""
    try:
        return work()
    except (AuthFailed, Disconnect, WouldBlock) as refusal:  # its frames would form a cycle
        refusal.__cause__ = refusal.__context__ = None
        return refusal.with_traceback(None)
    except BaseException as error:  # noqa: BLE001  it is passed to the event loop
        return error
