"""Discovery of plugins by entry point, and loading of the plugins that this process needs.

    found by metadata -> wanted by the configuration -> of a kind of this role -> imported

A plugin is imported only in the last step, so a process never imports a plugin that is disabled or
belongs to another process. A plugin error becomes a `Refusal` with the plugin's distribution and
version, not an exception. OperatorError is raised only for an auth plugin that is required and
cannot be used, or that has a wrong setting.

The configuration selects plugins as follows:

- `plugins.disabled` lists plugins that are never imported, with `*` as a wildcard (`auth.ip`,
  `observer.*`). It overrides all other keys.
- auth, observer, snapshot: all installed plugins. `authProvider.X=plugin:NAME`, or a known Apache
  ZooKeeper class, makes `auth.NAME` required.
- metrics: the plugins in `metrics.exporters`, and `metrics.prometheus` if
  `metricsProvider.className` selects it.
- audit, only with `audit.enable`: the plugins in `audit.sinks`, otherwise the plugin in
  `audit.impl.class=plugin:NAME`, otherwise `audit.log`.
- traces: the plugin in `trace.exporter`; by default `traces.otlp`, if `trace.rate` is set.

A plugin that declares a required setting is off if the configuration neither names the plugin nor
has any of its settings. It is imported, but its hook is not called. A plugin that the configuration
selects or has settings for is refused if it is not installed, unless it is disabled.
"""

from __future__ import annotations

import difflib
import re
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import lru_cache, partial
from importlib.metadata import Distribution, EntryPoint, entry_points
from typing import Any, Final, Literal

import pluggy

from zkd.base.errors import OperatorError
from zkd.base.installation import DISTRIBUTION
from zkd.config.findings import Finding, Level
from zkd.config.redaction import CONCEALED, Redactor
from zkd.config.resolve import JAVA_PROVIDERS
from zkd.plugins import api, declared, hookspecs
from zkd.plugins.guard import Imports, Late, PluginFaults, Provenance, described

Role = Literal["frontend", "peer", "admin", "web", "snapshot", "traces"]

KINDS_OF_ROLE: Final[dict[Role, tuple[str, ...]]] = {
    "frontend": ("auth", "audit"),
    "peer": ("auth",),
    "admin": ("observer", "metrics"),
    "web": ("auth", "audit"),
    "snapshot": ("snapshot",),
    "traces": ("traces",),
}

IMPORT_LIMIT_S: Final = 10.0
"""The time limit for importing one plugin and calling its hook."""
CLOSE_LIMIT_S: Final = 0.3
"""The time limit for closing auth providers. A process has 1.7 s to stop."""

NEEDING: Final = {
    "sasl.users": "auth.sasl",
    "sasl.keytab": "auth.sasl",
    "java.security.auth.login.config": "auth.sasl",
    "ensembleAuthName": "auth.ensemble",
}
"""Keys that require an auth plugin, with that plugin."""

PROMETHEUS_PROVIDER: Final = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider"

_NAME: Final = re.compile(r"[A-Za-z][A-Za-z0-9_-]*")
_OWN_KEY: Final = re.compile(rf"plugin\.([a-z]+\.{_NAME.pattern})\.")


@dataclass(frozen=True, slots=True)
class Loaded[T]:
    """An object that a hook returned, with the plugin that it came from."""

    source: Provenance
    item: T


@dataclass(frozen=True, slots=True)
class Refusal:
    """A plugin that is not used, with a one-sentence reason and its wrong settings, if any."""

    source: Provenance
    reason: str
    findings: tuple[Finding, ...] = ()
    mend: str = ""
    """The advice of the plugin's own error, if it has one."""


@dataclass(frozen=True, slots=True)
class InstalledPlugin:
    """The metadata of a plugin that is not imported yet. `module` is the entry point's value."""

    source: Provenance
    kind: str
    module: str
    enabled: bool


@dataclass(slots=True)
class PluginSet:
    """The objects that a process got from its plugins, built-in plugins first, then by name."""

    auth: list[Loaded[api.AuthProvider]] = field(default_factory=list)
    observers: list[Loaded[api.CommitObserver]] = field(default_factory=list)
    snapshots: list[Loaded[api.SnapshotFormat]] = field(default_factory=list)
    exporters: list[Loaded[api.MetricsExporter]] = field(default_factory=list)
    sinks: list[Loaded[api.AuditSink]] = field(default_factory=list)
    tracers: list[Loaded[api.TraceExporter]] = field(default_factory=list)
    refused: list[Refusal] = field(default_factory=list)
    faults: PluginFaults = field(default_factory=PluginFaults)
    declared: dict[str, Sequence[api.Setting]] = field(default_factory=dict)
    """The settings of each imported plugin that declares them, by the plugin's name."""
    off: list[Provenance] = field(default_factory=list)
    """The plugins that are not configured."""
    installed: list[InstalledPlugin] = field(default_factory=list)
    """All plugins of the loaded kinds, including those that were not imported."""

    def of_kind(self, kind: str) -> list[Loaded[Any]]:
        lists: dict[str, list[Any]] = {
            "auth": self.auth,
            "observer": self.observers,
            "snapshot": self.snapshots,
            "metrics": self.exporters,
            "audit": self.sinks,
            "traces": self.tracers,
        }
        return lists[kind]

    def close(self, limit_s: float = CLOSE_LIMIT_S) -> None:
        """Close all auth providers at the same time, and abandon the calls that are late."""
        closers = []
        for one in self.auth:
            if overrides(one.item, "close"):
                arguments = (one.source, "close", one.item.close)
                thread = threading.Thread(target=self.faults.attempt, args=arguments, daemon=True)
                thread.start()
                closers.append((one.source, thread))
        deadline = time.monotonic() + limit_s
        for source, thread in closers:
            thread.join(max(0.0, deadline - time.monotonic()))
            if thread.is_alive():
                self.faults.report(source, "late", f"did not return within {limit_s:g} s in close")


def overrides(provider: api.AuthProvider, method: str) -> bool:
    """Return whether a provider has its own implementation of an optional method."""
    return getattr(type(provider), method) is not getattr(api.AuthProvider, method)


class _Refused(Exception):
    def __init__(self, what: str, reason: str, error: BaseException | None = None) -> None:
        super().__init__(reason)
        self.what = what
        self.reason = reason
        self.error = error


class _WrongSettings(Exception):
    def __init__(self, errors: Sequence[api.SettingError]) -> None:
        self.errors = errors


def installed(
    config: api.Config, points: Iterable[EntryPoint] | None = None
) -> list[InstalledPlugin]:
    """Return all installed plugins without importing them, built-in first, then by name."""
    return [plugin for plugin, _ in _found(config, points)]


def third_party(config: api.Config, kind: str) -> list[Provenance]:
    """Return the enabled plugins of a kind that are not built in, without importing them."""
    found = (one for one in installed(config) if one.kind == kind and one.enabled)
    return [one.source for one in found if not one.source.shipped]


def _found(
    config: api.Config, points: Iterable[EntryPoint] | None
) -> list[tuple[InstalledPlugin, EntryPoint]]:
    found = []
    for point in entry_points(group=api.ENTRY_POINT_GROUP) if points is None else points:
        kind = point.name.partition(".")[0]
        enabled = _wanted(point.name, kind, config)
        found.append((InstalledPlugin(source_of(point), kind, point.value, enabled), point))
    return sorted(found, key=lambda pair: _rank(pair[0].source))


def _rank(source: Provenance) -> tuple[bool, str, str, str]:
    return not source.shipped, source.plugin, source.distribution, source.version


def _wanted(name: str, kind: str, config: api.Config) -> bool:
    if _is_disabled(name, config):
        return False
    return kind not in ("metrics", "audit", "traces") or name in named(config)


def _is_disabled(name: str, config: api.Config) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in _words(config.get("plugins.disabled", "")))


def named(config: api.Config) -> dict[str, str]:
    """Return the configured exporters and audit sinks, each with the key that selects it."""
    found = {
        "metrics." + word.removeprefix("metrics."): "metrics.exporters"
        for word in _words(config.get("metrics.exporters", ""))
    }
    provider = config.get("metricsProvider.className", "").strip().lower()
    if provider in ("prometheus", PROMETHEUS_PROVIDER.lower()):
        found["metrics.prometheus"] = "metricsProvider.className"
    if api.flag(config, "audit.enable", False):
        sinks, key = _words(config.get("audit.sinks", "")), "audit.sinks"
        if not sinks:
            sink, key = config.get("audit.impl.class", "").strip(), "audit.impl.class"
            sinks = [sink.removeprefix("plugin:").strip() if sink.startswith("plugin:") else "log"]
        found |= {"audit." + name.removeprefix("audit."): key for name in sinks}
    is_tracing = bool(config.get("trace.rate", "").strip("0. "))
    if tracer := config.get("trace.exporter", "otlp" if is_tracing else "").strip():
        found["traces." + tracer.removeprefix("traces.")] = "trace.exporter"
    return found


def required_auth(config: api.Config) -> dict[str, str]:
    """Return the auth plugins that the configuration requires, each with the key that does so.

    Raises OperatorError for an unknown Java class.
    """
    required: dict[str, str] = {}
    for key, value in config.items():
        if not key.startswith("authProvider."):
            continue
        value = value.strip()
        if value.startswith("plugin:"):
            name = value.removeprefix("plugin:").strip().removeprefix("auth.")
        elif value in JAVA_PROVIDERS:
            name = JAVA_PROVIDERS[value]
        else:
            raise OperatorError(
                what=f"{value} is not a known authentication provider",
                where=key,
                mend="a Java class cannot run in zkd: install a plugin for its scheme and write "
                f"{key}=plugin:NAME, or remove the line",
                code="unsupported",
            )
        required[f"auth.{name}"] = key
    for key, plugin in NEEDING.items():
        if config.get(key):
            required.setdefault(plugin, key)
    return required


def check_required(config: api.Config, points: Iterable[EntryPoint] | None = None) -> None:
    """Raise OperatorError unless every required auth plugin is installed and enabled.

    Reads only metadata, so the supervisor can call it before forking. `zkd config check` also uses
    it.
    """
    found: dict[str, InstalledPlugin] = {}
    for plugin in installed(config, points):
        found.setdefault(plugin.source.plugin, plugin)
    for name, key in required_auth(config).items():
        if name not in found:
            raise _missing(name, key, "it is not installed", code="plugin_missing")
        if not found[name].enabled:
            raise _missing(name, key, "it is disabled by plugins.disabled", code="plugin_disabled")


def unclaimed(config: api.Config, points: Iterable[EntryPoint] | None = None) -> Iterator[Finding]:
    """Yield a warning for each plugin that has settings and is not installed.

    Reads only metadata, so the supervisor can call it.
    """
    keys = {".".join(key.split(".")[1:3]): key for key in config if key.startswith("plugin.")}
    names = {plugin.source.plugin for plugin in installed(config, points)} if keys else set()
    for name, key in keys.items():
        first = name.partition(".")[0]
        meant = difflib.get_close_matches(name, names, n=1, cutoff=0.8) or sorted(
            other for other in names if other.partition(".")[2] == first
        )
        # A plugin may read keys of any other form.
        if name not in names and (meant or first in api.KINDS):
            mend = (
                "install the plugin (`zkd plugins` lists the installed plugins), or remove its keys"
            )
            if meant:
                mend = f"did you mean plugin.{meant[0]}.*?"
            what = f"{key} has no effect, because no plugin {name} is installed"
            yield Finding(Level.WARNING, key, what, mend=mend, code="plugin_missing")


def is_off(config: api.Config, plugin: str, declarations: Sequence[api.Setting]) -> bool:
    """Return whether a plugin requires settings, and the configuration does not mention it."""
    return (
        any(one.required and one.default is None for one in declarations)
        and not api.settings(config, plugin)
        and plugin not in named(config)
        and plugin not in required_auth(config)
    )


def load(
    config: api.Config,
    role: Role,
    points: Iterable[EntryPoint] | None = None,
    *,
    limit_s: float = IMPORT_LIMIT_S,
    permissions: bool = True,
    imports: Imports | None = None,
) -> PluginSet:
    """Import the plugins of this role and call their hooks. Call this only after the fork.

    The only exception raised is OperatorError: a required auth plugin cannot be used, or an auth
    plugin has a wrong setting. `limit_s` applies to the import and the hook of each plugin
    together. With `permissions`, a secret file that every user can read is a wrong setting.
    """
    points = list(entry_points(group=api.ENTRY_POINT_GROUP) if points is None else points)
    kinds = KINDS_OF_ROLE[role]
    plugins = gather(
        config, kinds, points, limit_s=limit_s, permissions=permissions, imports=imports
    )
    if "auth" in kinds:
        auth = (one for one in plugins.refused if one.source.plugin.startswith("auth."))
        try:
            if wrong := [finding for refusal in auth for finding in refusal.findings]:
                raise first_of(wrong)
            demand(config, plugins, points)
        except OperatorError:
            plugins.close()  # the admin process loads again at the next login
            raise
    return plugins


def unused(plugins: PluginSet) -> list[str]:
    """Return a sentence about each plugin that is refused, or lacks its required settings."""
    sentences = [f"{one.source} was rejected: {one.reason}" for one in plugins.refused]
    for source in plugins.off:
        declarations = plugins.declared[source.plugin]
        needed = (one.name for one in declarations if one.required and one.default is None)
        keys = ", ".join(f"plugin.{source.plugin}.{name}" for name in needed)
        sentences.append(f"{source} is off without {keys}")
    return sentences


def first_of(findings: Sequence[Finding]) -> OperatorError:
    """Return the first finding as an error, which mentions the number of the others."""
    others = f" (and {len(findings) - 1} more; see `zkd config check`)" if findings[1:] else ""
    return OperatorError(findings[0].what + others, mend=findings[0].mend, code=findings[0].code)


def gather(
    config: api.Config,
    kinds: Collection[str],
    points: Iterable[EntryPoint] | None = None,
    *,
    limit_s: float = IMPORT_LIMIT_S,
    permissions: bool = True,
    calls: Callable[[InstalledPlugin, bool], bool] = lambda _plugin, _declares: True,
    imports: Imports | None = None,
    faults: PluginFaults | None = None,
) -> PluginSet:
    """Load the plugins of these kinds as `load` does, but return all errors as refusals.

    `calls(plugin, declares_settings)` decides whether the hook of an imported plugin is called.
    A caller that loads repeatedly passes its `faults`, so that the log does not repeat an error.
    """
    plugins = PluginSet(faults=faults or PluginFaults())
    taken: dict[str, Provenance] = {}

    def ask(plugin: InstalledPlugin, point: EntryPoint) -> list[object]:
        name, module = point.name, _imported(point)
        declarations = _declarations(module)
        if declarations is not None:
            plugins.declared[name] = declarations
            if is_off(config, name, declarations):
                plugins.off.append(plugin.source)
                return []
            given = api.settings(config, name)
            if errors := declared.problems(given, declarations, permissions=permissions):
                raise _WrongSettings(errors)
        if not calls(plugin, declarations is not None):
            return []
        try:
            return _call_hook(module, name, plugin.kind, config)
        except api.SettingError as error:
            raise _WrongSettings([error]) from None

    for plugin, point in _found(config, points):
        if plugin.kind not in kinds and plugin.kind in api.KINDS:
            continue
        plugins.installed.append(plugin)
        if not plugin.enabled:
            continue
        source = plugin.source
        try:
            if (other := taken.setdefault(source.plugin, source)) is not source:
                raise _Refused("hook", f"the name is taken by {other}")
            items = _load_one(plugin, partial(ask, plugin, point), limit_s, imports or Imports())
        except _WrongSettings as wrong:
            CONCEALED.learn_settings(config.items())
            findings = tuple(declared.finding(source.plugin, error) for error in wrong.errors)
            reason = "; ".join(f"{one.what} ({one.mend})" for one in findings)
            plugins.refused.append(Refusal(source, reason, findings))
            plugins.faults.report(source, "hook", f"is not used: {reason}")
        except _Refused as refused:
            reason = Redactor(config).text(CONCEALED.text(refused.reason))
            error, mend = refused.error, ""
            if isinstance(error, OperatorError):  # the reason says it all, without a traceback
                mend, error = error.mend, None
            plugins.refused.append(Refusal(source, reason, mend=mend))
            plugins.faults.report(source, refused.what, f"is not used: {reason}", error)
        else:
            plugins.of_kind(plugin.kind).extend(Loaded(source, item) for item in items)
    for refusal in list(_absent(config, kinds, plugins)):
        plugins.refused.append(refusal)
        plugins.faults.report(refusal.source, "import", f"is not used: {refusal.reason}")
    return plugins


def _absent(config: api.Config, kinds: Collection[str], plugins: PluginSet) -> Iterator[Refusal]:
    """Yield a refusal for each plugin of these kinds that the configuration expects in vain."""
    found = {plugin.source.plugin: plugin.source for plugin in plugins.installed}
    expected = {
        match[1]: f"the configuration has the keys plugin.{match[1]}.*"
        for key in config
        if (match := _OWN_KEY.match(key))
    }
    expected |= {name: f"{key} requires it" for name, key in named(config).items()}
    form = config.get("snapshot.format", "").strip()
    is_form_absent = form and all(one.item.name != form for one in plugins.snapshots)
    if is_form_absent:  # the key names a format, which a plugin of any name can provide
        expected[f"snapshot.{form}"] = "snapshot.format requires it"
    refused = {refusal.source.plugin for refusal in plugins.refused}
    for name, why in expected.items():
        if name.partition(".")[0] not in kinds or name in refused or _is_disabled(name, config):
            continue
        if name not in found:
            reason = f"{why}, but it is not installed, or its files cannot be read"
            yield Refusal(Provenance(name, "not installed", "-"), reason)
        elif is_form_absent and name == f"snapshot.{form}":
            yield Refusal(found[name], f"{why}, but it provides no such format with its settings")


def _load_one(
    plugin: InstalledPlugin, ask: Callable[[], list[object]], limit_s: float, imports: Imports
) -> list[object]:
    """Run `ask`, which imports the plugin and calls its hook, in a helper thread."""
    name = plugin.source.plugin
    if plugin.kind not in api.KINDS or not _NAME.fullmatch(name.partition(".")[2]):
        what = f"its entry point is named {name!r}, not KIND.NAME with KIND one of "
        raise _Refused("hook", what + ", ".join(api.KINDS))
    try:
        return imports.run(plugin.source, ask, limit_s)
    except _Refused, _WrongSettings:
        raise
    except Late as late:
        raise _Refused("late", f"import and hook {late}") from None
    except pluggy.PluginValidationError as error:
        raise _Refused("hook", " ".join(str(error).split()), None) from None
    except (Exception, SystemExit) as error:  # noqa: BLE001  a plugin call
        raise _Refused("import", described(error), error) from None


def _imported(point: EntryPoint) -> object:
    module = point.load()
    version = getattr(module, "zkd_hookspec_version", api.HOOKSPEC_VERSION)
    if version not in api.HOOKSPEC_VERSIONS:
        served = ", ".join(map(str, api.HOOKSPEC_VERSIONS))
        raise _Refused(
            "hook", f"it was written for hook version {version}, but zkd supports {served}"
        )
    return module


def _declarations(module: object) -> tuple[api.Setting, ...] | None:
    """Return the settings that a module declares, or None if it has no `zkd_settings`."""
    found = getattr(module, "zkd_settings", None)
    if found is None:
        return None
    if not isinstance(found, (list, tuple)) or not all(
        isinstance(one, api.Setting) for one in found
    ):
        raise _Refused("rubbish", f"zkd_settings is {_short(found)}, not a list of Setting")
    if mistake := declared.wrong_declaration(found):
        raise _Refused("rubbish", f"zkd_settings {mistake}")
    return tuple(found)


def _call_hook(module: object, name: str, kind: str, config: api.Config) -> list[object]:
    """Validate the module, call its hook and check the result."""
    hook = hookspecs.HOOK_OF_KIND[kind]
    manager = pluggy.PluginManager(api.PROJECT)
    manager.add_hookspecs(hookspecs)
    manager.register(module, name)
    manager.check_pending()
    caller = getattr(manager.hook, hook)
    if not caller.get_hookimpls():
        raise _Refused("hook", f"it does not implement {hook}, the hook for its kind")
    return _checked(list(caller(config=config)), kind, hook)


def _checked(answers: list[object], kind: str, hook: str) -> list[object]:
    cls = hookspecs.CLASS_OF_KIND[kind]
    items: list[object] = []
    for answer in answers:
        if not isinstance(answer, (list, tuple)):
            raise _Refused("rubbish", f"{hook} returned {_short(answer)}, not a list")
        for item in answer:
            if not isinstance(item, cls):
                what = f"{hook} returned {_short(item)}, not an instance of {cls.__name__}"
                raise _Refused("rubbish", what)
            word = "scheme" if kind == "auth" else "name"
            name = getattr(item, word, None)
            if not isinstance(name, str) or not _NAME.fullmatch(name):
                raise _Refused("rubbish", f"{type(item).__name__}.{word} is {_short(name)}")
            items.append(item)
    return items


def demand(
    config: api.Config, plugins: PluginSet, points: Iterable[EntryPoint] | None = None
) -> None:
    """Raise OperatorError unless `plugins` has a provider of every required auth plugin."""
    check_required(config, points)
    serving = {loaded.source.plugin for loaded in plugins.auth}
    refusals = {refusal.source.plugin: refusal for refusal in plugins.refused}
    for name, key in required_auth(config).items():
        if name in serving:
            continue
        if refusal := refusals.get(name):
            raise _missing(name, key, refusal.reason, refusal.mend)
        raise _missing(name, key, "it provides no scheme with this configuration")


def _missing(
    name: str, key: str, why: str, mend: str = "", code: str = "plugin_unusable"
) -> OperatorError:
    return OperatorError(
        what=f"auth plugin {name} cannot be used: {why}",
        where=key,
        mend=mend
        or "install the plugin with `zkd install-plugins`, or repair it (`zkd plugins` lists the "
        "installed plugins), or remove the line",
        code=code,
    )


def source_of(point: EntryPoint) -> Provenance:
    """Return the name, the distribution and the version of an entry point."""
    name, version = _name_and_version(point.dist)
    return Provenance(point.name, name, version, name == DISTRIBUTION)


@lru_cache(maxsize=32)
def _name_and_version(distribution: Distribution | None) -> tuple[str, str]:
    """Return the name and version. Cached, as importlib parses METADATA for each field."""
    if distribution is None:
        return "unknown distribution", "?"
    return distribution.name, distribution.version


def _words(text: str) -> list[str]:
    return text.replace(",", " ").split()


def _short(value: object) -> str:
    try:
        text = repr(value)
    except Exception:  # noqa: BLE001  a plugin's __repr__
        text = f"<{type(value).__name__}>"
    return text if len(text) <= 80 else text[:77] + "..."
