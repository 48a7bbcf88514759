"""The log position of each commit observer, in a small file that is replaced atomically.

All transactions up to `Cursor.zxid` have been handled. `history` identifies the history that the
zxid belongs to: after a restore, the same zxid can be a different transaction.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path

from zkd.base.system.files import replace_bytes


@dataclass(frozen=True, slots=True)
class Cursor:
    zxid: int
    history: str = ""


class CursorFile:
    """The cursor of one observer. `save` is atomic and durable: write, sync, rename, sync."""

    def __init__(self, directory: Path, name: str) -> None:
        self.path = directory / f"{name}.cursor"

    def load(self) -> Cursor | None:
        """None if there is none. Raises ValueError for an invalid file, OSError."""
        try:
            text = self.path.read_text("utf-8")
        except FileNotFoundError:
            return None
        try:
            fields = json.loads(text)
            return Cursor(int(fields["zxid"], 16), str(fields["history"]))
        except (TypeError, KeyError, ValueError) as error:
            raise ValueError(f"{self.path}: invalid cursor: {text[:80]!r}") from error

    def save(self, cursor: Cursor) -> None:
        """Raises OSError; the old cursor then still stands."""
        text = json.dumps({"zxid": f"{cursor.zxid:#x}", "history": cursor.history})
        replace_bytes(self.path, f"{text}\n".encode(), sync="content and name")
