"""Writing the project of a new plugin. tests/integration builds and tests the projects."""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest

from tests.harness.errors import raises
from zkd.plugins.template import KINDS, write_project


@pytest.mark.parametrize("kind", KINDS)
def test_a_project_has_the_name_of_its_plugin(tmp_path: Path, kind: str) -> None:
    folder = tmp_path / "new" / "project"
    settings, module, test = write_project(f"{kind}.my-own", folder)
    assert {settings, module, test} == set(folder.iterdir())
    project = tomllib.loads(settings.read_text())["project"]
    assert project["name"] == f"zkd-{kind}-my-own"
    assert project["entry-points"] == {"zkd.plugins": {f"{kind}.my-own": module.stem}}
    assert (module.name, test.name) == (f"zkd_{kind}_my_own.py", "test_my_own.py")
    assert '"my-own"' in module.read_text()
    assert f'"{kind}.my-own"' in test.read_text()


def test_an_existing_file_stays_and_nothing_is_written(tmp_path: Path) -> None:
    mine = tmp_path / "test_a.py"
    mine.write_text("mine")
    with raises("file_exists", "test_a.py"):
        write_project("auth.a", tmp_path)
    assert list(tmp_path.iterdir()) == [mine]
    assert mine.read_text() == "mine"


def test_a_directory_that_cannot_be_created_is_named(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with raises("system_error", "below"):
        write_project("auth.a", tmp_path / "file" / "below")


@pytest.mark.parametrize(
    ("plugin", "fact"),
    [
        ("token", "KIND.NAME"),
        ("audit.mine", "observer"),
        ("auth.", "auth.NAME"),
        ("auth.../a", "'../a'"),
        ("auth.a\n", r"'a\n'"),
        ("auth.a-", "'a-'"),
        ("auth.world", "auth.world"),
        ("snapshot.zkd", "snapshot.zkd"),
        ("observer.change-stream", "observer.change-stream"),
    ],
)
def test_an_unusable_name_is_refused(tmp_path: Path, plugin: str, fact: str) -> None:
    with raises("usage", fact):
        write_project(plugin, tmp_path / "new")
    assert list(tmp_path.iterdir()) == []
