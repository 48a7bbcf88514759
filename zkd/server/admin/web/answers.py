"""The handlers of commands, health checks, the description and the index."""

from __future__ import annotations

import asyncio
import html
from typing import Final

from zkd.base.bus.open_queries import ANSWER_LIMIT_S
from zkd.base.bus.queries import Statistics
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.gate import Denied, Need
from zkd.server.admin.web import commands
from zkd.server.admin.web.commands import COMMANDS, AdminCommand
from zkd.server.admin.web.fields import CommandFailed, CommandInput
from zkd.server.admin.web.handlers import Handler
from zkd.telemetry.status import health

TEXTS: Final = {
    "login_required": "Auth info is missing for the command",
    "login_failed": "Not authenticated",
    "no_auth": "Not authorized",
}
"""Apache ZooKeeper's texts for refusals."""


class AnyCommandHandler(Handler):
    """The base of all commands, which are refused in Apache ZooKeeper's words."""

    def send_refusal(self, denied: Denied) -> None:
        text = TEXTS.get(denied.code, str(denied))
        text += f": {denied.hint}" if denied.hint else ""
        self.reply(denied.status, commands.answer(self.route.name, error=text))


class CommandHandler(AnyCommandHandler):
    """A command that is answered from the statistics of the processes."""

    async def get(self) -> None:
        command: AdminCommand = self.route.target
        arguments = {key: self.get_query_argument(key) for key in self.request.query_arguments}
        try:
            query = command.query(arguments)
        except CommandFailed as refused:
            self.reply(200, commands.answer(command.names[0], error=str(refused)))
            return
        config = self.site.config
        shows_names = self.route.name == "monitor" and await self._sees_clients()
        gathered, own = await self.site.gather(query)
        metrics = own.get("metrics")
        seen = CommandInput(gathered, config, arguments, metrics, shows_names, self._visible)
        try:
            made = await asyncio.to_thread(commands.run, command, seen)
        except Denied as denied:
            self.refuse(denied)
            return
        if command.changes:
            self.report(200, succeeded=made["error"] is None)
        self.reply(200, made)

    head = post = get

    async def _sees_clients(self) -> bool:
        """Whether the caller of `monitor`, which is open, may also see names. A wrong password is
        reported, and gets the answer for strangers."""
        try:
            await self.admit(Need.CLIENTS)
        except Denied as denied:
            if denied.code in ("login_failed", "slow_down"):
                self.report_refusal(denied)
            return False
        return True

    def _visible(self, paths: list[str], readable: bool) -> set[str]:
        assert self.caller is not None
        try:
            return self.site.frontends.visible(self.caller, paths, readable=readable)
        except ApiError as error:
            raise CommandFailed(str(error)) from None


class UnknownHandler(Handler):
    """A name that no command has. The status is 200, as in Apache ZooKeeper."""

    def get(self, name: str) -> None:
        self.reply(200, commands.answer(name, error=f"Unknown command: {name}"))

    head = post = get


class LiveHandler(Handler):
    async def get(self) -> None:
        gathered, _ = await self.site.gather(Statistics())
        if not health.is_alive(gathered):
            gathered, _ = await self.site.gather(Statistics(), health.BUSY_S)
        self.reply(*health.live(gathered))

    head = get


class ReadyHandler(Handler):
    async def get(self) -> None:
        excluded = [
            name for text in self.get_query_arguments("exclude") for name in text.split(",")
        ]
        limit_s = ANSWER_LIMIT_S if "processes" in excluded else health.BUSY_S
        gathered, _ = await self.site.gather(Statistics(), limit_s)
        self.reply(*health.ready(gathered, self.site.config, excluded))

    head = get


class DescriptionHandler(Handler):
    def get(self) -> None:
        from zkd.server.admin.web import openapi  # few servers are ever asked for it

        url, with_console = self.site.config.admin_command_url, self.site.config.console_enabled
        self.reply(200, openapi.description(url, with_console=with_console))

    head = get


class IndexHandler(Handler):
    """Links to all commands, a line each, as Apache ZooKeeper writes them."""

    def get(self) -> None:
        url = html.escape(self.site.config.admin_command_url)
        self.set_header("Content-Type", "text/html; charset=utf-8")
        for name in sorted(command.names[0] for command in COMMANDS):
            self.write(f'<a href="{url}/{name}">{name}</a>\n<br/>\n')

    head = get
