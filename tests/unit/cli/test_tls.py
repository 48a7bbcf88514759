"""`zkd tls`: what it makes works, and what is wrong is found."""

from __future__ import annotations

import datetime
import json
import re
import shutil
import stat
from pathlib import Path

import pytest
from click.testing import CliRunner

from tests.harness.certificates import Authority, client_context, handshake, settings, to_jks
from tests.harness.errors import assert_error, assert_facts
from zkd.base.errors import OperatorError
from zkd.cli.tls import tls
from zkd.config.tls.authority import CA_DAYS
from zkd.config.tls.contexts import Set, server_context
from zkd.config.tls.examine import TlsFinding, examine


def now() -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC)


def run(*arguments: object, status: int = 0) -> str:
    result = CliRunner().invoke(tls, [str(argument) for argument in arguments])
    assert result.exit_code == status, result.output
    return result.output


def test_what_is_made_works(tmp_path: Path) -> None:
    folder = tmp_path / "certs"
    output = run("init", folder, "--member", "zk1=zk1.example,127.0.0.1", "--client", "app")
    assert "ssl.quorum.keyStore.location=" in output
    server = server_context(settings(folder / "zk1.pem", folder / "ca.pem"), "ssl.")
    client = client_context(settings(folder / "app.pem", folder / "ca.pem"), "ssl.")
    handshake(server, client, "zk1.example")
    modes = {path.name: stat.S_IMODE(path.stat().st_mode) for path in folder.iterdir()}
    assert modes == {"ca.key": 0o600, "ca.pem": 0o644, "zk1.pem": 0o600, "app.pem": 0o600}

    before = (folder / "app.pem").read_bytes()
    assert re.search(r"app\.pem\D+39\d\b", run("renew", folder))
    assert (folder / "app.pem").read_bytes() == before
    (folder / "app.pem").chmod(0o640)
    run("renew", folder, "--within", "400")
    assert stat.S_IMODE((folder / "app.pem").stat().st_mode) == 0o640, "its reader's group"
    after = (folder / "app.pem").read_bytes()
    assert after != before
    assert after.split(b"BEGIN CERT")[0] == before.split(b"BEGIN CERT")[0], "another key"
    run("init", folder, "--client", "other")
    other = client_context(settings(folder / "other.pem", folder / "ca.pem"), "ssl.")
    handshake(server, other, "127.0.0.1")


def refusal(command: str, folder: Path, *arguments: str) -> str:
    """The code of a command that fails and changes no file."""
    before = {path: path.read_bytes() for path in folder.iterdir()}
    error = CliRunner().invoke(tls, [command, str(folder), *arguments]).exception
    assert isinstance(error, OperatorError)
    assert {path: path.read_bytes() for path in folder.iterdir()} == before
    return error.code


def test_nothing_is_written_over(tmp_path: Path) -> None:
    run("init", tmp_path, "--client", "app")
    assert refusal("init", tmp_path, "--client", "new", "--client", "app") == "file_exists"
    assert refusal("init", tmp_path, "--member", "new=zk1", "--client", "new") == "usage"
    (tmp_path / "ca.key").unlink()
    assert refusal("init", tmp_path, "--client", "new") == "not_found"


@pytest.fixture
def rotation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[Path, Path]:
    """The directories of a CA that ends in 100 days, and of its successor."""
    for name, age in (("old", CA_DAYS - 100.5), ("new", 0)):
        with monkeypatch.context() as clock:
            then = now() - datetime.timedelta(days=age)
            clock.setattr("zkd.config.tls.authority.now", lambda then=then: then)
            run("init", tmp_path / name, "--member", "zk1=zk1", "--client", "app")
    return tmp_path / "old", tmp_path / "new"


def test_the_key_of_another_ca_signs_nothing(rotation: tuple[Path, Path]) -> None:
    old, new = rotation
    shutil.copy(old / "ca.key", new)
    assert refusal("renew", new, "--within", "400") == "key_mismatch"
    assert refusal("init", new, "--client", "other") == "key_mismatch"


def test_a_renewal_moves_to_the_new_ca_but_not_back(rotation: tuple[Path, Path]) -> None:
    old, new = rotation
    (old / "ca.pem").write_bytes((old / "ca.pem").read_bytes() + (new / "ca.pem").read_bytes())
    shutil.copy(new / "zk1.pem", old)
    assert refusal("renew", old, "--within", "400") == "untrusted"
    shutil.copy(new / "ca.key", old)
    run("renew", old, "--within", "400")
    server = server_context(settings(old / "zk1.pem", new / "ca.pem"), "ssl.")
    handshake(server, client_context(settings(old / "app.pem", new / "ca.pem"), "ssl."), "zk1")


def test_a_certificate_ends_with_its_ca(
    rotation: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    old, _ = rotation
    assert "app.pem is now valid for 100 days" in run("renew", old)
    late = now() + datetime.timedelta(days=101)
    monkeypatch.setattr("zkd.config.tls.authority.now", lambda: late)
    assert refusal("renew", old, "--within", "400") == "expired"
    assert refusal("init", old, "--client", "other") == "expired"


def test_the_hosts_of_a_configuration(tmp_path: Path) -> None:
    path = tmp_path / "zoo.cfg"
    (tmp_path / "myid").write_text("2\n")
    lines = [f"server.{n}=zk{n}.example:2888:3888" for n in (1, 2, 3)]
    keys = [
        f"dataDir={tmp_path}",
        "clientPort=2181",
        "initLimit=5",
        "syncLimit=2",
        "sslQuorum=true",
    ]
    folder = tmp_path / "certs"
    stores = [
        f"ssl.quorum.keyStore.location={folder}/server.2.pem",
        f"ssl.quorum.trustStore.location={folder}/ca.pem",
    ]
    path.write_text("\n".join([*keys, *lines, *stores]))
    assert "server.3.pem for zk3.example" in run("init", folder, "--config", path)
    assert "ssl.quorum.*" in run("check", path)
    path.write_text(path.read_text().replace("server.2.pem", "server.3.pem"))
    assert_error(run("check", path, status=1), "wrong_host", "zk2.example", "zk3.example")
    report = json.loads(run("check", path, "--json", status=1))
    assert report["sets"]["ssl.quorum."][0]["wrong"] is True


def test_certificates_for_a_configuration_need_only_its_server_lines(tmp_path: Path) -> None:
    """The CA's machine has no dataDir, no myid and none of the servers' files."""
    path, dynamic = tmp_path / "zoo.cfg", tmp_path / "zoo.cfg.dynamic"
    start = f"dataDir={tmp_path}/nowhere\nclientPort=2181\ninitLimit=5\nsyncLimit=2\n"
    lines = "".join(f"server.{n}=zk{n}.example:2888:3888\n" for n in (1, 2, 3))
    dynamic.write_text(lines)
    for folder, text in (("a", lines), ("b", f"dynamicConfigFile={dynamic}\n")):
        path.write_text(start + text)
        assert "server.3.pem for zk3.example" in run("init", tmp_path / folder, "--config", path)
    for wrong in (f"{start}{lines}server.4=zk4.example\n", "tickTime=soon\n"):
        path.write_text(wrong)
        run("init", tmp_path / "c", "--config", path, status=1)
        assert not (tmp_path / "c").exists()


@pytest.fixture
def ca(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


def found(key_store: Path, trust_store: Path, *hosts: str, mutual: bool = True) -> list[TlsFinding]:
    one = Set("ssl.quorum.", settings(key_store, trust_store), hosts, mutual=mutual)
    return examine(one, now())


def test_a_good_set_has_no_faults(ca: Authority) -> None:
    server, authority = found(ca.issue("server", days=29), ca.trusted, "localhost")
    for one, name, days in ((server, "CN=server,O=zkd", 28), (authority, "CN=Test CA", 29)):
        end = ca.now + datetime.timedelta(days=days + 1)
        assert one.code == "expires_soon"
        assert_facts(one.what, name, days, f"{end:%Y-%m-%d}")


@pytest.mark.needs("java")
@pytest.mark.system
def test_faults_are_found(ca: Authority, tmp_path: Path) -> None:
    good = ca.issue("server")
    (tmp_path / "other").mkdir()
    other = Authority(tmp_path / "other", "Other CA")

    def first(*arguments: object) -> str:
        finding = found(*arguments)[0]  # type: ignore[arg-type]
        assert finding.wrong
        assert finding.mend
        return finding.code

    assert first(ca.issue("old", days=-2), ca.trusted) == "expired"
    assert first(good, ca.trusted, "zk7") == "wrong_host"
    assert first(good, other.trusted) == "untrusted"
    assert first(tmp_path / "nowhere.pem", ca.trusted) == "not_found"
    assert first(to_jks(good), ca.trusted) == "store_unreadable"
    assert not [f for f in found(good, other.trusted, mutual=False) if f.wrong]


def test_init_and_renew_print_json(tmp_path: Path) -> None:
    words = ["init", str(tmp_path), "--member", "zk1=zk1,::1", "--client", "app", "--json"]
    assert json.loads(CliRunner().invoke(tls, words).stdout) == {
        "ca": f"{tmp_path}/ca.pem",
        "certificates": [
            {"file": f"{tmp_path}/zk1.pem", "hosts": ["zk1", "::1"]},
            {"file": f"{tmp_path}/app.pem", "hosts": []},
        ],
    }
    for within, expected in (("395", (False, 396)), ("9600h", (True, 9))):
        found = json.loads(run("renew", tmp_path, "--within", within, "--days", 9, "--json"))
        assert [(one["renewed"], one["days_left"]) for one in found["certificates"]] == [
            expected
        ] * 2
