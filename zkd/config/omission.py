"""The value of history.omit: the subtrees whose values the history and the change stream omit."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from zkd.config.kinds import ParsedValue, ValueKind, split_words
from zkd.tree.paths import ROOT, SYSTEM, SYSTEM_PREFIX, is_below, is_valid

_MISTAKES: Final = (
    (r"\s[#!]", "contains a comment; put the comment on a line of its own"),
    (r"[*?[\]{}]", "is a pattern; write the path of a subtree, which covers all znodes below it"),
    (r"\A[^/]", "does not start with /; write the full path, with the clients' chroot"),
    (r"[\s;:]/", "looks like several paths; separate paths with commas"),
    (r"./\Z", "ends with /; remove the last slash"),
)
"""Most of these texts are valid paths, but would omit nothing without anyone noticing."""


class Omission:
    """A set of subtrees; false if it is empty. The server's own znodes are never covered."""

    def __init__(self, paths: Iterable[str] = ()) -> None:
        self.paths = tuple(sorted(set(paths)))
        self._prefixes = tuple(f"{path.rstrip('/')}/" for path in self.paths)

    def __bool__(self) -> bool:
        return bool(self.paths)

    def covers(self, path: str) -> bool:
        """Return whether a znode is at or below one of the paths."""
        below = f"{path}/"
        return below.startswith(self._prefixes) and not below.startswith(SYSTEM_PREFIX)

    def omits(self, path: str, data: bytes | None) -> bool:
        """Return whether a value is omitted. Empty and null values are kept: sizes reveal them."""
        return bool(self.paths and data) and self.covers(path)


def read_paths(text: str) -> tuple[str, ...]:
    """Return the paths in a list with commas. Raises ValueError."""
    paths = split_words(text)
    for path in paths:
        for mistake, problem in _MISTAKES:
            if re.search(mistake, path):
                raise ValueError(f"{path!r} {problem}")
        if not is_valid(path):
            raise ValueError(f"{path!r} is not a valid znode path")
        if path != ROOT and is_below(path, SYSTEM):
            raise ValueError(f"{path!r} holds the server's own values, which every restore needs")
    return paths


SUBTREES: Final = ValueKind("znode paths", lambda text: ParsedValue(read_paths(text)), ",".join)
