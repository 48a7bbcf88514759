"""The base of all handlers of the admin port: it identifies the caller and applies the gate.

Nothing here blocks the loop: processes are asked through the main thread (`Site.gather`), and slow
work runs in a thread. A request that fails is logged and answered with 500; the next one is served.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final

from tornado.web import HTTPError, RequestHandler, stream_request_body

from zkd.base import budget
from zkd.base.addresses import is_within, parse_ip
from zkd.base.bus.open_queries import ANSWER_LIMIT_S
from zkd.base.bus.queries import Query
from zkd.base.http_guard import HttpRefusal
from zkd.config import Config
from zkd.config.kinds import Network
from zkd.config.logins import client_schemes
from zkd.plugins.api import Origin, Page
from zkd.server.admin import gate, whole_tree
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.gate import Denied, Need, Requester
from zkd.server.admin.metrics import AdminMetrics
from zkd.server.admin.own_views import OwnViews
from zkd.server.admin.snapshots import Snapshots
from zkd.server.admin.thread_queries import SLACK_S, ThreadQueries
from zkd.server.admin.web.buffers import BUSY, Buffers
from zkd.server.admin.web.commands import NOT_SERVING
from zkd.server.admin.web.guesses import GUESS_EVERY_S
from zkd.server.admin.web.link import OperatorLink
from zkd.server.admin.web.logins import AdminLogin, AdminLogins
from zkd.server.admin.web.schemes import Credentials, Schemes
from zkd.server.admin.web.trail import Done, Trail
from zkd.telemetry.logs import Log
from zkd.telemetry.status.answers import Gathered

HSTS: Final = "max-age=86400; includeSubDomains"
"""The value that Apache ZooKeeper's admin server sends under TLS."""
GATE_THREADS: Final = 16


@dataclass(frozen=True, slots=True)
class Route:
    """One method at one path, in which `{name}` stands for an argument. `name` is for the log and
    the audit log. `target` is the command or the route of the API. `harmless` and `changes` are
    as in `zkd.base.http_guard.GuardedRequest`."""

    method: str
    path: str
    need: Need | None
    name: str
    handler: type[Handler]
    target: Any = None
    harmless: bool = False
    changes: bool = False


@dataclass
class Site:
    """The parts of the admin process that all handlers share."""

    config: Config
    log: Log
    queries: ThreadQueries
    schemes: Schemes
    snapshots: Snapshots
    metrics: AdminMetrics
    restart: Callable[[], None]
    """Restarts the front-ends, the peer and storage."""
    runtime_dir: Callable[[], Path]
    """Returns the present directory of the server's sockets."""
    views: OwnViews
    pages: dict[str, Page] | None = None
    """The pages of plugins by path; None until the plugins have been loaded."""
    busy: int = 0
    """Requests that pages are answering."""

    def __post_init__(self) -> None:
        self.trail = Trail(self.config, self.log, self.schemes, self.metrics.registry)
        self.link = OperatorLink(self.config)
        self.logins = AdminLogins(self.config, self.schemes, self.link.accepts)
        self.frontends = self.views.frontends
        self.buffers = Buffers(budget.ADMIN_QUEUE.of(self.config.memory_budget))
        self.gate_threads = ThreadPoolExecutor(GATE_THREADS, thread_name_prefix="gate")
        self.scan_thread = ThreadPoolExecutor(1, thread_name_prefix="acls")
        """Reads the ACLs of the whole tree, for one caller at a time."""

    async def gather(
        self, query: Query, limit_s: float = ANSWER_LIMIT_S
    ) -> tuple[Gathered, dict[str, Any]]:
        """Return the answers that the server's other processes give within `limit_s`, and this
        process's own answer. Raises TimeoutError if the main loop is stalled."""
        loop = asyncio.get_running_loop()
        done = asyncio.Event()

        def then() -> None:
            with contextlib.suppress(RuntimeError):  # the loop has ended
                loop.call_soon_threadsafe(done.set)

        answers = self.queries.ask(query, then, limit_s=limit_s)
        async with asyncio.timeout(limit_s + SLACK_S):
            await done.wait()
        own = answers.by_name.get("admin", {})
        return Gathered.of(answers.by_name, self.config.frontends), own


class Handler(RequestHandler):
    """The base of all handlers: the gate, the common headers, and the audit trail."""

    site: Site
    route: Route
    shown: Credentials | None = None
    """The credentials of the Authorization header or of a sign-in form."""
    login: AdminLogin | None = None
    caller: Requester | None = None
    """The admitted caller; None if the route is open and has not asked who calls."""
    needs_caller = False
    """Whether the answer depends on the caller even where the route is open."""
    defers_scan = False
    """Whether the handler calls `demand_tree` itself, after its cheaper refusals."""
    needs_scan = False
    """Whether the caller lacks the role of the route, and so needs the right on every znode."""

    json_indent: int | None = 2

    def initialize(self, site: Site, route: Route) -> None:
        self.site = site
        self.route = route
        under_tls = self.request.protocol == "https"
        certificate = self.request.get_ssl_certificate(binary_form=True) if under_tls else None
        shown = certificate if isinstance(certificate, bytes) else None
        self.origin = Origin(self.address(), 0, under_tls, shown)
        self._required = client_schemes(site.config)

    async def prepare(self) -> None:
        """Refuse a caller that does not meet the route's need: the handler's method never runs."""
        need = self.route.need
        try:
            if self.needs_caller or not gate.is_open(self.site.config, need):
                await self.admit(need)
        except Denied as denied:
            self.refuse(denied)

    def set_default_headers(self) -> None:
        self.set_header("Server", "zkd")
        self.set_header("Cache-Control", "no-store")
        self.set_header("X-Content-Type-Options", "nosniff")
        if self.request.protocol == "https":
            self.set_header("Strict-Transport-Security", HSTS)

    def address(self) -> str:
        """Return the caller's address, also behind trusted proxies."""
        forwarded = ",".join(self.request.headers.get_list("X-Forwarded-For"))
        trusted = self.site.config.trusted_proxies
        return client_address(self.request.remote_ip or "", forwarded, trusted)

    def cookie_name(self) -> str:
        """Browsers send a cookie to all ports of a host, so each port has a name of its own."""
        port = self.request.host.rpartition(":")[2]
        return f"zkd_console_{port}" if port.isascii() and port.isdigit() else "zkd_console"

    async def identify(self) -> AdminLogin | None:
        """The login of the Authorization header, or else of the cookie. A further call checks
        whether that login still holds. Raises Denied."""
        logins, header = self.site.logins, self.request.headers.get("Authorization")
        if header is None:
            return await logins.signed_in(self.get_cookie(self.cookie_name(), ""), self.origin)
        self.shown = Credentials.of_header(header)
        if self.login is None:
            return await logins.log_in(self.shown, self.origin)
        return self.login if await logins.holds(self.login, self.shown.data) else None

    async def admit(self, need: Need | None) -> Requester:
        """Identify the caller, who must meet `need`. Raises Denied."""
        site, origin = self.site, self.origin
        self.login = await self.identify()
        signed = self.login.identities if self.login is not None else ()

        def decide() -> tuple[Requester, bool]:
            caller = site.schemes.caller(origin, signed, site.frontends.root_acl)
            gate.admit(site.config, need, caller)
            return caller, need in whole_tree.NEEDS and not caller.acts_as(gate.ROLES[need])

        try:
            loop = asyncio.get_running_loop()
            caller, self.needs_scan = await loop.run_in_executor(site.gate_threads, decide)
        except ApiError, TimeoutError:
            raise Denied("unavailable", NOT_SERVING) from None
        if not self.defers_scan:
            await self.demand_tree(caller)
        self.caller = caller
        return caller

    async def demand_tree(self, caller: Requester) -> None:
        """Flush the tree and check all its ACLs, if the caller needs that. Raises Denied."""
        site, need = self.site, self.route.need
        if need is not None and self.needs_scan:
            scan = partial(whole_tree.demand_tree, site.config, need, caller)
            try:
                await asyncio.get_running_loop().run_in_executor(site.scan_thread, scan)
            except ApiError, TimeoutError:
                raise Denied("unavailable", NOT_SERVING) from None

    async def admit_again(self) -> None:
        """Check the caller again if its login can end, or if a reload has changed the required
        logins, because a body can take long. Raises Denied."""
        granted = self.login.granted if self.login is not None else None
        can_end = granted is not None and (granted.expires_at, granted.recheck_s) != (None, None)
        if can_end or client_schemes(self.site.config) != self._required:
            await self.admit(self.route.need)

    def refuse(self, denied: Denied) -> None:
        """Report a refusal, and answer with it."""
        self.report_refusal(denied)
        if denied.code in ("slow_down", "unavailable"):
            self.set_header("Retry-After", GUESS_EVERY_S)
        if denied.status == 401 and self.site.schemes.bearers():  # RFC 6750, 3
            is_token = self.shown is not None and self.shown.is_bearer
            error = ', error="invalid_token"' if is_token else ""
            self.set_header("WWW-Authenticate", f'Bearer realm="zkd"{error}')
        self.send_refusal(denied)

    def send_refusal(self, denied: Denied) -> None:
        """Answer with a refusal, in the format of this handler's errors."""
        self.reply_error(denied)

    def report_refusal(self, denied: Denied) -> None:
        """Log and audit a refusal. A caller without a login is only asked for one, which is not
        reported unless the route changes something. A request that was not judged is only
        logged, so that guessing cannot fill the audit log."""
        if denied.code == "login_required" and not self.route.changes:
            return
        self.log_denial(str(denied))
        if denied.status in (401, 403):
            self.report(denied.status, succeeded=False)

    def log_denial(self, why: str) -> None:
        """Log that this request is refused, without an audit event."""
        self.site.log.warning("web.denied", client=self.address(), command=self.route.name, why=why)

    def report(self, status: int, *, succeeded: bool) -> None:
        """Write the result of this request to the log and the audit log."""
        self.site.trail.write(self.done(status, succeeded=succeeded))

    def done(self, status: int, *, succeeded: bool) -> Done:
        """Return the record that `report` writes."""
        signed = self.login.identities if self.login is not None else ()
        claimed = self.shown.user if self.shown is not None else None
        return Done(self.route.name, self.address(), signed, status, succeeded, claimed)

    def compute_etag(self) -> None:
        """Send no ETag, because no answer may be cached."""

    def hold(self, size: int) -> bool:
        """Count a body of this request, in place of the earlier one. False if there is no room."""
        connection: Any = self.request.connection
        return self.site.buffers.hold(self, size, time.monotonic(), connection.close)

    def finish(self, chunk: str | bytes | dict[str, Any] | None = None) -> asyncio.Future[None]:
        sent = super().finish(chunk)
        sent.add_done_callback(lambda _: self.site.buffers.release(self))
        return sent

    def on_connection_close(self) -> None:
        super().on_connection_close()
        self.site.buffers.release(self)

    def reply(self, status: int, answer: dict[str, Any]) -> None:
        """Send a JSON object. The answer to a change is sent even if there is no room for it."""
        text = json.dumps(answer, indent=self.json_indent, default=str) + "\n"
        if not self.hold(len(text)) and not self.route.changes:
            self.reply_error(ApiError("unavailable", BUSY))
            return
        self.set_status(status)
        self.set_header("Content-Type", "application/json")
        self.finish(text)

    def reply_error(self, error: Denied | ApiError, **fields: Any) -> None:
        """Send the text and the code of an error, and further fields."""
        self.reply(error.status, {"error": str(error), "code": error.code, **fields})

    def write_error(self, status_code: int, **kwargs: Any) -> None:
        self.reply(status_code, {"error": self._reason})

    def log_exception(self, kind: Any, error: BaseException | None, trace: Any) -> None:
        if isinstance(error, TimeoutError):
            self.site.log.warning("web.busy", path=self.request.path)
        elif error is not None and not isinstance(error, HTTPError):
            self.site.log.exception("web.request_failed", error, path=self.request.path)


class NoRouteHandler(Handler):
    """Answers a method that the path does not have. The route's `target` has the path's routes."""

    async def prepare(self) -> None:
        methods = [route.method for route in self.route.target]
        if methods == ["GET"] and not self.route.target[0].changes:
            methods.append("HEAD")
        self.set_header("Allow", ", ".join(methods))
        self.reply(405, {"error": "Method Not Allowed"})


@stream_request_body
class RefusalHandler(Handler):
    """Answers what the guard has refused, whatever the path and the method, and before the body
    comes: a restore's body is larger than others may be."""

    def initialize(self, refusal: HttpRefusal, **common: Any) -> None:  # type: ignore[override]
        super().initialize(**common)
        self.refusal = refusal

    async def prepare(self) -> None:
        status, text = self.refusal.status, self.refusal.text
        request = self.request
        self.site.log.warning("web.denied", client=self.address(), path=request.path, why=text)
        self.reply(status, {"error": text})

    def data_received(self, chunk: bytes) -> None:
        """Discard the body."""


def json_of(body: bytes | bytearray) -> Any:
    """The value in a request's body. Raises ValueError, also if it is nested too deeply."""
    try:
        return json.loads(body)
    except RecursionError:
        raise ValueError("the value is nested too deeply") from None


def client_address(remote: str, forwarded: str | None, trusted: Sequence[Network]) -> str:
    """Return the last address of X-Forwarded-For that is not a trusted proxy. The header is
    ignored unless `remote`, the address that has connected, is a trusted proxy."""
    address = remote
    chain = [part.strip() for part in forwarded.split(",")] if forwarded else []
    while chain and is_within(address, trusted):
        before = chain.pop()
        if parse_ip(before.partition("%")[0]) is None:
            break
        address = before
    return address
