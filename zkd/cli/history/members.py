"""Asks other members who sent transactions: each member records only its own clients.

The question is one zxid a line on standard input of `zkd history callers`; the answer is one caller
a line, as in zkd/archive/callers.py.
"""

from __future__ import annotations

import json
import shlex
import sys
import tempfile
import threading
from collections.abc import Iterable, Iterator
from concurrent.futures import Future
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import Final

import click

from zkd.archive.callers import Caller, Callers
from zkd.archive.changes import Change
from zkd.backup.shell_command import ShellCommand
from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.config import Config
from zkd.local.histories import opened_history

AT_ONCE: Final = 10_000
"""So many changes are held back for one question."""
WITHIN_S: Final = 30.0
"""A command that makes no progress for this time is ended."""
KEY: Final = "history.ask"


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("given", metavar="[CONFIG|FOLDER]", required=False, type=click.Path(path_type=Path))
def callers(given: Path | None) -> None:
    """Print this member's clients that sent the zxids on standard input, one a line.

    `zkd history` runs this on other members, by the command in history.ask.
    """
    try:
        zxids = [int(line, 16) for line in sys.stdin if line.strip()]
    except ValueError:
        raise OperatorError(
            "a line is not a zxid", "standard input", "give 0x... on each"
        ) from None
    with opened_history(given) as history:
        for caller in set(history.callers(zxids)):
            print(json.dumps(caller))


def with_callers(changes: Iterable[Change], config: Config, command: str) -> Iterator[Change]:
    """The changes with the callers that other members know. `command`: for the shell, with `{host}`
    and `{id}`. A member that does not answer is reported on standard error, and not asked again."""
    commands = {
        number: command.replace("{id}", str(number)).replace(
            "{host}", shlex.quote(line.addresses[0].host)
        )
        for number, line in config.membership.servers.items()
        if number != config.my_id
    }
    rest = iter(changes)
    while some := list(islice(rest, AT_ONCE)):
        zxids = {one.zxid for one in some if one.caller is None and not one.by_server}
        known = _ask_all(commands, zxids) if zxids and commands else Callers()
        for one in some:
            if one.zxid in zxids:
                session = int.from_bytes(one.session.to_bytes(8, "big"), "big", signed=True)
                one = replace(one, caller=known.find(session, one.zxid))
            yield one


def _ask_all(commands: dict[int, str], zxids: set[int]) -> Callers:
    """Ask all members at the same time, and remove those that fail from `commands`."""
    question = "".join(f"0x{zxid:x}\n" for zxid in zxids)
    known = Callers()
    asked = {number: _start_asking(text, question) for number, text in commands.items()}
    for number, answer in asked.items():
        try:
            for caller in answer.result():
                known.add(caller)
        except OperatorError as error:
            del commands[number]
            click.echo(f"server {number} did not answer: {printable(str(error))}", err=True)
    return known


def _start_asking(command: str, question: str) -> Future[list[Caller]]:
    """Ask in a daemon thread. Ctrl-C does not reach the command, so an exit must not wait."""
    answer: Future[list[Caller]] = Future()

    def ask() -> None:
        try:
            answer.set_result(_ask(command, question))
        except Exception as error:  # noqa: BLE001 (the caller gets it)
            answer.set_exception(error)

    threading.Thread(target=ask, daemon=True).start()
    return answer


def _ask(text: str, question: str) -> list[Caller]:
    command = ShellCommand(KEY, text, int(WITHIN_S * 1000), "see whether that machine answers")
    with tempfile.TemporaryFile() as source:
        source.write(question.encode())
        source.seek(0)
        with command.output(source=source) as printed:
            try:
                return [Caller.of(json.loads(line)) for line in printed]
            except (ValueError, TypeError):
                raise OperatorError(
                    "this is not the output of `zkd history callers`", KEY
                ) from None
