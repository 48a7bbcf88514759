"""Finds the words that differ between two long lines, such as compact JSON. Pure.

rapidfuzz compares them, within a limit on the steps. difflib has no such limit, and takes quadratic
time on text that repeats its words, as JSON does.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

CONTEXT: Final = 40
"""The number of unchanged characters that are shown on each side of a change."""
CHARACTERS_MAX: Final = 2 << 20
"""Longer texts are not split into words."""
STEPS_MAX: Final = 1000
"""A step removes or adds one word, so this number suffices for about 500 changes. The time of a
comparison is proportional to it."""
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
    from rapidfuzz.distance import Indel, Levenshtein, Postfix, Prefix

    steps = Indel.distance(old, new, score_cutoff=STEPS_MAX)
    if steps > STEPS_MAX:
        head = Prefix.similarity(old, new)
        tail = Postfix.similarity(old[head:], new[head:])
        return [_Change(head, len(old) - tail, head, len(new) - tail)]
    # Indel.opcodes takes quadratic memory. The hint keeps Levenshtein's search near the diagonal.
    changes: list[_Change] = []
    for edit in Levenshtein.opcodes(old, new, score_hint=steps):
        change = _Change(edit.src_start, edit.src_end, edit.dest_start, edit.dest_end)
        if edit.tag == "equal":
            continue
        if changes and changes[-1].end == change.begin:  # adjacent edits are one change
            changes[-1] = changes[-1]._replace(end=change.end, new_end=change.new_end)
        else:
            changes.append(change)
    return changes
