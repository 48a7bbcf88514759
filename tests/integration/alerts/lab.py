"""The servers, clients and monitoring of one fault. All of it ends with the `Lab`."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from unittest import mock

from tests.harness import monitoring, wire
from tests.harness.disks import mounted
from tests.harness.ensemble import Ensemble, member
from tests.harness.monitoring import Scraped, exporting
from tests.harness.servers import free_port
from tests.harness.waiting import until
from zkd.testing.throwaway import Server

DISK_MIB = 4096
FIRES_WITHIN_S = 120.0
SETTLES_WITHIN_S = 70.0
"""More than the longest `for`, scaled."""
SENT_WITHIN_S = 7.0
"""More than the longest `group_wait`, scaled."""
PATIENT = {"tickTime": 2000, "syncLimit": 150, "initLimit": 150, "maxSessionTimeout": 600000}
"""Members and sessions that survive a pause of minutes."""


@dataclass(frozen=True)
class Outcome:
    """Names of alerts: those that fired in Prometheus, and those that Alertmanager sent."""

    fired: set[str]
    sent: set[str]
    messages: int


class Lab(contextlib.ExitStack):
    """Starts what a fault needs. Each server has a tmpfs of its own, which nothing else fills."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder = folder
        self.servers: list[Server] = []
        self._ports: list[int] = []

    def _prepared(self, server: Server, disk_mib: int = DISK_MIB) -> Server:
        self.servers.append(server)
        server.data_dir.mkdir(exist_ok=True)
        kept = {file: file.read_bytes() for file in server.data_dir.iterdir()}
        self.callback(server.close)
        self.enter_context(mounted(server.data_dir, disk_mib))
        self.callback(server.stop)
        server.data_dir.chmod(0o700)
        for file, content in kept.items():
            file.write_bytes(content)
        return server

    def _exporting(self, settings: Mapping[str, object] | None) -> dict[str, object]:
        self._ports.append(free_port())
        return exporting(self._ports[-1], **{"maxSessionTimeout": 600000, **(settings or {})})

    def server(
        self,
        settings: Mapping[str, object] | None = None,
        failpoints: str = "",
        disk_mib: int = DISK_MIB,
    ) -> Server:
        """A server alone, started."""
        server = self._prepared(Server(self._exporting(settings)), disk_mib)
        with mock.patch.dict(os.environ, ZKD_FAILPOINTS=failpoints):
            server.start()
        return server

    def ensemble(self, settings: Mapping[str, object] | None = None) -> Ensemble:
        """Three members that serve."""
        ensemble = Ensemble(0)
        ensemble.lines = {sid: f"127.0.0.1:{free_port()}:{free_port()}" for sid in (1, 2, 3)}
        for sid in ensemble.lines:
            server = member(sid, ensemble.lines, self._exporting(settings))
            ensemble.servers[sid] = self._prepared(server)
        ensemble.start()
        ensemble.all_serve()
        return ensemble

    def client(self, server: Server) -> wire.Client:
        """A client whose session outlasts the fault without pings."""
        return self.enter_context(wire.Client(server.port, 120.0, timeout_ms=600000))

    def zkd(self, *arguments: object, days_ago: int = 0) -> int:
        """Run the command `zkd`, with its clock set back if asked; its exit status."""
        clock = ["faketime", "-f", f"-{days_ago}d"] if days_ago else []
        command = [*clock, sys.executable, "-m", "zkd", *map(str, arguments)]
        environment = {**os.environ, "DONT_FAKE_MONOTONIC": "1"}
        return subprocess.run(command, capture_output=True, env=environment).returncode

    def repeat(self, action: Callable[[], object], pause_s: float) -> None:
        """Call `action` again and again in a thread, until the lab ends."""
        ended = threading.Event()

        def loop() -> None:
            action()
            while not ended.wait(pause_s):
                action()

        thread = threading.Thread(target=loop)
        thread.start()
        self.callback(thread.join)
        self.callback(ended.set)

    def monitor(self) -> None:
        """Start Prometheus and Alertmanager, and wait until each server has been scraped twice."""
        for port in self._ports:
            until(Scraped(None, port).up)  # type: ignore[arg-type]
        port, self._webhook = self.enter_context(monitoring.alertmanager(self.folder))
        self._prometheus = self.enter_context(monitoring.prometheus(self.folder, self._ports, port))
        until(lambda: self._count("count_over_time(uptime[1m]) >= 2") == len(self._ports), 60)

    def _count(self, expression: str) -> int:
        time.sleep(0.5)  # between two looks: many labs share the processors
        return len(self._prometheus.query(expression))

    def value(self, expression: str) -> float:
        """The value of an expression with one series, as soon as Prometheus has one."""
        until(lambda: self._count(expression))
        ((_, value),) = self._prometheus.query(expression)
        return float(value)

    def outcome(self, awaited: set[str]) -> Outcome:
        """Wait until these alerts fire and no other one is pending, and for the messages."""
        names = "|".join(awaited)
        fired = 'group by (alertname) (max_over_time(ALERTS{alertstate="firing"%s}[1h]))'
        with contextlib.suppress(AssertionError):
            wanted = fired % f', alertname=~"{names}"'
            until(lambda: self._count(wanted) == len(awaited), FIRES_WITHIN_S)
            until(lambda: not self._count('ALERTS{alertstate="pending"}'), SETTLES_WITHIN_S)
        found = {labels["alertname"] for labels, _ in self._prometheus.query(fired % "")}
        time.sleep(SENT_WITHIN_S)  # it must show that nothing else is sent
        assert self._prometheus.failing_rules() == {}
        messages, sent = list(self._webhook.messages), set()
        for receiver, alerts in messages:
            for labels in (alert["labels"] for alert in alerts):
                assert receiver == {"critical": "page", "warning": "ticket"}[labels["severity"]]
                sent.add(labels["alertname"])
        return Outcome(found | sent, sent, len(messages))
