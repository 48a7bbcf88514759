"""The check of plugins and their settings for `zkd config check` and `zkd doctor`.

It imports the third-party plugins that the configuration uses. Root often runs it, so it calls
only hooks that have no reason to create files: the hooks of auth plugins, and of plugins that
declare their settings.
"""

from __future__ import annotations

import faulthandler
import logging
from collections.abc import Iterable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass, field
from importlib.metadata import EntryPoint, entry_points
from pathlib import Path
from typing import NamedTuple

from zkd.config import default_acls
from zkd.config.findings import Finding, Level
from zkd.config.loader import PluginKey
from zkd.config.model import Config as ServerConfig
from zkd.config.redaction import CONCEALED
from zkd.plugins import declared, loader
from zkd.plugins.api import ENTRY_POINT_GROUP, KINDS, AuthProvider, Config, settings
from zkd.plugins.auth import AuthRegistry
from zkd.plugins.contradictions import contradictions
from zkd.plugins.guard import Imports, Late, described, run_limited
from zkd.tree import acl as acls
from zkd.tree.errors import Undecided

PROBE_LIMIT_S = 120.0


class NamedFile(NamedTuple):
    """A file that a plugin's setting names."""

    plugin: str
    key: str
    path: Path
    is_secret: bool


@dataclass(slots=True)
class Checked:
    """The findings, the declared keys, and the keys that specify a file with that file."""

    findings: list[Finding]
    keys: dict[str, PluginKey] = field(default_factory=dict)
    files: list[tuple[str, Path]] = field(default_factory=list)
    providers: list[loader.Loaded[AuthProvider]] = field(default_factory=list)
    """The auth providers of the third-party plugins, which are already closed."""


def check_plugins(config: Config) -> Checked:
    """Check the plugins of a configuration whose required auth plugins are installed."""
    points = list(entry_points(group=ENTRY_POINT_GROUP))
    foreign = _foreign(points)
    plugins = _gather(config, foreign, with_hooks=True)
    checked = Checked(list(loader.unclaimed(config, points)))
    checked.providers = plugins.auth
    required = loader.required_auth(config)
    imported = {point.name for point in foreign}
    for refusal in plugins.refused:
        name = refusal.source.plugin
        if refusal.findings:
            checked.findings += refusal.findings
        elif name in imported:
            level = Level.ERROR if name in required else Level.WARNING
            what = f"{refusal.source} cannot be used: {refusal.reason}"
            mend = f"check its settings (plugin.{name}.*), or repair or disable the plugin"
            checked.findings.append(
                Finding(level, required.get(name, name), what, mend=mend, code="plugin_unusable")
            )
    checked.findings += _not_installed(config, {point.name for point in points})
    checked.findings += _invalid_default_acls(config)
    reloading = {one.source.plugin for one in plugins.auth if loader.overrides(one.item, "reload")}
    for name, declarations in plugins.declared.items():
        for key, one in declared.by_key(declarations).items():
            is_secret = one.secret and not declared.names_file(key, one)
            checked.keys[f"plugin.{name}.{key}"] = PluginKey(one.help, is_secret, name in reloading)
    checked.files += [(one.key, one.path) for one in _files(config, plugins)]
    return checked


def probe_back_ends(config: Config) -> Iterator[Finding]:
    """An error for each fault that an auth provider finds when it asks its back end, and a note
    for each provider that finds none."""
    with closing(loader.gather(config, ("auth",))) as plugins:
        probing = [one for one in plugins.auth if loader.overrides(one.item, "probe")]
        for one in probing:
            key = f"plugin.{one.source.plugin}"
            faults = _probe(one.item)
            yield from (
                Finding(Level.ERROR, key, CONCEALED.text(what), key, code="backend_failed")
                for what in faults
            )
            if not faults:
                yield Finding(Level.NOTE, key, "the back end accepts the settings", key)
    if not probing:
        what = "no auth plugin has a back end to ask"
        yield Finding(Level.WARNING, "authProvider", what, code="not_checked")


def _probe(provider: AuthProvider) -> list[str]:
    try:
        return run_limited("probe", lambda: list(map(str, provider.probe())), PROBE_LIMIT_S)
    except Late as late:
        return [f"the plugin {late} when it asked its back end"]
    except (Exception, SystemExit) as error:  # noqa: BLE001  a plugin call
        return [f"the plugin failed when it asked its back end: {described(error)}"]


def with_contradictions(config: ServerConfig, checked: Checked) -> list[Finding]:
    """The findings of `check_plugins`, and the contradictions between settings. After an error, a
    plugin's scheme may be missing for that reason alone."""
    if any(one.level is Level.ERROR for one in checked.findings):
        return checked.findings
    reported = {one.key for one in checked.findings}
    found = contradictions(config, checked.providers)
    return [*checked.findings, *(one for one in found if one.key not in reported)]


def _not_installed(config: Config, installed: set[str]) -> Iterator[Finding]:
    """The server starts without an exporter or an audit sink that the configuration names."""
    for name, key in loader.named(config).items():
        if name not in installed:
            level = Level.DANGER if name.startswith("audit.") else Level.WARNING
            what = f"{key}: no plugin {name} is installed, so the server will run without it"
            yield Finding(
                level,
                key,
                what,
                mend="correct the name; `zkd plugins` lists all",
                code="plugin_missing",
            )


def named_files(config: Config) -> list[NamedFile]:
    """The files that the settings of the plugins in use name. No hook is called."""
    foreign = _foreign(entry_points(group=ENTRY_POINT_GROUP))
    return list(_files(config, _gather(config, foreign, with_hooks=False)))


def _foreign(points: Iterable[EntryPoint]) -> list[EntryPoint]:
    return [point for point in points if not loader.source_of(point).shipped]


def _gather(config: Config, points: list[EntryPoint], *, with_hooks: bool) -> loader.PluginSet:
    logging.getLogger("zkd.plugins").addHandler(logging.NullHandler())  # the findings say it all

    def calls(plugin: loader.InstalledPlugin, declares: bool) -> bool:
        return with_hooks and (declares or plugin.kind == "auth")

    imports = Imports(_end_if_frozen) if with_hooks else Imports()
    with closing(loader.gather(config, KINDS, points, calls=calls, imports=imports)) as plugins:
        return plugins


def _end_if_frozen(loading: list[str]) -> None:
    """No Python code runs while a plugin holds the GIL. If the reports stop, a thread in C prints
    the plugin's stack and exits with status 1."""
    if loading:
        faulthandler.dump_traceback_later(loader.IMPORT_LIMIT_S, exit=True, file=2)
    else:
        faulthandler.cancel_dump_traceback_later()


def _files(config: Config, plugins: loader.PluginSet) -> Iterator[NamedFile]:
    for name, declarations in plugins.declared.items():
        if not loader.is_off(config, name, declarations):
            for key, setting, path in declared.files(settings(config, name), declarations):
                yield NamedFile(name, f"plugin.{name}.{key}", path, setting.secret)


def _invalid_default_acls(config: Config) -> Iterator[Finding]:
    """A warning for each entry of a default ACL that this server would refuse as the leader."""
    prefix = default_acls.PREFIX
    texts = {key.removeprefix(prefix): config[key] for key in config if key.startswith(prefix)}
    if not texts:
        return
    with closing(loader.gather(config, ("auth",))) as plugins:
        registry = AuthRegistry(plugins, config)
        for default in default_acls.read(texts)[0]:
            key = f"{prefix}{default.name}.acl"
            for number, (_, scheme, id_) in enumerate(acls.parse(default.acl), 1):
                with suppress(Undecided):
                    if scheme != "auth" and not registry.is_valid(scheme or "", id_ or ""):
                        what = f"{key}: no plugin accepts entry {number}, so creates will fail"
                        mend = f"correct the entry, or enable the scheme {scheme}"
                        yield Finding(Level.WARNING, key, what, mend=mend, code="doubtful_value")
