"""Finds the members whose shared settings differ from the other members'. Pure.

The members exchange fingerprints of the settings in force, and never values. Members that run
Apache ZooKeeper or zkd 1.3.0 are not compared.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from typing import Final

from zkd.base.escape import visible
from zkd.config.fingerprints import Fingerprints
from zkd.telemetry.status.problems import WARNING, Problem

NAMED_MAX: Final = 8
"""The keys that one problem names, so that it fits a few lines of a terminal."""


def differences(settings: Mapping[int, Fingerprints], leader: int | None) -> Iterator[Problem]:
    """Yield a problem for each member that has another value than most members. In a tie, the
    leader's value counts, and otherwise the value of the lowest ID."""
    members = sorted(settings, key=lambda sid: (sid != leader, sid))
    differing: dict[int, list[str]] = defaultdict(list)
    for row in {row for sid in members for row in settings[sid]}:
        stated = {sid: settings[sid][row] for sid in members if row in settings[sid]}
        for name in {name for values in stated.values() for name in values}:
            values = {sid: one.get(name) for sid, one in stated.items()}
            [(usual, _)] = Counter(values.values()).most_common(1)  # of equal counts, the first
            for sid in (sid for sid, value in values.items() if value != usual):
                differing[sid].append(name)
    for sid, names in sorted(differing.items()):
        listed = visible(", ".join(sorted(names)[:NAMED_MAX]))
        more = f", and {len(names) - NAMED_MAX} more" if len(names) > NAMED_MAX else ""
        text = f"The settings of server {sid} differ from other members': {listed}{more}."
        action = "Make them equal on all members, and then reload or restart those that changed."
        yield Problem(WARNING, "settings_differ", text, action, None, sid)
