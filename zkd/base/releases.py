"""Which releases of zkd this one works with, and what it says about the others. Pure."""

from __future__ import annotations

import re
from typing import Final

from zkd.base.errors import Reason

OLDEST: Final = (1, 3, 0)
"""The oldest release that may be a member beside this one, or a server for its commands. It is the
previous release, because the tests upgrade only from there."""
_OLDEST: Final = ".".join(map(str, OLDEST))
UPGRADE_FIRST: Final = f"upgrade it to {_OLDEST} first"
UPGRADE_NEXT: Final = f"Continue to this release only when no member is older than {_OLDEST}."
_RELEASE: Final = re.compile(r"-zkd-((\d{1,9})\.(\d{1,9})\.(\d{1,9})[\w.+-]{0,40})")


def release_in(version: str) -> str | None:
    """Return zkd's release in a server's version; None for Apache ZooKeeper."""
    return match[1] if (match := _RELEASE.search(version)) else None


def too_old(server: str, version: str) -> Reason | None:
    """Say that a server is too old, if its version proves that. `server` begins the sentence."""
    match = _RELEASE.search(version)
    if match is None or tuple(map(int, match.groups()[1:])) >= OLDEST:
        return None
    return Reason(
        "release_too_old", f"{server} runs zkd {match[1]}, which is too old: {UPGRADE_FIRST}"
    )
