"""docs/diagnosis.md: a plugin that should run and does not is a problem, whatever its kind."""

from __future__ import annotations

import asyncio
import json
import os
import signal
from contextlib import closing
from typing import Any

import pytest

from tests.harness import servers
from tests.harness.admin import Api, port_of
from tests.harness.ensemble import Ensemble
from tests.harness.monitoring import Scraped, exporting
from tests.harness.plugins import PluginFolder
from tests.harness.plugins import plugins as plugins
from tests.harness.servers import free_port
from tests.harness.waiting import until
from zkd import testing
from zkd.plugins.api import KINDS

WEB = {"admin.enableServer": "true", "admin.serverPort": 0}
BROKEN = "raise ImportError('a_library_that_is_gone')"
NO_FORMATS = """
from zkd.plugins import api

@api.hookimpl
def zkd_snapshot_formats(config):
    return []
"""
EXPORTER = """
import os
from zkd.plugins import api

class Exporter(api.MetricsExporter):
    name = "own"
    def __init__(self, config):
        self.instance, self.gate = config[api.INSTANCE], config["plugin.metrics.own.gate"]
    def start(self, read_metrics):
        os.stat(self.gate)
    def stop(self):
        pass

@api.hookimpl
def zkd_metrics_exporters(config):
    return [Exporter(config)]
"""


def json_in(printed: str) -> Any:
    """Standard output, which the warnings follow."""
    return json.JSONDecoder().raw_decode(printed)[0]


def stopped(rows: list[dict]) -> dict[str, dict]:
    """The problems of plugins, by the plugin's name."""
    found = (one for one in rows if one["code"] == "plugin_not_running")
    return {one["text"].partition("The plugin ")[2].split()[0]: one for one in found}


def listed(run_zkd, server: object) -> dict[str, dict]:
    return {row["plugin"]: row for row in json_in(run_zkd("plugins", server, "--json")[1])}


def test_every_view_names_the_broken_and_the_missing_plugins_of_every_kind(
    run_zkd, plugins: PluginFolder
) -> None:
    """No request is traced and no snapshot is taken, and this process has none of the plugins."""
    for kind in KINDS:
        plugins.add(f"{kind}.broken", BROKEN)
    plugins.add("observer.unwanted", BROKEN)
    port = free_port()
    settings = WEB | exporting(port) | {f"plugin.{kind}.gone.key": "1" for kind in KINDS}
    settings |= {"metrics.exporters": "broken,unwanted", "trace.exporter": "broken"}
    settings |= {"audit.enable": "true", "audit.sinks": "log,broken"}
    settings |= {"plugins.disabled": "*.unwanted", "plugin.auth.unwanted.key": "1"}
    expected = {f"{kind}.{name}" for kind in KINDS for name in ("broken", "gone")}
    with testing.server(settings) as server:
        api = Api(port_of(server))

        def in_console() -> dict[str, dict]:
            return stopped(api.get("/overview")["problems"])

        def in_command(command: str) -> dict[str, dict]:
            return stopped(json_in(run_zkd(command, server.hosts, "--json")[1])["problems"])

        until(lambda: in_console().keys() == expected, why=lambda: str(in_console()))
        assert "a_library_that_is_gone" not in str(in_console())
        found = until(lambda: (all_ := in_command("doctor")).keys() == expected and all_)
        assert "a_library_that_is_gone" in found["snapshot.broken"]["text"]
        until(lambda: "plugin.observer.gone.*" in run_zkd("status", server.hosts)[1])
        until(lambda: any('"plugin_not_running"' in one for one in Scraped(server, port).samples()))
        rows = listed(run_zkd, server.hosts)
        assert {name for name, row in rows.items() if row["state"] == "refused"} == expected
        assert rows["observer.unwanted"]["state"] == "off"
        assert rows["snapshot.zkd"]["offers"] == ["zkd"]
        assert run_zkd("plugins", server.hosts)[0] == 1


def test_an_exporter_is_a_problem_until_it_starts(
    run_zkd, plugins: PluginFolder, tmp_path, monkeypatch: pytest.MonkeyPatch
) -> None:
    plugins.add("metrics.own", EXPORTER)
    gate = tmp_path / "gate"
    with testing.server({"metrics.exporters": "own", "plugin.metrics.own.gate": gate}) as server:

        def state() -> str | None:
            return listed(run_zkd, server.hosts).get("metrics.own", {}).get("state")

        until(lambda: state() == "failing")
        until(lambda: "metrics.own" in run_zkd("doctor", server.hosts)[1])
        gate.touch()
        until(lambda: state() == "used")
        assert "metrics.own" not in run_zkd("doctor", server.hosts)[1]
        until(lambda: {row["kind"] for row in listed(run_zkd, server.hosts).values()} == {*KINDS})
        assert run_zkd("plugins", server.hosts)[0] == 0

    monkeypatch.syspath_prepend(plugins.folder)
    file = tmp_path / "zoo.cfg"
    lines = f"dataDir={tmp_path}", "clientPort=2181", "metrics.exporters=own"
    file.write_text("\n".join([*lines, f"plugin.metrics.own.gate={gate}"]))
    row = listed(run_zkd, file)["metrics.own"]
    assert (row["state"], row["from_server"]) == ("used", False), "the hook gets INSTANCE"


def test_a_plugin_that_only_the_caller_can_see_is_not_called_used(
    run_zkd, tmp_path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with testing.server() as server:
        PluginFolder(tmp_path).add("observer.feed", BROKEN)
        monkeypatch.syspath_prepend(tmp_path)
        row = until(lambda: listed(run_zkd, server.hosts).get("observer.feed"))
        assert (row["state"], row["from_server"]) == ("unseen", False)


def test_the_kinds_that_load_late_follow_a_reload_and_a_repair(
    run_zkd, plugins: PluginFolder
) -> None:
    plugins.add("snapshot.fatal", "import os; os._exit(3)")
    plugins.add("traces.otlp", BROKEN)  # refused as soon as tracing begins
    with closing(servers.Server()) as server:
        server.spawn({"PYTHONPATH": str(plugins.folder)})
        asyncio.run(server.ready())

        def reasons() -> dict[str, str]:
            return {name: row["reason"] for name, row in listed(run_zkd, server.hosts).items()}

        until(lambda: "status 3" in reasons().get("snapshot.fatal", ""), why=lambda: str(reasons()))
        assert until(lambda: listed(run_zkd, server.hosts).get("traces.otlp"))["state"] == "off"
        (plugins.folder / "acme_snapshot_fatal.py").write_text(NO_FORMATS)
        server.configure({"snapshot.format": "typo", "trace.rate": 1000})
        os.kill(server.pid, signal.SIGHUP)
        until(lambda: "snapshot.format" in reasons().get("snapshot.typo", ""))
        assert not reasons()["snapshot.fatal"]
        client = server.client()
        until(lambda: client.exists("/") and "taken" in reasons()["traces.otlp"])


def test_every_member_reports_the_plugin_that_one_member_lacks(run_zkd) -> None:
    """The missing plugin is an exporter, so the alert needs the other members' metrics."""
    port = free_port()
    with Ensemble(3, started=False) as ensemble:
        watcher = ensemble.put(1, **exporting(port))
        ensemble.put(3, **{"metrics.exporters": "gone"})
        ensemble.start()
        ensemble.all_serve()

        def found() -> dict[str, dict]:
            return stopped(json_in(run_zkd("status", watcher.hosts, "--json")[1])["problems"])

        assert {name: one["member"] for name, one in until(found).items()} == {"metrics.gone": 3}
        facts = "zkd_problem{", 'code="plugin_not_running"', 'member="3"'
        metrics = Scraped(watcher, port)
        until(lambda: any(all(fact in one for fact in facts) for one in metrics.samples()))
