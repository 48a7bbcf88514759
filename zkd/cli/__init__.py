"""The entry point of the `zkd` command, and the format of its error messages.

`zkd serve` is dispatched here, before click or rich is imported, because the supervisor's child
processes share everything that it loads. The exit status is 0 on success, 1 if the command ran and
found a problem or a difference, 2 if it could not run, 130 after Ctrl-C, and 141 if the reader of
its output has gone. No command chooses the last two by itself.

This package has only arguments and printing; the logic is in zkd/ops. A new command needs a click
command with the options of `options.py`, a row in `commands.py`, and the state that Ctrl-C leaves
in `interruption.py`. `python -m tests.project.generate` then updates docs/commands.md.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Sequence
from contextlib import suppress
from importlib import import_module
from pathlib import Path

from zkd.base.errors import INTERRUPTED, OperatorError, system_code
from zkd.base.escape import printable
from zkd.cli import interruption, streams
from zkd.cli.serve import refusal_status, serve, wants_help
from zkd.cli.terminal import code_line, tell, tell_json, wants_json

PIPE_CLOSED = 141
"""The exit status of a program that was ended by SIGPIPE, as shells report it."""
NOT_FOR_ALL = 0o002
"""Bits of the umask: no command makes a file or directory that every user may write to."""
_SCRIPTS = {"zkServer.sh": "zkd.cli.zkserver_script", "zkCli.sh": "zkd.cli.zkcli_script"}
"""The commands that the scripts in conf/bin run, and their modules."""
_PROBES = (["container", "health"], ["container", "health", "--liveness"])
_MAY_HIDE = re.compile(r"^-a$|^--(set|put|get|list|delete|ask|run|.*auth)\b|://")
"""Arguments that can come with a secret. Other commands start without loading the table of keys."""
_OS_ERRORS = {
    "permission_denied": (
        "this user has no permission to read or write this path",
        "run the command as the server's user or as root",
    ),
    "disk_full": ("the disk is full", "free some space"),
    "read_only_file_system": (
        "the file system is read-only",
        "make it writable, or specify another path; TMPDIR sets the place of temporary files",
    ),
}
"""What is wrong and how to fix it, for the errors that any access to a file can meet."""


def main(argv: Sequence[str] | None = None) -> int:
    """Run one subcommand; the exit status. `argv` is without the program's name."""
    streams.open_missing()
    arguments = list(sys.argv[1:] if argv is None else argv)
    os.umask(os.umask(NOT_FOR_ALL) | NOT_FOR_ALL)
    is_server = arguments[:1] == ["serve"] and not wants_help(arguments)
    try:
        if not is_server:
            streams.guard()
        status = _run(arguments, hide=argv is None)
        sys.stdout.flush()
        return status
    except OperatorError as error:
        _report(error, arguments)
        return refusal_status(error) if is_server else 2
    except streams.OutputLost as lost:
        if isinstance(lost.error, ConnectionError):
            return PIPE_CLOSED
        _report(_for_operator(lost.error, "standard output"), arguments)
        return 2
    except OSError as error:
        if is_server and system_code(error) not in _OS_ERRORS:
            raise
        _report(_for_operator(error, str(error.filename or "")), arguments)
        return 2
    except UnicodeError as error:
        if is_server:
            raise
        what = f"an argument, a file name or the input has the wrong encoding: {error}"
        mend = "use UTF-8, and set LC_ALL=C.UTF-8"
        _report(OperatorError(what, "", mend, code="wrong_encoding"), arguments)
        return 2
    except KeyboardInterrupt as interrupt:
        with suppress(KeyboardInterrupt):
            interruption.report(interrupt)
        return INTERRUPTED
    finally:
        with suppress(streams.OutputLost, KeyboardInterrupt):  # the first failure sets the status
            sys.stdout.flush()


def _report(error: OperatorError, arguments: Sequence[str]) -> None:
    tell(explain(error))
    if wants_json(arguments):
        tell_json(error)


def _run(arguments: list[str], *, hide: bool) -> int:
    if arguments[:1] == ["serve"]:
        return serve(arguments[1:])
    if arguments and arguments[0] in _SCRIPTS:
        return int(import_module(_SCRIPTS[arguments[0]]).main(arguments[1:]))
    if arguments in _PROBES and "click" not in sys.modules:
        from zkd.cli.health_check import check

        return check(live="--liveness" in arguments)
    from zkd.cli.commands import run

    if hide and any(map(_MAY_HIDE.search, arguments)):
        _hide_arguments(arguments)
    return run(list(map(_as_meant, arguments)))


def _as_meant(argument: str) -> str:
    """Read an argument as UTF-8 if it is, unless it leads into a directory with such a name."""
    if argument.isascii():
        return argument
    path = Path(argument.partition("=")[2] if argument.startswith("--") else argument)
    names = (str(place) for place in (path, *path.parents))
    if any(not name.isascii() and os.path.lexists(name) for name in names):
        return argument
    return streams.as_printed(argument, sys.getfilesystemencoding())


def _for_operator(error: OSError, where: str) -> OperatorError:
    what, mend = _OS_ERRORS.get(system_code(error), (error.strerror or str(error), ""))
    return OperatorError(what, where, mend, code=system_code(error))


def _hide_arguments(arguments: list[str]) -> None:
    """Take secrets out of the process title, which every user of the machine can read."""
    from zkd.config.redaction import shown_arguments

    shown = shown_arguments(arguments)
    if shown != arguments:
        import setproctitle

        setproctitle.setproctitle(" ".join(["zkd", *shown]))


def explain(error: OperatorError) -> str:
    """An operator's error in lines: what, where, what to do, its code. Unknown parts are left out.

    Names that others chose may be in it: they cannot end a line or reach the terminal as they are.
    """
    first, *rest = map(printable, error.lines())
    lines = [f"zkd: {first}", *rest]
    if error.where:
        lines.append(f"  where: {printable(error.where)}")
    if error.mend:
        lines.append(f"  to fix it: {printable(error.mend)}")
    if error.code:
        lines.append(code_line(error.code))
    if page := re.search(r"(?<![\w/])docs/([\w/-]+\.md)", f"{error.what} {error.mend}"):
        from zkd.base.installation import manual

        lines.append(f"  manual page: {manual() / page[1]}")
    return "\n".join(lines)
