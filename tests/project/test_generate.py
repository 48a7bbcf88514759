"""The generated parts of the manual are up to date, and docs/commands.md has every command."""

from __future__ import annotations

import dataclasses
import re

import pytest

from tests.project.generate import DOCS, PAGES, REFERENCE, example_files, generated, marks, names
from zkd.cli.shell_commands import COMMANDS
from zkd.cli.shell_session import names as shell_names
from zkd.plugins import api

PAGE = (DOCS / "commands.md").read_text()


@pytest.mark.parametrize("name", PAGES)
def test_the_page_is_up_to_date(name: str) -> None:
    """To fix: python -m tests.project.generate."""
    assert generated(name) == (DOCS / name).read_text()


def test_the_manual_shows_every_file_of_the_plugins_templates() -> None:
    page = (DOCS / "plugins.md").read_text()
    assert [name for name, text in example_files().items() if text not in page] == []


def test_the_reference_explains_every_field_of_the_plugin_api() -> None:
    listed = [value for values in REFERENCE.values() for value in values]
    exported = [getattr(api, name) for name in api.__all__]
    assert [one for one in filter(dataclasses.is_dataclass, exported) if one not in listed] == []
    unexplained = [
        f"{value.__name__}.{field.name}"
        for value in filter(dataclasses.is_dataclass, listed)
        for field in dataclasses.fields(value)
        if not re.search(rf"`{field.name}[`(]", value.__doc__)
    ]
    assert unexplained == []


def test_the_page_agrees_with_the_help() -> None:
    assert marks(PAGE) == names()


def test_every_command_has_a_heading() -> None:
    headings = re.findall(r"^### (zkd .+)$", PAGE, re.MULTILINE)
    assert sorted(headings) == sorted(names())


def test_the_shells_commands_are_listed_with_their_options() -> None:
    section = PAGE.partition("\n## Shell commands\n")[2].partition("\n#")[0]
    rows = re.findall(r"^\| `(.+) \|$", section.replace("\\|", "/"), re.MULTILINE)
    usages = {re.split("[ `]", row)[0]: row for row in rows}
    assert set(usages) == set(shell_names())
    for name in COMMANDS.keys() - {"ls2", "rmr"}:
        missing = [one for one in COMMANDS[name].options if f"-{one}" not in usages[name]]
        assert missing == [], name
