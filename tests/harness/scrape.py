"""A server's metrics as Prometheus reads them."""

from __future__ import annotations

import socket
import urllib.request

from tests.harness.words import again
from zkd.testing.throwaway import Server

PROVIDER = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider"


def exporting(port: int, **more: object) -> dict[str, object]:
    """Settings of a server that shows its metrics on that port."""
    return {
        "metricsProvider.className": PROVIDER,
        "metricsProvider.httpHost": "127.0.0.1",
        "metricsProvider.httpPort": port,
        **more,
    }


class Scraped:
    """A server with its metrics on a port of their own."""

    def __init__(self, server: Server, port: int) -> None:
        self.server = server
        self.port = port

    def once(self) -> str:
        """One scrape, in which a process may be missing. An OSError if the admin process is late
        itself."""
        with urllib.request.urlopen(f"http://127.0.0.1:{self.port}/metrics", timeout=10) as answer:
            text: str = answer.read().decode()
        return text

    def text(self) -> str:
        return again(self.once, self.server.port)

    def samples(self) -> dict[str, float]:
        return parsed(self.text())

    def up(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0


def parsed(text: str) -> dict[str, float]:
    """The samples of a scrape, by name and labels."""
    lines = (line for line in text.splitlines() if not line.startswith("#"))
    pairs = (line.rpartition(" ") for line in lines)
    return {name: float(value) for name, _, value in pairs}
