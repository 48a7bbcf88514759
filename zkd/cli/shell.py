"""`zkd shell`: zkCli's commands, run interactively or one at a time.

With a command, the shell runs it and exits. Otherwise it reads lines: from a terminal with a
prompt, history and completion, or from a pipe. The exit status comes from the last command.
Passwords need not be on the command line, where every local user can read them.
"""

from __future__ import annotations

import re
import shlex
import sys
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import click

from zkd.base.errors import OperatorError
from zkd.cli import options
from zkd.cli.shell_commands import COMMANDS, Typist
from zkd.cli.shell_session import Quit, Shell, names, run_lines
from zkd.cli.shell_text import Arguments, ShellError
from zkd.cli.streams import as_printed
from zkd.ops.client.addresses import config_in
from zkd.ops.client.requests import REQUEST_MAX
from zkd.ops.client.session import Client, WatchedEvent
from zkd.ops.client.target import Target

_SERVER_OPTIONS = ("-s", "-server", "--server")
_ADDRESSES = re.compile(r"(\[[^\]]+\]|[\w.-]+):\d{1,5}(,(\[[^\]]+\]|[\w.-]+):\d{1,5})*(/.*)?")
_DATA_AT = {"create": 1, "set": 1}
"""Which word of a command is data, where that may follow an option -s of the command's own."""


def _complete(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    if ctx.params.get("words"):
        return []
    return [name for name in names() if name.startswith(incomplete)]


@click.command(context_settings={"allow_interspersed_args": False})
@options.server(options.SESSION_S, argument=False)
@click.option("-server", hidden=True)
@click.option("-timeout", "timeout_ms", type=click.IntRange(min=1), hidden=True)
@click.option("-waitforconnection", "_wait", is_flag=True, hidden=True, expose_value=False)
@click.option("-client-configuration", "java_file", type=options.FILE, hidden=True)
@click.option("-r", "--read-only", is_flag=True, help="Accept a server in read-only mode.")
@options.yes("Do not ask before deleteall deletes more than 1,000 znodes.")
@options.as_json(
    "Print the result of a single read command as one JSON object. A command on a znode has path. "
    "ls has children, and with -s also stat. ls -R has paths, and not_readable for znodes whose "
    "children are hidden. get has data (data_base64 if it is not UTF-8) and stat. getAcl has acl "
    "(scheme, id, permissions) and stat. stat, config and version have a field of their own name, "
    "and config also stat. getEphemerals has ephemerals, getAllChildrenNumber has count, whoami "
    "has identities (scheme, user), and listquota has limits and usage. A stat has ZooKeeper's "
    "fields, with times in milliseconds since 1970. czxid_hex, mzxid_hex, pzxid_hex and "
    "ephemeralOwner_hex repeat its 64-bit numbers as strings, because JavaScript and jq round "
    "them."
)
@click.argument("words", nargs=-1, metavar="[COMMAND [ARGUMENT]...]", shell_complete=_complete)
@click.pass_context
def shell(
    context: click.Context,
    target: Target,
    timeout_ms: int | None,
    java_file: Path | None,
    read_only: bool,
    yes: bool,
    as_json: bool,
    words: tuple[str, ...],
) -> None:
    """Read and change znodes, like zkCli.

    Without COMMAND, the shell reads commands from the terminal or standard input; `help` lists
    them. -s HOST:PORT may also follow the command. If the addresses end in a /chroot, all paths are
    relative to it. zkCli's options -server, -timeout MS, -waitforconnection and
    -client-configuration FILE also work.

    On a terminal, Tab completes commands, options and paths. Ctrl-C cancels a line, and Ctrl-D
    exits. The history is saved in $XDG_STATE_HOME/zkd/shell-history (by default under
    ~/.local/state), which only you can read. `addauth` lines are not saved.

    Exit status: 0 if the (last) command succeeded, 127 if it is unknown, 1 if it failed or no
    server responds.

    \b
    zkd shell create /app 'some data'
    zkd shell ls -R /
    zkd shell --json get /app
    printf 'create /app/a\\ncreate /app/b\\n' | zkd shell -s localhost:2181
    """
    behind, words = server_behind(words)
    _refuse_options_behind(context, words)
    if behind and (first := target.given or target.data):
        raise click.UsageError(
            f"two servers were specified: {first} and, after the command, {behind}"
        )
    _refuse_server_as_command(words)
    given = context.params["servers"], context.params["server"]
    if "" in given and not behind:  # a script's variable is not set
        raise OperatorError("--server is empty", "", "specify HOST:PORT", code="usage")
    timeout = target.timeout_s if timeout_ms is None else timeout_ms / 1000
    target = replace(target, timeout_s=timeout, given=behind or target.given)
    if java_file is not None:
        from zkd.ops.client.java_client import JavaClient, read_properties

        target = JavaClient(read_properties(java_file)).applied_to(target)

    def warn_of_size(size: int) -> None:
        known = target.config and target.config.jute_maxbuffer
        limit = known or REQUEST_MAX
        if size > limit:
            run.err(
                f"the request is {size} bytes long: the server closes the connection if its "
                f"jute.maxbuffer is {limit}{'' if known else ', the default'}"
            )

    def connect(hosts: str, listener: Callable[[WatchedEvent], None]) -> Client:
        hosts = target.with_ports(hosts)
        return target.client(
            hosts, timeout, read_only=read_only, listener=listener, on_large=warn_of_size
        )

    run = Shell(
        target.hosts,
        connect,
        as_json=as_json,
        announce=not words,
        person=Typist(always=yes) if sys.stdin.isatty() and sys.stderr.isatty() else None,
        connect_timeout_s=timeout,
        tls=target.context(),
        server_config=target.config,
    )
    with closing(run):
        context.exit(_one_shot(run, words) if words else _lines(run, yes))


def _refuse_options_behind(context: click.Context, words: Sequence[str]) -> None:
    """Refuse the shell's own long options after the command, which has none of them."""
    own = {
        name
        for parameter in context.command.params
        for name in parameter.opts
        if name.startswith("--")
    }
    for word in words[: words.index("--") if "--" in words else None]:
        if word.partition("=")[0] in own:
            raise click.UsageError(
                f"{word} must come before the command: zkd shell {word} {words[0]}"
            )


def _refuse_server_as_command(words: Sequence[str]) -> None:
    """Refuse a server as the first argument: unlike other commands, the shell needs -s."""
    if not words or words[0] in names():
        return
    if _ADDRESSES.fullmatch(words[0]) or (words[0].endswith(".cfg") and config_in(words[0])):
        meant = shlex.join(["zkd", "shell", "-s", words[0], *words[1:2]])
        rest = " ..." if words[2:] else ""
        raise click.UsageError(f"specify the server with -s: {meant}{rest}")


def server_behind(words: Sequence[str]) -> tuple[str, tuple[str, ...]]:
    """The address in `ls / -s HOST:PORT`, and the words without it; "" if there is none.

    Commands have an option -s, too: an address that is the data of `create` or `set` stays there.
    """
    for at in range(1, len(words) - 1):
        option, value = words[at : at + 2]
        if option == "--":
            break
        if option in _SERVER_OPTIONS and _ADDRESSES.fullmatch(value):
            if option == "-s" and _is_data(words, at):
                break
            return value, (*words[:at], *words[at + 2 :])
    return "", tuple(words)


def _is_data(words: Sequence[str], at: int) -> bool:
    """Whether the word after the option at this place is the data of the command."""
    if words[0] not in _DATA_AT or any(word.partition("=")[0] == "--file" for word in words):
        return False
    try:
        before = Arguments(words[1:at], COMMANDS[words[0]].options).words
    except ShellError:
        return True  # the command will refuse them
    return len(before) == _DATA_AT[words[0]]


def _one_shot(run: Shell, words: tuple[str, ...]) -> int:
    try:
        if words[0] not in ("help", "quit", "exit", "version", "history", "printwatches"):
            run.connect(run.hosts)
        return run.command(words)
    except Quit:
        return run.status


def _lines(run: Shell, yes: bool) -> int:
    run.connect(run.hosts, "Welcome to ZooKeeper!")
    if sys.stdin.isatty():
        from zkd.cli.shell_prompt import interact

        return interact(run, always=yes)
    return run_lines(run, (as_printed(line, sys.stdin.encoding or "utf-8") for line in sys.stdin))
