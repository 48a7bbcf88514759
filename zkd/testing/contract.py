"""What the contract tests of all kinds of plugin share: loading, time limits and a real server."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from importlib.metadata import EntryPoint, entry_points
from typing import Any, Final, Protocol
from unittest import mock

from zkd.plugins import loader
from zkd.plugins.api import ENTRY_POINT_GROUP, Config
from zkd.plugins.guard import Late, Limited, described
from zkd.testing.throwaway import Server, setting_text

WAIT_S = 30.0
"""The time for a call that may block, and for its effect. It is long, for busy machines."""
STOP_LIMIT_S: Final = 2.0
"""The server's limit for the `close` of an observer and the `stop` of an exporter."""
_LOOK_AGAIN_S: Final = 0.02


class PluginCase(Protocol):
    """The fields that the cases of all kinds have."""

    @property
    def plugin(self) -> str: ...

    @property
    def settings(self) -> Mapping[str, object]: ...


def entry_point(case: PluginCase) -> EntryPoint:
    for point in entry_points(group=ENTRY_POINT_GROUP, name=case.plugin):
        return point
    raise AssertionError(f"no entry point {case.plugin} is installed in {ENTRY_POINT_GROUP}")


def own_keys(case: PluginCase) -> dict[str, str]:
    """Return the plugin's settings as keys of zoo.cfg."""
    prefix = f"plugin.{case.plugin}."
    return {prefix + name: setting_text(value) for name, value in case.settings.items()}


def gathered(case: PluginCase, config: Config) -> loader.PluginSet:
    """Load only this plugin, as a server does."""
    return loader.gather(config, [case.plugin.partition(".")[0]], [entry_point(case)])


def first_of(case: PluginCase, config: Config, kind: str) -> Any:
    """Return the first object that the plugin's hook returns."""
    assert case.plugin.startswith(f"{kind}."), f"the name {case.plugin} is not {kind}.NAME"
    plugins = gathered(case, config)
    assert not plugins.refused, f"the plugin is refused: {plugins.refused[0].reason}"
    assert plugins.of_kind(kind), "the hook returns nothing with these settings"
    return plugins.of_kind(kind)[0].item


def check_settings(case: PluginCase, unconfigured: Config) -> None:
    """Check the declarations, and that a server without the plugin's keys does not refuse it."""
    declarations = getattr(entry_point(case).load(), "zkd_settings", None)
    assert declarations is not None or not case.settings, "zkd_settings is missing"
    for one in declarations or ():
        assert one.help.strip(), f"setting {one.name} has no help"
        if one.kind == "text" and one.name.lower().endswith(("password", "secret")):
            assert one.secret, f"setting {one.name} is not declared secret"
    plugins = gathered(case, unconfigured)
    plugins.close()
    for refusal in plugins.refused:
        raise AssertionError(
            f"without settings, the plugin must work or declare one required: {refusal.reason}"
        )


def call_in[T](thread: Limited, what: str, call: Callable[[], T], limit_s: float = 0) -> T:
    """Call a plugin's method, which must return within `limit_s` or WAIT_S, and must not raise."""
    try:
        return thread.run(call, limit_s or WAIT_S)
    except Late as late:
        raise AssertionError(f"{what} {late}") from None
    except Exception as error:
        raise AssertionError(f"{what} raises {described(error)}") from error


def eventually(check: Callable[[], object]) -> None:
    """Repeat a check until it raises nothing. After WAIT_S, pass on its exception."""
    end = time.monotonic() + WAIT_S
    while True:
        try:
            check()
        except Exception:  # the plugin's store may not even exist yet
            if time.monotonic() > end:
                raise
        else:
            return
        time.sleep(_LOOK_AGAIN_S)


@contextmanager
def serving(config: Config) -> Iterator[Server]:
    """Run a server, which finds the plugin even if only this process has it on its path. So do
    commands within the context. The server's log must have no error."""
    path = os.pathsep.join(sys.path)
    with mock.patch.dict(os.environ, PYTHONPATH=path), Server(config) as server:
        try:
            yield server
        finally:  # such an error explains any other failure
            faults = [line for line in server.log.read_text().splitlines() if " ERROR " in line]
            assert not faults, f"the server has logged errors: {faults}"


def read_znodes(client: Any, path: str) -> dict[str, tuple[bytes | None, Any]]:
    """Return the data and the stat of a znode and its descendants, by path. `client` is kazoo's."""
    found = {path: client.get(path)}
    for name in client.get_children(path):
        found |= read_znodes(client, f"{path}/{name}")
    return found


def require_equal(what: str, found: Mapping[str, object], wanted: Mapping[str, object]) -> None:
    """Fail with the first znode in which two trees differ."""
    for path in sorted(found.keys() | wanted.keys()):
        assert path in found, f"{what} lacks {path}"
        assert path in wanted, f"{what} has {path}, which does not exist"
        one, other = found[path], wanted[path]
        assert one == other, f"{what} has {one!r:.400} for {path}, not {other!r:.400}"
