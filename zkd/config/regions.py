"""Validates the `region.NAME` keys."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from zkd.config.servers import OBSERVER, Membership

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,63}")


class RegionFault(NamedTuple):
    """An error of the key `key`, and what to do about it."""

    key: str
    what: str
    mend: str


def faults(regions: Mapping[str, tuple[int, ...]]) -> Iterator[RegionFault]:
    """The errors of the regions, which are given by name with their server IDs."""
    homes: dict[int, str] = {}
    spellings: dict[str, str] = {}
    for name, sids in regions.items():
        key = f"region.{name}"
        if not _NAME.fullmatch(name):
            mend = "use up to 64 letters, digits, _ and -, beginning with a letter or a digit"
            yield RegionFault(key, f"{key}: '{name}' is not a valid region name", mend)
        first = spellings.setdefault(name.lower(), name)
        if first != name:
            what = f"{key} and region.{first} differ only in letter case"
            yield RegionFault(key, what, "list all servers of a region on one line")
        for sid in sids:
            home = homes.setdefault(sid, name)
            if home != name:
                what = f"{key}: server {sid} is also in region.{home}"
                yield RegionFault(key, what, "list each server in one region only")


def doubts(regions: Mapping[str, tuple[int, ...]], members: Membership) -> Iterator[RegionFault]:
    """Probable typing errors: a region lists an unknown server while an observer has no region."""
    listed = {sid for sids in regions.values() for sid in sids}
    observers = (sid for sid, line in members.servers.items() if line.role == OBSERVER)
    left_out = min((sid for sid in observers if sid not in listed), default=None)
    if left_out is None:
        return
    for name, sids in regions.items():
        unknown = min((sid for sid in sids if sid not in members.servers), default=None)
        if unknown is not None:
            key = f"region.{name}"
            what = f"{key}: server {unknown} is not a member, and observer {left_out} has no region"
            yield RegionFault(key, what, "check the server IDs")
