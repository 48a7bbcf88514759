"""conf/log-shipping/rsyslog.conf: a real rsyslog sends a real server's log to a stand-in for the
bulk API of OpenSearch."""

from __future__ import annotations

import contextlib
import json
import re
import shutil
import subprocess
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from tests.harness.monitoring import CONF
from tests.harness.process_tree import die_with_parent
from tests.harness.waiting import until
from zkd import testing

RSYSLOGD = shutil.which("rsyslogd", path="/usr/sbin:/sbin")
pytestmark = [
    pytest.mark.suite("operation"),
    pytest.mark.needs("rsyslog"),
]
Indexed = list[tuple[str, dict[str, Any]]]


@contextlib.contextmanager
def bulk_api(indexed: Indexed) -> Iterator[int]:
    """Serve on the yielded port, and append each document to `indexed` with its index."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            lines = [json.loads(line) for line in body.splitlines()]
            for action, document in zip(lines[::2], lines[1::2], strict=True):
                del document["zkd"]["metadata"]  # rsyslog adds the file's name and the offset
                indexed.append((action["index"]["_index"], document))
            self.send_response(200)
            self.end_headers()
            items = [{"index": {"status": 201}}] * (len(lines) // 2)
            self.wfile.write(json.dumps({"errors": False, "items": items}).encode())

        def do_GET(self) -> None:
            self.send_response(200)
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


@contextlib.contextmanager
def rsyslog(directory: Path, port: int) -> Iterator[None]:
    """Run rsyslog with the sample, on the logs in `directory`."""
    sample = (CONF / "log-shipping/rsyslog.conf").read_text()
    sample = sample.replace("/var/log/zkd", str(directory))
    sample = sample.replace("localhost:9200", f"127.0.0.1:{port}")
    (directory / "rsyslog.conf").write_text(f'global(workDirectory="{directory}")\n{sample}')
    command = [RSYSLOGD, "-n", "-iNONE", "-f", directory / "rsyslog.conf"]
    with subprocess.Popen(command, preexec_fn=die_with_parent) as process:
        try:
            yield
        finally:
            process.kill()


def test_every_line_arrives_even_with_a_long_path(tmp_path: Path) -> None:
    log = tmp_path / "zoo.log"
    (tmp_path / "log.yaml").write_text(f"outputs: [{{to: file, path: {log}, format: json}}]")
    settings = {"log.config": tmp_path / "log.yaml", "slow.request.ms": 1}
    with testing.server(settings) as server:
        client = server.client()
        path = client.create("/" + "ü" * 3000)  # JSON has six bytes for each of these letters

        def has_long_line() -> bool:
            client.set(path, bytes(900_000))
            return max(map(len, log.read_text().splitlines())) > 8192

        until(has_long_line)
    written = [json.loads(line) for line in log.read_text().splitlines()]
    indexed: Indexed = []
    with bulk_api(indexed) as port, rsyslog(tmp_path, port):
        until(lambda: written[-1] in [document["zkd"] for _, document in indexed])
    assert [document["zkd"] for _, document in indexed] == written
    for index, document in indexed:
        assert re.fullmatch(r"zkd-\d{4}\.\d\d\.\d\d", index)
        assert document["@timestamp"] == document["zkd"]["time"]
