"""zkCli.sh: the shell with zkCli's arguments, defaults, first lines and exit statuses.

This command is not public. Its arguments, output and exit status follow Apache ZooKeeper's script,
and not the rules of zkd's commands.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from zkd.base.errors import OperatorError
from zkd.base.jute.protocol import Err
from zkd.cli.shell_commands import COMMANDS
from zkd.cli.shell_session import Quit, Shell, run_lines
from zkd.cli.shell_text import Arguments
from zkd.cli.terminal import warn
from zkd.ops.client.access import Access
from zkd.ops.client.java_client import JavaClient, read_properties
from zkd.ops.client.session import Client, WatchedEvent, ZkError
from zkd.ops.client.text import Tolerated
from zkd.ops.container.variables import read_flags

RETRY_S = 2.0
"""How long a command waits after servers have refused the connection."""
_DEFAULTS = {"-server": "localhost:2181", "-timeout": "30000", "-client-configuration": ""}
_FLAGS = ("-r", "-waitforconnection")
_USAGE = (
    "zkCli.sh [-server HOST:PORT] [-timeout MS] [-r] [-waitforconnection] "
    "[-client-configuration FILE] [COMMAND [ARGUMENT]...]"
)


@dataclass(eq=False)
class _ZkCli(Shell):
    """A shell that fails when zkCli fails. `waits`: -waitforconnection."""

    waits: bool = False
    _path: str | None = field(default=None, init=False)
    _leaves_session: bool = field(default=False, init=False)

    def _run(self, words: list[str]) -> None:
        self._path = next((word for word in words if word.startswith("/")), None)
        try:
            super()._run(words)
        except Tolerated as error:
            self.err(str(error))
        except Quit:
            self._leaves_session = False
            raise
        if words[0] == "create" and Arguments(words[1:], COMMANDS["create"].options).has("e"):
            self._leaves_session = True

    def finish(self) -> None:
        """Close the session, unless it may have ephemeral znodes. Without `quit`, zkCli lets its
        session expire, so those znodes outlive the command."""
        self.print_watches = False  # scripts take the result from the last line
        if not self._leaves_session:
            self.close()

    def _wait_connected(self) -> None:
        client, end = self.client, time.monotonic() + self.connect_timeout_s
        while not client.wait_connected(RETRY_S):
            if time.monotonic() > end or (client.trouble and not self.waits):
                raise ZkError(Err.CONNECTION_LOSS, self._path)


def _parse(arguments: Sequence[str]) -> tuple[dict[str, str], list[str]]:
    """Split the arguments into the options and the command. Raises OperatorError."""
    options, words = dict(_DEFAULTS), list(arguments)
    while words and words[0].startswith("-"):
        option = words.pop(0)
        if option in _FLAGS:
            options[option] = ""
        elif option not in _DEFAULTS:
            warn(f"ignoring the unknown option {option.partition('=')[0]}; usage: {_USAGE}")
        elif words:
            options[option] = words.pop(0)
        else:
            raise OperatorError("this option requires a value", option, _USAGE, code="usage")
    timeout = options["-timeout"]
    if not (timeout.isdecimal() and len(timeout) < 11 and int(timeout)):
        raise OperatorError(
            f"{timeout!r} is not a number of milliseconds", "-timeout", _USAGE, code="usage"
        )
    return options, words


def main(arguments: Sequence[str]) -> int:
    """Run zkCli.sh, and return the exit status. Raises OperatorError."""
    options, words = _parse(arguments)
    values = read_flags("CLIENT_JVMFLAGS", warn=warn)
    if file := options["-client-configuration"]:
        values |= read_properties(Path(file))
    access = JavaClient(values).applied_to(Access(warn=warn))
    timeout_s = int(options["-timeout"]) / 1000

    def connect(hosts: str, listener: Callable[[WatchedEvent], None]) -> Client:
        return access.client(hosts, timeout_s, read_only="-r" in options, listener=listener)

    shell = _ZkCli(
        options["-server"],
        connect,
        waits="-waitforconnection" in options,
        announce=True,
        connect_timeout_s=timeout_s,
        tls=access.context(),
    )
    try:
        shell.connect(shell.hosts, "" if words else "Welcome to ZooKeeper!")
        if words:
            with suppress(Quit):
                shell.command(words)
            return shell.status
        if not sys.stdin.isatty():
            return run_lines(shell, sys.stdin)
        from zkd.cli.shell_prompt import interact

        return interact(shell, always=True)
    finally:
        shell.finish()
