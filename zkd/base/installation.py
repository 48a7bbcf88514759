"""Information about this installation: its files, whether it is compiled, and how to compile it.

The modules that serve requests are compiled at installation if possible (hatch_build.py). Otherwise
zkd runs as plain Python, and zkd/not_compiled.txt contains the reason. In a checkout that file is
in .venv/compile.
"""

from __future__ import annotations

import json
import shlex
import sys
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from zkd import COMPILED, __version__
from zkd.base import on_disk

DISTRIBUTION = "zkd-server"
"""The name of zkd for pip. Another project has the name `zkd` on PyPI."""

PACKAGE = Path(__file__).parents[1]


def shipped(name: str) -> Path:
    """Return a directory that comes with zkd: in the installed package, or in the checkout."""
    inside = PACKAGE / name
    return inside if on_disk.is_dir(inside) else PACKAGE.parent / name


def manual() -> Path:
    """Return the directory that messages call docs/."""
    return shipped("docs")


@dataclass(frozen=True, slots=True)
class Plain:
    """Why zkd is not compiled here, and the command that compiles it."""

    reason: str
    mend: str


@cache
def plain() -> Plain | None:
    """Return why this process runs as plain Python; None if it runs compiled."""
    if COMPILED:
        return None
    checkout = PACKAGE.parent
    if on_disk.exists(checkout / "hatch_build.py"):
        reason = _reason(checkout / ".venv" / "compile")
        mend = f"make -C {shlex.quote(str(checkout))} compile"
        return Plain(reason or "the modules of this checkout are not compiled", mend)
    return Plain(_reason(PACKAGE) or "it was installed without compiled modules", _install_again())


def _reason(folder: Path) -> str:
    try:
        return (folder / "not_compiled.txt").read_text().strip()
    except OSError:
        return ""


def _install_again() -> str:
    """Return the pip command that reinstalls zkd. It bypasses pip's cache, which holds the wheel of
    plain Python."""
    python = shlex.quote(sys.executable)
    return f"{python} -m pip install --no-cache-dir --force-reinstall --no-deps {_sources()}"


def _sources() -> str:
    """Where zkd was installed from, as an argument for pip (the file is that of PEP 610)."""
    from importlib import metadata  # slow to import, and most commands do not need it

    try:
        found = metadata.distribution(DISTRIBUTION).read_text("direct_url.json")
    except metadata.PackageNotFoundError:
        found = None
    if found is None:  # from an index
        return f"--no-binary {DISTRIBUTION} {DISTRIBUTION}=={__version__}"
    origin = json.loads(found)
    url = origin["url"]
    if url.endswith(".whl"):
        return "SOURCES (a checkout of zkd, its sdist or its git URL)"
    if "vcs_info" in origin:
        url = f"{origin['vcs_info']['vcs']}+{url}@{origin['vcs_info']['commit_id']}"
    return shlex.quote(url)
