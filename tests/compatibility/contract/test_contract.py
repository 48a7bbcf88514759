"""A program that follows the last release's manual keeps working, or the changelog has its step.

`last_release.json` has the names that the manual showed (record.py). One of them may be missing
today only if a newer section of CHANGELOG.md lists it in a table `| Removed | Use instead |`.
"""

from __future__ import annotations

import json
import re
from functools import cache
from typing import Any

import pytest

import zkd
from tests.compatibility.contract import surface
from tests.compatibility.contract.record import RECORD, RELEASES, ROOT
from tests.compatibility.contract.surface import Surface
from tests.project.generate import CODES
from zkd.base import installation, releases
from zkd.server.admin.console.errors import STATUSES
from zkd.telemetry.status.problems import EVENT_LIMITS, RATE_LIMITS

PROMISED: Surface = json.loads(RECORD.read_text())
CHANGELOG = (ROOT / "CHANGELOG.md").read_text()


def removals(changelog: str) -> list[set[str]]:
    """The removed names of each row that is newer than the record and has a replacement."""
    unreleased = changelog.partition(f"\n## {PROMISED['version']} ")[0]
    tables = re.findall(r"^\| Removed \| Use instead \|\n((?:\|.*\n)+)", unreleased, re.MULTILINE)
    cells = re.findall(r"^\| (.+?) \| \S.* \|$", "".join(tables), re.MULTILINE)
    return [set(" ".join(re.findall(r"`(.+?)`", cell)).split()) for cell in cells]


def is_announced(name: str, changelog: str = CHANGELOG) -> bool:
    """Whether one row has all the words of `name`, such as a command and its option."""
    return any(set(name.split()) <= row for row in removals(changelog))


@cache
def running() -> Surface:
    return surface.running()


def missing(old: object, new: object, path: str = "") -> list[str]:
    """What a dict or list had and has not any more, as paths."""
    if isinstance(old, dict) and isinstance(new, dict):
        return [
            gone
            for name in old
            for gone in (
                missing(old[name], new[name], f"{path}{name}: ")
                if name in new
                else [f"{path}{name}"]
            )
        ]
    if isinstance(old, list) and isinstance(new, list):
        return [f"{path}{name}" for name in old if name not in new]
    return [] if old == new else [path]


def broken(old: object, new: object) -> list[str]:
    """What is missing without an announcement. A row names a JSON field without its parents."""
    return [
        path
        for path in missing(old, new)
        if not is_announced(re.sub(r"^[^/ ]+(/[^/ ]+)*/", "", path.rpartition(": ")[2]))
    ]


def test_only_a_new_row_with_a_replacement_announces_a_removal() -> None:
    table = "| Removed | Use instead |\n|---|---|\n| `zkd a --x`, `--y` | `--z` |\n| `b` |  |\n"
    released = f"\n## {PROMISED['version']} (date)\n"
    assert is_announced("zkd a --y", table + released)
    assert not is_announced("zkd a --y", released + table)
    for name in ("zkd c --y", "--z", "b"):
        assert not is_announced(name, table + released)


def test_commands_and_their_options() -> None:
    now, old = surface.commands(), PROMISED["commands"]
    gone = missing(*({name: one["options"] for name, one in group.items()} for group in (old, now)))
    assert [path for path in gone if not is_announced(re.sub("[:=]", "", path))] == []
    for name in old.keys() & now.keys():
        (least, most), (least_now, most_now) = old[name]["arguments"], now[name]["arguments"]
        assert least_now <= least, name
        assert most_now == -1 or 0 <= most <= most_now, name


def test_configuration_keys_and_their_other_spellings() -> None:
    now, old = surface.keys(), PROMISED["keys"]
    assert broken(old["applied"], now["applied"]) == []
    assert broken(old["ignored"], now["ignored"] | now["applied"]) == []


def test_log_events() -> None:
    assert broken(PROMISED["events"], sorted(surface.texts())) == []


def test_codes_of_errors() -> None:
    assert broken(PROMISED["codes"], sorted(surface.possible_codes())) == []


@pytest.mark.system
def test_the_next_record_will_have_the_codes() -> None:
    assert {"log_corrupt", "unknown_key", "no_leader", "bad_version"} <= set(surface.codes())


def test_the_manual_explains_every_code() -> None:
    """To fix: edit tests/project/codes.toml, and run python -m tests.project.generate."""
    used = {*surface.codes(), *(row[-4] for row in (*RATE_LIMITS, *EVENT_LIMITS))}
    of_commands = {*CODES["errors"], *CODES["problems"]}
    assert used - of_commands - CODES["reasons"].keys() - STATUSES.keys() == set()
    assert (of_commands | CODES["reasons"].keys()) - used == set()


def test_metrics() -> None:
    assert broken(PROMISED["metrics"], surface.metrics()) == []


def test_hooks_have_the_same_parameters() -> None:
    assert PROMISED["hooks"].items() <= surface.hooks().items()


def test_the_record_is_of_the_last_release() -> None:
    """The first section of the changelog is the version that is being written."""
    newest = re.findall(r"^## (\S+)", CHANGELOG, re.MULTILINE)[:2]
    assert PROMISED["version"] == [*RELEASES][-1], "see Releases in CONTRIBUTING.md"
    assert PROMISED["version"] in newest, "see Releases in CONTRIBUTING.md"


def test_a_new_version_works_with_the_previous_release() -> None:
    """Only upgrades from that release are tested. A recorded version has passed this test."""
    if zkd.__version__ not in RELEASES:
        assert ".".join(map(str, releases.OLDEST)) == [*RELEASES][-1]
    assert ".".join(map(str, releases.OLDEST)) in [*RELEASES][-2:]


def test_imports_of_the_manual() -> None:
    names = PROMISED["documented"]
    assert names
    assert broken(names, list(filter(surface.exists, names))) == []


def test_fixtures_of_pytest() -> None:
    assert broken(PROMISED["fixtures"], surface.fixtures()) == []


def test_environment_variables() -> None:
    assert broken(PROMISED["variables"], sorted(surface.constants())) == []


def test_python_names() -> None:
    now = surface.python()
    for name, old in PROMISED["python"].items():
        if not is_announced(name):
            check_python_name(name, old, now[name])


def check_python_name(name: str, old: Any, now: Any) -> None:
    """Functions may gain parameters that have a default; what a plugin implements may not."""
    if not isinstance(old, dict):
        assert accepts(now, old), name
        return
    assert set(now["abstract"]) <= set(old["abstract"]), name
    assert old["made"] is None or accepts(now["made"], old["made"]), name
    for member, parameters in old["members"].items():
        if is_announced(f"{name}.{member}"):
            continue
        if old["abstract"]:
            assert now["members"][member] == parameters, (name, member)
        else:
            assert accepts(now["members"][member], parameters), (name, member)


def accepts(now: list[str] | None, old: list[str] | None) -> bool:
    """Whether every call that fits the old parameters fits the new ones."""
    if old is None or now is None:
        return old == now
    by_place, by_place_now = (
        [one for one in names if not one.startswith("*")] for names in (old, now)
    )
    kept = by_place_now[: len(by_place)] + [one for one in now if one.startswith("*")]
    optional = {one.rstrip("=") for one in kept if one.endswith("=")}
    known = {one.rstrip("=") for one in kept}
    return (
        [one.rstrip("=") for one in by_place] == [one.rstrip("=") for one in kept[: len(by_place)]]
        and all(one.rstrip("=") in (optional if one.endswith("=") else known) for one in old)
        and all(one in old or one.endswith("=") or one in ("*", "**") for one in now)
    )


def test_which_signatures_accept_the_old_calls() -> None:
    old = ["a", "b=", "*c="]
    assert accepts(["a", "b=", "d=", "*c=", "*e="], old)
    assert accepts(["a=", "b=", "*c="], old)
    assert not accepts(["a", "d=", "b=", "*c="], old)
    assert not accepts(["a", "b=", "*c=", "*e"], old)
    assert not accepts(["a", "b", "*c="], old)
    assert not accepts(["a", "b="], old)


@pytest.mark.parametrize("word", surface.WORDS)
@pytest.mark.system
def test_lines_of_four_letter_words(word: str) -> None:
    """Each role has the lines that it had."""

    def by_role(groups: Surface) -> Surface:
        roles = {role for group in groups for role in group.split()}
        return {
            role: [name for group in groups if role in group.split() for name in groups[group]]
            for role in roles
        }

    assert broken(by_role(PROMISED["words"][word]), by_role(running()["words"][word])) == []


@pytest.mark.parametrize("group", ["attributes", "fields", "prometheus", "routes"])
@pytest.mark.system
def test_what_servers_answer(group: str) -> None:
    assert broken(PROMISED[group], running()[group]) == []


@pytest.mark.parametrize("group", ["api", "printed"])
@pytest.mark.system
def test_fields_of_the_api_and_of_commands(group: str) -> None:
    """A list that is empty in this run, such as the list of problems, shows no fields. A compiled
    installation gives no reason for being plain Python."""
    now = running()[group]

    def can_be_seen(name: str, field: str) -> bool:
        if name == "version --json" and field in ("not_compiled_because", "to_compile"):
            return installation.plain() is not None
        items, inside, _ = field.rpartition("[]/")
        return not inside or any(one.startswith(items + inside) for one in now.get(name, ()))

    old = {
        name: [field for field in fields if can_be_seen(name, field)]
        for name, fields in PROMISED[group].items()
    }
    assert broken(old, now) == []
