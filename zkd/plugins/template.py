"""Writes the project of a new plugin, for `zkd plugins new`.

The files in `templates` are also the examples of docs/plugins.md, into which
tests/project/generate.py copies them.
"""

from __future__ import annotations

import re
from contextlib import ExitStack
from importlib.metadata import entry_points
from importlib.resources import files
from pathlib import Path
from string import Template
from typing import Final

from zkd.base.errors import OperatorError, system_code
from zkd.plugins.api import ENTRY_POINT_GROUP
from zkd.plugins.auth import BUILT_IN
from zkd.plugins.loader import source_of

KINDS: Final = ("auth", "observer", "snapshot", "metrics")
"""The kinds of plugin that have a template."""
_NAME: Final = re.compile(r"[a-z][a-z0-9]*([_-][a-z0-9]+)*")
"""The names that are valid for a plugin and within the names of a module and of a distribution."""


def project_files(plugin: str) -> dict[str, str]:
    """Return the text of each file of the project for `plugin` (KIND.NAME), by the file's name.
    Raises OperatorError for an unusable name."""
    kind, name = _parts(plugin)
    module = f"zkd_{kind}_{name}".replace("-", "_")
    words = {
        "plugin": plugin,
        "name": name,
        "module": module,
        "distribution": module.replace("_", "-"),
    }
    sources = {
        "pyproject.toml": "pyproject.toml.in",
        f"{module}.py": f"{kind}.py.in",
        f"test_{module.removeprefix(f'zkd_{kind}_')}.py": f"test_{kind}.py.in",
    }
    templates = files("zkd.plugins") / "templates"
    return {
        file: Template((templates / source).read_text("utf-8")).substitute(words)
        for file, source in sources.items()
    }


def write_project(plugin: str, directory: Path) -> list[Path]:
    """Write the project for `plugin` (KIND.NAME) into `directory`, which is created if necessary,
    and return its files. Raises OperatorError, and then leaves none of them. Never overwrites."""
    texts = {directory / name: text for name, text in project_files(plugin).items()}
    try:
        directory.mkdir(parents=True, exist_ok=True)
        with ExitStack() as undo:
            for path, text in texts.items():
                with path.open("x", encoding="utf-8") as file:
                    undo.callback(path.unlink)
                    file.write(text)
            undo.pop_all()
    except FileExistsError as error:
        raise OperatorError(
            "this file already exists, so nothing was written",
            str(error.filename),
            "specify an empty or a new directory",
            code="file_exists",
        ) from error
    except OSError as error:
        raise OperatorError(
            f"the project cannot be written: {error.strerror}",
            str(error.filename or directory),
            "specify a directory to which this user can write",
            code=system_code(error),
        ) from error
    return list(texts)


def _parts(plugin: str) -> tuple[str, str]:
    kind, _, name = plugin.partition(".")
    if kind not in KINDS:
        what = f"there is no template for {plugin!r}"
        mend = f"specify KIND.NAME, where KIND is one of {', '.join(KINDS)}"
    elif not _NAME.fullmatch(name):
        what = f"{name!r} is not a valid name for a plugin"
        mend = f"specify {kind}.NAME, with lowercase letters, digits, and - or _ between them"
    elif _is_built_in(kind, name):
        what, mend = f"{plugin} is built into zkd", "choose another name"
    else:
        return kind, name
    raise OperatorError(what, mend=mend, code="usage")


def _is_built_in(kind: str, name: str) -> bool:
    """The names `a-b` and `a_b` would have the same module."""
    points = entry_points(group=ENTRY_POINT_GROUP, name=f"{kind}.{name.replace('-', '_')}")
    is_reserved = kind == "auth" and name in BUILT_IN
    return is_reserved or any(source_of(point).shipped for point in points)
