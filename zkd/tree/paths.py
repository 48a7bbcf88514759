"""Znode paths: validation and ancestors.

Source: `PathUtils.validatePath` of Apache ZooKeeper; docs/development/client-protocol.md 10.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final

from zkd.base.jute.protocol import Err
from zkd.tree.errors import ClientRefusal

ROOT: Final = "/"
SYSTEM: Final = "/zookeeper"
SYSTEM_PREFIX: Final = "/zookeeper/"
"""Nodes below this prefix are not in the tree's digest."""
QUOTA: Final = "/zookeeper/quota"
CONFIG: Final = "/zookeeper/config"
OBSERVERS: Final = "/zookeeper/observers"
"""The positions and locks of the commit observers that run once for the ensemble."""
KEEPER: Final = "/keeper"
"""The parent of the znodes by which ClickHouse Keeper announces its operations."""
KEEPER_FLAGS: Final = "/keeper/feature_flags"

SPECIAL: Final = frozenset({ROOT, SYSTEM, QUOTA, CONFIG})
"""Paths that cannot be deleted."""

# Java looks at UTF-16 units: characters above U+FFFF are pairs out of D800..DFFF.
_COMPONENT: Final = (
    r"/(?!\.{1,2}(?:/|\Z))[^/\x00-\x1f\x7f-\x9f\ud800-\uf8ff\ufff0-\uffff\U00010000-\U0010ffff]+"
)
_VALID: Final = re.compile(rf"(?:{_COMPONENT})+\Z").match


def is_valid(path: str) -> bool:
    if path.isascii() and path.isprintable() and "//" not in path and "/." not in path:
        return path[:1] == "/" and (path[-1] != "/" or path == "/")
    return _VALID(path) is not None


def is_below(path: str, parent: str) -> bool:
    """Return whether `path` is `parent` or lies below it."""
    return f"{path}/".startswith(f"{parent.rstrip('/')}/")


def upwards(path: str) -> list[str]:
    """Return `path` and the paths above it, the root last."""
    ends = [at for at in range(len(path) - 1, 0, -1) if path[at] == "/"]
    return [path, *[path[:at] for at in ends], ROOT] if path != ROOT else [ROOT]


def parent_and_name(path: str) -> tuple[str, str]:
    """Return (parent, name). Only a missing slash or a NUL raises ClientRefusal(BAD_ARGUMENTS)."""
    slash = path.rfind("/")
    if slash < 0 or "\0" in path:
        raise ClientRefusal(Err.BAD_ARGUMENTS)
    return path[:slash] or ROOT, path[slash + 1 :]


class SiblingRun:
    """Splits paths at their last slash. Consecutive siblings share the string of their parent,
    which is therefore copied and hashed only once."""

    def __init__(self) -> None:
        self._parent = ""

    def parent(self, path: str) -> str:
        """Return the part before the last slash, which is empty for a child of the root."""
        slash = path.rfind("/")
        if slash != len(self._parent) or not path.startswith(self._parent):
            self._parent = path[:slash]
        return self._parent


def ancestors(path: str, lengths: Collection[int]) -> list[str]:
    """Return the ancestors of `path` whose length in characters is in `lengths`, nearest first.
    Looking up every ancestor of a very deep path would copy and hash millions of characters."""
    size = len(path)
    if len(lengths) < path.count("/"):
        ends = [n for n in lengths if 0 < n < size and (n == 1 or path[n] == "/")]
        ends.sort(reverse=True)
    else:
        ends = []
        at = path.rfind("/")
        while at > 0:
            if at in lengths:
                ends.append(at)
            at = path.rfind("/", 0, at)
        if size > 1 and 1 in lengths:
            ends.append(1)
    return [path[:end] for end in ends]
