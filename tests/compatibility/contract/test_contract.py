"""A program written against a release keeps working: all that it could use is still there.

`releases` has what each release showed (record.py). More may be there today; what is missing or has
changed its form breaks somebody's program. What was wrong then and is right now stands in `MENDED`
with its reason.
"""

from __future__ import annotations

import json
import re
from functools import cache
from typing import Any

import pytest

from tests.compatibility.contract import surface
from tests.compatibility.contract.record import RELEASES, ROOT, record_file
from tests.compatibility.contract.surface import Surface
from tests.project.generate import CODES, DOCS
from zkd.base import installation
from zkd.telemetry.status.problems import EVENT_LIMITS, RATE_LIMITS

MENDED: dict[str, str] = {
    "reply.large": "a multiRead with a large result gets an error, and its client stays",
    "XDG_RUNTIME_DIR": "logind removes that directory at logout, with the sockets of the server",
}
"""Names that are gone or changed on purpose, with the reason."""


@cache
def recorded(version: str) -> Surface:
    found: Surface = json.loads(record_file(version).read_text())
    return found


@pytest.fixture(params=RELEASES)
def promised(request: pytest.FixtureRequest) -> Surface:
    return recorded(request.param)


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
    return [one for one in missing(old, new) if one.rpartition(": ")[2] not in MENDED]


def test_commands_and_their_options(promised: Surface) -> None:
    now = surface.commands()
    old = promised["commands"]
    assert (
        broken({k: v["options"] for k, v in old.items()}, {k: v["options"] for k, v in now.items()})
        == []
    )
    for name, command in old.items():
        (least, most), (least_now, most_now) = command["arguments"], now[name]["arguments"]
        assert least_now <= least, name
        assert most_now == -1 or 0 <= most <= most_now, name


def test_configuration_keys_and_their_other_spellings(promised: Surface) -> None:
    now, old = surface.keys(), promised["keys"]
    assert broken(old["applied"], now["applied"]) == []
    assert broken(old["ignored"], now["ignored"] | now["applied"]) == []


def test_log_events(promised: Surface) -> None:
    assert broken(promised["events"], sorted(surface.texts())) == []


def test_codes_of_errors(promised: Surface) -> None:
    """The records up to 1.1.0 have no codes."""
    assert broken(promised.get("codes", []), sorted(surface.possible_codes())) == []


@pytest.mark.system
def test_the_next_record_will_have_the_codes() -> None:
    assert {"log_corrupt", "unknown_key", "no_leader", "bad_version"} <= set(surface.codes())


def test_the_manual_explains_every_code() -> None:
    """To fix: edit tests/project/codes.toml, and run python -m tests.project.generate."""
    used = {*surface.codes(), *(row[-4] for row in (*RATE_LIMITS, *EVENT_LIMITS))}
    of_commands = {*CODES["errors"], *CODES["problems"]}
    of_servers: set[str] = set()
    for page, header in (("admin.md", "| Code | Reason |"), ("api.md", "| Status | `code` |")):
        table = (DOCS / page).read_text().partition(header)[2].partition("\n\n")[0]
        of_servers.update(re.findall(r"`(\w+)`", table))
    assert used - of_commands - of_servers == set()
    assert of_commands - used == set()


def test_metrics(promised: Surface) -> None:
    assert broken(promised["metrics"], surface.metrics()) == []


def test_hooks_have_the_same_parameters(promised: Surface) -> None:
    assert promised["hooks"].items() <= surface.hooks().items()


def test_every_earlier_version_has_a_record() -> None:
    """The first section of the changelog is the version that is being written."""
    headings = re.findall(r"^## (\d\S*)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    assert len(headings) > 1
    assert set(headings[1:]) - set(RELEASES) == set(), "see Releases in CONTRIBUTING.md"
    assert [version for version in RELEASES if not record_file(version).exists()] == []


def test_imports_of_the_manual(promised: Surface) -> None:
    assert promised["documented"]
    assert [name for name in promised["documented"] if not surface.exists(name)] == []


def test_fixtures_of_pytest(promised: Surface) -> None:
    assert broken(promised["fixtures"], surface.fixtures()) == []


def test_environment_variables(promised: Surface) -> None:
    assert broken(promised["variables"], sorted(surface.constants())) == []


def test_python_names(promised: Surface) -> None:
    now = surface.python()
    for name, old in promised["python"].items():
        check_python_name(name, old, now[name])


def check_python_name(name: str, old: Any, now: Any) -> None:
    """Functions may gain parameters that have a default; what a plugin implements may not."""
    if not isinstance(old, dict):
        assert accepts(now, old), name
        return
    assert set(now["abstract"]) <= set(old["abstract"]), name
    assert old["made"] is None or accepts(now["made"], old["made"]), name
    for member, parameters in old["members"].items():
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
def test_lines_of_four_letter_words(promised: Surface, word: str) -> None:
    """Each role has the lines that it had."""

    def by_role(groups: Surface) -> Surface:
        roles = {role for group in groups for role in group.split()}
        return {
            role: [name for group in groups if role in group.split() for name in groups[group]]
            for role in roles
        }

    assert broken(by_role(promised["words"][word]), by_role(running()["words"][word])) == []


@pytest.mark.parametrize("group", ["attributes", "fields", "prometheus", "routes"])
@pytest.mark.system
def test_what_servers_answer(promised: Surface, group: str) -> None:
    assert broken(promised[group], running()[group]) == []


@pytest.mark.parametrize("group", ["api", "printed"])
@pytest.mark.system
def test_fields_of_the_api_and_of_commands(promised: Surface, group: str) -> None:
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
        for name, fields in promised[group].items()
    }
    assert broken(old, now) == []
