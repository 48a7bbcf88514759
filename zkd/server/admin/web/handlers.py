"""From an HTTP request to an answer: commands, health, the index.

Nothing here blocks the loop: processes are asked over the main thread (`Site.ask`), what may take
long runs in a thread. A request that fails is logged and answered with 500; the next one is served.
"""

from __future__ import annotations

import asyncio
import contextlib
import html
import json
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from tornado.web import HTTPError, RequestHandler, stream_request_body

from zkd.bus.questions import ANSWER_LIMIT_S
from zkd.http.guard import Refusal
from zkd.plugins.api import Identity, Origin, Page
from zkd.server.admin.questions import SLACK_S, Answers, ThreadQuestions
from zkd.server.admin.snapshots import Snapshots
from zkd.server.admin.web import access, commands, health, openapi
from zkd.server.admin.web.access import Access, Denied
from zkd.server.admin.web.commands import BY_NAME, COMMANDS, Command
from zkd.server.admin.web.fields import Refused
from zkd.server.admin.web.trail import Done, Trail
from zkd.status.answers import Gathered

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.logs import Log

HSTS: Final = "max-age=86400; includeSubDomains"
"""As Apache ZooKeeper's admin server says under TLS."""


@dataclass
class Site:
    """What all handlers share."""

    config: Config
    log: Log
    questions: ThreadQuestions
    access: Access
    trail: Trail
    snapshots: Snapshots
    count: Callable[[str], None]
    """Counts one in a metric of this name."""
    took: Callable[[str, float], None]
    """Adds a duration in seconds to the summary of this name."""
    restart: Callable[[], None]
    """Has front-ends, peer and storage begin anew."""
    pages: dict[str, Page] | None = None
    """The pages of plugins by path; None until the plugins have been loaded."""
    busy: int = 0
    """Requests that pages are answering."""
    runtime_dir: Callable[[], Path] = Path
    """Returns the present folder of the server's sockets."""

    async def ask(self, what: dict[str, Any]) -> Answers:
        """Ask all processes. Raises TimeoutError if the main loop does not go round."""
        loop = asyncio.get_running_loop()
        done = asyncio.Event()

        def then() -> None:
            with contextlib.suppress(RuntimeError):  # the loop has ended
                loop.call_soon_threadsafe(done.set)

        answers = self.questions.ask(what, then)
        async with asyncio.timeout(ANSWER_LIMIT_S + SLACK_S):
            await done.wait()
        return answers

    async def gather(self, what: dict[str, Any]) -> tuple[Gathered, dict[str, Any]]:
        """The answers of the server's processes, and this one's own."""
        answers = await self.ask(what)
        own = answers.by_name.get("admin", {})
        return Gathered.of(answers.by_name, self.config.frontends), own


class Handler(RequestHandler):
    """What all answers have in common."""

    site: Site
    caller: tuple[Identity, ...] = ()
    """What the Authorization header has given, once it was looked at."""

    def initialize(self, site: Site) -> None:
        self.site = site

    def set_default_headers(self) -> None:
        self.set_header("Server", "zkd")
        self.set_header("Cache-Control", "no-store")
        self.set_header("X-Content-Type-Options", "nosniff")
        if self.request.protocol == "https":
            self.set_header("Strict-Transport-Security", HSTS)

    def address(self) -> str:
        """Where the request comes from; see access.py about proxies."""
        forwarded = ",".join(self.request.headers.get_list("X-Forwarded-For"))
        trusted = self.site.config.trusted_proxies
        return access.client_address(self.request.remote_ip or "", forwarded, trusted)

    def origin(self) -> Origin:
        """The address with the certificate that was shown, while the connection stands."""
        request = self.request
        under_tls = request.protocol == "https"
        certificate = request.get_ssl_certificate(binary_form=True) if under_tls else None
        shown = certificate if isinstance(certificate, bytes) else None
        return Origin(self.address(), 0, under_tls, shown)

    async def identities(self) -> tuple[Identity, ...]:
        """Who asks, by the Authorization header. Raises Denied."""
        header = self.request.headers.get("Authorization")
        who = self.site.access
        loop = asyncio.get_running_loop()
        work = loop.run_in_executor(who.threads, who.identities, header, self.origin())
        try:
            self.caller = await asyncio.wait_for(work, self.site.config.auth_timeout / 1000)
        except TimeoutError:
            raise Denied(401, "Not authenticated") from None
        return self.caller

    async def demand(self, perms: int) -> tuple[Identity, ...]:
        """The caller, who must have all of `perms` on the root. Raises Denied."""
        identities = await self.identities()
        answers = await self.site.ask(access.QUESTION)
        found = answers.by_name.values()
        await asyncio.to_thread(self.site.access.demand, found, perms, identities)
        return identities

    def report(self, operation: str, status: int, *, succeeded: bool) -> None:
        """Say in the log and in the audit log what this request has come to."""
        self.site.trail.write(Done(operation, self.address(), self.caller, status, succeeded))

    def compute_etag(self) -> None:
        """Nothing here is to be kept by anyone."""

    def reply(self, status: int, answer: dict[str, Any]) -> None:
        """Send a JSON object."""
        self.set_status(status)
        self.set_header("Content-Type", "application/json")
        self.finish(json.dumps(answer, indent=2, default=str) + "\n")

    def write_error(self, status_code: int, **kwargs: Any) -> None:
        self.reply(status_code, {"error": self._reason})

    def log_exception(self, kind: Any, error: BaseException | None, trace: Any) -> None:
        if isinstance(error, TimeoutError):
            self.site.log.warning("web.busy", path=self.request.path)
        elif error is not None and not isinstance(error, HTTPError):
            self.site.log.exception("web.request_failed", error, path=self.request.path)


class CommandHandler(Handler):
    """A command by one of its names."""

    async def get(self, name: str) -> None:
        command = self.command(name)
        if command is None:
            return
        if self.site.config.admin_reading_auth:
            try:
                await self.demand(access.READ)
            except Denied as denied:
                if command.changes:
                    self.report(command.names[0], denied.status, succeeded=False)
                self.reply(denied.status, commands.answer(command.names[0], error=str(denied)))
                return
        await self.run(command)

    head = get

    async def post(self, name: str) -> None:
        """For commands that change something. Apache ZooKeeper takes them by GET, so GET does it,
        too."""
        command = self.command(name)
        if command is None:
            return
        if command.changes:
            await self.get(name)
        else:
            self.set_header("Allow", "GET, HEAD")
            raise HTTPError(405)

    def command(self, name: str) -> Command | None:
        """The command; None if there is no such, which has been answered."""
        command = BY_NAME.get(name)
        if command is None:  # with status 200, as Apache ZooKeeper has it
            self.reply(200, commands.answer(name, error=f"Unknown command: {name}"))
        return command

    async def run(self, command: Command) -> None:
        """Ask the processes, and answer."""
        arguments = {key: self.get_query_argument(key) for key in self.request.query_arguments}
        try:
            question = command.question(arguments)
        except Refused as refused:
            self.reply(200, commands.answer(command.names[0], error=str(refused)))
            return
        gathered, own = await self.site.gather(question)
        made = await asyncio.to_thread(
            commands.run, command, gathered, self.site.config, arguments, own.get("metrics")
        )
        if command.changes:
            self.report(command.names[0], 200, succeeded=made["error"] is None)
        self.reply(200, made)


@stream_request_body
class RefusalHandler(Handler):
    """Answers what the guard has refused, whatever the path and the method, and before the body
    comes: that of a restore is longer than others may be."""

    def initialize(self, site: Site, refusal: Refusal) -> None:  # type: ignore[override]
        super().initialize(site)
        self.refusal = refusal

    def prepare(self) -> None:
        status, text = self.refusal.status, self.refusal.text
        request = self.request
        self.site.log.warning("web.denied", client=self.address(), path=request.path, why=text)
        self.reply(status, {"error": text})

    def data_received(self, chunk: bytes) -> None:
        """Nothing is done with it."""


class LiveHandler(Handler):
    async def get(self) -> None:
        gathered, _ = await self.site.gather({"parts": []})
        self.reply(*health.live(gathered))

    head = get


class ReadyHandler(Handler):
    async def get(self) -> None:
        excluded = [
            name for text in self.get_query_arguments("exclude") for name in text.split(",")
        ]
        gathered, _ = await self.site.gather({"parts": []})
        self.reply(*health.ready(gathered, self.site.config, excluded))

    head = get


class DescriptionHandler(Handler):
    def initialize(self, site: Site, console: dict[str, Any]) -> None:  # type: ignore[override]
        """`console`: the description of the console's paths."""
        super().initialize(site)
        self.console = console if site.config.console_enabled else None

    def get(self) -> None:
        self.reply(200, openapi.description(self.site.config.admin_command_url, self.console))

    head = get


class IndexHandler(Handler):
    """Links to all commands, a line each, as Apache ZooKeeper writes them."""

    def get(self) -> None:
        url = html.escape(self.site.config.admin_command_url)
        self.set_header("Content-Type", "text/html; charset=utf-8")
        for name in sorted(command.names[0] for command in COMMANDS):
            self.write(f'<a href="{url}/{name}">{name}</a>\n<br/>\n')

    head = get
