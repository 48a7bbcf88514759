"""The list of plugins: where each runs, and why a plugin does not."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from zkd.base.errors import OperatorError
from zkd.plugins import loader
from zkd.plugins.api import KINDS, Config
from zkd.plugins.guard import Provenance
from zkd.plugins.loader import KINDS_OF_ROLE, PluginSet, Role
from zkd.plugins.states import PluginRow

_PROCESSES: dict[Role, str] = {
    "frontend": "front-ends",
    "peer": "peer",
    "admin": "admin",
    "web": "admin",
    "snapshot": "zkd snapshot",
    "traces": "admin",
}


def row_of(
    source: Provenance, state: str, offers: Iterable[str] = (), reason: str = ""
) -> PluginRow:
    """Return the row of a plugin in this state."""
    kind = source.plugin.partition(".")[0]
    processes = tuple(text for role, text in _PROCESSES.items() if kind in KINDS_OF_ROLE[role])
    origin = (source.distribution, source.version, source.shipped)
    return PluginRow(source.plugin, kind, *origin, processes, state, tuple(offers), reason)


def rows_of(plugins: PluginSet) -> list[PluginRow]:
    """Return the present state of all plugins that one loading has found or missed."""
    offers: dict[Provenance, list[str]] = {}
    for kind in KINDS:
        for entry in plugins.of_kind(kind):
            name = entry.item.scheme if kind == "auth" else entry.item.name
            offers.setdefault(entry.source, []).append(name)
    refused = {refusal.source: refusal.reason for refusal in reversed(plugins.refused)}
    failing = plugins.faults.failing()
    enabled = {plugin.source: plugin.enabled for plugin in plugins.installed}
    listed = []
    for source in dict.fromkeys([*enabled, *(refusal.source for refusal in plugins.refused)]):
        names = dict.fromkeys(offers.get(source, ()))
        if source in refused:
            listed.append(row_of(source, "refused", names, refused[source]))
        elif source in failing and source.plugin.startswith("metrics."):  # it has not started
            listed.append(row_of(source, "failing", names, failing[source]))
        else:
            is_on = enabled[source] and source not in plugins.off
            listed.append(row_of(source, "used" if is_on else "off", names))
    return listed


def rows(config: Config) -> list[PluginRow]:
    """Import the plugins in this process, and return all that are installed or configured, in
    loading order."""
    demands = {key: value for key, value in config.items() if key.startswith("authProvider.")}
    others = {key: value for key, value in config.items() if key not in demands}
    by_plugin = {key: value for key, value in demands.items() if value.startswith("plugin:")}
    loaded = loader.gather(others | by_plugin, KINDS)
    loaded.close()
    loader.demand(others, loaded)
    listed = rows_of(loaded)
    misconfigured = {one.source.plugin for one in loaded.refused if one.findings}
    for key, value in demands.items():
        try:
            if misconfigured.isdisjoint(loader.required_auth({key: value})):
                loader.demand({**others, key: value}, loaded)
        except OperatorError as error:
            listed.append(PluginRow(key, "auth", value, "-", False, (), "refused", (), error.what))
    return listed


def with_unseen(
    reported: Collection[PluginRow], installed: Iterable[Provenance]
) -> list[PluginRow]:
    """Add the plugins that the reader finds installed, and the server does not. Kinds on which the
    server has not reported are left out."""
    kinds = {row.kind for row in reported}
    seen = {row.source for row in reported}
    reason = (
        "it is installed here, but the server has not found it: restart the server, or check that "
        "the server's user can read its files"
    )
    unseen = (row_of(source, "unseen", (), reason) for source in installed if source not in seen)
    return [*reported, *(row for row in unseen if row.kind in kinds)]
