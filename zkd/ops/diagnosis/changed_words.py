"""Finds the words that differ between two long lines, such as compact JSON. Pure.

The comparison is Myers's O(ND) algorithm with a limit on its steps. difflib has no such limit, and
takes quadratic time on text that repeats its words, as JSON does.
"""

from __future__ import annotations

import re
from array import array
from collections.abc import Sequence
from typing import Final, NamedTuple

CONTEXT: Final = 40
"""The number of unchanged characters that are shown on each side of a change."""
CHARACTERS_MAX: Final = 2 << 20
"""Longer texts are not split into words."""
STEPS_MAX: Final = 500_000
"""The steps of one comparison, besides one for each word. They suffice for about 400 changes."""
_WORD: Final = re.compile(r"\w+|\W+")


class _Change(NamedTuple):
    """A range of the old words, and the range of the new words that replaces it."""

    begin: int
    end: int
    new_begin: int
    new_end: int


def changed_words(old: str, new: str) -> list[str] | None:
    """Return an excerpt for each group of nearby changes, which are marked `[-old-]{+new+}`.

    The result is None if a text is too long, or if the texts have too little in common."""
    if max(len(old), len(new)) > CHARACTERS_MAX:
        return None
    before, after = _WORD.findall(old), _WORD.findall(new)
    excerpts: list[str] = []
    position = unchanged = 0
    for change in _changes(before, after):
        gap = "".join(before[position : change.begin])
        if not excerpts:
            excerpts.append(_end_of(gap))
        elif len(gap) > 2 * CONTEXT:
            excerpts[-1] += _start_of(gap)
            excerpts.append(_end_of(gap))
        else:
            excerpts[-1] += gap
        if removed := "".join(before[change.begin : change.end]):
            excerpts[-1] += f"[-{removed}-]"
        if added := "".join(after[change.new_begin : change.new_end]):
            excerpts[-1] += f"{{+{added}+}}"
        position, unchanged = change.end, unchanged + len(gap)
    rest = "".join(before[position:])
    if excerpts:
        excerpts[-1] += _start_of(rest)
    return excerpts if 2 * (unchanged + len(rest)) > min(len(old), len(new)) else None


def _start_of(text: str) -> str:
    return text if len(text) <= CONTEXT else f"{text[:CONTEXT]}..."


def _end_of(text: str) -> str:
    return text if len(text) <= CONTEXT else f"...{text[-CONTEXT:]}"


def _changes(old: Sequence[str], new: Sequence[str]) -> list[_Change]:
    """Return the changes in order. If finding them takes too many steps, everything from the first
    difference to the last is one change."""
    head = _common(old, new, 0, 0)
    tail = _common(old[head:][::-1], new[head:][::-1], 0, 0)
    old, new = old[head : len(old) - tail], new[head : len(new) - tail]
    changes = _fewest_changes(old, new)
    if changes is None:
        changes = [_Change(0, len(old), 0, len(new))]
    return [_Change(*(head + index for index in change)) for change in changes]


def _common(old: Sequence[str], new: Sequence[str], old_at: int, new_at: int) -> int:
    """Return the number of equal words from these two positions on."""
    count, most = 0, min(len(old) - old_at, len(new) - new_at)
    while count < most and old[old_at + count] == new[new_at + count]:
        count += 1
    return count


def _fewest_changes(old: Sequence[str], new: Sequence[str]) -> list[_Change] | None:
    """Return the changes with the fewest words, or None if that takes too many steps.

    `rows[edits][removals]` is the furthest position in `old` that so many edits reach, if
    `removals` of them remove a word and the others add one."""
    rows: list[array[int]] = []
    steps = STEPS_MAX + len(old)
    while True:
        edits, row = len(rows), array("l")
        for removals in range(edits + 1):
            old_at = sum(_last_edit(rows[-1], removals)) if rows else 0
            new_at = old_at + edits - 2 * removals
            equal = _common(old, new, old_at, new_at)
            if old_at + equal >= len(old) and new_at + equal >= len(new):
                return _traced_back(rows, removals)
            row.append(old_at + equal)
            steps -= 1 + equal
            if steps < 0:
                return None
        rows.append(row)


def _last_edit(previous: Sequence[int], removals: int) -> tuple[int, bool]:
    """Return the old position of the best edit after the row `previous`, and whether it removes."""
    removes = removals == len(previous) or (
        removals > 0 and previous[removals - 1] >= previous[removals]
    )
    return previous[removals - removes], removes


def _traced_back(rows: Sequence[Sequence[int]], removals: int) -> list[_Change]:
    """Return the edits that have led to the end of both texts. Adjacent edits are one change."""
    changes: list[_Change] = []
    for edits in reversed(range(len(rows))):
        old_at, removes = _last_edit(rows[edits], removals)
        removals -= removes
        new_at = old_at + edits - 2 * removals
        if changes and changes[-1].begin == old_at + removes:
            changes[-1] = changes[-1]._replace(begin=old_at, new_begin=new_at)
        else:
            changes.append(_Change(old_at, old_at + removes, new_at, new_at + (not removes)))
    return changes[::-1]
