"""`make test` first says what it will install, and `make quick` installs only Python packages."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
STEPS = ("Debian packages", "Python packages", "compiles", "downloads", "runs the tests")


@pytest.fixture
def make(tmp_path):
    """Runs make as on a new machine, which lacks only the Debian packages that a call names."""

    def run(*words, **variables):
        new = {"VENV": tmp_path, "DOWNLOADED": tmp_path / "downloaded", "PYTHON": sys.executable}
        new |= {"SYSTEM_PACKAGES": "", "KERBEROS_PACKAGES": "", "LDAP_PACKAGES": ""}
        command = ["make", *(f"{name}={value}" for name, value in new.items()), *words]
        environment = {"PATH": os.environ["PATH"], **variables}
        return subprocess.check_output(command, cwd=ROOT, env=environment, text=True)

    return run


def steps(printed):
    return [step for step in STEPS if step in printed]


def test_only_what_is_missing_is_announced(make, tmp_path):
    printed = make("announce", "SYSTEM_PACKAGES=zkd-absent")
    assert steps(printed) == list(STEPS)
    assert "as root: zkd-absent\n" in printed
    assert printed.count(" minutes\n") == 3
    assert "compiles" not in make("announce", ZKD_COMPILE="0")
    for name in (".kerberos", ".ldap", ".compiled", "downloaded"):
        (tmp_path / name).touch()
    assert steps(make("announce")) == ["runs the tests"]
    os.utime(tmp_path / ".compiled", (0, 0))
    assert steps(make("announce")) == ["compiles", "runs the tests"]


def test_the_announcement_comes_first(make):
    assert make("--dry-run", "test").startswith(make("--dry-run", "announce"))


def test_make_quick_neither_compiles_nor_installs_a_debian_package(make, tmp_path):
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "python").touch()
    commands = make("--dry-run", "quick")
    assert "pip install" in commands
    unwanted = ("system-packages", "hatch_build", "gssapi", "python-ldap")
    assert [word for word in unwanted if word in commands] == []
