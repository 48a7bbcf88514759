"""Expands `${name}` like Java's PropertyExpander, with the configuration as system properties."""

from __future__ import annotations

import getpass
import os
import re
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

JAAS_FILE: Final = "java.security.auth.login.config"
PROPERTY: Final = "jaas.property."
"""The prefix of properties that are no keys of zkd (zkd/config/jaas_lines.py)."""

_REFERENCE: Final = re.compile(r"\$\{(?:\{.*?(?:\}\}|\Z)|([^}]*)\}|.*)", re.DOTALL)
"""`${{text}}` and a reference without its end are literal."""
_STANDARD: Final[Mapping[str, Callable[[], str]]] = {
    "/": lambda: "/",
    "file.separator": lambda: "/",
    "path.separator": lambda: ":",
    "line.separator": lambda: "\n",
    "java.io.tmpdir": lambda: "/tmp",
    "user.dir": os.getcwd,
    "user.home": lambda: str(Path.home()),
    "user.name": getpass.getuser,
}


def names_in(text: str) -> set[str]:
    """The properties that the lines of a text may refer to."""
    return set(re.findall(r"\$\{([^${}\n]+)\}", text))


def expand(text: str, settings: Mapping[str, str]) -> str:
    """Replace the references in a text. Raises KeyError with the name of an unset property.

    Apache ZooKeeper turns a key of zoo.cfg into the property `zookeeper.KEY`.
    """

    def value(found: re.Match[str]) -> str:
        name = found[1]
        if name is None:
            return found[0]
        bare = name.removeprefix("zookeeper.")
        for key in (PROPERTY + bare, bare, name):
            if key in settings:
                return settings[key]
        try:
            return _STANDARD[name]()
        except KeyError, OSError, RuntimeError:  # a container's user may have no name
            raise KeyError(name) from None

    return _REFERENCE.sub(value, text)
