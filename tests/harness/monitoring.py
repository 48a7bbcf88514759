"""A server's metrics as Prometheus reads them, and a real Prometheus and Alertmanager on loopback
with the files of conf/ and shorter durations."""

from __future__ import annotations

import http.server
import json
import re
import socket
import subprocess
import threading
import urllib.parse
import urllib.request
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import yaml

from tests.harness.process_tree import die_with_parent
from tests.harness.servers import free_port
from tests.harness.waiting import WITHIN_S, until
from tests.harness.words import again
from zkd.testing.throwaway import Server

CONF = Path(__file__).parents[2] / "conf"
RULE_FILES = [CONF / "alerts.yaml", CONF / "objectives.yaml"]
SPEED = 30
"""Durations are divided by this."""
STEP_S = 2
"""The time between two scrapes. A server waits up to a second for a silent process."""
UNITS = {"s": 1, "m": 60, "h": 3600, "d": 86400}


def read(path: Path) -> Any:
    return yaml.safe_load(path.read_text())


def rules() -> list[dict[str, Any]]:
    """All shipped rules: alerts and recording rules."""
    return [rule for file in RULE_FILES for one in read(file)["groups"] for rule in one["rules"]]


def alerts() -> dict[str, dict[str, Any]]:
    """The shipped alerts by name."""
    return {rule["alert"]: rule for rule in rules() if "alert" in rule}


def seconds(duration: str) -> int:
    """The seconds of a duration with one unit, such as `5m`."""
    return int(duration[:-1]) * UNITS[duration[-1]]


def shorter_wait(duration: str) -> str:
    """A `for` or `group_wait`, scaled. It spans two steps at least, and longer ones stay longer."""
    return f"{3000 + seconds(duration) * 1000 // SPEED}ms"


def shorter_ranges(expression: str) -> str:
    """The expression with its ranges scaled; each keeps four samples at least."""
    return re.sub(
        r"\[(\d+[smhd])\]",
        lambda found: f"[{max(4 * STEP_S, seconds(found[1]) // SPEED)}s]",
        expression,
    )


def _scaled_rules(file: Path) -> Any:
    content = read(file)
    for group in content["groups"]:
        group.pop("interval", None)
        for rule in group["rules"]:
            rule["expr"] = shorter_ranges(rule["expr"])
            if "for" in rule:
                rule["for"] = shorter_wait(rule["for"])
    return content


@contextmanager
def _running(folder: Path, program: str, port: int, *arguments: str) -> Iterator[None]:
    """Run a program of the Prometheus project, from the moment it is ready."""
    command = [program, f"--web.listen-address=127.0.0.1:{port}", *arguments]
    log = folder / f"{program}.log"
    with log.open("wb") as out:
        process = subprocess.Popen(command, stdout=out, stderr=out, preexec_fn=die_with_parent)

    def is_ready() -> bool:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/-/ready", timeout=WITHIN_S):
            return True

    try:
        until(is_ready, why=log.read_text)
        yield
    finally:
        process.kill()
        process.wait()


class Prometheus:
    """The HTTP API of a running Prometheus."""

    def __init__(self, port: int) -> None:
        self.port = port

    def api(self, route: str, **parameters: str) -> Any:
        """The `data` of an answer. HTTPError if Prometheus refuses the question."""
        url = f"http://127.0.0.1:{self.port}/api/v1/{route}?{urllib.parse.urlencode(parameters)}"
        with urllib.request.urlopen(url, timeout=WITHIN_S) as answer:
            return json.load(answer)["data"]

    def query(self, expression: str) -> list[tuple[dict[str, str], float]]:
        """The labels and the present value of each series."""
        found = self.api("query", query=expression)["result"]
        return [(one["metric"], float(one["value"][1])) for one in found]

    def failing_rules(self) -> dict[str, str]:
        """The error of each rule whose last evaluation failed, by its name."""
        found = [rule for group in self.api("rules")["groups"] for rule in group["rules"]]
        return {rule["name"]: rule["lastError"] for rule in found if rule.get("lastError")}


@contextmanager
def configured(folder: Path, config: Path) -> Iterator[Prometheus]:
    """A Prometheus with a configuration file as it is."""
    port = free_port()
    storage = f"--storage.tsdb.path={folder / 'tsdb'}"
    with _running(folder, "prometheus", port, f"--config.file={config}", storage):
        yield Prometheus(port)


@contextmanager
def prometheus(
    folder: Path, ports: Iterable[int], alertmanager_port: int | None = None
) -> Iterator[Prometheus]:
    """Prometheus with conf/prometheus.yml, which scrapes these ports of loopback."""
    config = read(CONF / "prometheus.yml")
    config["global"] = dict.fromkeys(config["global"], f"{STEP_S}s")
    [job] = config["scrape_configs"]
    job["static_configs"][0]["targets"] = [f"127.0.0.1:{port}" for port in ports]
    [manager] = config["alerting"]["alertmanagers"]
    targets = [f"127.0.0.1:{alertmanager_port}"] if alertmanager_port else []
    manager["static_configs"][0]["targets"] = targets
    for name in config["rule_files"]:
        (folder / name).write_text(yaml.safe_dump(_scaled_rules(CONF / name)))
    (folder / "prometheus.yml").write_text(yaml.safe_dump(config))
    port = free_port()
    files = (f"--config.file={folder}/prometheus.yml", f"--storage.tsdb.path={folder}/series")
    with _running(folder, "prometheus", port, *files):
        yield Prometheus(port)


class Webhook(http.server.HTTPServer):
    """Receives Alertmanager's messages. `messages` has the receiver and the alerts of each."""

    def __init__(self) -> None:
        self.messages: list[tuple[str, list[dict[str, Any]]]] = []
        messages = self.messages

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                if message["status"] == "firing":
                    messages.append((message["receiver"], message["alerts"]))
                self.send_response(200)
                self.end_headers()

            def log_message(self, format: str, *args: object) -> None:
                """Log nothing."""

        super().__init__(("127.0.0.1", 0), Handler)


@contextmanager
def alertmanager(folder: Path) -> Iterator[tuple[int, Webhook]]:
    """Alertmanager with conf/alertmanager.yml: its port, and the webhook of all its receivers."""
    config = read(CONF / "alertmanager.yml")
    for route in (config["route"], *config["route"]["routes"]):
        for key in {"group_wait", "group_interval"} & set(route):
            route[key] = shorter_wait(route[key])
    with Webhook() as webhook:
        for receiver in config["receivers"]:
            for hook in receiver.get("webhook_configs", ()):
                hook["url"] = f"http://127.0.0.1:{webhook.server_port}/"
        (folder / "alertmanager.yml").write_text(yaml.safe_dump(config))
        thread = threading.Thread(target=webhook.serve_forever)
        thread.start()
        port = free_port()
        files = (f"--config.file={folder}/alertmanager.yml", f"--storage.path={folder}/silences")
        try:
            with _running(
                folder, "prometheus-alertmanager", port, "--cluster.listen-address=", *files
            ):
                yield port, webhook
        finally:
            webhook.shutdown()
            thread.join()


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


AUDIT = {"audit.enable": "true"}
AUDIT_PREFIX = re.compile(r".*?(INFO|ERROR) \S*audit\.Slf4jAuditLogger(?: -|:) ")


def normalized_audit(text: str) -> list[str]:
    """The audit lines of a log: level and fields, sessions numbered, secrets taken out."""
    found = []
    sessions: dict[str, str] = {}
    for line in text.splitlines():
        if match := AUDIT_PREFIX.match(line):
            fields = line[match.end() :]
            for session in re.findall(r"session=(0x[0-9a-f]+)", fields):
                sessions.setdefault(session, f"S{len(sessions) + 1}")
                fields = fields.replace(session, sessions[session])
            found.append(match[1] + "\t" + re.sub(r":[A-Za-z0-9+/]{27}=:", ":x:", fields))
    return found


def audit_lines(server: Server) -> list[str]:
    path = server.data_dir / "zookeeper_audit.log"
    return normalized_audit(path.read_text()) if path.exists() else []


def audited(one: Server, **wanted: object) -> list[dict[str, Any]]:
    path = one.data_dir / "zookeeper_audit.json"
    lines = path.read_text().split("\n")[:-1] if path.exists() else []
    return [event for event in map(json.loads, lines) if wanted.items() <= event.items()]
