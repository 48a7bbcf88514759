"""The options that commands share, their types, and the output of --json.

An option has the same meaning in every command, so any option that two commands use is defined
here.
"""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import asdict
from functools import partial, wraps
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NoReturn

import click

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.cli import streams, terminal
from zkd.config import kinds
from zkd.ops.client.access import PASSWORD
from zkd.ops.client.profile import VARIABLE, named_profile
from zkd.ops.client.target import Target
from zkd.ops.client.tls import NO_CHECK
from zkd.tree.paths import is_valid

if TYPE_CHECKING:
    from zkd.ops.archive.history import Moment

Command = Callable[..., Any]
Decorator = Callable[[Command], Command]


def print_json(value: object, *, indent: int | None = None, flush: bool = True) -> None:
    """Print a value as JSON, in one line unless `indent` is given. A dataclass becomes an object.
    The rows of a long list are printed faster without `flush`."""
    print(json.dumps(value, default=asdict, indent=indent), flush=flush)


def print_json_with_list(
    head: Mapping[str, object], key: str, items: Iterable[object], tail: Any = None
) -> None:
    """Print one JSON object whose long list is not held in memory. The fields of the dataclass
    `tail` follow the list, and are read after its last item."""
    print(json.dumps({**head, key: []})[:-2], end="")
    for number, item in enumerate(items):
        print(", " * bool(number) + json.dumps(item), end="")
    print("]}" if tail is None else f"], {json.dumps(asdict(tail))[1:]}")


def print_result(as_json: bool, value: object, *lines: str) -> None:
    """Print the result of a command: `value` with --json, and otherwise the lines."""
    if as_json:
        print_json(value)
    elif lines:
        click.echo("\n".join(lines))


def confirm(question: str, mend: str) -> None:
    """Ask a question, and raise Abort unless the answer is yes. Without a terminal, raise
    OperatorError with the advice `mend`."""
    if not has_terminal():
        what = "nothing was changed: confirmation is required"
        raise OperatorError(what, "", mend, code="confirmation_required")
    click.confirm(question, abort=True, err=True)
    streams.note_answer()


def has_terminal() -> bool:
    """Whether a user can see a question and answer it."""
    return sys.stdin.isatty() and sys.stderr.isatty()


def choose(question: str, answers: Sequence[str], default: str | None = None) -> str:
    """Ask on the terminal until the user types one of `answers`, or its first letter."""
    by_text = {answer[0]: answer for answer in answers} | dict(zip(answers, answers, strict=True))
    while True:
        typed = click.prompt(question, default=default, show_default=False, err=True)
        streams.note_answer()
        if answer := by_text.get(typed.strip().lower()):
            return answer


# -- types -----------------------------------------------------------------------------------------


class _Type(click.ParamType):  # type: ignore[type-arg]
    """A type whose `read` returns None for a text that is not `expected`."""

    expected: str

    def read(self, text: str) -> object:
        raise NotImplementedError

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        try:
            converted = self.read(str(value))
        except kinds.AmbiguousValue as error:
            self.fail(printable(str(error)), param, ctx)
        if converted is None:
            self.fail(f"'{printable(str(value))}' is not {self.expected}", param, ctx)
        return converted


class Duration(_Type):
    """A duration in seconds. `zero`: 0 is allowed. `bare`: the unit of a number without one."""

    name = "duration"
    _LONGEST = 2_000_000
    """In bare units, for `inf` and the like. Sockets and sessions count milliseconds in 31 bits."""

    def __init__(self, *, zero: bool = False, bare: str = "s") -> None:
        self._zero, self._bare_s = zero, kinds.MS.read(f"1{bare}").value / 1000
        self.expected = f"a duration {'' if zero else 'above 0 '}like 500ms, 5s, 2m, 1h or 3d"

    def read(self, text: str) -> float | None:
        try:
            seconds = float(text) * self._bare_s
        except ValueError:
            try:
                seconds = kinds.duration("s").read(text.strip()).value / 1000
            except kinds.AmbiguousValue:
                raise
            except ValueError, OverflowError:
                return None
        seconds = min(seconds, self._LONGEST * self._bare_s)
        return float(seconds) if seconds > 0 or (self._zero and seconds == 0) else None


class MomentType(_Type):
    """A `Moment`: a zxid, a time, or either. `before`: the moment before that zxid.
    `zoned`: refuse a time without a zone, unless the host uses UTC.
    `with_text`: the value is a pair of the text and its moment."""

    def __init__(
        self,
        *,
        zxids: bool = True,
        times: bool = True,
        before: bool = False,
        zoned: bool = False,
        with_text: bool = False,
    ) -> None:
        self._with_text = with_text
        self._zxids, self._times, self._before, self._zoned = zxids, times, before, zoned
        self.name = "|".join(["ZXID"] * zxids + ["TIME"] * times)
        a_time = "a time like 2026-01-31T12:00:00Z, 02:00 or yesterday"
        an_age = "or an age like 90s, 15m, 2h or 3d"
        self.expected = ", ".join(["a zxid like 0x1f"] * zxids + [a_time, an_age] * times)

    def read(self, text: str) -> object:
        moment = self._moment(text)
        return (text, moment) if moment and self._with_text else moment

    def _moment(self, text: str) -> object:
        from zkd.ops.archive.history import Moment
        from zkd.ops.archive.moments import time_in, zoned_time_in, zxid_in

        if self._zxids and (moment := zxid_in(text.strip())):
            return Moment(max(0, (moment.zxid or 0) - self._before))
        read_time = zoned_time_in if self._zoned else time_in
        return read_time(text.strip(), time.time() * 1000) if self._times else None


class _ActionName(_Type):
    name, expected = "action", "an action like 0x1a, 0x1a..0x2f or 0x1a..0x2f,0x40..0x41"

    def read(self, text: str) -> object:
        from zkd.ops.restore.selection import read_name

        return read_name(text)


class _ZnodePath(_Type):
    name, expected = "path", "a znode path like /app/config"

    def read(self, text: str) -> str | None:
        path = text.rstrip("/") or text[:1]
        return path if is_valid(path) else None

    def fail(
        self, message: str, param: click.Parameter | None = None, ctx: click.Context | None = None
    ) -> NoReturn:
        if isinstance(param, click.Argument) and param.name == "path":
            message += "; specify SERVER after PATH, or with -s"
        super().fail(message, param, ctx)


class _SessionId(_Type):
    name, expected = "id", "a session ID (0x...)"

    def read(self, text: str) -> int | None:
        try:
            return int(text, 16) % (1 << 64)
        except ValueError:
            return None


DURATION: Final = Duration()
DURATION_OR_0: Final = Duration(zero=True)
MOMENT: Final = MomentType()
ZONED_MOMENT: Final = MomentType(zoned=True)
"""The moment of a command that writes. A time that is misread by hours would undo good work."""
TIME: Final = MomentType(zxids=False)
ZXID: Final = MomentType(times=False)
ZNODE: Final = _ZnodePath()
"""The path of a znode, without a slash at its end."""
ACTION: Final = _ActionName()
"""The ranges of writes that make up an action of `zkd undo`."""
SESSION: Final = _SessionId()
"""A session id as an unsigned number."""
FILE: Final = click.Path(path_type=Path)


def _pairs(_: click.Context, __: click.Parameter, pairs: Sequence[str]) -> dict[str, str]:
    values = {}
    for pair in pairs:
        key, equals, value = pair.partition("=")
        if not equals or not key.strip():
            raise click.BadParameter(f"'{printable(pair)}' is not KEY=VALUE")
        values[key.strip()] = value.strip()
    return values


# -- declaring options -----------------------------------------------------------------------------


class Group(click.Group):
    """A group whose help wraps the summaries of its commands. click would cut them off."""

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        rows = [
            (name, self.commands[name].get_short_help_str(sys.maxsize))
            for name in self.list_commands(ctx)
        ]
        with formatter.section("Commands"):
            formatter.write_dl(rows)


class Shared:
    """An option of several commands; calling it gives the decorator. A command may word the help
    for its own case, and set `name` (of its parameter), `default` and `required`."""

    def __init__(self, *spellings: str, **attributes: Any) -> None:
        self._spellings, self._attributes = spellings, attributes

    def __call__(self, text: str | None = None, **own: Any) -> Decorator:
        attributes: dict[str, Any] = self._attributes | own | ({"help": text} if text else {})
        names = [*self._spellings, *filter(None, [attributes.pop("name", None)])]
        return click.option(*names, show_default="default" in attributes, **attributes)


def _flag(*spellings: str, text: str | None = None, **attributes: Any) -> Shared:
    return Shared(*spellings, is_flag=True, help=text, **attributes)


def together(*decorators: Decorator) -> Decorator:
    """One decorator for several options, which keep their order."""

    def decorate(command: Command) -> Command:
        for decorator in reversed(decorators):
            command = decorator(command)
        return command

    return decorate


as_json: Final = _flag("--json", name="as_json", text="Print a JSON object.")
members: Final = Shared(
    "--members", type=click.Choice(["all", "this"]),
    help="Include all members, or only this server. [default: all; this with --json]",
)  # fmt: skip
plan: Final = _flag("--plan", text="Show what would be done; change nothing.")
yes: Final = _flag("-y", "--yes", text="Do not ask for confirmation.")
recursive: Final = _flag("-R", "--recursive", text="Include the znodes below PATH.")
with_data: Final = _flag("--with-data", text="Also show the data.")
from_backup: Final = _flag("--from-backup", text="Read the server's backup instead of its history.")
keep_sessions: Final = _flag(
    "--keep-sessions", text="Keep the sessions that are stored in the data."
)
replace: Final = _flag("--replace", text="Replace the server's data; the old files are kept.")
only_missing: Final = _flag("--only-missing")
accept_log_end: Final = _flag("--accept-log-end")
empty: Final = _flag(
    "--empty", text="Move the existing data aside. `zkd restore --undo` restores it."
)
settings: Final = Shared(
    "--set", name="settings", multiple=True, metavar="KEY=VALUE", callback=_pairs,
    help="Override a key of CONFIG; may be repeated.",
)  # fmt: skip
timeout: Final = Shared(
    "-t", "--timeout", type=DURATION, help="How long to wait for a connection or a response."
)
wait: Final = Shared("-w", "--wait", type=DURATION)
path: Final = Shared("--path", type=ZNODE, help="Only this znode and the znodes below it.")
session: Final = Shared("--session", type=SESSION, help="Only this session (0x...).")
last: Final = Shared(
    "-n", "--last", type=click.IntRange(min=1), metavar="N", help="Only the last N entries."
)
since: Final = Shared("--since", type=MOMENT, help="Start at this point in time.")
until: Final = Shared("--until", type=MOMENT, help="Stop at this point in time.")
at: Final = Shared("--at", type=ZONED_MOMENT, help="Use the state at this point in time.")
before: Final = Shared(
    "--before",
    type=MomentType(times=False, before=True),
    help="Use the state just before this transaction.",
)
timeline: Final = Shared(
    "--timeline",
    metavar="NAME",
    help="Read only this history timeline, if a point in time is ambiguous.",
)
output: Final = Shared("--output", type=FILE, metavar="FILE", help="The file to write.")
config: Final = Shared("--config", type=FILE, metavar="CONFIG")
format_file: Final = partial(
    config,
    "Take the settings of a snapshot format's plugin from this file. [default: the CONFIG of the "
    "server, of the profile or of the service]",
    name="format_file",
)
"""For a command that reads a snapshot. `server` puts its value into the target."""
myid: Final = Shared(
    "--myid", name="my_id", type=int, metavar="N", help="Server ID to write to the myid file."
)
days: Final = Shared(
    "--days", type=int, metavar="N", help="Validity period of the certificates in days."
)


def wants_all(chosen: str | None, *, for_programs: bool) -> bool:
    """Whether a command includes all members, by its --members. Programs run a command on each
    member and add up the results, so their default is one server."""
    return chosen == "all" if chosen else not for_programs


def unix_ms(moment: Moment | None) -> int | None:
    """The Unix time of a TIME; for `now`, the present time."""
    if moment is None:
        return None
    return int(time.time() * 1000 if moment.time_ms is None else moment.time_ms)


def warn_of(lines: Sequence[str]) -> None:
    """Print `Replies.warnings` on standard error."""
    for line in lines:
        click.echo(f"zkd: {line}", err=True)


# -- which server ----------------------------------------------------------------------------------

_ANY_FILE: Final = click.Path(readable=False)
_server: Final = Shared(
    "-s", "--server", name="servers", metavar="SERVER",
    help="The server: HOST:PORT[,...], its CONFIG, or its data directory.",
)  # fmt: skip
_files_and_profile: Final = together(
    click.option("--data", type=FILE, metavar="DIR", help="The server's dataDir."),
    click.option(
        "--log-dir", type=FILE, metavar="DIR", help="The server's dataLogDir, if separate."
    ),
    click.option(
        "--profile", type=_ANY_FILE, metavar="FILE",
        help=f"File with the servers, certificates and credentials. [default: ${VARIABLE}]",
    ),
)  # fmt: skip
_tls_and_login: Final = together(
    click.option(
        "--ca", type=_ANY_FILE, metavar="FILE",
        help="Use TLS, and trust the CA certificate in this PEM file.",
    ),
    click.option(
        "--cert", type=_ANY_FILE, metavar="FILE",
        help="Use TLS, with the client key and certificate in this PEM file.",
    ),
    click.option(
        NO_CHECK, "any_host", is_flag=True,
        help="Accept a certificate that was issued for another host.",
    ),
    click.option(
        "-a", "--auth", multiple=True, metavar="SCHEME:CREDENTIAL",
        help="Authenticate; may be repeated. digest:USER, sasl:USER and ldap:USER prompt for the "
        "password, and oidc: for the token.",
    ),
    click.option(
        "--password-file", type=click.Path(exists=True, dir_okay=False, path_type=Path),
        metavar="FILE",
        help="Read the password for --auth from the first line of this file instead of "
        f"{PASSWORD}.",
    ),
)  # fmt: skip
ANSWER_S: Final = 5.0
"""The default of --timeout for commands that ask by four-letter commands."""
SESSION_S: Final = 30.0
"""The default of --timeout for commands that work on znodes. It is their session timeout, too."""
_SESSION_TIMEOUT: Final = (
    "How long to wait for a connection or a response, and to retry a refused connection. This is "
    "also the session timeout."
)


def server(
    connects: float | None = None, *, argument: bool = True, new_data: bool = False
) -> Decorator:
    """The argument and the options that name a server. The command gets them as `target`.

    `connects`: the default of --timeout, for a command that uses the client port; it adds the
    options for TLS and logins. `argument`: False if the command's own arguments leave no place for
    SERVER. `new_data`: --data is the directory of a new server, and --server names other servers.
    """
    text = _SESSION_TIMEOUT if connects == SESSION_S else None

    def decorate(command: Command) -> Command:
        @wraps(command)
        def with_target(*arguments: Any, **values: Any) -> Any:
            target = _target(values, new_data=new_data)
            return command(*arguments, target=target, **values)

        declared = [click.argument("server", required=False)] if argument else []
        return together(
            *declared,
            _server(),
            _files_and_profile,
            *([timeout(text, default=f"{connects:g}s"), _tls_and_login] if connects else []),
        )(with_target)

    return decorate


def _target(values: dict[str, Any], *, new_data: bool = False) -> Target:
    """Take the values that `server` has declared out of a command's parameters."""
    named = [
        value for value in (values.pop("server", None), values.pop("servers")) if value is not None
    ]
    data = values.pop("data", None)
    if len(named) > 1:
        raise click.UsageError("specify the server only once, either as SERVER or with --server")
    if named and data is not None and not new_data:
        raise click.UsageError("specify either SERVER or --data, not both")
    if data is not None and os.path.isfile(data):  # noqa: PTH113 - is_file can raise
        raise click.UsageError(
            printable(f"--data takes a directory, but {data} is a file: specify it with -s")
        )
    connection = {}
    if "any_host" in values:
        connection = {name: values.pop(name) for name in ("ca", "cert", "auth", "password_file")}
        connection |= {
            "timeout_s": values.pop("timeout"),
            "verifies_host": not values.pop("any_host"),
        }
        named = [server for server in named if server]  # for files, an empty name is an error
    profile = values.pop("profile")
    # Named files need no profile, and the one in the environment may be closed to this user.
    needs_profile = connection or (data is None and not any(map(os.path.lexists, named)))
    return Target(
        given=next(iter(named), None),
        named=named_profile(profile, terminal.warn) if needs_profile else None,
        warn=terminal.warn,
        data=data,
        log_dir=values.pop("log_dir"),
        profile_file=profile,
        format_file=values.pop("format_file", None),
        **connection,
    )
