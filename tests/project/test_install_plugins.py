"""`zkd install-plugins` with the real pip, in a virtual environment with the tests' packages."""

from __future__ import annotations

import json
import os
import site
import subprocess
import sysconfig
import venv
from pathlib import Path

import pytest

from tests.project.installs.wheels import badge, wheel

pytestmark = pytest.mark.system


class Environment:
    """An installation of zkd, whose own packages include `bundled` in version 1."""

    def __init__(self, folder: Path) -> None:
        self.wheels, self._prefix = folder, folder / "zkd"
        self.plugins = self._prefix / "lib/zkd-plugins"
        venv.create(self._prefix, symlinks=True)
        self.own = Path(sysconfig.get_path("purelib", "venv", {"base": str(self._prefix)}))
        adding = f"import site; site.addsitedir({site.getsitepackages()[0]!r})\n"
        (self.own / "tests.pth").write_text(adding)
        self.python("-m", "zipfile", "-e", wheel(folder, "bundled", source="OF = 'zkd'"), self.own)

    def python(self, *arguments: object) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [self._prefix / "bin/python", "-P", *map(str, arguments)],
            env=os.environ | {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(self.wheels)},
            umask=0o077,
            capture_output=True,
            text=True,
        )

    def install(self, *arguments: object) -> dict[str, str]:
        done = self.python("-m", "zkd", "install-plugins", "--json", *arguments)
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)["packages"]

    def refuse(self, code: str, *arguments: object) -> str:
        """Run an installation that must fail and change no file; its messages."""
        before = self.files()
        done = self.python("-m", "zkd", "install-plugins", "--json", *arguments)
        assert done.returncode == 2, done.stderr
        assert f'"{code}"' in done.stderr
        assert self.files() == before
        return done.stderr

    def files(self) -> dict[Path, bytes]:
        found = (self._prefix / "lib").rglob("*")
        return {path: path.read_bytes() for path in found if path.is_file()}


@pytest.fixture(name="environment")
def _environment(tmp_path: Path) -> Environment:
    return Environment(tmp_path)


def test_plugins_are_added_upgraded_and_removed_and_every_user_can_read_them(
    environment: Environment,
) -> None:
    plugin, _ = badge(environment.wheels)
    assert environment.install(plugin) == {"badge": "1", "badge_ids": "1"}
    wheel(environment.wheels, "badge_ids", "2", source="normalize = bytes.hex")
    assert environment.install("badge-ids==2") == {"badge": "1", "badge_ids": "2"}
    assert len(list(environment.plugins.glob("*.dist-info"))) == 2
    for path in (environment.plugins, *environment.plugins.rglob("*")):
        assert path.stat().st_mode & 0o777 == (0o755 if path.is_dir() else 0o644), path
    rows = json.loads(environment.python("-m", "zkd", "plugins", "--json").stdout)
    assert [row["state"] for row in rows if row["plugin"] == "auth.badge"] == ["used"]

    abandoned = environment.plugins.with_name(".installing-killed")
    abandoned.mkdir()
    assert environment.install("--replace") == {}
    assert not abandoned.exists()
    assert list(environment.plugins.iterdir()) == []


def test_a_plugin_never_replaces_a_library_of_zkd(environment: Environment) -> None:
    wheel(environment.wheels, "bundled", "2")
    greedy = wheel(environment.wheels, "greedy", requires=("bundled>=2",))
    assert "bundled==1" in environment.refuse("command_failed", greedy)

    environment.install(wheel(environment.wheels, "fork", module="bundled", source="OF = 'fork'"))
    assert environment.python("-c", "import zkd, bundled; print(bundled.OF)").stdout == "zkd\n"


def test_an_installation_that_would_break_another_plugin_changes_nothing(
    environment: Environment,
) -> None:
    wheel(environment.wheels, "shared", "1")
    wheel(environment.wheels, "shared", "2")
    environment.install(wheel(environment.wheels, "first", requires=("shared<2",)))
    second = wheel(environment.wheels, "second", requires=("shared>=2",))
    assert "first 1 has requirement shared<2" in environment.refuse("plugin_unusable", second)
