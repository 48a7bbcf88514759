"""Validation of plugin metrics, so that one invalid family cannot break a whole response. Pure.

A family is dropped if it is not a MetricFamily, if its name is invalid or does not start with
`zkd_`, if its kind is unknown, if its label is invalid, or if its samples do not match its kind.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from zkd.plugins.api import HistogramValue, MetricFamily, SummaryValue

_NAME: Final = re.compile(r"zkd_[A-Za-z0-9_]+")
_LABEL: Final = re.compile(r"[A-Za-z][A-Za-z0-9_]*|")
_TYPES: Final[dict[str, type | tuple[type, ...]]] = {
    "gauge": (int, float),
    "counter": (int, float),
    "summary": SummaryValue,
    "histogram": HistogramValue,
}


def is_sound(family: object) -> bool:
    """Whether this is a family of a plugin, with fields and samples of the right types."""
    if not isinstance(family, MetricFamily):
        return False
    kind, samples = family.kind, family.samples
    return (
        _matches(_NAME, family.name)
        and _matches(_LABEL, family.label)
        and isinstance(family.help, str)
        and isinstance(kind, str)
        and kind in _TYPES
        and isinstance(samples, Mapping)
        and all(isinstance(key, str) for key in samples)
        and all(isinstance(value, _TYPES[kind]) for value in samples.values())
    )


def _matches(pattern: re.Pattern[str], text: object) -> bool:
    return isinstance(text, str) and pattern.fullmatch(text) is not None


def is_countable(family: object) -> bool:
    """Whether this is a sound counter or gauge, whose values can be added up over processes."""
    return (
        isinstance(family, MetricFamily)
        and is_sound(family)
        and all(isinstance(n, (int, float)) and abs(n) < 2**63 for n in family.samples.values())
        and family.kind in ("counter", "gauge")
    )
