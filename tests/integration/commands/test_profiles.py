"""Commands against servers that need TLS and a login, and against default settings."""

from __future__ import annotations

import copy
import datetime
import json
import subprocess
import tarfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest

from tests.harness.certificates import Authority
from tests.harness.errors import assert_error, assert_facts
from tests.harness.waiting import WITHIN_S, until
from tests.harness.words import again
from tests.integration.conftest import RunZkd
from zkd import cli
from zkd import config as configuration
from zkd.base.sasl import users
from zkd.ops.client import server_status
from zkd.ops.client.server_status import spoken_at
from zkd.ops.container.health import fault
from zkd.testing.members import Ensemble, Member
from zkd.testing.ports import stable_ports
from zkd.testing.throwaway import Server

Capture = pytest.CaptureFixture[str]
BRIEFLY = ("--duration", "0.1", "--warmup", "0", "--keys", "3", "--conns", "2")


def written(path: Path, text: str) -> str:
    path.write_text(text)
    path.chmod(0o600)
    return str(path)


def lines(settings: dict[str, object]) -> str:
    return "".join(f"{key}={value}\n" for key, value in settings.items())


@dataclass
class Closed:
    """A server whose certificate names only localhost, and whose clients log in by SASL."""

    server: Server
    port: int
    home: Path
    profile: str
    config: str
    """Its configuration without the plain port; the profile is in the same directory."""
    ca: Authority

    @property
    def files(self) -> list[str]:
        return ["--ca", str(self.home / "test-ca.pem"), "--cert", str(self.home / "ann.pem")]


@pytest.fixture(scope="module")
def closed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Closed]:
    home = tmp_path_factory.mktemp("closed")
    ca = Authority(home)
    [port] = stable_ports(1)
    ca.issue("ann")
    users.write(home / "users.yaml", {"clients": {"ann": users.hashed("ann", "clients", "secret")}})
    written(home / "password", "secret\n")
    settings: dict[str, object] = {
        "secureClientPort": port,
        "secureClientPortAddress": "127.0.0.1",
        "ssl.keyStore.location": ca.issue("server", ["localhost"]),
        "ssl.trustStore.location": ca.trusted,
        "sasl.users": home / "users.yaml",
        "sessionRequireClientSASLAuth": "true",
        "4lw.commands.whitelist": "srvr,mntr,conf,hash,ruok",
        "admin.enableServer": "false",
    }
    profile = (
        f"servers=localhost:{port}\nca=test-ca.pem\ncert=ann.pem\n"
        "auth=sasl:ann\npassword.file=password\n"
    )
    with Server(settings) as server:
        config = written(home / "zoo.cfg", lines(settings | {"dataDir": server.data_dir}))
        yield Closed(server, port, home, written(home / "profile", profile), config, ca)


@pytest.mark.parametrize(
    ("words", "status", "shown"),
    [
        (["status"], 0, "standalone"),
        (["ensemble"], 0, "standalone"),
        (["shell", "whoami"], 0, "sasl: ann"),
        (["du", "/zookeeper"], 0, "/zookeeper/quota"),
        (["subtree", "export", "/zookeeper"], 0, "quota"),
        (["cp", "/zookeeper/quota", "/copy"], 0, "1"),
        (["locks", "/none", "--json"], 1, "{"),
        (["top", "--json", "-i", "0.2"], 0, "standalone"),
        (["doctor", "digest"], 0, "are equal"),
        (["bench", *BRIEFLY, "--json"], 0, '"bad": 0'),
        (["sessions", "--json"], 0, "["),
        (["shed", "--percent", "1"], 0, "closed"),
    ],
    ids=lambda value: value[0] if isinstance(value, list) else "",
)
def test_the_profile_is_all_that_a_command_needs(
    closed: Closed,
    capsys: Capture,
    monkeypatch: pytest.MonkeyPatch,
    words: list[str],
    status: int,
    shown: str,
) -> None:
    monkeypatch.setenv("ZKD_PROFILE", closed.profile)
    assert cli.main(words) == status
    assert shown in capsys.readouterr().out


def test_a_config_is_all_that_a_command_needs(closed: Closed, capsys: Capture) -> None:
    """The server listens on 127.0.0.1, which its certificate does not name."""
    assert cli.main(["shell", "-s", closed.config, "whoami"]) == 0
    assert "sasl: ann" in capsys.readouterr().out
    for command in (["status"], ["ensemble"], ["doctor", "digest"]):
        assert cli.main([*command, "--profile", "", closed.config]) == 0
    assert fault(configuration.load(closed.config), live=False) == ""


def test_commands_find_the_service(
    closed: Closed, capsys: Capture, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("zkd.ops.client.target.SERVICE_CONFIG", Path(closed.config))
    for words in (
        "status", "shell ls /", "sessions", "timeline", "log stats", "check", "snapshot",
        "purge --plan", "backup --to backup", "doctor --bundle all.tar.gz",
    ):  # fmt: skip
        assert cli.main(words.split()) == 0, (words, capsys.readouterr())
    with tarfile.open("all.tar.gz") as bundle:
        names = {Path(name).name for name in bundle.getnames()}
    assert {"zoo.cfg", "files.txt"} <= names
    assert "missing: configuration" not in capsys.readouterr().out
    assert not (tmp_path / "zkd-data").exists()


@pytest.mark.parametrize(
    "command", [["status", "--json", "-s"], ["shell", "-s"], ["du", "-s"], ["bench", *BRIEFLY]]
)
def test_a_certificate_for_another_host_is_refused(
    closed: Closed, capsys: Capture, monkeypatch: pytest.MonkeyPatch, command: list[str]
) -> None:
    monkeypatch.setattr(server_status, "DIAGNOSIS_S", WITHIN_S)  # a busy server answers late
    rest = ["ls", "/"] if command[0] == "shell" else []
    words = [*command, f"127.0.0.1:{closed.port}", "--profile", closed.profile]
    assert cli.main([*words, *rest]) != 0
    told = "".join(capsys.readouterr())
    assert_facts(told, "certificate", "localhost", "127.0.0.1")
    assert "waiting" not in told
    assert cli.main([*words, "--no-hostname-verification", *rest]) == 0


@pytest.mark.parametrize("days", [-25, 2])
def test_a_refused_client_certificate_is_not_blamed_on_the_server(
    closed: Closed, capsys: Capture, days: int
) -> None:
    ca = copy.copy(closed.ca)
    ca.now += datetime.timedelta(days=days)
    words = ["--profile", closed.profile, "--cert", str(ca.issue("dated"))]
    assert cli.main(["shell", *words, "ls", "/"]) == 1
    told = capsys.readouterr().err
    assert cli.main(["status", *words, "--json"]) == 1
    (server,) = json.loads(capsys.readouterr().out)["servers"]
    assert (server["code"], server["error"] in told) == ("certificate_rejected", True)
    assert ("zkd tls renew" in told) == (days < 0)


def test_a_profile_switches_the_check_off(closed: Closed) -> None:
    text = f"servers=127.0.0.1:{closed.port}\nca=test-ca.pem\ncert=ann.pem\n"
    assert cli.main(["status", "--profile", written(closed.home / "a", text)]) == 1
    text += "hostname.verification=false\n"
    assert cli.main(["status", "--profile", written(closed.home / "b", text)]) == 0


def test_a_shell_without_tls_does_not_wait(
    closed: Closed, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server_status, "spoken_at", partial(spoken_at, within_s=WITHIN_S))
    began = time.monotonic()
    assert cli.main(["shell", "-s", f"localhost:{closed.port}", "-t", "120", "ls", "/"]) == 1
    assert time.monotonic() - began < 60
    assert "--ca" in capsys.readouterr().err


def test_a_wrong_password_ends_the_benchmark(closed: Closed, capsys: Capture) -> None:
    assert cli.main(["bench", "--profile", closed.profile, "-a", "sasl:ann:wrong", *BRIEFLY]) == 2
    assert_error(capsys.readouterr().err, "auth_failed")


def test_the_benchmark_measures_no_refusals(closed: Closed, capsys: Capture) -> None:
    profile = ["--profile", closed.profile]
    assert cli.main(["shell", *profile, "create", "/read-only", "x", "world:anyone:r"]) == 0
    capsys.readouterr()
    assert cli.main(["bench", *profile, "--path", "/read-only/bench", *BRIEFLY]) == 2
    out, err = capsys.readouterr()
    assert not out
    assert "--path" in err


def test_a_client_port_gets_no_probe_that_it_logs(closed: Closed) -> None:
    assert spoken_at(closed.server.host, closed.server.port, 20) == ""
    log = closed.server.log.read_text()
    assert "tls.on_plain_port" not in log
    assert "http.request" not in log


def test_a_ca_without_key_usage_is_accepted(tmp_path: Path) -> None:
    """`ssl.create_default_context` refuses such a certificate since Python 3.13."""
    key, ca = tmp_path / "key.pem", tmp_path / "ca.pem"
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -days 2"
    subprocess.run([*request.split(), "-keyout", key, "-out", ca], check=True, capture_output=True)
    both = written(tmp_path / "both.pem", key.read_text() + ca.read_text())
    [port] = stable_ports(1)
    stores = {"ssl.keyStore.location": both, "ssl.trustStore.location": ca}
    with Server({"secureClientPort": port, **stores}):
        files = ["--ca", str(ca), "--cert", both]
        assert cli.main(["status", f"localhost:{port}", *files]) == 0
        assert cli.main(["du", "-s", f"localhost:{port}", *files]) == 0


@pytest.fixture(scope="module")
def remote() -> Iterator[Ensemble]:
    """Default settings, as a command on another machine meets them."""
    words = ",".join(configuration.load(None).four_letter_whitelist)
    with Ensemble(2, settings={"4lw.commands.whitelist": words}) as ensemble:
        yield ensemble


def test_remote_members_show_their_ensemble(remote: Ensemble, run_zkd: RunZkd) -> None:
    status, text = again(lambda: run_zkd("status", remote.hosts, "--json"))
    assert status == 0
    one, other = json.loads(text)["servers"]
    assert one["ensemble_id"] == other["ensemble_id"]
    assert (one["server_id"], other["server_id"]) == (1, 2)
    assert {"uptime_ms", "sessions", "data_bytes", "tree_bytes"} <= one.keys()
    assert "data_dir" not in one


def test_remote_members_compare_their_trees(remote: Ensemble, capsys: Capture) -> None:
    remote.client().create("/compared", b"data")
    assert cli.main(["doctor", "digest", remote.hosts]) == 0
    assert "0 mismatches" in capsys.readouterr().out
    assert cli.main(["doctor", "digest", f"{remote.hosts},127.0.0.1:{stable_ports(1)[0]}"]) == 2


@pytest.mark.parametrize("workload", ["get", "create"])
def test_the_benchmark_deletes_only_its_own_znodes(remote: Ensemble, workload: str) -> None:
    client = remote.client()
    root, hosts = f"/flag-{workload}", remote.leader().hosts
    client.create(root, b"precious")
    client.create(f"{root}/new", b"too")
    for path in (root, "/own"):
        words = ["bench", hosts, "--path", path, "--workload", workload, "-a", "digest:a:b"]
        assert cli.main([*words, *BRIEFLY]) == 0
    until(lambda: client.sync("/") and client.exists("/own") is None)
    assert client.get(root)[0] == b"precious"
    assert client.get_children(root) == ["new"]
    assert client.get_children(f"{root}/new") == []


def test_members_are_checked_by_the_names_in_their_lines(tmp_path: Path, capsys: Capture) -> None:
    """The lines name localhost, the TLS ports are bound to 127.0.0.1."""
    ca = Authority(tmp_path)
    ports = stable_ports(6)
    settings: dict[str, object] = {
        f"server.{n}": f"localhost:{ports[n + 1]}:{ports[n + 3]};;127.0.0.1:{ports[n - 1]}"
        for n in (1, 2)
    }
    settings |= {
        "ssl.keyStore.location": ca.issue("server", ["localhost"]),
        "ssl.trustStore.location": ca.trusted,
    }

    class Named(Ensemble):
        def _made(self, plain: list[int]) -> dict[int, Member]:
            own = {n: self._settings | {"clientPort": plain[n]} for n in (1, 2)}
            return {n: Member(n, "participant", own[n]) for n in own}

    with Named(2, settings=settings) as ensemble:
        own = settings | {"dataDir": ensemble.members[1].data_dir, "initLimit": 5, "syncLimit": 2}
        config = written(tmp_path / "zoo.cfg", lines(own))
        assert cli.main(["ensemble", config, "--json"]) == 0
        assert f"127.0.0.1:{ports[1]}" in capsys.readouterr().out
        assert cli.main(["doctor", "digest", config]) == 0
