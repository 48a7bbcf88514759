"""Installs plugins and their libraries into zkd's plugin directory.

pip works on a copy of the directory, in a temporary virtual environment. It sees zkd's own packages
there as installed, but outside that environment, so it can neither replace nor remove them. The
copy takes the directory's place only if all requirements are met.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import venv
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from importlib import metadata, util
from pathlib import Path
from typing import Final

from zkd import PLUGIN_DIRECTORY
from zkd.base import on_disk
from zkd.base.errors import OperatorError

DIRECTORY: Final = Path(PLUGIN_DIRECTORY)
_UMASK: Final = 0o022
"""The server's user must read the files, whatever the umask of the user who installs them."""
_STANDARD_ERROR: Final = 2
"""Receives pip's messages, because the standard output is for the command's result."""


def install(requirements: Sequence[str], *, replace: bool) -> dict[str, str]:
    """Install requirements in pip's notation, and return the versions of all packages that the
    directory then has. With `replace`, its previous packages are removed."""
    if util.find_spec("pip") is None:
        what, mend = "zkd's environment has no pip", f"run `{sys.executable} -m ensurepip`"
        raise OperatorError(what, sys.prefix, mend, code="command_failed")
    if not os.access(DIRECTORY.parent, os.W_OK):
        mend = "run the command as root; for a container, build the plugins into the image"
        what = "this user cannot write to zkd's installation"
        raise OperatorError(what, str(DIRECTORY.parent), mend, code="permission_denied")
    with _workplace() as work:
        venv.create(work, symlinks=True)
        staged = Path(sysconfig.get_path("purelib", "venv", {"base": str(work)}))
        if not replace and on_disk.is_dir(DIRECTORY):
            shutil.copytree(DIRECTORY, staged, symlinks=True, dirs_exist_ok=True)
        if requirements:
            _run_pip(work, requirements)
        packages = _versions([str(staged)])
        _refuse_unmet_requirements(work, packages)
        _take_place(staged, work / "previous")
    return packages


@contextmanager
def _workplace() -> Iterator[Path]:
    """Yield an empty directory beside the plugin directory, to one process at a time."""
    lock, umask = os.open(DIRECTORY.parent, os.O_RDONLY), os.umask(_UMASK)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for abandoned in DIRECTORY.parent.glob(".installing-*"):  # by a run that was killed
            shutil.rmtree(abandoned)
        with tempfile.TemporaryDirectory(prefix=".installing-", dir=DIRECTORY.parent) as name:
            yield Path(name)
    finally:
        os.umask(umask)
        os.close(lock)


def _own_path() -> list[str]:
    return [entry for entry in sys.path if entry != PLUGIN_DIRECTORY]


def _versions(path: Iterable[str]) -> dict[str, str]:
    """Return the packages on an import path. As for an import, the first of a name counts."""
    found: dict[str, str] = {}
    for package in metadata.distributions(path=list(path)):
        found.setdefault(package.name, package.version)
    return dict(sorted(found.items()))


def _pip(work: Path, *arguments: str, output: int) -> subprocess.CompletedProcess[str]:
    """Run pip with the server's order of imports: zkd's own packages, and then the plugins."""
    command = [str(work / "bin/python"), "-Pm", "pip", "--disable-pip-version-check", *arguments]
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(_own_path())}
    return subprocess.run(command, env=environment, stdout=output, text=True, check=False)


def _run_pip(work: Path, requirements: Sequence[str]) -> None:
    pins = work / "constraints.txt"
    pins.write_text("".join(f"{name}=={own}\n" for name, own in _versions(_own_path()).items()))
    arguments = ("install", "--constraint", str(pins), "--", *requirements)
    if _pip(work, *arguments, output=_STANDARD_ERROR).returncode:
        raise OperatorError(
            "pip could not install the plugins; nothing was changed",
            str(DIRECTORY),
            "read pip's message above; a constraint in it is a package of zkd's own environment, "
            "whose version a plugin must accept",
            code="command_failed",
        )


def _refuse_unmet_requirements(work: Path, packages: Iterable[str]) -> None:
    """pip installs a package even if that breaks another, and keeps one that was compiled for
    another Python. Faults of zkd's own packages are no reason to refuse."""
    names = {_normalized(name) for name in packages}
    lines = _pip(work, "check", output=subprocess.PIPE).stdout.splitlines()
    if unmet := [line for line in lines if _normalized(line.partition(" ")[0]) in names]:
        raise OperatorError(
            "nothing was changed, because these packages would not work: " + " ".join(unmet),
            str(DIRECTORY),
            "name all plugins that you need, and add --replace",
            code="plugin_unusable",
        )


def _normalized(name: str) -> str:
    return name.lower().replace("_", "-").replace(".", "-")


def _take_place(staged: Path, previous: Path) -> None:
    try:
        if on_disk.is_dir(DIRECTORY):
            shutil.move(DIRECTORY, previous)  # a directory of an image's layer cannot be renamed
        staged.rename(DIRECTORY)
    except BaseException:
        if on_disk.is_dir(previous) and on_disk.is_dir(staged):
            shutil.copytree(previous, DIRECTORY, symlinks=True, dirs_exist_ok=True)
        raise
