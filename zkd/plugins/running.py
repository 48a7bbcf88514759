"""The plugins of one server process over its launch: loading, reloads, reports and closing.

A reload has two steps (zkd/server/supervisor/reloading.py). The supervisor first offers the new
settings (`offer`), and each process answers what its plugins did with them. The supervisor then
announces the settings in force (`follow`). A provider that has other settings by then is reloaded
again, which undoes a reload that has failed elsewhere.
"""

from __future__ import annotations

import inspect
import threading
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Final

from zkd.base.errors import OperatorError
from zkd.config import Config
from zkd.config.redaction import CONCEALED
from zkd.config.reloading import OUTDATED, RELOADED, RESTART, take_plugin_keys, with_keys_of
from zkd.plugins import declared, inventory, loader, states
from zkd.plugins.api import AuthProvider, SettingError, settings
from zkd.plugins.configuration import plugin_config
from zkd.plugins.guard import Imports, Late, described, run_limited
from zkd.plugins.loader import KINDS_OF_ROLE, Loaded, PluginSet, Role, overrides
from zkd.plugins.provider_metrics import ProviderMetrics
from zkd.plugins.states import PluginRow

RELOAD_LIMIT_S: Final = 10.0
TEXT_MAX: Final = 1000
"""The characters of an error that are sent to the supervisor."""


def _can_reload(provider: AuthProvider) -> bool:
    """A provider that was written before `reload` existed may use that name for its own method."""
    try:
        inspect.signature(provider.reload).bind({})
    except TypeError, ValueError:
        return False
    return overrides(provider, "reload")


class RunningPlugins:
    """The plugins that this process has loaded. No method but `load` and `close` waits."""

    def __init__(
        self,
        config: Config,
        tell: Callable[..., None],
        *,
        is_restart: bool = False,
        imports: Imports | None = None,
        limit_s: float = RELOAD_LIMIT_S,
    ) -> None:
        """`tell(**message)` sends a message to the supervisor, from any thread. `is_restart`: the
        server was running before this process began."""
        self.imports = imports
        self._is_restart = is_restart
        self.metrics = ProviderMetrics()
        self._config = config
        self._tell = tell
        self._limit_s = limit_s
        self._sets: list[PluginSet] = []
        self._listings: list[Callable[[], Iterable[PluginRow]]] = []
        self._used: dict[str, dict[str, str]] = {}
        """The settings that the providers of each plugin work with."""
        self._files: dict[str, bytes] = {}
        """A digest of the files that each plugin with declared settings has read."""
        self._reloads = ThreadPoolExecutor(1, "plugin reloads")
        self._closed = threading.Event()

    def load(self, role: Role) -> PluginSet:
        """Load the plugins of a role, as `loader.load` does.

        The mode of a secret file can stop the start of a server, but not a server that runs.
        """
        config = plugin_config(self._config, KINDS_OF_ROLE[role])
        permissions = not self._is_restart and role != "web"
        plugins = loader.load(config, role, permissions=permissions, imports=self.imports)
        reloading = {one.source.plugin for one in plugins.auth if _can_reload(one.item)}
        for name, declarations in plugins.declared.items():
            self._files[name] = declared.files_digest(settings(config, name), declarations)
        self._used.update({name: settings(config, name) for name in reloading})
        self._sets.append(plugins)
        self.metrics.add(plugins)
        self.include(partial(inventory.rows_of, plugins))
        if reloading or plugins.declared:
            self._tell(reloads_plugins=True)
        if any(self._is_behind(name) for name in reloading):  # a reload has ended meanwhile
            self._reloads.submit(self._catch_up)
        return plugins

    def include(self, listing: Callable[[], Iterable[PluginRow]]) -> None:
        """Publish these rows too. It serves plugins that are loaded later or in another process."""
        self._listings.append(listing)

    def register(self, read_set: Callable[[str, Callable[[], Mapping[str, int]]], None]) -> None:
        """Feed the process's metrics. `read_set` is the method of its `Metrics`."""
        self.metrics.register(read_set)
        read_set(states.STATES, self._states)

    def _states(self) -> dict[str, int]:
        return {states.packed(row): 1 for listing in tuple(self._listings) for row in listing()}

    def offer(self, number: int, keys: Mapping[str, str]) -> None:
        """Reload the plugins with these `plugin.*` keys, and tell the supervisor the outcomes."""
        CONCEALED.learn_settings(keys.items())
        self._reloads.submit(self._answer, number, keys)

    def follow(self, keys: Mapping[str, str]) -> None:
        """Use the `plugin.*` keys that are in force."""
        take_plugin_keys(self._config, keys)
        if self._used:
            self._reloads.submit(self._catch_up)

    def close(self) -> None:
        """Close the auth providers, within a time limit."""
        self._closed.set()
        self._reloads.shutdown(wait=False, cancel_futures=True)
        for plugins in self._sets:
            plugins.close()

    def _is_behind(self, name: str) -> bool:
        return self._used[name] != settings(self._config.raw, name)

    # -- in the thread -------------------------------------------------------------------------

    def _answer(self, number: int, keys: Mapping[str, str]) -> None:
        outcomes: dict[str, Any] = {}
        for plugins in tuple(self._sets):
            for name in sorted({*plugins.declared, *(one.source.plugin for one in plugins.auth)}):
                try:
                    config = with_keys_of(name, self._config.raw, keys)
                    outcomes[name] = self._reload(plugins, name, config, permissions=True)
                except OperatorError as error:
                    refusal = {
                        "what": error.what[:TEXT_MAX],
                        "mend": error.mend[:TEXT_MAX],
                        "code": error.code,
                    }
                    self._tell(plugins_answer=number, outcomes={}, refusal=refusal)
                    return
        self._tell(plugins_answer=number, outcomes=outcomes)

    def _catch_up(self) -> None:
        for plugins in tuple(self._sets):
            for name, source in {one.source.plugin: one.source for one in plugins.auth}.items():
                if name in self._used and self._is_behind(name):
                    try:
                        self._reload(plugins, name, self._config.raw, permissions=False)
                    except OperatorError as error:
                        text = "has settings that are not in force; reload or restart the server"
                        plugins.faults.report(source, "hook", f"{text}: {error.what}")

    def _reload(
        self, plugins: PluginSet, name: str, config: Mapping[str, str], *, permissions: bool
    ) -> str:
        """Check the settings of a plugin and reload its providers. Raises OperatorError."""
        given = settings(config, name)
        if (declarations := plugins.declared.get(name)) is not None:
            if loader.is_off(config, name, declarations):
                return RESTART
            if errors := declared.problems(given, declarations, permissions=permissions):
                raise loader.first_of([declared.finding(name, error) for error in errors])
        answers = []
        for one in plugins.auth:
            if one.source.plugin == name and not self._closed.is_set():
                answers.append(self._ask(plugins, one, config))
                if answers[-1]:
                    self._used[name] = given
        files = declared.files_digest(given, declarations or ())
        if answers and all(answers):
            self._files[name] = files
            return RELOADED
        return RESTART if files == self._files.get(name, files) else OUTDATED

    def _ask(
        self, plugins: PluginSet, one: Loaded[AuthProvider], config: Mapping[str, str]
    ) -> bool:
        if not _can_reload(one.item):
            return False
        source = one.source
        try:
            call = partial(one.item.reload, config)
            return run_limited(source.plugin, call, self._limit_s) is True
        except SettingError as error:
            raise loader.first_of([declared.finding(source.plugin, error)]) from None
        except Late as late:
            plugins.faults.report(source, "late", f"{late} in reload")
            what = f"{source} {late} in reload"
        except (Exception, SystemExit) as error:  # noqa: BLE001  a plugin call
            plugins.faults.report(source, "raised", "raised an exception in reload", error)
            what = f"{source} failed to reload: {CONCEALED.text(described(error))}"
        raise OperatorError(what, mend="check the plugin's settings and back end, and reload again")
