"""Serves with every shipped plugin enabled, from the environment of the Python that runs this file.

It needs nothing but what zkd's distribution installs (with the extra `otlp`), and no checkout.
Prints what `zkd version --json` says. An exception is a fault of the installation.
"""

from __future__ import annotations

import json
import socket
import subprocess
import sys
import tempfile
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from importlib.metadata import entry_points
from pathlib import Path
from urllib.request import urlopen

from kazoo.client import KazooClient

import zkd
from zkd.testing.ports import stable_ports

COMMAND = str(Path(sys.executable).with_name("zkd"))
WITHIN_S = 120.0
CONFIGURATION = """
dataDir={folder}/data
clientPort={client}
clientPortAddress=127.0.0.1
admin.serverAddress=127.0.0.1
admin.serverPort={admin}
metricsProvider.className=prometheus
metricsProvider.httpHost=127.0.0.1
metricsProvider.httpPort={prometheus}
metrics.exporters=statsd,otlp
plugin.metrics.statsd.address=127.0.0.1:{statsd}
plugin.metrics.statsd.interval=1s
plugin.metrics.otlp.endpoint=http://127.0.0.1:{otlp}/v1/metrics
plugin.metrics.otlp.interval=1s
trace.rate=100
plugin.traces.otlp.endpoint=http://127.0.0.1:{otlp}/v1/traces
plugin.observer.change_stream.enabled=true
audit.enable=true
audit.sinks=log,json,syslog
plugin.audit.syslog.address=127.0.0.1:{syslog}
"""


class Collector(BaseHTTPRequestHandler):
    """Takes what the OpenTelemetry exporters send."""

    received = {"/v1/metrics": threading.Event(), "/v1/traces": threading.Event()}

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.send_header("Content-Type", "application/x-protobuf")
        self.end_headers()
        self.received[self.path].set()

    def log_message(self, *_: object) -> None:
        pass


def datagrams() -> socket.socket:
    receiver = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    receiver.bind(("127.0.0.1", 0))
    receiver.settimeout(WITHIN_S)
    return receiver


def told(*arguments: str) -> str:
    done = subprocess.run([COMMAND, *arguments], capture_output=True, text=True, timeout=WITHIN_S)
    assert done.returncode == 0, f"zkd {' '.join(arguments)}\n{done.stdout}{done.stderr}"
    return done.stdout


def write_and_read(hosts: str) -> None:
    writer, reader = KazooClient(hosts), KazooClient(hosts)
    try:
        writer.start()
        reader.start()
        changed = threading.Event()
        writer.create("/installed", b"one")
        assert reader.get("/installed", watch=lambda event: changed.set())[0] == b"one"
        writer.set("/installed", b"two")
        assert changed.wait(WITHIN_S)
        assert reader.get("/installed")[0] == b"two"
    finally:
        for client in (writer, reader):
            client.stop()
            client.close()


def main() -> None:
    assert Path(zkd.__file__).is_relative_to(sys.prefix), zkd.__file__
    collector = HTTPServer(("127.0.0.1", 0), Collector)
    threading.Thread(target=collector.serve_forever, daemon=True).start()
    client, admin, prometheus = stable_ports(3)
    with tempfile.TemporaryDirectory() as folder, datagrams() as statsd, datagrams() as syslog:
        file = Path(folder, "zoo.cfg")
        file.write_text(
            CONFIGURATION.format(
                folder=folder,
                client=client,
                admin=admin,
                prometheus=prometheus,
                otlp=collector.server_port,
                statsd=statsd.getsockname()[1],
                syslog=syslog.getsockname()[1],
            )
        )
        rows = json.loads(told("plugins", str(file), "--json"))
        used = {row["plugin"] for row in rows if row["state"] == "used" and row["shipped"]}
        assert used == {point.name for point in entry_points(group="zkd.plugins")}, rows
        with Path(folder, "log").open("w+") as log:
            server = subprocess.Popen([COMMAND, "serve", str(file)], stdout=log, stderr=log)
            try:
                hosts = f"127.0.0.1:{client}"
                told("status", "--server", hosts, "--wait", "60")
                write_and_read(hosts)
                assert statsd.recv(65536)
                assert b"zkd-audit" in syslog.recv(65536)
                assert Collector.received["/v1/metrics"].wait(WITHIN_S)
                for _ in range(int(WITHIN_S)):  # only some requests are traced
                    if Collector.received["/v1/traces"].wait(1):
                        break
                    told("shell", "--server", hosts, "get", "/installed")
                assert Collector.received["/v1/traces"].is_set()
                with urlopen(f"http://127.0.0.1:{prometheus}/metrics", timeout=WITHIN_S) as page:
                    assert b"znode_count" in page.read()
                server.terminate()
                assert server.wait(WITHIN_S) == 0
            except BaseException:
                log.seek(0)
                sys.stderr.write(log.read())
                raise
            finally:
                server.kill()
                server.wait()
    collector.shutdown()
    print(told("version", "--json").strip())


if __name__ == "__main__":
    main()
