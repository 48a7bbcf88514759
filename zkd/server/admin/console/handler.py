"""From an HTTP request below /api/v1/ to the answer of its route.

The caller is identified before the body is read, so that only a signed-in user can send a large
one. Everything that may block runs in a thread.
"""

from __future__ import annotations

import asyncio
import json
import math
import time
from typing import Any, Final

from tornado.web import stream_request_body

from zkd.jute.codec import wrap_long
from zkd.jute.protocol import Perm
from zkd.plugins.api import Identity
from zkd.server.admin.console import routes
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.caller import Caller, login_required
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.files import ConsoleHandler
from zkd.server.admin.console.logins import BY_CONNECTION, GUESS_EVERY_S, Login, authenticate
from zkd.server.admin.console.routes import LOGIN, LOGOUT, Needs, Route
from zkd.server.admin.console.state import THREADS, Console
from zkd.server.admin.console.values import Json
from zkd.server.admin.web.trail import Done
from zkd.tree.paths import ROOT

BODY_BYTES: Final = 16 << 10
"""The longest body, not counting the data of a znode."""
WAITING_MAX: Final = 8
"""The most requests for each thread; further ones are refused."""
FAILURE_DELAY_S: Final = 0.3


@stream_request_body
class ApiHandler(ConsoleHandler):
    """Answers every route of the API."""

    def initialize(self, console: Console) -> None:  # type: ignore[override]
        super().initialize(console.site)
        self._console = console
        self._route: Route | None = None
        self._arguments: dict[str, str] = {}
        self._expires_ms: int | None = None
        self._body = bytearray()
        self._origin = self.origin()

    async def prepare(self) -> None:
        try:
            self._route, named = routes.find(self.request.method or "", self.request.path)
            self._arguments = self._query() | named
            if self._route is not LOGIN:
                await self._identify()
            self._admit(self._route)
            self._limit_body(self._route)
        except ApiError as error:
            self._refuse(error)

    def data_received(self, chunk: bytes) -> None:
        self._body += chunk

    async def get(self) -> None:
        route = self._route
        assert route is not None
        try:
            body = self._json_body() if route.method in ("POST", "PUT") else {}
            if route is LOGIN:
                await self._sign_in(body)
            elif route is LOGOUT:
                self._sign_out()
            answer = await self._in_thread(route, body)
        except ApiError as error:
            self._refuse(error)
            return
        is_audited = route.needs is Needs.ACLS and self.site.config.audit_reads
        if route.needs is Needs.WRITE or is_audited:
            self._report(route.name, route.status)
        self.reply(route.status, answer)

    post = put = delete = get

    def reply(self, status: int, answer: dict[str, Any]) -> None:
        """Send a JSON object without indentation, which is several times quicker to make."""
        self.set_status(status)
        self.set_header("Content-Type", "application/json")
        self.finish(json.dumps(answer) + "\n")

    def _refuse(self, error: ApiError) -> None:
        route = self._route
        if route is not None and error.status != 401:
            is_denied_read = route.needs is Needs.ACLS and error.code == "no_auth"
            if route.needs is Needs.WRITE or is_denied_read:
                self._report(route.name, error.status)
        if error.code == "slow_down":
            self.set_header("Retry-After", GUESS_EVERY_S)
        self.reply(error.status, {"error": str(error), "code": error.code})

    def _report(self, name: str, status: int) -> None:
        """Write a line of the log and an audit event."""
        try:
            session = wrap_long(int(self._arguments.get("id", ""), 16))
        except ValueError:
            session = None
        who = self._origin.address, self.caller
        path = self._arguments.get("path")
        self.site.trail.write(Done(f"console_{name}", *who, status, status < 400, path, session))

    # -- the request ---------------------------------------------------------------------------

    def _query(self) -> dict[str, str]:
        """The arguments of the query. Tornado's own methods would strip spaces from a path."""
        try:
            return {
                name: texts[-1].decode() for name, texts in self.request.query_arguments.items()
            }
        except UnicodeDecodeError:
            raise ApiError("bad_request", "The query is not UTF-8.") from None

    def _limit_body(self, route: Route) -> None:
        most, name = BODY_BYTES, f"{BODY_BYTES} bytes"
        if route.needs is Needs.WRITE:
            most, name = most + self.site.config.jute_maxbuffer * 3 // 2, "jute.maxbuffer allows"
        length = self.request.headers.get("Content-Length", "0")
        if length.isascii() and length.isdigit() and (len(length) > 18 or int(length) > most):
            raise ApiError("too_large", f"The body is longer than {name}.")
        self.request.connection.set_max_body_size(most)  # type: ignore[union-attr]

    def _json_body(self) -> Json:
        kind = self.request.headers.get("Content-Type", "").partition(";")[0]
        if kind.strip().lower() != "application/json":
            raise ApiError("not_json", "Send the body with `Content-Type: application/json`.")
        try:
            body = json.loads(self._body)
        except (ValueError, RecursionError):
            body = None
        if not isinstance(body, dict):
            raise ApiError("bad_request", "The body must be a JSON object.")
        return body

    # -- the caller ----------------------------------------------------------------------------

    def _cookie_name(self) -> str:
        """Browsers send a cookie to all ports of a host, so each port has a name of its own."""
        port = self.request.host.rpartition(":")[2]
        return f"zkd_console_{port}" if port.isascii() and port.isdigit() else "zkd_console"

    async def _identify(self) -> None:
        """Take the caller from the Authorization header, or else from the cookie."""
        if (header := self.request.headers.get("Authorization")) is not None:
            scheme, _, data = header.partition(" ")
            self.caller = await self._authenticate(scheme, data.encode("latin-1", "replace"))
            return
        login = self._console.tokens.find(self.get_cookie(self._cookie_name(), ""), self._origin)
        if login is not None:
            self.caller, self._expires_ms = login.identities, login.expires_ms

    async def _authenticate(self, scheme: str, data: bytes) -> tuple[Identity, ...]:
        """The identities that credentials give. Raises ApiError, after a delay and a report."""
        guesses, access, origin = self._console.guesses, self.site.access, self._origin
        guesses.begin(origin.address, scheme, data, time.monotonic())
        work = asyncio.get_running_loop().run_in_executor(
            access.threads, lambda: authenticate(access.registry(), scheme, data, origin)
        )
        try:
            found = await asyncio.wait_for(work, self.site.config.auth_timeout / 1000)
        except TimeoutError:
            found = ()
        guesses.end(origin.address, scheme, data, accepted=bool(found))
        if not found:
            self._report(LOGIN.name, 401)
            await asyncio.sleep(FAILURE_DELAY_S)
            raise ApiError("login_failed", "The scheme, the user or the password is wrong.")
        return found

    async def _sign_in(self, body: Json) -> None:
        scheme, user, password = (body.get(name, "") for name in ("scheme", "user", "password"))
        if not scheme or not all(isinstance(text, str) for text in (scheme, user, password)):
            raise ApiError("bad_request", "`scheme`, `user` and `password` must be strings.")
        data = f"{user}:{password}" if user else password
        self.caller = await self._authenticate(scheme, data.encode(errors="replace"))
        lasts_ms = self.site.config.console_login_timeout
        self._expires_ms = int(time.time() * 1000) + lasts_ms
        login = Login(self.caller, self._expires_ms, self._origin, scheme in BY_CONNECTION)
        self._replace_cookie(self._console.tokens.add(login), math.ceil(lasts_ms / 1000))
        self._report(LOGIN.name, 200)

    def _sign_out(self) -> None:
        if self.caller:
            self._report(LOGOUT.name, 200)
        self._replace_cookie("", 0)
        self.caller, self._expires_ms = (), None

    def _replace_cookie(self, token: str, lasts_s: int) -> None:
        """End the sign-in of the present cookie, and set another. Without a Path, browsers send it
        only to the API, also behind a proxy with a prefix."""
        name = self._cookie_name()
        self._console.tokens.remove(self.get_cookie(name, ""))
        is_https = self._origin.tls or self.request.headers.get("Origin", "").startswith("https:")
        cookie = f"{name}={token}; Max-Age={lasts_s}; HttpOnly; SameSite=Strict"
        self.set_header("Set-Cookie", cookie + ("; Secure" if is_https else ""))

    def _admit(self, route: Route) -> None:
        """Raise ApiError if the route needs a sign-in or `console.write`, and that is missing."""
        config, writes = self.site.config, route.needs is Needs.WRITE
        if route.needs is not Needs.NOTHING and login_required(config) and not self.caller:
            raise ApiError("login_required", "Sign in: this server shows nothing without a login.")
        if writes and not config.console_write:
            raise ApiError("read_only", "The console is read-only: see the key console.write.")
        if writes and not self.caller:
            raise ApiError("login_required", "Sign in to change something.")

    # -- the route -----------------------------------------------------------------------------

    async def _in_thread(self, route: Route, body: Json) -> Json:
        running, kind = self._console.running, route.threads
        if running[kind] >= THREADS[kind] * WAITING_MAX:
            raise ApiError("unavailable", "The console has too many requests. Try again.")
        context: Any = getattr(self.request.connection, "context", None)
        host, port = context.address[:2]
        port = port if host == self._origin.address else 0  # a proxy does not report it
        running[kind] += 1
        try:
            return await asyncio.get_running_loop().run_in_executor(
                self._console.threads[kind], self._run, route, body, port
            )
        except TimeoutError:
            raise ApiError("timeout", "The admin process is busy. Try again.") from None
        finally:
            running[kind] -= 1

    def _run(self, route: Route, body: Json, port: int) -> Json:
        config = self.site.config
        caller = Caller(config, self.site.access, self._origin, self.caller, self._expires_ms)
        call = Call(self._console, caller, self._origin, port, self._arguments, body)
        if route.needs is Needs.ROOT:
            call.znode(ROOT)
        elif route.needs is Needs.STATUS and login_required(config):
            caller.demand(self._console.root_acl(), Perm.READ, ROOT)
        return route.function(call)
