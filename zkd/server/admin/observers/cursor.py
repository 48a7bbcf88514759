"""An observer's position on this server, in a file of its own."""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path

from zkd.base.system.files import replace_bytes


@dataclass(frozen=True, slots=True)
class LogCursor:
    """All transactions up to `zxid` have been handled. `history` identifies the history that the
    zxid belongs to: after a restore, the same zxid can be a different transaction."""

    zxid: int
    history: str = ""


class CursorFile:
    """The cursor of one observer. `save` is atomic and durable: write, sync, rename, sync."""

    def __init__(self, directory: Path, name: str) -> None:
        self.path = directory / f"{name}.cursor"

    def load(self) -> LogCursor | None:
        """Return the cursor; None if the file does not exist. Raises OSError, and ValueError for an
        invalid file."""
        try:
            text = self.path.read_text("utf-8")
        except FileNotFoundError:
            return None
        try:
            fields = json.loads(text)
            return LogCursor(int(fields["zxid"], 16), str(fields["history"]))
        except (TypeError, KeyError, ValueError) as error:
            raise ValueError(f"{self.path}: invalid cursor: {text[:80]!r}") from error

    def save(self, cursor: LogCursor) -> None:
        """Store the cursor. Raises OSError, and the old cursor then stays valid."""
        text = json.dumps({"zxid": f"{cursor.zxid:#x}", "history": cursor.history})
        replace_bytes(self.path, f"{text}\n".encode(), sync="content and name")
