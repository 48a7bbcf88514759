"""Plugins in a running process: wrong settings of each kind, old providers, faulty metrics."""

from __future__ import annotations

import re
import tempfile
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from queue import SimpleQueue
from typing import Any

import pytest

from tests.harness.errors import matches, raises
from tests.harness.waiting import until
from zkd.base.errors import OperatorError
from zkd.config import load
from zkd.plugins import loader
from zkd.plugins.api import AuthProvider, Identity, MetricFamily, Origin
from zkd.plugins.checking import check_plugins
from zkd.plugins.provider_metrics import SETS, ProviderMetrics, families_in
from zkd.plugins.running import RunningPlugins
from zkd.server.supervisor.reloading import ReloadRound
from zkd.server.supervisor.workers import Worker

MakePlugin = Callable[..., Any]
OLD = """
from zkd.plugins.api import *
class Old(AuthProvider):
    scheme = "old"
    def authenticate(self, data, origin): return []
    def is_valid(self, acl_id): return True
@hookimpl
def zkd_auth_providers(config):
    settings(config, "auth.old")["url"]
    return [Old()]
"""
DECLARING = (
    OLD + "zkd_settings = [Setting('url', '', required=True), Setting('k', '', secret=True)]"
)
OBSERVER = """
from zkd.plugins.api import *
zkd_settings = [Setting("every", "How often.", "duration", required=True)]
@hookimpl
def zkd_commit_observers(config): return []
"""


def test_a_wrong_setting_of_an_observer_is_reported_and_stops_nothing(
    make_plugin: MakePlugin,
) -> None:
    points = make_plugin("observer.tick", OBSERVER)
    config = {"plugin.observer.tick.every": "often"}
    (refusal,) = loader.load(config, "admin", points).refused
    assert re.match(r"plugin\.observer\.tick\.every: 'often' .*\(.*500ms", refusal.reason)
    assert [one.level for one in check_plugins(config).findings] == ["error"]
    assert [one.plugin for one in loader.load({}, "admin", points).off] == ["observer.tick"]


def test_the_check_finds_a_failing_hook_without_declarations(make_plugin: MakePlugin) -> None:
    make_plugin("auth.old", OLD)
    for config, level in (({}, "warning"), ({"authProvider.1": "plugin:old"}, "error")):
        (finding,) = check_plugins(config).findings
        assert (finding.level, finding.what.rpartition(": KeyError: ")[2]) == (level, "'url'")


@pytest.mark.parametrize(
    "declared",
    [
        "{'a': 1}",
        "[Setting('a', ''), Setting('a', '')]",
        "[Setting('a', '', 'duration', '5')]",
        "[Setting('a', '', default='c', choices=['b'])]",
    ],
)
def test_a_wrong_declaration_refuses_the_plugin(make_plugin: MakePlugin, declared: str) -> None:
    points = make_plugin("auth.old", f"{OLD}zkd_settings = {declared}")
    (refusal,) = loader.load({}, "peer", points).refused
    assert refusal.reason.startswith("zkd_settings ")


@pytest.mark.parametrize(
    ("key", "mend"),
    [
        ("plugin.auth.gone.url", "`zkd plugins`"),
        ("plugin.old.url", "plugin.auth.old.*"),
        ("plugin.auth.old.url", None),
        ("plugin.acme.url", None),
    ],
)
def test_keys_of_plugins_that_are_not_installed(
    make_plugin: MakePlugin, key: str, mend: str | None
) -> None:
    found = loader.unclaimed({key: "1"}, make_plugin("auth.old", OLD))
    assert [matches(one, "plugin_missing", key, mend) for one in found] == [True] * bool(mend)


def test_a_secret_file_that_all_can_read_stops_a_start_but_not_a_restart(
    make_plugin: MakePlugin,
) -> None:
    make_plugin("auth.old", DECLARING)
    with tempfile.NamedTemporaryFile("w", dir="/tmp") as file:
        Path(file.name).write_text("a-long-secret")
        Path(file.name).chmod(0o644)
        config = load(None, {"plugin.auth.old.url": "u", "plugin.auth.old.k.file": file.name})
        with raises("files_exposed", "k.file", f"chmod o= {file.name}"):
            RunningPlugins(config, lambda **_: None).load("peer")
        assert not RunningPlugins(config, lambda **_: None, is_restart=True).load("peer").refused
        assert check_plugins(config.raw).files == [("plugin.auth.old.k.file", Path(file.name))]


@pytest.mark.parametrize("own", ["", "Old.reload = lambda self: None"])
def test_a_process_with_old_plugins_is_not_asked_in_a_reload(
    make_plugin: MakePlugin, own: str
) -> None:
    make_plugin("auth.old", OLD + own)
    told: list[object] = []
    config = load(None, {"plugin.auth.old.url": "u"})
    RunningPlugins(config, lambda **message: told.append(message)).load("peer")
    assert told == []


@pytest.mark.parametrize("first", [{}, {"plugin.auth.old.url": "u"}], ids=["off", "no reload"])
def test_new_settings_need_a_restart(make_plugin: MakePlugin, first: dict[str, str]) -> None:
    make_plugin("auth.old", DECLARING)
    told: SimpleQueue[dict[str, Any]] = SimpleQueue()
    running = RunningPlugins(load(None, first), lambda **message: told.put(message))
    running.load("peer")
    running.offer(1, {"plugin.auth.old.url": "v"})
    assert told.get(timeout=30) == {"reloads_plugins": True}
    assert told.get(timeout=30)["outcomes"]["auth.old"] == "restart"
    running.close()


def test_a_changed_secret_file_needs_a_restart(make_plugin: MakePlugin, tmp_path: Path) -> None:
    make_plugin("auth.old", DECLARING)
    (file := tmp_path / "key").touch(0o600)
    file.write_text("the-first-secret")
    keys = {"plugin.auth.old.url": "u", "plugin.auth.old.k.file": str(file)}
    config, worker = load(None, keys), Worker("peer", pid=1)
    told: SimpleQueue[dict[str, Any]] = SimpleQueue()
    running = RunningPlugins(config, lambda **message: told.put(message))
    running.load("peer")
    worker.reloads_plugins = told.get(timeout=30)["reloads_plugins"]
    for secret, needs_restart in (("the-first-secret", ()), ("another-secret", ("plugin.*",))):
        file.write_text(secret)
        reload = ReloadRound(1, config, config, [worker], 0)
        running.offer(1, keys)
        reload.hear(worker, told.get(timeout=30))
        assert reload.needs_restart == needs_restart
    running.close()


def test_a_load_that_fails_closes_the_other_providers(
    make_plugin: MakePlugin, tmp_path: Path
) -> None:
    closed = tmp_path / "closed"
    make_plugin("auth.old", f"{OLD}Old.close = lambda self: open({str(closed)!r}, 'w').close()")
    with pytest.raises(OperatorError):
        loader.load({"plugin.auth.old.url": "u", "authProvider.1": "plugin:absent"}, "web")
    until(closed.exists)


class Counting(AuthProvider):
    scheme = "counting"

    def __init__(self, read: Callable[[], Any]) -> None:
        self.read = read

    def authenticate(self, data: bytes, origin: Origin) -> Sequence[Identity]:
        return ()

    def is_valid(self, acl_id: str) -> bool:
        return True

    def metrics(self) -> Any:
        return self.read()


def gauge(samples: dict[str, Any], name: str = "zkd_a") -> MetricFamily:
    return MetricFamily(name, "gauge", "help", "key", samples)


@pytest.mark.parametrize(
    "faulty",
    [
        lambda: 1 / 0,
        lambda: None,
        lambda: threading.Event().wait(1),
        lambda: [gauge({"x": float("nan")})],
        lambda: [gauge({"x": "1"})],
        lambda: [gauge({"x": 1}, "bad name")],
        lambda: [gauge({str(n): n for n in range(1001)})],
    ],
    ids=["raises", "none", "hangs", "nan", "text", "name", "many"],
)
def test_faulty_metrics_are_omitted_and_counted(
    third_party: Callable[..., loader.PluginSet], faulty: Callable[[], Any]
) -> None:
    sound = [Counting(lambda: [gauge({"x": 2})]) for _ in range(2)]
    plugins, metrics = third_party(Counting(faulty), *sound), ProviderMetrics()
    metrics.add(plugins)
    assert families_in({SETS["gauge"]: metrics.samples("gauge")}) == [gauge({"x": 4})]
    assert [plugin for plugin, _ in plugins.faults.counts] == ["auth.p0"]


def test_a_counter_does_not_fall_when_its_provider_fails(
    third_party: Callable[..., loader.PluginSet],
) -> None:
    answers = [[MetricFamily("zkd_a_total", "counter", "help", "", {"": 5})]]
    metrics = ProviderMetrics()
    metrics.add(third_party(Counting(answers.pop)))
    assert [list(metrics.samples("counter").values()) for _ in range(2)] == [[5], [5]]
