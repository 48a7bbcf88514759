"""The table of subcommands: a click group that imports a command only when it is called.

Each subcommand is a click command in its own module. The table holds the summary that `zkd --help`
shows, so help and completion import no command.
"""

from __future__ import annotations

import importlib
import io
import os
import sys
from collections.abc import Iterable, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from difflib import get_close_matches

import click
from click.shell_completion import CompletionItem

from zkd.base.errors import OperatorError
from zkd.cli import interruption, streams, terminal
from zkd.cli.serve import USAGE as SERVE_USAGE


@dataclass(frozen=True, slots=True)
class Subcommand:
    """A subcommand: its module below zkd.cli, and the line that describes it. `function` is its
    name in that module, if that is not the last word of the command."""

    module: str
    help: str
    function: str = ""


TABLE = {
    "serve": Subcommand("commands", "Run a server in the foreground."),
    "init": Subcommand("init", "Create a server's directories and myid file."),
    "install-service": Subcommand("install_service", "Install a systemd service for a server."),
    "install-plugins": Subcommand("install_plugins", "Install or remove plugins."),
    "reload": Subcommand("reload", "Reload a server (used by systemctl reload)."),
    "container": Subcommand("container", "Run a server configured by environment variables."),
    "config": Subcommand("config", "Check and explain a configuration file."),
    "status": Subcommand("status", "Show the state of running servers."),
    "top": Subcommand("top", "Show a live view of a server."),
    "timeline": Subcommand("timeline", "Show elections, crashes, expirations and stalls."),
    "locks": Subcommand("locks", "Show the holders and waiters of a lock."),
    "shell": Subcommand("shell", "Read and change znodes, like zkCli."),
    "apply": Subcommand("apply", "Make data, ACLs and quotas match a YAML file."),
    "subtree": Subcommand("subtree", "Export a subtree to a file, or import one."),
    "cp": Subcommand("subtree", "Copy znodes within an ensemble."),
    "du": Subcommand("subtree", "Show znode counts and data sizes by subtree."),
    "sessions": Subcommand("sessions", "List sessions and their ephemeral znodes."),
    "tenants": Subcommand("tenants", "Show each tenant's usage and limits."),
    "requests": Subcommand("requests", "Show a server's recent requests."),
    "log": Subcommand("log", "Inspect a transaction log."),
    "history": Subcommand("history", "List who changed a znode, and when."),
    "show": Subcommand("past_trees", "Show a znode as it was at a point in time."),
    "diff": Subcommand("past_trees", "Compare the tree at two points in time."),
    "sql": Subcommand("sql", "Query znodes, sessions and history with SQL."),
    "shed": Subcommand("sessions", "Move some of a server's clients to other servers."),
    "ensemble": Subcommand("ensemble.command", "Create, inspect, restart or change an ensemble."),
    "leader": Subcommand("leader", "Transfer leadership to another member."),
    "snapshot": Subcommand("snapshot", "Take a snapshot of a server's tree."),
    "snapshot dump": Subcommand("snapshot_contents", "Print the znodes of a snapshot."),
    "snapshot compare": Subcommand("snapshot_contents", "Compare two snapshots."),
    "backup": Subcommand("backup", "Back up a server, once or continuously."),
    "backup list": Subcommand("backup", "Show what a backup can restore.", "listing"),
    "backup verify": Subcommand("backup", "Verify a backup by restoring it."),
    "undo": Subcommand("undo", "Undo one client's changes of a znode or a subtree."),
    "restore": Subcommand("restore", "Restore the tree or a subtree to a point in time."),
    "migrate": Subcommand("migrate", "Replace this host's Apache ZooKeeper with zkd."),
    "import": Subcommand("apache_import", "Import Apache ZooKeeper data directories.", "import_"),
    "export": Subcommand("apache_export", "Export data in Apache ZooKeeper's format."),
    "purge": Subcommand("snapshot", "Free disk space."),
    "check": Subcommand("check", "Check a server's files for damage."),
    "doctor": Subcommand("doctor", "Diagnose problems of running servers."),
    "tls": Subcommand("tls", "Create, check and renew certificates."),
    "users": Subcommand("users", "Manage SASL users and their passwords."),
    "plugins": Subcommand("plugins", "List the plugins and their state."),
    "plugins new": Subcommand("plugin_template", "Write the project of a new plugin."),
    "bench": Subcommand("bench", "Benchmark a server."),
    "version": Subcommand("version", "Show the version of zkd."),
    "help": Subcommand("commands", "Show help for zkd or for a command.", "help_"),
}

GROUPS = {
    "Set up and run": (
        "serve", "init", "config", "install-service", "container", "plugins", "install-plugins",
    ),
    "Ensembles and security": ("ensemble", "leader", "shed", "tls", "users"),
    "Read and change znodes": ("shell", "undo", "apply", "subtree", "cp", "du", "sql"),
    "Monitor and diagnose": (
        "status", "top", "sessions", "requests", "locks", "tenants", "timeline", "doctor", "check",
        "bench",
    ),
    "Inspect the history": ("history", "show", "diff", "log"),
    "Back up, restore and migrate": (
        "backup", "snapshot", "restore", "purge", "migrate", "import", "export",
    ),
    "About zkd": ("version", "help"),
}  # fmt: skip
"""The sections of `zkd --help`. A name of two words follows its first word."""
PLUMBING = frozenset({"reload"})
"""The commands that only programs run. Help and completion leave them out."""
_WITH_SUBCOMMANDS = (
    "config", "container", "doctor", "ensemble", "leader", "log", "subtree", "tls", "users",
)  # fmt: skip
_SHARE_THE_TERMINAL = frozenset({
    "container", "ensemble", "install-plugins", "install-service", "migrate", "requests", "serve",
    "shell", "top", "--follow", "-f",
})  # fmt: skip
"""The commands and options that wait for events or input, or run other programs. Their first output
ends the sign of life."""

_ADVICE = {
    "start run": "To start a server, run `zkd serve CONFIG` or `systemctl start zkd`.",
    "stop shutdown": "To stop a server, run `systemctl stop zkd`, or send SIGTERM to `zkd serve`.",
    "restart": "To restart a server, run `systemctl restart zkd`. To restart all members one at a "
    "time, run `zkd ensemble restart`.",
    "upgrade": "To upgrade the members one at a time, run `zkd ensemble upgrade`.",
    "health ping ruok": "To check a server, run `zkd status`. To look for problems, run "
    "`zkd doctor`.",
    "member members cluster": "To list the members, run `zkd ensemble`. To change them, see "
    "`zkd ensemble --help`.",
    "logs": "To read the service's log, run `journalctl -u zkd`. To read the transaction log, run "
    "`zkd log dump`.",
    "cli zkcli": "To read and change znodes, run `zkd shell`.",
    "get cat": "To read a znode, run `zkd shell get PATH`.",
    "ls list tree": "To list the children of a znode, run `zkd shell ls PATH`.",
    "stat": "To show the Stat of a znode, run `zkd shell stat PATH`. To show the state of a "
    "server, run `zkd status`.",
    "set put": "To change a znode, run `zkd shell set PATH DATA`.",
    "create mkdir": "To create a znode, run `zkd shell create PATH DATA`. To create an ensemble, "
    "run `zkd ensemble create`.",
    "delete del rm deleteall rmr": "To delete a znode, run `zkd shell delete PATH`. To delete a "
    "subtree, run `zkd shell deleteall PATH`.",
    "watch follow": "To follow a znode, run `zkd shell get --follow PATH`.",
    "revert undelete": "To undo a change or a deletion, run `zkd undo PATH`.",
    "getacl setacl acl": "To read or change an ACL, run `zkd shell getAcl PATH` or "
    "`zkd shell setAcl PATH ACL`.",
}
HINTS = {word: advice for words, advice in _ADVICE.items() for word in words.split()}
"""Advice for the verbs of zkServer.sh, zkCli.sh and similar tools. The command with the most
similar name does something else: `restore` for `restart`, or `top` for `stop`."""


class Subcommands(click.Group):
    """The group of `TABLE`."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(TABLE)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        entry = TABLE.get(cmd_name)
        if entry is None:
            return None
        function = entry.function or cmd_name.split()[-1].replace("-", "_")
        command = getattr(importlib.import_module(f"zkd.cli.{entry.module}"), function)
        assert isinstance(command, click.Command), f"{entry.module}.{function}"
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """`zkd snapshot dump` is a command of its own, although `zkd snapshot` is no group."""
        name = " ".join(args[:2])
        if len(args) > 1 and name in TABLE:
            return name, self.get_command(ctx, name), args[2:]
        if not ctx.resilient_parsing and not args[0].startswith("-"):
            if args[0].lower() in HINTS:
                ctx.fail(f"No such command {args[0]!r}. {HINTS[args[0].lower()]}")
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
            from zkd.ops.client.addresses import is_host

            if not os.path.lexists(second) and not is_host(second):
                ctx.fail(_no_such_command(second, [f"{first} {name}" for name in similar]))

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Completes one word, so not the names of two."""
        items = super().shell_complete(ctx, incomplete)
        return [item for item in items if " " not in item.value and item.value not in PLUMBING]

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        names = [name for name in TABLE if name not in PLUMBING]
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
    """A ZooKeeper-compatible coordination server.

    Each server has a web console, by default at http://127.0.0.1:8080/console/
    """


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
    """Show help for zkd, or for a COMMAND such as `backup list`."""
    raise SystemExit(run([*command, "--help"]))


def run(arguments: Sequence[str]) -> int:
    """Run the subcommand that `arguments` name; the exit status.

    click's own errors are printed here, and all others go through to the caller. click's `main` is
    not used, because it turns Ctrl-C and the EPIPE of any socket into status 1.
    """
    name = _name_in(arguments)
    # A line on the terminal would disturb a person who types the input.
    as_json = terminal.wants_json(arguments)
    is_quiet = as_json or ("-" in arguments and sys.stdin.isatty())
    shows_life = name.partition(" ")[0] in TABLE and not is_quiet
    resumes = _SHARE_THE_TERMINAL.isdisjoint(
        [*arguments[:1], *(word for word in arguments if word[:1] == "-")]
    )
    try:
        with streams.sign_of_life(name, resumes=resumes) if shows_life else nullcontext():
            _invoke(arguments)
    except KeyboardInterrupt as interrupt:
        interrupt.add_note(interruption.state_after(name, arguments))
        raise
    except click.Abort:
        terminal.tell("Aborted!")
        return 1
    except click.ClickException as error:
        error.show(shown := io.StringIO())
        terminal.tell(shown.getvalue().rstrip("\n"))
        if as_json:
            terminal.tell_json(OperatorError(error.format_message(), code="usage"))
        return error.exit_code
    except click.exceptions.Exit as end:
        return end.exit_code
    except SystemExit as end:
        if isinstance(end.code, str):
            terminal.tell(end.code)
            return 1
        return end.code or 0
    return 0


def _invoke(arguments: Sequence[str]) -> None:
    if os.environ.get("_ZKD_COMPLETE"):
        zkd.main(list(arguments), prog_name="zkd")
    color = False if os.environ.get("NO_COLOR") else None  # rich reads the variable itself
    try:
        with zkd.make_context("zkd", list(arguments), color=color) as context:
            zkd.invoke(context)
    except click.Abort as abort:
        if isinstance(abort.__context__, KeyboardInterrupt):  # Ctrl-C at a prompt
            raise KeyboardInterrupt from None
        raise
    except EOFError as error:
        raise OperatorError("the input has ended too early", str(error)) from None


def _name_in(arguments: Sequence[str]) -> str:
    """Return the name of the command, of one or two words, without importing the command."""
    first, second = [*arguments, "", ""][:2]
    both = f"{first} {second}"
    return both if both in TABLE or (first in _WITH_SUBCOMMANDS and second.isalpha()) else first
