"""The list of installed plugins: where each runs, and why a plugin is not used."""

from __future__ import annotations

from dataclasses import dataclass, replace

from zkd.base.errors import OperatorError
from zkd.plugins import loader
from zkd.plugins.api import KINDS, Config
from zkd.plugins.guard import Provenance
from zkd.plugins.loader import KINDS_OF_ROLE, Role

_PROCESSES: dict[Role, str] = {
    "frontend": "front-ends",
    "peer": "peer",
    "admin": "admin",
    "web": "admin",
    "snapshot": "zkd snapshot",
    "traces": "admin",
}


@dataclass(frozen=True, slots=True)
class PluginRow:
    """One plugin in the list.

    `state` is used, off (disabled or not configured) or refused. `offers` contains the names of
    its schemes, observers, formats, exporters or sinks. `reason` explains a refusal.
    """

    plugin: str
    kind: str
    distribution: str
    version: str
    shipped: bool
    processes: tuple[str, ...]
    state: str
    offers: tuple[str, ...] = ()
    reason: str = ""


def rows(config: Config) -> list[PluginRow]:
    """Import the plugins, and return all that are installed or configured, in loading order."""
    offers: dict[str, list[str]] = {}
    refused: dict[str, str] = {}
    missing: list[PluginRow] = []
    installed = loader.installed(config)
    known = {plugin.source for plugin in installed}
    demands = {key: value for key, value in config.items() if key.startswith("authProvider.")}
    others = {key: value for key, value in config.items() if key not in demands}
    by_plugin = {key: value for key, value in demands.items() if value.startswith("plugin:")}
    loaded = loader.gather(others | by_plugin, KINDS)
    loaded.close()
    loader.demand(others, loaded)
    misconfigured = {one.source.plugin for one in loaded.refused if one.findings}
    for key, value in demands.items():
        try:
            if misconfigured.isdisjoint(loader.required_auth({key: value})):
                loader.demand({**others, key: value}, loaded)
        except OperatorError as error:
            missing.append(PluginRow(key, "auth", value, "-", False, (), "refused", (), error.what))
    for kind in KINDS:
        for entry in loaded.of_kind(kind):
            names = offers.setdefault(str(entry.source), [])
            name = entry.item.scheme if kind == "auth" else entry.item.name
            if name not in names:
                names.append(name)
    for refusal in loaded.refused:
        refused.setdefault(str(refusal.source), refusal.reason)
        if refusal.source not in known:
            known.add(refusal.source)
            kind = refusal.source.plugin.partition(".")[0]
            row = _row(refusal.source, kind, "refused", (), refusal.reason)
            missing.append(replace(row, shipped=False))
    listed = []
    for plugin in installed:
        reason = refused.get(str(plugin.source), "")
        is_on = plugin.enabled and plugin.source not in loaded.off
        state = "refused" if reason else "used" if is_on else "off"
        offered = tuple(offers.get(str(plugin.source), ()))
        listed.append(_row(plugin.source, plugin.kind, state, offered, reason))
    return listed + missing


def _row(
    source: Provenance, kind: str, state: str, offers: tuple[str, ...], reason: str
) -> PluginRow:
    processes = tuple(text for role, text in _PROCESSES.items() if kind in KINDS_OF_ROLE[role])
    origin = (source.distribution, source.version, source.shipped)
    return PluginRow(source.plugin, kind, *origin, processes, state, offers, reason)
