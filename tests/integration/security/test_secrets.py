"""One configuration has a secret in every form, and no output shows any of them."""

from __future__ import annotations

import gzip
import json
import signal
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from kazoo.client import KazooClient

from tests.harness.commands import zkd_process
from tests.harness.servers import Server
from tests.harness.waiting import until
from zkd.config.keys import TABLE
from zkd.testing.ports import stable_ports

pytestmark = pytest.mark.unforked

PLANTED = "Planted7"
"""Every secret begins with this."""
LINES = f"""\
# the old password was {PLANTED}note
#backup.get=fetch {PLANTED}disabled
mistyped.key={PLANTED}unknown
{PLANTED}stray
plugin.auth.x.continued=a \\
    {PLANTED}continued
admin.commandURL=/commands
fsync.warningthresholdms=soon # password {PLANTED}comment
"""


def leaks(text: str) -> list[str]:
    return [
        text[max(0, at - 80) : at + 40] for at in range(len(text)) if text.startswith(PLANTED, at)
    ]


def got(port: int, path: str) -> str:
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=30) as answer:
            return answer.read().decode(errors="replace")
    except urllib.error.HTTPError as refused:
        return refused.read().decode()


def printed(*arguments: object) -> str:
    done = zkd_process(*arguments, status=None)
    assert "Traceback" not in done.stderr
    assert "Usage:" not in done.stderr
    return done.stdout + done.stderr


def settings(admin: int, closed: int, titles: Path) -> dict[str, str]:
    return {key.name: f"{PLANTED}-{key.name}" for key in TABLE if key.secret} | {
        "DigestAuthenticationProvider.superDigest": f"super:{PLANTED}digest=",
        "admin.enableServer": "true",
        "admin.serverPort": str(admin),
        "role.monitor": "ip:127.0.0.1",
        "audit.enable": "true",
        "metrics.exporters": "otlp,statsd",
        "plugin.metrics.otlp.interval": "1",
        "plugin.metrics.otlp.endpoint": f"http://u:{PLANTED}@url@127.0.0.1:{closed}/?s={PLANTED}q",
        "plugin.metrics.otlp.headers": f"authorization=Bearer%20{PLANTED}header",
        "plugin.metrics.statsd.address": f"127.0.0.1:{closed}",
        "plugin.auth.x.bindpw": f"{PLANTED}bind",
        "plugin.auth.x.anything": f"{PLANTED}any",
        "backup.put": f"SSHPASS={PLANTED}put; cat /proc/$$/cmdline >{titles}; "
        'echo "$SSHPASS is refused" >&2; : {name}; exit 1',
        "history.ask": f"ask --token {PLANTED}ask {{host}}",
        "SERVER_JVMFLAGS": f"-Dx={PLANTED}jvm",
        "javax.net.ssl.keyStorePassword": f"{PLANTED}java",
    }


def test_no_output_has_a_secret(tmp_path: Path) -> None:
    admin, closed = stable_ports(2)
    zkd = Server(settings(admin, closed, tmp_path / "title"), folder=tmp_path / "server")
    zkd.start()
    client = KazooClient(zkd.hosts, auth_data=[("digest", f"{PLANTED}login")])
    outputs = {}
    try:
        client.start()
        client.create("/a")
        with zkd.config.open("a") as file:
            file.write(LINES + f"backup.delete=remove -p {PLANTED}reloaded {{name}}\n")
        zkd.process.send_signal(signal.SIGHUP)
        until(lambda: "reload." in zkd.log.read_text())
        for words in (
            ["backup"], ["config", "check"], ["config", "check", "--json"], ["status", "--json"],
            ["timeline"], ["doctor", "--bundle", tmp_path / "bundle.tar.gz"],
        ):  # fmt: skip
            outputs[str(words)] = printed(*words, zkd.config)
        until(lambda: "metrics cannot be sent" in zkd.log.read_text(), 120)
        for path, methods in json.loads(got(admin, "/openapi.json"))["paths"].items():
            if "get" in methods and "{" not in path and not path.endswith(("snap", "snapshot")):
                outputs[path] = got(admin, path)
        for name in ("me", "overview", "timeline", "sessions", "callers", "top", "history?path=/a"):
            outputs[name] = got(admin, f"/api/v1/{name}")
        outputs["words"] = client.command(b"conf") + client.command(b"envi")
        for name, pid in zkd.pids().items():
            outputs[name] = Path(f"/proc/{pid}/cmdline").read_text()
    finally:
        client.stop()
        client.close()
        zkd.stop()
    outputs["bundle"] = gzip.decompress((tmp_path / "bundle.tar.gz").read_bytes()).decode("latin-1")
    for path in tmp_path.rglob("*"):
        if path.is_file() and path != zkd.config:
            outputs[str(path)] = path.read_bytes().decode("latin-1")
    assert {name: leaks(text) for name, text in outputs.items() if PLANTED in text} == {}
    assert "*** is refused" in outputs["['backup']"]
    assert "http://***@127.0.0.1" in outputs["/commands/system_properties"]
    assert f"admin.serverPort={admin}" in outputs["/commands/initial_configuration"]
    assert outputs[str(tmp_path / "title")]


@pytest.mark.parametrize("option", [["-a", f"digest:u:{PLANTED}"], [f"--auth=digest:{PLANTED}"]])
def test_a_command_takes_its_login_out_of_its_title(option: list[str]) -> None:
    command = [
        sys.executable,
        "-m",
        "zkd",
        "shell",
        "-s",
        f"127.0.0.1:{stable_ports(1)[0]}",
        *option,
    ]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL) as shell:
        try:
            until(lambda: "digest:***" in Path(f"/proc/{shell.pid}/cmdline").read_text())
            assert PLANTED not in Path(f"/proc/{shell.pid}/cmdline").read_text()
        finally:
            shell.kill()
