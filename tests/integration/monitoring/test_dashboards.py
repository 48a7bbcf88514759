"""conf/grafana: each query returns data from a real Prometheus that scrapes a live ensemble."""

from __future__ import annotations

import itertools
import json
import math
import os
import re
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from tests.harness import monitoring, wire
from tests.harness.certificates import Authority
from tests.harness.ensemble import Ensemble, member
from tests.harness.monitoring import CONF, Prometheus, exporting
from tests.harness.servers import free_port
from tests.harness.waiting import until
from zkd.server.admin.metrics import MemoryWatch

FILES = sorted((CONF / "grafana" / "dashboards").glob("*.json"))
DASHBOARDS = {file.stem: json.loads(file.read_text()) for file in FILES}
VALUES = {
    "$env": "production",
    "$ensemble": "main",
    "$member": ".*",
    "$__rate_interval": "1m",
    "$__interval": "1m",
}
"""What Grafana puts in the place of its variables, with the labels of conf/prometheus.yml."""


def panels(dashboard: dict[str, Any]) -> list[dict[str, Any]]:
    return [panel for panel in dashboard["panels"] if panel["type"] != "row"]


def filled(query: str, values: dict[str, str] = VALUES) -> str:
    return re.sub(r"\$\w+", lambda found: values[found[0]], query)


def queries() -> dict[str, str]:
    """Every query of every panel, by where it is."""
    return {
        f"{name}: {panel['title']}: {target['refId']}": target["expr"]
        for name, dashboard in DASHBOARDS.items()
        for panel in panels(dashboard)
        for target in panel["targets"]
    }


def of_other_machines() -> set[str]:
    """The metrics that this machine lacks: without PSI in its kernel, or without a memory limit."""
    optional = {"zkd_pressure_some_seconds_total", "zkd_memory_limit_bytes"}
    return optional - set(MemoryWatch(Mock(), os.getpid()).dump())


@pytest.fixture(scope="module")
def live(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Prometheus, Ensemble]]:
    """Three members with backups, a tenant, and a certificate that makes an alert fire."""
    folder: Path = tmp_path_factory.mktemp("dashboards")
    authority = Authority(folder)
    settings = {
        "ssl.keyStore.location": authority.issue("server", days=3),
        "ssl.trustStore.location": authority.trusted,
        "backup.to": folder,
        "metrics.top.public": "true",
        "tenant.shop.paths": "/a",
        **{f"tenant.shop.{limit}": 1000 for limit in ("requests", "znodes", "bytes", "watches")},
    }
    ensemble = Ensemble(0)
    ensemble.lines = {sid: f"127.0.0.1:{free_port()}:{free_port()}" for sid in (1, 2, 3)}
    ports = {sid: free_port() for sid in ensemble.lines}
    for sid, port in ports.items():
        own = exporting(port, secureClientPort=free_port(), **settings)
        ensemble.servers[sid] = member(sid, ensemble.lines, own)
    with monitoring.prometheus(folder, ports.values()) as prometheus, ensemble:
        yield prometheus, ensemble


@pytest.mark.needs("prometheus")
def test_every_query_of_every_panel_returns_data(live: tuple[Prometheus, Ensemble]) -> None:
    prometheus, ensemble = live
    empty = queries()
    for metric in of_other_machines():
        for where in [where for where, query in empty.items() if metric in query]:
            assert prometheus.query(filled(empty.pop(where))) == []
    with wire.Client(ensemble.servers[1].port) as client:
        client.ask(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))

        def all_have_data() -> bool:
            client.ask(wire.SET_DATA, wire.set_data("/a", b"x", -1))
            client.ask(wire.GET_DATA, wire.watched("/a", 1))
            for where, query in list(empty.items()):
                if not any(math.isfinite(value) for _, value in prometheus.query(filled(query))):
                    time.sleep(0.1)  # until the next scrape
                    return False
                del empty[where]
            return True

        until(all_have_data, 60, why=lambda: next(iter(empty.items())))
    assert prometheus.failing_rules() == {}


@pytest.mark.needs("prometheus")
def test_the_variables_offer_what_is_scraped(live: tuple[Prometheus, Ensemble]) -> None:
    prometheus, _ = live
    until(lambda: len(prometheus.query("up")) == 3)
    for dashboard in DASHBOARDS.values():
        source, *variables = dashboard["templating"]["list"]
        assert (source["name"], source["query"]) == ("datasource", "prometheus")
        offered = {}
        for variable in variables:
            [(series, label)] = re.findall(r"^label_values\((.*), (\w+)\)$", variable["query"])
            offered[label] = prometheus.api(f"label/{label}/values", **{"match[]": filled(series)})
        assert len(offered.pop("instance", range(3))) == 3
        assert offered == {"env": ["production"], "ensemble": ["main"]}


@pytest.mark.needs("prometheus")
def test_no_panel_shows_another_ensemble(live: tuple[Prometheus, Ensemble]) -> None:
    prometheus, _ = live
    until(lambda: prometheus.query("objective:zkd_burn:rate30d"))
    for variable, (where, query) in itertools.product(("$env", "$ensemble"), queries().items()):
        assert prometheus.query(filled(query, VALUES | {variable: "other"})) == [], where


@pytest.mark.parametrize("name", ["executive", "on-call", "debug"])
def test_panels_are_described_and_do_not_overlap(name: str) -> None:
    dashboard = DASHBOARDS[name]
    for panel in panels(dashboard):
        assert panel["description"].endswith(".")
        assert panel["fieldConfig"]["defaults"]["unit"]
        assert panel["datasource"]["uid"] == "${datasource}"
        for page in re.findall(r"docs/[\w/-]+\.md", panel["description"]):
            assert (CONF.parent / page).is_file()
    cells = [
        (x, y)
        for box in (panel["gridPos"] for panel in dashboard["panels"])
        for x in range(box["x"], box["x"] + box["w"])
        for y in range(box["y"], box["y"] + box["h"])
    ]
    assert len(cells) == len(set(cells))
    assert max(x for x, _ in cells) < 24
    assert len({panel["id"] for panel in dashboard["panels"]}) == len(dashboard["panels"])
