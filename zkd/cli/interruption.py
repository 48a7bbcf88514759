"""What a command says after Ctrl-C.

Code that knows what it has done or left behind adds a note to the KeyboardInterrupt (`add_note`),
as the progress bar does. The tables here have what holds wherever a command is interrupted.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Final

from zkd.base.escape import printable
from zkd.cli import terminal

READ_ONLY: Final = frozenset({
    "backup list", "backup verify", "check", "config check", "config keys", "config sample",
    "container health", "diff", "doctor", "doctor all", "doctor digest", "doctor files", "du",
    "ensemble", "ensemble status", "help", "history", "locks", "log dump",
    "log stats", "plugins", "requests", "sessions", "show", "snapshot compare", "snapshot dump",
    "sql", "status", "subtree export", "tenants", "timeline", "tls check", "top", "users list",
    "version",
})  # fmt: skip
"""The commands that change no znode, and leave no file if they are interrupted."""
NOTHING_CHANGED: Final = "nothing was changed"
_PARTLY_DONE: Final = "the command may have made some of its changes"
_MAY_TAKE_EFFECT: Final = "the change may still take effect; `zkd ensemble` shows the members"
_OLD_OR_NEW: Final = "has either its previous data or all of the new data"
_CHANGES_OF_MEMBERS: Final = ("add", "remove", "replace", "promote", "demote")
_STATE: Final = {
    "apply": "the changes that were made remain; repeat the command to finish",
    "backup": "the files that were sent remain valid; the next backup sends the rest",
    "cp": "the znodes that were copied remain; delete the copy before you repeat the command",
    "subtree import": "the znodes that were written remain; repeat the command to finish",
    "import": f"the server {_OLD_OR_NEW}",
    "install-plugins": "either the previous plugins or all of the new plugins are installed",
    "restore": f"a stopped server {_OLD_OR_NEW}; a running server keeps the writes so far, so "
    "repeat the command with a zxid or a time, not an age",
    "undo": "nothing is written before the confirmation; later writes remain, so repeat the "
    "command to finish; if it has --at, give that a zxid or a time, not an age",
    "migrate": "a switch may have left the server stopped; repeat the command to finish",
    "snapshot": "no incomplete snapshot was kept",
    "leader move": _MAY_TAKE_EFFECT,
    **{f"ensemble {verb}": _MAY_TAKE_EFFECT for verb in _CHANGES_OF_MEMBERS},
    # These commands add their own notes.
    **dict.fromkeys(("bench", "ensemble restart", "ensemble upgrade", "shell"), ""),
}


def state_after(name: str, arguments: Sequence[str]) -> str:
    """Return the state in which an interrupt leaves the work of a command, or an empty text."""
    if name in READ_ONLY or ("--plan" in arguments and "--" not in arguments):
        return NOTHING_CHANGED
    return _STATE.get(name, _PARTLY_DONE)


def report(interrupt: BaseException) -> None:
    """Print the notes of an interrupt, and of earlier ones whose cleanup it has ended."""
    notes: list[str] = []
    error: BaseException | None = interrupt
    while error is not None:
        if isinstance(error, KeyboardInterrupt):
            notes[:0] = getattr(error, "__notes__", ())
        error = error.__context__
    lines = ["zkd: interrupted", *(f"  {printable(note)}" for note in dict.fromkeys(notes) if note)]
    after_echo = "\n" if sys.stderr.isatty() else ""  # the terminal has printed ^C
    terminal.tell(after_echo + "\n".join(lines))
