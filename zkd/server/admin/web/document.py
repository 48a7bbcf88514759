"""The generator of the table of admin and four-letter commands in docs/admin.md.

`python -m zkd.server.admin.web.document` prints what is between the two marks of that page.
"""

from __future__ import annotations

from zkd.server.admin.web.commands import COMMANDS, Command
from zkd.telemetry.status.four_letter_words import WORDS

BEGIN = "<!-- commands: begin -->\n"
END = "<!-- commands: end -->"
_WORDS_ALONE = {
    "info": "Server and ensemble ID, totals and digest mismatches, for `zkd status`.",
    "uptm": "The time since the server started, in seconds.",
}


def markdown() -> str:
    """A row for each command, in alphabetical order; then the words that are no commands."""
    rows = [_row(command) for command in COMMANDS]
    rows += [f"| `{word}` | none | {about} |" for word, about in _WORDS_ALONE.items()]
    head = ["| Four-letter command | `/commands/...` | Description |", "|---|---|---|"]
    return "\n".join(["", *head, *rows, ""]) + "\n"


def _row(command: Command) -> str:
    words = [name for name in command.names if name in WORDS]
    others = [name for name in command.names[1:] if name not in WORDS]
    route = f"`{command.names[0]}`" + "".join(f", `{name}`" for name in others)
    method = " (POST)" if command.post else ""
    shown = ", ".join(f"`{word}`" for word in words)
    return f"| {shown or 'none'} | {route}{method} | {command.about} |"


if __name__ == "__main__":
    print(markdown(), end="")
