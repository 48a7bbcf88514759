"""The interactive shell: prompt, history file, and completion of commands, options and paths.

To complete a path, a thread of the prompt asks the server for the children of the path up to the
last slash. Watch events that arrive meanwhile are printed above the prompt.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path

from prompt_toolkit import PromptSession, prompt
from prompt_toolkit.completion import CompleteEvent, Completer, Completion, ThreadedCompleter
from prompt_toolkit.document import Document
from prompt_toolkit.history import FileHistory, History, InMemoryHistory
from prompt_toolkit.patch_stdout import patch_stdout

from zkd.base.escape import printable
from zkd.cli.shell_commands import COMMANDS, Typist
from zkd.cli.shell_session import Quit, Shell, names
from zkd.ops.client.session import ZkError
from zkd.ops.client.text import NotSent

SECRETIVE = ("addauth",)
"""Commands that carry passwords: their lines are not written to the history file."""


class SafeHistory(FileHistory):
    """A history file, only for its owner, without lines that carry passwords."""

    def store_string(self, string: str) -> None:
        if not string.strip().startswith(SECRETIVE):
            super().store_string(string)


class _PromptTypist(Typist):
    """A typist who is asked by prompt_toolkit, which has the terminal."""

    def agrees(self, text: str) -> bool:
        return self.always or prompt(f"{text} [y/N]: ").strip().lower() in ("y", "yes")

    def secret(self, text: str) -> str:
        return prompt(text, is_password=True)


class ShellCompleter(Completer):
    """Commands as the first word, then options after a dash and paths after a slash."""

    def __init__(self, shell: Shell) -> None:
        self._shell = shell

    def get_completions(
        self, document: Document, complete_event: CompleteEvent
    ) -> Iterable[Completion]:
        before = document.text_before_cursor.lstrip()
        words = before.split()
        word = words[-1] if words and not before[-1:].isspace() else ""
        if len(words) <= 1 and word == before:
            yield from _matching(names(), word)
        elif word.startswith("/"):
            yield from self._paths(word)
        elif word.startswith("-") and words[0] in COMMANDS:
            yield from _matching([f"-{name}" for name in COMMANDS[words[0]].options], word)
        elif words[0] == "help":
            yield from _matching(names(), word)

    def _paths(self, word: str) -> Iterable[Completion]:
        parent, _, beginning = word.rpartition("/")
        try:
            children, _ = self._shell.client.children(parent or "/")
        except ZkError, NotSent:
            return
        yield from _matching(sorted(children), beginning)


def _matching(candidates: Iterable[str], word: str) -> Iterable[Completion]:
    for candidate in candidates:
        if candidate.startswith(word):
            yield Completion(candidate, -len(word), display=printable(candidate))


def history_file() -> Path | None:
    """Where lines are kept between runs (XDG base directories); None for a user without a home."""
    try:
        state = os.environ.get("XDG_STATE_HOME") or str(Path.home() / ".local" / "state")
    except RuntimeError:  # neither HOME nor an entry in the passwd database
        return None
    return Path(state) / "zkd" / "shell-history"


def open_history(path: Path | None) -> History:
    """The history in that file; in memory alone where it cannot be written."""
    if path is None:
        return InMemoryHistory()
    try:
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        path.touch(mode=0o600)
    except OSError:
        return InMemoryHistory()
    return SafeHistory(str(path))


def interact(shell: Shell, *, always: bool = False) -> int:
    """Read and run lines until the user leaves; the status of the last command. `always`: do not
    ask before many znodes are deleted."""
    shell.person = _PromptTypist(always=always)
    session: PromptSession[str] = PromptSession(
        history=open_history(history_file()),
        completer=ThreadedCompleter(ShellCompleter(shell)),
        complete_while_typing=False,
    )
    with patch_stdout():
        while True:
            try:
                shell.line(session.prompt(shell.prompt))
            except KeyboardInterrupt as interrupt:  # the line is given up, not the session
                for note in getattr(interrupt, "__notes__", ()):
                    shell.err(note)
            except EOFError, Quit:
                return shell.status
