"""The differences of two values, as `zkd diff --with-data` prints them."""

from __future__ import annotations

import json
import random
import re

import pytest

from zkd.cli.past_trees import data_lines
from zkd.ops.diagnosis import changed_words as words


def state(shards: int, *down: int) -> bytes:
    replicas = {
        f"shard{n}": {"node": "solr:8983", "state": "down" if n in down else "active"}
        for n in range(shards)
    }
    return json.dumps(replicas, separators=(",", ":")).encode()


@pytest.mark.parametrize(("shards", "down"), [(250, [100]), (250, [0, 249]), (20_000, [5, 19_000])])
def test_compact_json_shows_only_its_changed_words(shards: int, down: list[int]) -> None:
    lines = data_lines(state(shards), state(shards, *down))
    for line, number in zip(lines, down, strict=True):
        assert f'{number}":{{"node":"solr:8983","state":"[-active-]{{+down+}}"' in line
        assert len(line) < 120


def test_short_new_and_unrelated_lines_are_shown_whole() -> None:
    assert data_lines(b"a\nworkers=4", b"a\nworkers=8") == ["- workers=4", "+ workers=8"]
    assert data_lines(None, b"a " * 200) == ["+ " + "a " * 200]
    assert data_lines(b"old " * 50, b"new " * 50) == ["- " + "old " * 50, "+ " + "new " * 50]


def test_changed_words_are_safe_for_a_terminal() -> None:
    (line,) = data_lines(state(9), state(9) + b"\x1b[2J\n")
    assert line.isprintable()
    assert r"\x1b[2J\n" in line


def test_the_marks_lead_back_to_both_texts(monkeypatch) -> None:
    monkeypatch.setattr(words, "CONTEXT", 1000)
    for seed in range(500):
        chance = random.Random(seed)
        monkeypatch.setattr(words, "STEPS_MAX", chance.choice([5, 5000]))
        old, new = (
            "same " * 9 + "".join(chance.choices("ab, ", k=chance.randrange(30))) for _ in range(2)
        )
        (marked,) = words.changed_words(old, new) or [old]
        assert re.sub(r"\{\+.*?\+\}|\[-|-\]", "", marked) == old, seed
        assert re.sub(r"\[-.*?-\]|\{\+|\+\}", "", marked) == new, seed


def test_the_work_is_bounded(monkeypatch) -> None:
    compared = 0

    class Word(str):
        __slots__ = ()
        __hash__ = str.__hash__

        def __eq__(self, other: object) -> bool:
            nonlocal compared
            compared += 1
            assert compared < 30_000
            return super().__eq__(other)

    monkeypatch.setattr(words, "STEPS_MAX", 10_000)
    old, new = (random.Random(seed).choices([Word("0"), Word("1")], k=5000) for seed in (1, 2))
    assert len(words._changes(old, new)) == 1
    long = "a " * words.CHARACTERS_MAX
    assert words.changed_words(long, long + "b") is None
