"""The table of subcommands, as a click group whose members are imported when they are called.

A subcommand is a click command in a module of its own; the table holds the line that `zkd --help`
shows, so that help and completion import none of them.
"""

from __future__ import annotations

import importlib
import io
import os
import sys
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from difflib import get_close_matches
from pathlib import Path
from typing import Any

import click
from click.shell_completion import CompletionItem

from zkd.cli import terminal
from zkd.cli.serve import USAGE as SERVE_USAGE


@dataclass(frozen=True, slots=True)
class Entry:
    """A subcommand: its module below zkd.cli, its name there, and the line that describes it."""

    module: str
    attribute: str
    help: str


TABLE = {
    "serve": Entry("commands", "serve", "Run a server in the foreground."),
    "init": Entry("init", "init", "Create the folders that a configuration names."),
    "install-service": Entry(
        "install_service", "install_service", "Install a systemd service for a server."
    ),
    "reload": Entry("reload", "reload", "Reload the server, for systemctl reload."),
    "container": Entry(
        "container.command", "container", "Run a server by the variables of a container."
    ),
    "config": Entry("config", "config", "Check and explain a configuration file."),
    "status": Entry("status", "status", "Show the state of running servers."),
    "top": Entry("diagnosis.top", "top", "Show a live view of a server."),
    "timeline": Entry(
        "diagnosis.timeline", "timeline", "Show elections, crashes, expiries and stalls."
    ),
    "locks": Entry("diagnosis.locks", "locks", "Show who holds a lock and who waits."),
    "shell": Entry("shell", "shell", "Read and change znodes, like zkCli."),
    "subtree": Entry("subtree", "subtree", "Save a subtree in a file, and create it from one."),
    "cp": Entry("subtree", "cp", "Copy znodes within an ensemble."),
    "du": Entry("subtree", "du", "Show where the znodes and their bytes are."),
    "sessions": Entry("sessions", "sessions", "List sessions and their ephemerals."),
    "tenants": Entry("tenants", "tenants", "Show each tenant's usage and limits."),
    "requests": Entry("requests", "requests", "Show a server's last requests."),
    "log": Entry("log", "log", "Show what is in a transaction log."),
    "history": Entry("history.changes", "history", "List who changed a znode, and when."),
    "history callers": Entry(
        "history.changes", "callers", "Answer the `zkd history` of another member."
    ),
    "show": Entry("history.trees", "show", "Show a znode as it was at a past moment."),
    "diff": Entry("history.trees", "diff", "Show what has changed between two moments."),
    "sql": Entry("sql.command", "sql", "Query znodes, sessions and history with SQL."),
    "shed": Entry("sessions", "shed", "Move a share of the clients to other servers."),
    "ensemble": Entry(
        "ensemble.command", "ensemble", "Create an ensemble; show, restart and change its members."
    ),
    "leader": Entry("leader", "leader", "Make another member of the ensemble the leader."),
    "snapshot": Entry("snapshot", "snapshot", "Save a server's whole tree in a file."),
    "snapshot dump": Entry("snapshot_contents", "dump", "Print the znodes of a snapshot."),
    "snapshot compare": Entry(
        "snapshot_contents", "compare", "Show what differs in two snapshots."
    ),
    "backup": Entry("backup.command", "backup", "Back up a server, once or continuously."),
    "backup list": Entry("backup.command", "listing", "Show what a backup can restore."),
    "backup verify": Entry("backup.verify", "verify", "Check a backup by restoring it."),
    "restore": Entry("restore", "restore", "Bring back a past tree or subtree."),
    "import": Entry("apache_import", "import_", "Take over the data of Apache ZooKeeper."),
    "export": Entry("apache_export", "export", "Write data for Apache ZooKeeper."),
    "purge": Entry("snapshot", "purge", "Remove old snapshots."),
    "check": Entry("check", "check", "Check a server's files and report faults."),
    "doctor": Entry("doctor", "doctor", "Look for faults of running servers."),
    "tls": Entry("tls", "tls", "Create and check certificates."),
    "users": Entry("users", "users", "Add and remove users who log in by SASL."),
    "plugins": Entry("plugins", "plugins", "List the plugins and whether they are used."),
    "bench": Entry("bench", "bench", "Measure a server's speed."),
    "version": Entry("version", "version", "Show the version of zkd."),
    "help": Entry("commands", "help_", "Show the help of zkd or of a command."),
}

GROUPS = {
    "Set up and run": (
        "serve", "init", "config", "reload", "install-service", "container", "plugins",
    ),
    "Ensembles and security": ("ensemble", "leader", "shed", "tls", "users"),
    "Read and change znodes": ("shell", "subtree", "cp", "du", "sql"),
    "Monitor and diagnose": (
        "status", "top", "sessions", "requests", "locks", "tenants", "timeline", "doctor", "check",
        "bench",
    ),
    "Look into the past": ("history", "show", "diff", "log"),
    "Back up, restore and migrate": ("backup", "snapshot", "restore", "purge", "import", "export"),
    "About zkd": ("version", "help"),
}  # fmt: skip
"""The sections of `zkd --help`. A name of two words follows its first word."""


class Subcommands(click.Group):
    """The group of `TABLE`."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(TABLE)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        entry = TABLE.get(cmd_name)
        if entry is None:
            return None
        command = getattr(importlib.import_module(f"zkd.cli.{entry.module}"), entry.attribute)
        assert isinstance(command, click.Command), f"{entry.module}.{entry.attribute}"
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """`zkd snapshot dump` is a command of its own. But `zkd snapshot CONFIG` is older, and a
        CONFIG may have that name."""
        name = " ".join(args[:2])
        if len(args) > 1 and name in TABLE and not _is_configuration(Path(args[1])):
            return name, self.get_command(ctx, name), args[2:]
        if not ctx.resilient_parsing and not args[0].startswith("-"):
            if args[0] not in TABLE:
                ctx.fail(_no_such_command(args[0], _similar(args[0], TABLE)))
            self._refuse_mistyped(ctx, *args[:2])
        return super().resolve_command(ctx, args)

    def _refuse_mistyped(self, ctx: click.Context, first: str, second: str = "") -> None:
        """Suggest a subcommand of `first`. Some commands also take a server in that place, so the
        name of a file or of a host is no typing error."""
        inner = [name.split()[1] for name in TABLE if name.startswith(f"{first} ")]
        inner += getattr(self.get_command(ctx, first), "commands", ())
        if second.isalpha() and second not in inner and (similar := _similar(second, inner)):
            from zkd.client.addresses import is_host

            if not os.path.lexists(second) and not is_host(second):
                ctx.fail(_no_such_command(second, [f"{first} {name}" for name in similar]))

    def invoke(self, ctx: click.Context) -> Any:
        """Run the subcommand, and fit click's errors into the terminal."""
        try:
            return super().invoke(ctx)
        except click.ClickException as error:
            if terminal.columns(sys.stderr) is None:
                raise
            error.show(shown := io.StringIO())
            terminal.tell(shown.getvalue().rstrip("\n"))
            ctx.exit(error.exit_code)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Completes one word, so not the names of two."""
        return [one for one in super().shell_complete(ctx, incomplete) if " " not in one.value]

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        names = self.list_commands(ctx)
        widest = max(map(len, names))
        for title, words in GROUPS.items():
            listed = (name for word in words for name in names if name.split()[0] == word)
            with formatter.section(title):
                formatter.write_dl([(name.ljust(widest), TABLE[name].help) for name in listed])


def _similar(word: str, names: Iterable[str]) -> list[str]:
    return get_close_matches(word.lower(), list(names), 2, 0.7)


def _no_such_command(word: str, similar: list[str]) -> str:
    hint = f" Did you mean {' or '.join(map(repr, similar))}?" if similar else ""
    return f"No such command {word!r}.{hint}"


def _is_configuration(path: Path) -> bool:
    if not path.is_file():
        return False
    from zkd.local.server_files import is_configuration

    return is_configuration(path)


def _show_version(context: click.Context, _: click.Parameter, wanted: bool) -> None:
    if wanted:
        from zkd.cli.version import version

        context.invoke(version, as_json=False)
        context.exit()


@click.command(cls=Subcommands, context_settings={"help_option_names": ["-h", "--help"]})
@click.option(
    "--version", is_flag=True, is_eager=True, expose_value=False, callback=_show_version,
    help="Show the version of zkd.",
)  # fmt: skip
def zkd() -> None:
    """A coordination server for all ZooKeeper clients."""


@click.command(
    add_help_option=False,
    context_settings={"ignore_unknown_options": True, "allow_extra_args": True},
)
@click.pass_context
def serve(context: click.Context) -> None:
    """Run a server in the foreground."""
    # Reached only by `zkd -x serve` and the like: `zkd serve` goes past this group.
    from zkd.cli.serve import serve as run_server

    context.exit(run_server(context.args))


serve.get_help = lambda ctx: SERVE_USAGE  # type: ignore[method-assign]


@click.command("help")
@click.argument("command", nargs=-1)
def help_(command: tuple[str, ...]) -> None:
    """Show the help of zkd, or of a COMMAND such as `backup list`."""
    raise SystemExit(run([*command, "--help"]))


def run(arguments: Sequence[str]) -> int:
    """Run the subcommand that `arguments` name; the exit status.

    OperatorError goes through to the caller; click's own errors are printed here.
    """
    try:
        zkd.main(args=list(arguments), prog_name="zkd", standalone_mode=True)
    except SystemExit as end:
        if isinstance(end.code, int):
            return end.code
        if end.code is not None:
            click.echo(end.code, err=True)
            return 1
        return 0
