"""Asks other members who sent transactions, by the shell command in `history.ask`. That also
reaches members of earlier releases, and stopped ones.

The request is one zxid per line on the standard input of `zkd history callers`. The response is one
caller per line, as in zkd/ops/archive/callers.py.
"""

from __future__ import annotations

import json
import shlex
import tempfile
import threading
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from itertools import islice
from typing import Final

from zkd.base.errors import BAD_JSON, OperatorError
from zkd.base.escape import printable
from zkd.config import Config
from zkd.ops.archive.callers import Caller, Callers
from zkd.ops.archive.changes import HistoryEntry
from zkd.ops.backup.shell_command import ShellCommand

AT_ONCE: Final = 10_000
"""The number of changes that are held back for one question."""
WITHIN_S: Final = 30.0
"""A command that makes no progress for this time is ended."""
KEY: Final = "history.ask"


def with_callers(
    changes: Iterable[HistoryEntry], config: Config, command: str, warn: Callable[[str], None]
) -> Iterator[HistoryEntry]:
    """Yield the changes with the callers that other members know. `command` is a shell command with
    `{host}` and `{id}`. A member that does not answer is passed to `warn` and not asked again."""
    commands = {
        number: command.replace("{id}", str(number)).replace(
            "{host}", shlex.quote(line.addresses[0].host)
        )
        for number, line in config.membership.servers.items()
        if number != config.my_id
    }
    rest = iter(changes)
    while some := list(islice(rest, AT_ONCE)):
        zxids = {change.zxid for change in some if change.caller is None and not change.by_server}
        known = _ask_all(commands, zxids, warn) if zxids and commands else Callers()
        for entry in some:
            if entry.zxid in zxids:
                entry.caller = known.find(entry.header.session, entry.zxid)
                entry.author_unknown = None if entry.caller else entry.author_unknown
            yield entry


def _ask_all(commands: dict[int, str], zxids: set[int], warn: Callable[[str], None]) -> Callers:
    """Ask all members at the same time, and remove the members that fail from `commands`."""
    question = "".join(f"0x{zxid:x}\n" for zxid in zxids)
    known = Callers()
    asked = {number: _start_asking(text, question) for number, text in commands.items()}
    for number, answer in asked.items():
        try:
            known.widen(answer.result())
        except OperatorError as error:
            del commands[number]
            warn(f"server {number} did not respond: {printable(str(error))}")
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
    command = ShellCommand(KEY, text, int(WITHIN_S * 1000), "check that the host is reachable")
    with tempfile.TemporaryFile() as source:
        source.write(question.encode())
        source.seek(0)
        with command.output(source=source) as printed:
            try:
                return [Caller.of(json.loads(line)) for line in printed]
            except BAD_JSON:
                raise OperatorError(
                    "this is not the output of `zkd history callers`", KEY
                ) from None
