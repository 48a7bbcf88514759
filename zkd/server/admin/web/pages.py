"""Paths that commit observers answer (`zkd.plugins.api.Page`), and 404 for all others.

A page's next piece is made in a thread when the client has taken the one before. So one that
blocks, or a client that reads slowly, holds up nobody; a client that takes nothing for
PIECE_WITHIN_S is sent away. The caller passes the gate again before each piece, and when its login
is due for a recheck or has expired, so a stream ends with its login.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Final

from tornado.iostream import StreamClosedError
from tornado.web import HTTPError

from zkd.plugins.api import Page, PageAnswer, PageRequest
from zkd.server.admin.gate import Denied, Need, Requester
from zkd.server.admin.web.handlers import Handler, Route
from zkd.tree.acl import NO_PATH

PAGES_MAX: Final = 64
"""How many pages are answered at a time: each may block a thread."""
PIECE_WITHIN_S: Final = 10.0
TURN_S: Final = 0.05
LOADED_WITHIN_TURNS: Final = 400


def page_route(path: str) -> Route:
    """The route of a plugin's page: it needs a login wherever the server asks for one."""
    return Route("GET", path, Need.ACLS, path.strip("/"), PageHandler)


class PageHandler(Handler):
    """GET of whatever has no handler of its own."""

    needs_caller = True
    page: Page
    gone = False

    def initialize(self, threads: ThreadPoolExecutor, **common: Any) -> None:  # type: ignore[override]
        super().initialize(**common)
        self.threads = threads

    def on_connection_close(self) -> None:
        self.gone = True

    async def prepare(self) -> None:
        page = (await self._pages()).get(self.request.path)
        if page is None or self.request.method != "GET":
            raise HTTPError(404 if self.request.method == "GET" else 405)
        self.page = page
        await super().prepare()

    async def get(self) -> None:
        caller = self.caller
        assert caller is not None
        if self.site.busy >= PAGES_MAX:
            self.set_header("Retry-After", "5")
            self.reply(503, {"error": f"{PAGES_MAX} readers are already connected"})
            return
        self.site.busy += 1
        try:
            answer = await self._in_thread(lambda: self.page.answer(self._page_request(caller)))
            self.report(answer.status, succeeded=answer.status == 200)
            await self._send(answer, caller)
        except Denied as denied:
            self.refuse(denied)
        except ValueError as error:
            self.reply(400, {"error": str(error)})
        finally:
            self.site.busy -= 1
            self.site.buffers.release(self)

    async def _pages(self) -> Mapping[str, Page]:
        """Return the plugins' pages, and wait for them while the server starts: a browser that
        reconnects to a stream would take a 404 for the stream's end."""
        for _ in range(LOADED_WITHIN_TURNS):
            if self.site.pages is not None:
                return self.site.pages
            await asyncio.sleep(TURN_S)
        return {}

    def _page_request(self, caller: Requester) -> PageRequest:
        return PageRequest(
            {name: self.get_query_argument(name) for name in self.request.query_arguments},
            {name.lower(): value for name, value in self.request.headers.get_all()},
            caller.signed,
            lambda acl, path=NO_PATH: caller.may_read(acl, path=path),
            lambda acl, path=NO_PATH: caller.may_read_past(acl, path=path),
            caller.sees_clients(),
        )

    async def _is_still(self, first: Requester) -> bool:
        """Whether the gate still admits the caller, with the identities that the page was given."""
        try:
            now = await self.admit(self.route.need)
            if now.signed == first.signed and await self._in_thread(partial(_alike, now, first)):
                return True
        except Denied:
            pass
        self.log_denial("the login of this reader has ended or changed")
        return False

    async def _in_thread[T](self, call: Callable[[], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self.threads, call)

    async def _wait_for_room(self, size: int) -> None:
        """Wait until a piece fits. Other bodies are sent meanwhile, or lose their connections."""
        while not self.gone:
            if self.hold(size):
                return
            await asyncio.sleep(TURN_S)

    async def _send(self, answer: PageAnswer, caller: Requester) -> None:
        self.set_status(answer.status)
        self.set_header("Content-Type", answer.content_type)
        body = answer.body
        try:
            while not self.gone:
                piece = await self._in_thread(partial(next, body, None))
                if piece is None:
                    break
                await self._wait_for_room(len(piece))
                login = self.login
                is_due = login is not None and (login.is_over() or login.needs_recheck())
                if (piece or is_due) and not await self._is_still(caller):
                    break
                if piece:
                    self.write(piece)
                    async with asyncio.timeout(PIECE_WITHIN_S):
                        await self.flush()
                    del piece  # the next piece may take long
                    self.site.buffers.release(self)
            if not self.gone:
                self.finish()
        except TimeoutError:
            self.site.log.warning(
                "web.too_slow", client=self.origin.address, path=self.request.path
            )
            self.detach().close()
        except Denied:  # by `may_read`: the reader continues after its last event
            self.finish()
        except StreamClosedError:
            pass
        await self._in_thread(partial(_close, body))


def _alike(caller: Requester, other: Requester) -> bool:
    """Whether `world:anyone` and a role count for both callers or for neither."""
    first, second = (
        (one.may_read(None, path=NO_PATH), one.may_read_open_past()) for one in (caller, other)
    )
    return first == second


def _close(body: Iterator[bytes]) -> None:
    """End a generator; other iterators have nothing to end."""
    close = getattr(body, "close", None)
    if close is not None:
        close()
