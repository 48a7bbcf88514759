"""The counters and gauges of auth providers, on their way from each process to the exporters.

They travel in two hidden sets of the metrics table, so that they are added up like zkd's own
metrics, and so that a counter does not fall when a process restarts. The key of a sample contains
the name, the help and the label of its family. A provider's `trouble` travels in a third set.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable, Mapping
from typing import Any, Final

from zkd.config.redaction import CONCEALED
from zkd.plugins import api
from zkd.plugins.guard import Late, Limited, PluginFaults
from zkd.plugins.loader import Loaded, PluginSet, overrides

SETS: Final[dict[api.MetricKind, str]] = {
    "counter": "zkd_provider_counts_total",
    "gauge": "zkd_provider_gauges",
}
LIMIT_S: Final = 0.05
PAUSE_S: Final = 60.0
"""How long a provider is not asked after a timeout, because clients wait meanwhile."""
SAMPLES_MAX: Final = 1000
TROUBLE_MAX: Final = 500
"""The characters of a provider's `trouble` that are shown."""


class _Source:
    """One provider that has metrics or reports trouble."""

    def __init__(self, loaded: Loaded[api.AuthProvider], faults: PluginFaults) -> None:
        self.scheme = loaded.item.scheme
        self._loaded = loaded
        self._faults = faults
        self._helper = Limited(f"{loaded.item.scheme} metrics")
        self._paused_until = 0.0
        self._counts: dict[str, api.Number] = {}

    def samples(self, kind: api.MetricKind) -> dict[str, api.Number]:
        """Without an answer, gauges are omitted, and counters keep their last values."""
        found = self._ask("metrics", lambda: self._read(kind))
        if kind == "counter":
            found = self._counts = found or self._counts
        return found

    def troubles(self) -> dict[str, api.Number]:
        """The provider's sentence after its scheme, with the value 1; empty if all is well."""
        return self._ask("trouble", self._read_trouble)

    def _read_trouble(self) -> dict[str, api.Number]:
        sentence = self._loaded.item.trouble()
        return {f"{self.scheme}: {CONCEALED.text(sentence)[:TROUBLE_MAX]}": 1} if sentence else {}

    def _ask(self, method: str, read: Callable[[], dict[str, api.Number]]) -> dict[str, api.Number]:
        if time.monotonic() < self._paused_until or self._helper.left:
            return {}
        source = self._loaded.source
        try:
            return self._helper.run(read, LIMIT_S)
        except Late as late:
            self._paused_until = time.monotonic() + PAUSE_S
            self._faults.report(source, "late", f"{late} in {method}")
        except (Exception, SystemExit) as error:  # noqa: BLE001  a plugin call
            self._faults.report(source, "raised", f"raised an exception in {method}", error)
        return {}

    def _read(self, kind: api.MetricKind) -> dict[str, api.Number]:
        families = list(self._loaded.item.metrics())
        good = list(filter(is_countable, families))
        if len(good) < len(families):
            text = "returned something other than counters and gauges named zkd_* from metrics"
            self._faults.report(self._loaded.source, "rubbish", text)
        if sum(len(family.samples) for family in good) > SAMPLES_MAX:
            text = f"returned more than {SAMPLES_MAX} samples from metrics"
            self._faults.report(self._loaded.source, "rubbish", text)
            return {}
        return {
            json.dumps([family.name, family.help, family.label, key]): _plain(value)
            for family in good
            if family.kind == kind
            for key, value in family.samples.items()
            if bool(key) == bool(family.label)
        }


def _plain(value: Any) -> api.Number:
    """The bus takes no subclasses of numbers."""
    return int(value) if isinstance(value, int) else float(value)


class ProviderMetrics:
    """The metrics of the auth providers of one process. One thread at a time may read them."""

    def __init__(self) -> None:
        self._sources: list[_Source] = []
        self._watched: list[_Source] = []

    def add(self, plugins: PluginSet) -> None:
        """Include the providers of these plugins."""
        counting = (one for one in plugins.auth if overrides(one.item, "metrics"))
        self._sources += [_Source(one, plugins.faults) for one in counting]
        watching = (one for one in plugins.auth if overrides(one.item, "trouble"))
        self._watched += [_Source(one, plugins.faults) for one in watching]

    def register(self, read_set: Any) -> None:
        """Feed the process's metrics. `read_set` is the method of its `Metrics`."""
        for kind, name in SETS.items():
            read_set(name, lambda kind=kind: self.samples(kind))
        read_set("zkd_auth_trouble", self._troubled)
        read_set("zkd_provider_troubles", self._troubles)

    def _troubled(self) -> dict[str, api.Number]:
        return {source.scheme: len(source.troubles()) for source in self._watched}

    def _troubles(self) -> dict[str, api.Number]:
        return {text: 1 for source in self._watched for text in source.troubles()}

    def samples(self, kind: api.MetricKind) -> dict[str, api.Number]:
        """Return the present samples of one kind, by their keys in the hidden set."""
        found: dict[str, api.Number] = {}
        for source in self._sources:
            for key, value in source.samples(kind).items():
                found[key] = found.get(key, 0) + value
        return found


def families_in(merged: Mapping[str, Any]) -> list[api.MetricFamily]:
    """Return the providers' families in the merged metrics of a server."""
    found: dict[tuple[str, api.MetricKind, str, str], dict[str, api.Value]] = {}
    for kind, name in SETS.items():
        for key, value in sorted(merged.get(name, {}).items()):
            family, help_text, label, sample = json.loads(key)
            found.setdefault((family, kind, help_text, label), {})[sample] = value
    return [api.MetricFamily(*head, samples) for head, samples in found.items()]


_NAME: Final = re.compile(r"zkd_[A-Za-z0-9_]+")
_LABEL: Final = re.compile(r"[A-Za-z][A-Za-z0-9_]*|")
_TYPES: Final[dict[str, type | tuple[type, ...]]] = {
    "gauge": (int, float),
    "counter": (int, float),
    "summary": api.SummaryValue,
    "histogram": api.HistogramValue,
}


def is_sound(family: object) -> bool:
    """Whether this is a family of a plugin, with fields and samples of the right types.
    Callers drop any other, so that one invalid family cannot break a whole response."""
    if not isinstance(family, api.MetricFamily):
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
        isinstance(family, api.MetricFamily)
        and is_sound(family)
        and all(isinstance(n, (int, float)) and abs(n) < 2**63 for n in family.samples.values())
        and family.kind in ("counter", "gauge")
    )
