"""Text for a terminal: whole words, whole commands, and nothing lost."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rich.console import Console
from rich.table import Table

from zkd.cli import tables, terminal


@given(st.lists(st.text("ab`:;/\u65e5", min_size=1, max_size=15), min_size=1), st.integers(30, 90))
def test_no_word_is_divided_or_lost(words: list[str], room: int) -> None:
    text = " ".join(words)
    lines = terminal.wrapped(text, room).split("\n")
    assert " ".join(lines).split() == words
    assert "`" in text or max(map(terminal.width, lines)) <= room


def test_a_command_stays_on_one_line() -> None:
    command = "chown -R zkd: /srv/coordination/data"
    text = f"  to fix it: it belongs to root; run as root: {command}; then see `zkd status zk1`"
    assert terminal.wrapped(text, 60).split("\n") == [
        "  to fix it: it belongs to root; run as root:",
        f"    {command}; then see",
        "    `zkd status zk1`",
    ]
    assert terminal.wrapped(text, None) == text


# -- tables: one line a row, also where characters are wide or unprintable -------------------------

ROWS: list[tuple[object, ...]] = [
    ("0x1", 30_000, "10.0.0.1:4711"),
    ("0x22222222", "", "\u65e5\u672c"),
    ("\x1b[31m", 1, "[bold]x[/bold] :smile:"),
]


@pytest.mark.parametrize("rows", [ROWS, ROWS[:1], []])
def test_a_list_looks_as_rich_prints_a_table(
    rows: list[tuple[object, ...]], capsys: pytest.CaptureFixture[str]
) -> None:
    tables.show(("Session", "ms", "Client"), iter(rows))
    shown = capsys.readouterr().out
    table = Table("Session", "ms", "Client", box=None, pad_edge=False)
    for row in rows:
        table.add_row(*map(tables.plain, row))
    console = Console(highlight=False)
    console.width = tables.width_of(console, table)
    console.print(table)
    assert shown == capsys.readouterr().out


def test_a_long_row_is_not_folded(capsys: pytest.CaptureFixture[str]) -> None:
    tables.show(("A", "B"), [("x" * 5000, "y")])
    title, row = capsys.readouterr().out.splitlines()
    assert row == "x" * 5000 + "  y"
    assert title == "A" + " " * 5001 + "B"
