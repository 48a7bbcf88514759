"""No start, stop or event loop waits for the name service or for another call that blocks.

The servers run in the environment of harness/preloads.py. They get every four-letter word and every
HTTP route from the server's own tables, so a new word or route is tested without a change here.
"""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.harness import plants, preloads, stranger, wire
from tests.harness.plants import OWNER, PASSWORDS, Session
from tests.harness.plugins import PLUGINS, PluginFolder
from tests.harness.secured import PLAIN, SASL, SCRAPE, TLS, Guarded, Kind, guarded, stores
from tests.harness.waiting import until
from zkd.base.jute.protocol import Err
from zkd.server.admin.web.logins import WRONG
from zkd.telemetry.status.four_letter_words import WORDS
from zkd.testing.ports import HOST

ALL_WORDS = {"4lw.commands.whitelist": "*"}
NAMED_BACK_ENDS = {
    "auth.timeout": "500ms",
    "metrics.exporters": "prometheus,statsd,otlp",
    "plugin.metrics.statsd.address": "statsd.invalid:8125",
    "plugin.metrics.statsd.interval": "1s",
    "plugin.metrics.otlp.interval": "1s",
    "plugin.metrics.otlp.endpoint": "http://metrics.invalid:4318",
    "trace.rate": "1",
    "plugin.traces.otlp.endpoint": "http://traces.invalid:4318",
    "audit.sinks": "log,syslog",
    "plugin.audit.syslog.address": "syslog.invalid:514",
    "plugin.auth.ldap.url": "ldaps://directory.invalid",
    "plugin.auth.ldap.user.dn": "uid={{user}},dc=invalid",
    "plugin.auth.ldap.timeout": "200ms",
    "plugin.auth.oidc.issuer": "https://issuer.invalid",
    "plugin.auth.oidc.audience": "zkd",
}
BETWEEN_MEMBERS = {
    "initLimit": "10",
    "syncLimit": "5",
    "sslQuorum": "true",
    **stores("ssl.quorum."),
    "quorum.auth.enableSasl": "true",
    "quorum.auth.learnerRequireSasl": "true",
    "quorum.auth.serverRequireSasl": "true",
    "server.3": "absent.invalid:2888:3888;absent.invalid:2181",
    "ensemble.join": "false",
}


@pytest.fixture(scope="module")
def environment(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """Both login plugins are installed. Without a name in a variable, Python looks the user up."""
    folder = tmp_path_factory.mktemp("blocking")
    path = [folder]
    for name in ("ldap", "oidc"):
        PluginFolder(folder).add(f"auth.{name}", f"from zkd_auth_{name} import *")
        path.append(PLUGINS / f"zkd-auth-{name}")
    nameless = dict.fromkeys(("LOGNAME", "USER", "LNAME", "USERNAME"), "")
    return (
        preloads.blocking_environment(folder)
        | nameless
        | {"PYTHONPATH": os.pathsep.join(map(str, path))}
    )


@contextmanager
def serving(kind: Kind, folder: Path, environment: dict[str, str]) -> Iterator[Guarded]:
    """Run servers. A blocking call is reported in preference to the failure that it has caused."""
    try:
        with guarded(kind, folder, environment) as servers:
            yield servers
    finally:
        assert not (call := preloads.first_blocking_call(logs_in(folder))), call
    for event in ("process.silent", "process.died", "process.killed"):
        assert event not in logs_in(folder)


def logs_in(folder: Path) -> str:
    return "".join(file.read_text() for file in folder.glob("zoo*.log"))


def ask_everything(servers: Guarded, owner: Session) -> None:
    zxids = plants.plant(owner)
    for word in sorted(WORDS):
        assert stranger.words(servers.port, servers.login(OWNER).tls, [word]), word
    until(lambda: b"zkd_" in stranger.exchange(servers.http_ports[1], None, SCRAPE))
    header = f"Authorization: {servers.kind.scheme} {OWNER}:{PASSWORDS[OWNER]}"
    requests = {
        (route.name, route.method): next(stranger.requests(route, zxids, owner.session.session))
        for route in stranger.table(servers.files[0])
    }

    def ask(request: stranger.Request) -> None:
        answer = stranger.exchange(servers.admin_port, None, request.encoded(header), 30)
        assert answer.startswith(b"HTTP/1."), request
        assert WRONG.encode() not in answer, request
        if request.route.name in ("environment", "console_overview", "console_export"):
            assert answer.split()[1] == b"200", answer

    for changes in (False, True):
        some = [one for one in requests.values() if one.route.changes == changes]
        with ThreadPoolExecutor(8) as threads:
            list(threads.map(ask, some))


@pytest.mark.alone  # the exporters wait for their lookups during a part of the stop's time limit
def test_a_server_whose_back_ends_have_names_serves(tmp_path, environment) -> None:
    kind = Kind("digest", PLAIN | ALL_WORDS | NAMED_BACK_ENDS)
    with serving(kind, tmp_path, environment) as servers, servers.owner() as owner:
        for scheme, credential in (("ldap", b"ann:secret"), ("oidc", b"a.b.c")):
            with wire.Client(servers.port) as client:
                client.send(wire.request(-4, wire.AUTH, wire.auth(scheme, credential)))
                answer = client.receive()
                assert answer is None or wire.reply(answer).err == Err.AUTH_FAILED
        ask_everything(servers, owner)
        for host in ("statsd", "metrics", "traces", "syslog", "issuer"):
            until(lambda host=host: f"({host}.invalid)" in logs_in(tmp_path), 30, why=host)


def test_members_serve_while_the_name_of_a_third_is_looked_up(tmp_path, environment) -> None:
    kind = Kind("sasl", PLAIN | SASL | ALL_WORDS | BETWEEN_MEMBERS, members=2)
    with serving(kind, tmp_path, environment) as servers, servers.owner() as owner:
        ask_everything(servers, owner)
        assert "(absent.invalid)" in logs_in(tmp_path)


def test_the_reverse_lookup_of_one_client_delays_no_other(tmp_path, environment) -> None:
    names = {"ssl.clientHostnameVerification": "true", "ssl.allowReverseDnsLookup": "true"}
    kind = Kind("x509", TLS | ALL_WORDS | names)
    with serving(kind, tmp_path, environment) as servers, servers.owner() as owner:
        context = servers.context("other")
        with ExitStack() as stack:
            for number in (2, 2, 3, 4, 5, 6):
                plain = socket.create_connection((HOST, servers.port), 30, (f"127.0.0.{number}", 0))
                stack.enter_context(context.wrap_socket(plain, server_hostname=HOST))
            until(lambda: logs_in(tmp_path).count("no answer to gethostbyaddr") == 5)
            assert owner.call(wire.EXISTS, wire.text("/") + b"\0")[0] == 0


@pytest.mark.parametrize(
    ("call", "report"),
    [
        ("socket.getfqdn()", "in an event loop"),
        ("pwd.getpwuid(0)", "getpwuid_r() in an event loop"),
        ("time.sleep(0.01)", "sleep() in an event loop"),
        ("subprocess.run(['/bin/true'])", "waitpid() in an event loop"),
        ("a, b = socket.socketpair(); a.settimeout(1); a.recv(1)", "poll() in an event loop"),
        ("await asyncio.to_thread(ctypes.PyDLL(None).getpwuid, 0)", "with the GIL held"),
    ],
)
def test_the_guard_reports_a_call_with_its_stack(environment, call: str, report: str) -> None:
    imports = "import asyncio, ctypes, pwd, socket, subprocess, threading, time"
    start = "threading.Thread(target=asyncio.run, args=[culprit()]).start(); time.sleep(30)"
    command = [sys.executable, "-c", f"{imports}\nasync def culprit(): {call}\n{start}"]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    found = preloads.first_blocking_call(done.stderr)
    assert report in found
    assert "culprit" in found or "await" in call
