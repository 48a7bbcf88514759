"""The generated parts of the manual are up to date, and docs/commands.md has every command."""

from __future__ import annotations

import re

import pytest

from tests.project.generate import DOCS, PAGES, generated, marks, names
from zkd.cli.shell_commands import COMMANDS
from zkd.cli.shell_session import names as shell_names

PAGE = (DOCS / "commands.md").read_text()


@pytest.mark.parametrize("name", PAGES)
def test_the_page_is_up_to_date(name: str) -> None:
    """To fix: python -m tests.project.generate."""
    assert generated(name) == (DOCS / name).read_text()


def test_the_page_agrees_with_the_help() -> None:
    assert marks(PAGE) == names()


def test_every_command_has_a_heading() -> None:
    headings = re.findall(r"^### (zkd .+)$", PAGE, re.MULTILINE)
    assert sorted(headings) == sorted(names())


def test_the_shells_commands_are_listed_with_their_options() -> None:
    section = PAGE.partition("\n## Shell commands\n")[2].partition("\n### ")[0]
    rows = re.findall(r"^\| `(.+) \|$", section.replace("\\|", "/"), re.MULTILINE)
    usages = {re.split("[ `]", row)[0]: row for row in rows}
    assert set(usages) == set(shell_names())
    for name in COMMANDS.keys() - {"ls2", "rmr"}:
        missing = [one for one in COMMANDS[name].options if f"-{one}" not in usages[name]]
        assert missing == [], name
