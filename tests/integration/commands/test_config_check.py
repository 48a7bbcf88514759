"""`zkd config check` fails where the start fails, with the start's error, and creates nothing."""

from __future__ import annotations

import json
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.errors import assert_facts
from tests.harness.servers import Server, ServerFailed, free_port
from tests.integration.conftest import RunZkd
from zkd import cli

TLS = "secureClientPort={port} ssl.trustStore.location={f}/tls/ca.pem "
STORE = "ssl.keyStore.location={f}/tls/server.pem "
MEMBER = (
    "initLimit=5 syncLimit=2 standaloneEnabled=false electionPortBindRetry=1 "
    "server.1=127.0.0.1:{port}:{other} "
)
REFUSED = {
    "no key store": (TLS, "missing_key ssl.keyStore.location"),
    "missing key store": (TLS + "ssl.keyStore.location={f}/none.p12", "not_found none.p12"),
    "old protocols": (TLS + STORE + "ssl.enabledProtocols=TLSv1", "unsupported TLSv1.3"),
    "certificate scheme": (TLS + STORE + "plugins.disabled=auth.x509", "x509 ssl.authProvider"),
    "JAAS syntax": ("java.security.auth.login.config={f}/broken", "plugin_unusable broken:1"),
    "rule": (
        "authProvider.1=plugin:sasl security.auth_to_local=RULE:[2:$1",
        "plugin_unusable RULE:[2:$1",
    ),
    "required scheme": ("enforce.auth.enabled=true enforce.auth.schemes=kerberos", "kerberos"),
    "SASL without users": (
        "sessionRequireClientSASLAuth=true",
        "sessionRequireClientSASLAuth sasl.users",
    ),
    "short session key": ("session.key={f}/broken", "weak_key broken"),
    "open secret": ("session.key={f}/open", "files_exposed chmod"),
    "log settings": ("log.config={f}/broken", "invalid_value broken"),
    "log file": ("log.config={f}/log.yaml", "system_error broken/zkd.log"),
    "file as dataDir": ("dataDir={f}/broken", "not_a_directory dataDir"),
    "dataLogDir below a file": ("dataLogDir={f}/broken/log", "system_error broken/log"),
    "no directory": (
        "dataDir={f}/new datadir.autocreate=false",
        "directory_missing datadir.autocreate",
    ),
    "empty mount point": ("datadir.autocreate=false", "no_data datadir.autocreate"),
    "no data": ("db.autocreate=false", "no_data db.autocreate"),
    "Apache's data": ("dataDir={f}/apache", "apache_data import"),
    "other dataLogDir": ("dataDir={f}/tree", "log_missing dataLogDir"),
    "runtime directory": ("runtime.dir={f}/broken/run", "system_error runtime.dir"),
    "foreign address": ("clientPortAddress=192.0.2.1", "invalid_address clientPortAddress"),
    "foreign server line": (
        MEMBER + "server.1=192.0.2.1:{port}:{other}",
        "invalid_address 192.0.2.1",
    ),
    "one port twice": (MEMBER + "clientPort={other}", "port_in_use 127.0.0.1"),
    "malformed host": (MEMBER + "server.1=a..b:{port}:{other}", "invalid_address a..b"),
    "quorum TLS": (MEMBER + "sslQuorum=true", "missing_key ssl.quorum.keyStore.location"),
    "quorum SASL": (MEMBER + "quorum.auth.enableSasl=true", "no_credentials --for-servers"),
}
"""The lines of each wrong configuration, and the code and the facts of its error."""
OF_THE_TEXT = {
    "no key store": "missing_key",
    "old protocols": "unsupported",
    "certificate scheme": "plugin_disabled",
    "SASL without users": "no_credentials",
    "one port twice": "port_in_use",
    "quorum TLS": "missing_key",
    "quorum SASL": "no_credentials",
}
"""The cases that need neither this host nor a plugin, with their codes."""


@pytest.fixture(scope="module")
def prepared(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("files")
    assert cli.main(["tls", "init", str(folder / "tls")]) == 0
    files = {
        "broken": "Server { [",
        "open": "0123456789" * 4,
        "log.yaml": f"outputs: [{{to: file, path: {folder}/broken/zkd.log}}]",
        "apache/version-2/snapshot.1f": "",
        "tree/tree-1.db": "",
    }
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
        (folder / name).chmod(0o644 if name == "open" else 0o600)
    return folder


@pytest.fixture
def files(prepared: Path) -> Iterator[Path]:
    """A copy that every user can reach, since only then is a secret open to them."""
    with tempfile.TemporaryDirectory(prefix="zkd-") as name:
        folder = shutil.copytree(prepared, Path(name), dirs_exist_ok=True)
        folder.chmod(0o755)
        yield folder


def configured(lines: str, files: Path) -> Server:
    pairs = lines.format(f=files, port=free_port(), other=free_port()).split()
    server = Server(dict(pair.split("=", 1) for pair in pairs), folder=files / "server")
    (server.data_dir).mkdir(exist_ok=True)
    (server.data_dir / "myid").write_text("1")
    return server


def findings(run_zkd: RunZkd, server: Server, level: str) -> tuple[int, list[str]]:
    status, output = run_zkd("config", "check", "--json", server.config)
    found = json.loads(output)["findings"]
    return status, [" ".join(one.values()) for one in found if one["level"] == level]


@pytest.mark.parametrize("name", REFUSED)
def test_the_check_names_the_one_error(name: str, files: Path, run_zkd: RunZkd) -> None:
    lines, expected = REFUSED[name]
    server = configured(lines, files)
    before = set(files.rglob("*"))
    status, (error,) = findings(run_zkd, server, "error")
    assert status == 1
    assert_facts(error, *expected.split())
    assert set(files.rglob("*")) == before


@pytest.mark.parametrize("name", REFUSED)
def test_text_only_reports_only_the_errors_of_the_text(
    name: str, files: Path, run_zkd: RunZkd
) -> None:
    server = configured(REFUSED[name][0], files)
    status, output = run_zkd("config", "check", "--text-only", "--json", server.config)
    codes = [one["code"] for one in json.loads(output)["findings"] if one["level"] == "error"]
    assert (status, codes) == ((1, [OF_THE_TEXT[name]]) if name in OF_THE_TEXT else (0, []))


@pytest.mark.parametrize("name", REFUSED)
def test_the_start_names_the_same_error(name: str, files: Path) -> None:
    lines, expected = REFUSED[name]
    server = configured(lines, files)
    with pytest.raises(ServerFailed):
        server.start()
    assert server.process.wait() == 2
    assert_facts(server.log.read_text().rpartition("\nzkd: ")[2], *expected.split())


def test_the_check_passes_beside_the_running_server(files: Path, run_zkd: RunZkd) -> None:
    server = configured(TLS + STORE, files)
    before = set(files.rglob("*"))
    assert findings(run_zkd, server, "error") == (0, [])
    assert set(files.rglob("*")) == before
    server.start()
    try:
        assert findings(run_zkd, server, "error") == (0, [])
    finally:
        server.stop()


def test_a_port_that_would_stay_closed_is_a_warning(files: Path, run_zkd: RunZkd) -> None:
    server = configured("admin.enableServer=true admin.forceHttps=true", files)
    status, warnings = findings(run_zkd, server, "warning")
    assert status == 0
    assert any("ssl.quorum.keyStore.location" in warning for warning in warnings)


def test_a_misspelled_audit_sink_is_a_danger(files: Path, run_zkd: RunZkd) -> None:
    server = configured("audit.enable=true audit.sinks=log,jsno", files)
    status, (danger,) = findings(run_zkd, server, "danger")
    assert (status, "audit.jsno" in danger) == (0, True)
