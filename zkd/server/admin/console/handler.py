"""The console's HTTP handlers: the files of the page, and the routes under /api/v1/.

The caller is identified before the body is read, so that only a signed-in user can send a large
one. Everything that may block runs in a thread.
"""

from __future__ import annotations

import asyncio
import hashlib
import html
import math
import re
import secrets
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from tornado.web import HTTPError, stream_request_body

from zkd.base import on_disk
from zkd.base.jute.codec import wrap_long
from zkd.ops.client.explanation import operation_needing
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.routes import LOGIN, LOGOUT, PREFIX, REDIRECT, ApiRoute
from zkd.server.admin.console.state import THREADS, Console
from zkd.server.admin.console.values import Json
from zkd.server.admin.gate import CONSOLE_WRITES, Denied, Need, Requester
from zkd.server.admin.web.buffers import BUSY
from zkd.server.admin.web.handlers import Handler, json_of
from zkd.server.admin.web.logins import AdminLogin, Cookies
from zkd.server.admin.web.redirects import (
    BEGIN_PATH,
    CONSOLE_FROM_RETURN,
    RETURN_PATH,
    WITHIN_S,
    ConsolePage,
)
from zkd.server.admin.web.schemes import Credentials
from zkd.server.admin.web.trail import Done

# -- the files of the page, served at /console/ with a strict Content-Security-Policy --------------

STATIC: Final = Path(__file__).parent / "static"
POLICY: Final = (
    "default-src 'self'; img-src 'self' data:; object-src 'none'; base-uri 'none'; "
    "form-action 'self'; frame-src 'none'; frame-ancestors 'none'"
)
TYPES: Final = {
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".mjs": "text/javascript; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".json": "application/json",
    ".txt": "text/plain; charset=utf-8",
    ".svg": "image/svg+xml",
    ".png": "image/png",
    ".ico": "image/x-icon",
    ".woff2": "font/woff2",
}
"""The content type for each suffix. Files with other suffixes are not served."""


def read_file(name: str) -> tuple[bytes, str] | None:
    """The content and the type of a file below STATIC; None if there is no such file."""
    for path in STATIC.rglob("*"):  # so that the name from the request never becomes a path
        if (
            path.relative_to(STATIC).as_posix() == name
            and path.suffix in TYPES
            and on_disk.is_file(path)
        ):
            return path.read_bytes(), TYPES[path.suffix]
    return None


class ConsoleHandler(Handler):
    """The base of the console's handlers, which adds the security headers."""

    def set_default_headers(self) -> None:
        super().set_default_headers()
        self.set_header("Content-Security-Policy", POLICY)
        self.set_header("X-Frame-Options", "DENY")
        self.set_header("Referrer-Policy", "same-origin")
        self.set_header("Cross-Origin-Resource-Policy", "same-origin")
        self.set_header("Cross-Origin-Opener-Policy", "same-origin")


class FileHandler(ConsoleHandler):
    """Serves one file. Browsers keep it, and ask by its ETag whether it has changed."""

    async def get(self, file: str) -> None:
        served = await asyncio.to_thread(read_file, file or "index.html")
        if served is None:
            raise HTTPError(404)
        content, content_type = served
        self.set_header("Content-Type", content_type)
        self.set_header("Cache-Control", "no-cache")
        self.set_header("Etag", f'"{hashlib.sha256(content).hexdigest()[:32]}"')
        if self.check_etag_header():
            self.set_status(304)
        else:
            self.write(content)

    head = get


class EntranceHandler(ConsoleHandler):
    """Redirects to /console/."""

    def get(self) -> None:
        self.redirect("console/")  # relative, for a proxy that serves the port below a prefix

    head = get


# -- the API ---------------------------------------------------------------------------------------

BODY_BYTES: Final = 16 << 10
"""The longest body, not counting the data of a znode."""
TOKEN_BODY_BYTES: Final = 65 << 10
"""The longest body of a sign-in with a token. Tornado takes 64 KiB of headers."""
SIGNED_OUT_S: Final = 365 * 86400
"""How long a browser remembers a sign-out. An identity provider can remember a user for months."""
WAITING_MAX: Final = 8
"""The most requests for each thread; further ones are refused."""
ADMIT_S: Final = 60.0
"""A thread waits this long for the event loop, which may have ended, to check a login."""
_BROWSER: Final = re.compile(r"[\w-]{43}", re.ASCII)
"""A value that `secrets.token_urlsafe(32)` returns."""
_FAILED: Final = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Sign-in failed · zkd</title>
<link rel="icon" href="{console}icon.svg">
{styles}
<main class="alone"><div class="card sign-in">
<h1>Sign-in failed</h1>
<p role="alert">{text}</p>
<a class="button primary" href="{back}">Back to the console</a>
</div></main>
</html>
"""
_STYLES: Final = ("base", "shell", "parts", "pages")


class CookieHandler(ConsoleHandler):
    """The base of the handlers that set cookies. Behind a proxy, browsers send a cookie only to the
    paths below the proxy's prefix."""

    def browser_cookie_name(self) -> str:
        """The name of the cookie that binds a sign-in by redirect to its browser."""
        return f"{self.cookie_name()}_redirect"

    def signed_out_cookie_name(self) -> str:
        """The name of the cookie that exists from a sign-out until a sign-in by redirect."""
        return f"{self.cookie_name()}_out"

    def send_cookie(
        self, pair: str, lasts_s: int, path: str, *, same_site: str = "Strict", is_https: bool
    ) -> None:
        """Set a cookie that scripts cannot read. `pair`: NAME=VALUE."""
        cookie = f"{pair}; Max-Age={lasts_s}; Path={path}; HttpOnly; SameSite={same_site}"
        self.add_header("Set-Cookie", cookie + ("; Secure" if is_https or self.origin.tls else ""))


class ReturnHandler(CookieHandler):
    """Answers a browser that comes back from an identity provider."""

    _back = CONSOLE_FROM_RETURN

    async def get(self) -> None:
        logins, arguments = self.site.logins, self.request.query_arguments
        query = {name: texts[0].decode(errors="replace") for name, texts in arguments.items()}
        self.set_header("Referrer-Policy", "no-referrer")  # the query has the provider's code
        try:
            browser = self.get_cookie(self.browser_cookie_name(), "")
            begun = logins.come_back(query.get("state", ""), browser)
        except Denied as denied:  # not audited, because anyone can send this without a limit
            self.log_denial(str(denied))
            self.send_refusal(denied)
            return
        self._back = begun.page.way_back
        try:
            self.login = login = await logins.finish_redirect(begun, query, self.origin)
        except Denied as denied:
            self.refuse(denied)
            return
        pair = f"{self.cookie_name()}={logins.sign_in(login, None)}"
        lasts_s = math.ceil(login.lasts_ms / 1000)
        path, is_https = f"{begun.page.prefix}/", begun.page.is_https
        self.send_cookie(pair, lasts_s, path, is_https=is_https)
        if begun.fresh:
            self.send_cookie(f"{self.signed_out_cookie_name()}=", 0, path, is_https=is_https)
        self.report(200, succeeded=True)
        self.redirect(self._back, status=303)

    def done(self, status: int, *, succeeded: bool) -> Done:
        """The report of a sign-in, as for a password."""
        return replace(super().done(status, succeeded=succeeded), operation=f"console_{LOGIN.name}")

    def send_refusal(self, denied: Denied) -> None:
        console = CONSOLE_FROM_RETURN
        styles = "".join(f'<link rel="stylesheet" href="{console}styles/{n}.css">' for n in _STYLES)
        text, back = html.escape(str(denied)), html.escape(self._back)
        self.set_status(denied.status)
        self.finish(_FAILED.format(console=console, styles=styles, text=text, back=back))


class NoApiRouteHandler(ConsoleHandler):
    """Answers a path or a method that the API does not have."""

    async def prepare(self) -> None:
        text = "There is no such route. See /openapi.json for the list of routes."
        error = ApiError("not_found", text)
        if methods := ", ".join(route.method for route in self.route.target):
            error = ApiError("bad_method", f"This route accepts only {methods}.")
        self.reply_error(error)


@stream_request_body
class ApiHandler(CookieHandler):
    """Answers every route of the API."""

    needs_caller = True
    json_indent = None
    """JSON without indentation is several times quicker to make."""

    def initialize(self, console: Console, **common: Any) -> None:  # type: ignore[override]
        super().initialize(**common)
        self._console = console
        self._route: ApiRoute = self.route.target
        self._arguments: dict[str, str] = {}
        self._body = bytearray()

    async def prepare(self) -> None:
        try:
            self._arguments = self._query() | self.path_kwargs
            await super().prepare()
            if self.caller is not None:
                self._limit_body(self._route)
        except ApiError as error:
            self._fail(error)

    def data_received(self, chunk: bytes) -> None:
        self._body += chunk

    async def get(self, **named: str) -> None:
        route = self._route
        try:
            if self._body:
                await self.admit_again()
            body = self._json_body() if route.method in ("POST", "PUT") else {}
            if route is REDIRECT:
                self.reply(route.status, {"url": await self._begin_redirect(body)})
                return
            if route is LOGIN:
                await self._sign_in(body)
            elif route is LOGOUT:
                self._sign_out()
            answer = await self._in_thread(route, body)
        except Denied as denied:
            self.refuse(denied)
            return
        except ApiError as error:
            self._fail(error)
            return
        is_audited_read = route.need is Need.ACLS and self.site.config.audit_reads
        if route.need in CONSOLE_WRITES or is_audited_read:
            self.report(route.status, succeeded=True)
        self.reply(route.status, answer)

    post = put = delete = get

    def send_refusal(self, denied: Denied) -> None:
        """Answer with a refusal. A refusal by an ACL includes the arguments with which GET /why
        explains it."""
        if denied.lacks is not None and (operation := operation_needing(denied.lacks[1])):
            self.reply_error(denied, why={"path": denied.lacks[0], "operation": operation})
        else:
            self.reply_error(denied)

    def _fail(self, error: ApiError) -> None:
        if self._route.need in CONSOLE_WRITES:
            self.report(error.status, succeeded=False)
        self.reply_error(error)

    def done(self, status: int, *, succeeded: bool) -> Done:
        """The report with the znode or the session. A wrong header counts as a failed sign-in."""
        done = super().done(status, succeeded=succeeded)
        if self.shown is not None and self.login is None:
            done = replace(done, operation=f"console_{LOGIN.name}")
        try:
            session = wrap_long(int(self._arguments.get("id", ""), 16))
        except ValueError:
            session = None
        return replace(done, znode=self._arguments.get("path"), session=session)

    # -- the request ---------------------------------------------------------------------------

    def _query(self) -> dict[str, str]:
        """The arguments of the query. Tornado's own methods would strip spaces from a path."""
        arguments = self.request.query_arguments
        try:
            return {name: texts[-1].decode() for name, texts in arguments.items()}
        except UnicodeDecodeError:
            raise ApiError("bad_request", "The query string is not valid UTF-8.") from None

    def _limit_body(self, route: ApiRoute) -> None:
        most, name = BODY_BYTES, f"{BODY_BYTES} bytes"
        if route.need is Need.WRITE:
            most, name = most + self.site.config.jute_maxbuffer * 3 // 2, "jute.maxbuffer allows"
        elif route is LOGIN:
            most, name = TOKEN_BODY_BYTES, f"{TOKEN_BODY_BYTES} bytes"
        length = self.request.headers.get("Content-Length", "0")
        if length.isascii() and length.isdigit() and (len(length) > 18 or int(length) > most):
            raise ApiError("too_large", f"The request body is larger than {name}.")
        is_exact = length.isascii() and length.isdigit()
        is_exact &= "Transfer-Encoding" not in self.request.headers
        if not self.hold(int(length) if is_exact else most):
            raise ApiError("unavailable", BUSY)
        self.request.connection.set_max_body_size(most)  # type: ignore[union-attr]

    def _json_body(self) -> Json:
        kind = self.request.headers.get("Content-Type", "").partition(";")[0]
        if kind.strip().lower() != "application/json":
            raise ApiError("not_json", "Send the body with `Content-Type: application/json`.")
        try:
            body = json_of(self._body)
        except ValueError:
            body = None
        if not isinstance(body, dict):
            raise ApiError("bad_request", "The body must be a JSON object.")
        return body

    # -- the caller ----------------------------------------------------------------------------

    async def identify(self) -> AdminLogin | None:
        """Return the caller's login. A sign-in has none, because it replaces the header and the
        cookie."""
        return None if self._route in (LOGIN, REDIRECT) else await super().identify()

    async def _sign_in(self, body: Json) -> None:
        scheme, user, password = (body.get(name, "") for name in ("scheme", "user", "password"))
        if not scheme or not all(isinstance(text, str) for text in (scheme, user, password)):
            raise ApiError("bad_request", "`scheme`, `user` and `password` must be strings.")
        data = f"{user}:{password}" if user else password
        self.shown = Credentials(scheme, data.encode(errors="replace"))
        logins, schemes = self.site.logins, self.site.schemes
        await schemes.loaded()
        is_token = self.shown.is_bearer or scheme in schemes.bearers()
        if len(self._body) > BODY_BYTES and not is_token:
            # Credentials are kept with their sign-in, and `digest` accepts anyone's.
            raise ApiError("too_large", f"The request body is larger than {BODY_BYTES} bytes.")
        self.login = login = await logins.log_in(self.shown, self.origin)
        self._replace_cookie(logins.sign_in(login, self.shown), math.ceil(login.lasts_ms / 1000))
        self.report(200, succeeded=True)

    async def _begin_redirect(self, body: Json) -> str:
        """Return the URL of the identity provider. The page must be on the site of the request,
        which the guard has accepted. The cookie is Lax, because the browser comes back from
        another site, and all tabs of a browser share it."""
        scheme, url, headers = body.get("scheme"), body.get("page"), self.request.headers
        page = ConsolePage.of(url) if isinstance(url, str) else None
        site = headers.get("Origin") or f"{self.request.protocol}://{self.request.host}"
        if not isinstance(scheme, str) or page is None or page.origin != site:
            text = "`scheme` must be a string, and `page` the URL of this server's console."
            raise ApiError("bad_request", text)
        name, api = self.browser_cookie_name(), page.prefix + PREFIX
        if not _BROWSER.fullmatch(browser := self.get_cookie(name, "")):
            browser = secrets.token_urlsafe(32)
        signed_out = bool(self.get_cookie(self.signed_out_cookie_name()))
        cookies = Cookies(browser, self.get_cookie(self.cookie_name(), ""), signed_out)
        return_url = page.origin + api + RETURN_PATH
        url = await self.site.logins.begin_redirect(scheme, page, return_url, self.origin, cookies)
        pair = f"{name}={browser}"
        self.send_cookie(pair, WITHIN_S, api + BEGIN_PATH, same_site="Lax", is_https=page.is_https)
        return url

    def _sign_out(self) -> None:
        if self.login is not None:
            self.report(200, succeeded=True)
        self._replace_cookie("", 0)
        self.login = None
        if self.site.schemes.has_redirect():
            self._send_page_cookie(f"{self.signed_out_cookie_name()}=1", SIGNED_OUT_S)

    def _replace_cookie(self, token: str, lasts_s: int) -> None:
        """End the sign-in of the present cookie, and set another."""
        name = self.cookie_name()
        self.site.logins.sign_out(self.get_cookie(name, ""))
        self._send_page_cookie(f"{name}={token}", lasts_s)

    def _send_page_cookie(self, pair: str, lasts_s: int) -> None:
        """Set a cookie for the console from which the request comes."""
        headers = self.request.headers
        page = ConsolePage.of(headers.get("Referer", ""))
        is_https = headers.get("Origin", "").startswith("https:")
        path = f"{page.prefix}/" if page else "/"
        self.send_cookie(pair, lasts_s, path, is_https=is_https)

    # -- the route -----------------------------------------------------------------------------

    async def _in_thread(self, route: ApiRoute, body: Json) -> Json:
        running, kind = self._console.running, route.threads
        if running[kind] >= THREADS[kind] * WAITING_MAX:
            raise ApiError("unavailable", "The console is handling too many requests. Try again.")
        context: Any = getattr(self.request.connection, "context", None)
        host, port = context.address[:2]
        port = port if host == self.origin.address else 0  # a proxy does not report it
        loop = asyncio.get_running_loop()

        def admit_again() -> Requester:
            return asyncio.run_coroutine_threadsafe(self.admit(route.need), loop).result(ADMIT_S)

        running[kind] += 1
        try:
            return await loop.run_in_executor(
                self._console.threads[kind], self._run, route, body, port, admit_again
            )
        except TimeoutError:
            raise ApiError("timeout", "The admin process is busy. Try again.") from None
        finally:
            running[kind] -= 1

    def _run(
        self, route: ApiRoute, body: Json, port: int, admit_again: Callable[[], Requester]
    ) -> Json:
        site, login, caller = self.site, self.login, self.caller
        if caller is None or route in (LOGIN, LOGOUT):  # these two routes change who calls
            signed = login.identities if login is not None else ()
            caller = site.schemes.caller(self.origin, signed, site.frontends.root_acl)
        expires_ms = login.ends_ms if login is not None else None
        request = self.origin, port, self._arguments, body
        return route.function(Call(self._console, caller, *request, expires_ms, admit_again))
