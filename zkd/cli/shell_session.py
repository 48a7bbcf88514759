"""One run of the shell: its connection, its history, and the execution of a line.

This module has the commands that control the shell itself (connect, close, history, redo,
printwatches, help, quit). The commands that send requests are in `shell_commands`. The behavior
follows zkCli's ZooKeeperMain: lines are numbered for `redo`, watch events are printed as they
arrive, and after `close` every command reports "Not connected".
"""

from __future__ import annotations

import difflib
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import KW_ONLY, dataclass

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.jute.protocol import Err
from zkd.cli.shell_commands import COMMANDS, FILE, CommandSpec, Typist
from zkd.cli.shell_text import Arguments, ShellError, harmless, split
from zkd.cli.terminal import tell_json
from zkd.config import Config
from zkd.ops.client.connection import CLOSED
from zkd.ops.client.server_status import DIAGNOSIS_S, reason, wait_for
from zkd.ops.client.session import Client, WatchedEvent, ZkError
from zkd.ops.client.text import NotSent, explain
from zkd.ops.client.tls import Tls

HISTORY_SHOWN = 11
NOT_FOUND = 127

OWN_COMMANDS = {
    "close": ("", "Close the session."),
    "connect": ("host:port", "Open a new session, with another server if one is given."),
    "exit": ("", "Exit the shell."),
    "help": ("[command]", "List the commands, or describe one command."),
    "history": ("", "List the recent commands with their numbers."),
    "printwatches": ("on|off", "Turn the printing of watch events on or off."),
    "quit": ("", "Exit the shell."),
    "redo": ("cmdno", "Run the command with this number again."),
}
"""The arguments and the help of the commands that are not in `COMMANDS`."""


class Quit(Exception):
    """The user has asked to leave."""


@dataclass(eq=False)
class Shell:
    """The state of one run. `new_client` returns a client that is not started yet.

    `announce`: say what is connected to, as an interactive shell does. `person`: None if a program
    gives the commands. `tls`: for asking the servers what keeps them from serving.
    """

    hosts: str
    new_client: Callable[[str, Callable[[WatchedEvent], None]], Client]
    _: KW_ONLY
    as_json: bool = False
    announce: bool = False
    connect_timeout_s: float = 30.0
    person: Typist | None = None
    tls: Tls | None = None
    server_config: Config | None = None
    """The configuration of the server at the first `hosts`."""

    def __post_init__(self) -> None:
        self._first_hosts = self.hosts
        self.print_watches = True
        self.history: list[str] = []
        self.status = 0
        self._client: Client | None = None
        self._login_refused = False
        """Whether a command has reported that the client's login has failed."""
        self._followed: str | None = None
        self._woken = threading.Event()

    # -- what commands see ---------------------------------------------------------------------

    @property
    def client(self) -> Client:
        if self._client is None or self._client.state == CLOSED or self._login_refused:
            raise ShellError("Not connected", code="no_connection")
        return self._client

    @property
    def config(self) -> Config | None:
        return self.server_config if self.hosts == self._first_hosts else None

    def out(self, text: str) -> None:
        """Print a line by one write, so that an event of the other thread cannot divide it."""
        sys.stdout.write(f"{harmless(text) if sys.stdout.isatty() else text}\n")

    def err(self, text: str) -> None:
        print(harmless(text), file=sys.stderr)

    def name(self, text: str) -> str:
        return printable(text) if sys.stdout.isatty() else text

    @contextmanager
    def following(self, path: str) -> Iterator[threading.Event]:
        self._followed = path
        try:
            yield self._woken
        finally:
            self._followed = None

    # -- the connection ------------------------------------------------------------------------

    def connect(self, hosts: str, greeting: str = "") -> None:
        """Leave the present session and begin to connect to these hosts. Raises OperatorError."""
        self.close()
        self.hosts, self._login_refused = hosts, False
        if self.announce:
            self.out(f"Connecting to {hosts}")
        self._client = self.new_client(hosts, self._on_event)
        if greeting:  # before the first event can be printed
            self.out(greeting)
        self._client.start()

    def close(self) -> None:
        """End the session, if there is one."""
        if self._client is not None and self._client.alive:
            self._client.close()

    def prompt(self) -> str:
        state = self._client.state if self._client else "CLOSED"
        return f"[zk: {self.hosts}({state}) {len(self.history)}] "

    def _on_event(self, event: WatchedEvent) -> None:
        if self._followed is not None and event.path in (None, self._followed):
            self._woken.set()
        elif self.print_watches and (self.announce or event.type != "None"):
            if event.path is not None:
                event = event._replace(path=self.name(event.path))
            print(f"\nWATCHER::\n\n{event}\n", end="", flush=True)

    # -- lines and commands --------------------------------------------------------------------

    def line(self, text: str) -> None:
        """One line of input. Its failure is printed and remembered as the status."""
        if not text.strip():
            return
        self.history.append(text)
        self.command(split(text))

    def command(self, words: Sequence[str]) -> int:
        """Run one command; its status, 0 if it succeeded. Failures are printed, not raised."""
        try:
            self._run(list(words))
            self.status = 0
        except ZkError as error:
            self.err(explain(error))
            self._login_refused = self._client is not None and not self._client.alive
            if error.code == Err.CONNECTION_LOSS:
                hosts = self._client.hosts if self._client is not None else self.hosts
                if why := reason(hosts, min(self.connect_timeout_s, DIAGNOSIS_S), self.tls):
                    self.err(f"{self.hosts}: {why}")
            self._failed(1, explain(error), error.name)
        except NotSent as error:
            self.err(str(error))
            status = error.status if isinstance(error, ShellError) else 1
            self._failed(status, str(error), error.code)
        sys.stdout.flush()
        return self.status

    def _failed(self, status: int, what: str, code: str) -> None:
        self.status = status
        if self.as_json:
            tell_json(OperatorError(what, code=code))

    def _run(self, words: list[str]) -> None:
        name, rest = words[0], words[1:]
        if name in OWN_COMMANDS:
            self._own(name, rest)
            return
        command = COMMANDS.get(name)
        if command is None:
            raise _unknown(name)
        if self.as_json and not command.reads:
            raise ShellError(f"{name} has no JSON output: omit --json", code="usage")
        arguments = Arguments(rest, command.options)
        if arguments.has(FILE) and arguments.words:
            arguments.words.insert(1, "")  # the file takes the place of the data
            if len(arguments.words) > command.most or any(
                ":" not in acl for acl in arguments.words[2:]
            ):
                raise ShellError("specify either the data or --file, not both")
        if len(arguments.words) < command.arguments:
            raise ShellError(command.usage_line, code="usage")
        if len(arguments.words) > command.most:
            self._too_many(command, arguments.words[command.most :])
        if name != "version":
            self._wait_connected()
        try:
            command.run(self, arguments)
        except KeyboardInterrupt as interrupt:
            if not command.reads:
                interrupt.add_note(f"the requests that {name} has already sent may take effect")
            raise

    def _too_many(self, command: CommandSpec, surplus: list[str]) -> None:
        """Report surplus words. zkCli ignores them and programs rely on it; a person mistyped."""
        what = f"too many arguments, starting at '{printable(surplus[0])}': {command.usage_line}"
        if " data" in command.usage:
            what += "\nQuote data that contains spaces: 'two words'"
        if self.person is not None or command.deletes_all:
            raise ShellError(what, code="usage")
        self.err(f"ignored: {what}")

    def _wait_connected(self) -> None:
        """Wait for a connection, and print what delays it. Raises ShellError."""
        within_s, began = self.connect_timeout_s, time.monotonic()

        def tell(why: str) -> None:
            self.err(f"waiting for {self.hosts}: {why}")

        if why := wait_for(self.client, within_s, self.tls, tell):
            waited = f" within {within_s:g} s" if time.monotonic() - began >= within_s else ""
            raise ShellError(f"no connection to {self.hosts}{waited}: {why}", code="no_connection")

    def _own(self, name: str, rest: list[str]) -> None:
        if name in ("quit", "exit"):
            raise Quit
        if name == "help":
            self.out(usage(rest[0] if rest else None))
        elif name == "close":
            self.client.close()
        elif name == "connect":
            try:
                self.connect(rest[0] if rest else self.hosts)
            except OperatorError as error:
                raise ShellError(f"{self.hosts}: {error.what}", code=error.code) from None
        elif name == "printwatches":
            if rest:
                self.print_watches = rest[0] == "on"
            else:
                self.out(f"printwatches is {'on' if self.print_watches else 'off'}")
        elif name == "history":
            first = max(0, len(self.history) - HISTORY_SHOWN)
            for number, text in enumerate(self.history[first:], first):
                self.out(f"{number} - {text}")
        else:
            self._redo(rest)

    def _redo(self, rest: list[str]) -> None:
        try:
            number = int(rest[0])
        except IndexError, ValueError:
            raise ShellError("redo cmdno") from None
        if not 0 <= number < len(self.history) - 1:
            raise ShellError("Command index out of range")
        words = split(self.history[number])
        if words[0] == "redo":
            raise ShellError("No redoing redos")
        self.history[-1] = self.history[number]
        self._run(words)


def names() -> list[str]:
    """All commands, in alphabetical order."""
    return sorted([*COMMANDS, *OWN_COMMANDS])


def _unknown(name: str) -> ShellError:
    """Return the error for an unknown command, with the most similar name as a suggestion."""
    lower = {known.lower(): known for known in names()}
    near = difflib.get_close_matches(name.lower(), lower, 1)
    hint = f"Did you mean {lower[near[0]]}? " if near else ""
    text = f"Command not found: Command not found {printable(name)}"
    return ShellError(f"{text}\n{hint}`help` lists the commands.", NOT_FOUND, code="usage")


def usage(name: str | None = None) -> str:
    """How to write one command, or all. Raises ShellError for an unknown name."""
    if name is None:
        rows = ["ZooKeeper -server host:port cmd args"]
        return "\n".join(rows + [f"\t{_usage_line(known)}" for known in names()])
    if name not in names():
        raise _unknown(name)
    about = COMMANDS[name].run.__doc__ if name in COMMANDS else OWN_COMMANDS[name][1]
    return _usage_line(name) + (f"\n\t{' '.join(about.split())}" if about else "")


def _usage_line(name: str) -> str:
    command = COMMANDS.get(name)
    return (command.usage_line if command else f"{name} {OWN_COMMANDS[name][0]}").rstrip()


def run_lines(shell: Shell, lines: Iterable[str]) -> int:
    """Run lines that are not typed by a person; the status of the last command."""
    with suppress(Quit):
        for text in lines:
            shell.line(text.rstrip("\n"))
    return shell.status
