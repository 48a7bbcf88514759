"""The steps of `zkd migrate` on a host that is unusual, or that changes after the switch."""

from __future__ import annotations

import errno
import os
import shutil
import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from zkd.base.errors import OperatorError
from zkd.ops.migration import host_units, installing, jvm, old_data, plan, services
from zkd.ops.migration.destination import NewServer
from zkd.ops.migration.old_server import OldServer
from zkd.ops.migration.record import MigrationRecord
from zkd.ops.migration.services import ManagedServer
from zkd.storage.files import TREES, find_log

JDK_25 = """jdk.certpath.disabledAlgorithms=MD2, MD5, SHA1 jdkCA & usage TLSServer, \\
    RSA keySize < 1024, DSA keySize < 1024, EC keySize < 224, \\
    SHA1 usage SignedJAR & denyAfter 2019-01-01
jdk.tls.disabledAlgorithms=SSLv3, TLSv1, TLSv1.1, DTLSv1.0, RC4, DES, \\
    MD5withRSA, DSA,DiffieHellman, EC keySize < 224, 3DES_EDE_CBC, anon, NULL, \\
    ECDH, TLS_RSA_*, rsa_pkcs1_sha1 usage HandshakeSignature, \\
    ecdsa_sha1 usage HandshakeSignature, dsa_sha1 usage HandshakeSignature
keystore.type=pkcs12
"""
STATIC, GCM = "TLS_RSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"
CBC = "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA"


@pytest.fixture
def planned(tmp_path, monkeypatch):
    """Return a function that translates a TLS server whose JDK has these security properties."""

    def translate(security=JDK_25, config="", options=(), overrides=None):
        file, jdk = tmp_path / "zoo.cfg", tmp_path / "java.security"
        jdk.write_text(security)
        file.write_text(f"dataDir={tmp_path}\nssl.keyStore.location={jdk}\n{config}")
        monkeypatch.setattr(OldServer, "jdk_security", lambda self: self.security_lines(jdk))
        java = jvm.parse([*options, jvm.QUORUM_MAIN, str(file)], {}, str)
        service = ManagedServer(os.geteuid(), os.getegid(), unit="zk.service", enable_by="zk")
        new = NewServer(tmp_path / "new.cfg", tmp_path / "d", tmp_path / "d", True, service.user)
        return plan._translate(OldServer(service, java, None), new, tmp_path, overrides or {})

    return translate


def obstacles(made) -> list[str]:
    made.findings = [*made.translation.findings, *made.surroundings.findings]
    return [finding.key for finding in made.obstacles]


def suites(made) -> list[str]:
    return made.translation.texts()["ssl.ciphersuites"].split(",")


def test_a_stock_jdk_is_no_obstacle_and_its_disabled_suites_stay_disabled(planned) -> None:
    made = planned()
    assert obstacles(made) == []
    assert "ssl.ciphersuites" not in made.translation.texts()
    assert suites(planned(config=f"ssl.ciphersuites={STATIC},{GCM}")) == [GCM]
    assert suites(planned(overrides={"ssl.ciphersuites": STATIC})) == [STATIC]


def test_without_disabled_suites_the_setting_stays_as_it_is(planned) -> None:
    assert "ssl.ciphersuites" not in planned(security="").translation.texts()
    assert suites(planned(security="", config=f"ssl.ciphersuites={STATIC}")) == [STATIC]


def test_a_disabled_suite_of_tls_1_3_is_an_obstacle(planned) -> None:
    name = "jdk.tls.disabledAlgorithms"
    assert obstacles(planned(f"{name}=TLS_AES_128_GCM_SHA256")) == [name]


@pytest.mark.parametrize(
    "line", ["include ${name}.config", "security.useSystemPropertiesFile=true"]
)
def test_the_lists_in_other_files_are_read(planned, tmp_path, monkeypatch, line) -> None:
    policy = tmp_path / "java.config"
    policy.write_text("jdk.tls.disabledAlgorithms=SHA1\njdk.certpath.disabledAlgorithms=SHA224")
    monkeypatch.setattr(plan, "_SYSTEM_POLICY", policy)
    made = planned(JDK_25 + line, options=["-Dname=java"], overrides={"name": ""})
    assert obstacles(made) == ["jdk.certpath.disabledAlgorithms"]
    assert (GCM in suites(made), CBC in suites(made)) == (True, False)


@pytest.mark.parametrize("name", ["missing", "java.security"])
def test_an_include_that_cannot_be_read_is_an_obstacle(planned, name) -> None:
    assert obstacles(planned(f"include {name}")) == ["include"]


def test_only_the_changed_lines_of_a_copy_of_the_jdks_file_count(planned, tmp_path) -> None:
    (copy := tmp_path / "copy").write_text(f"{JDK_25}security.provider.1=Own")
    made = planned(options=[f"-Djava.security.properties=={copy}"])
    assert obstacles(made) == ["security.provider.1"]


def test_a_key_that_the_switch_needs_is_not_overridden_silently(planned) -> None:
    assert obstacles(planned("", overrides={"standaloneEnabled": "false"})) == ["standaloneEnabled"]
    assert obstacles(planned("", overrides={"standaloneEnabled": "true"})) == []


@pytest.fixture
def commands(monkeypatch, tmp_path) -> list[tuple[str, ...]]:
    """Replace systemd, and return the arguments of each call of systemctl."""
    calls = []

    def systemctl(*words):
        calls.append(words)
        return "LoadState=loaded\nActiveState=inactive\nSubState=dead"

    for module in (services, host_units):
        monkeypatch.setattr(module, "systemctl", systemctl)
    monkeypatch.setattr(host_units, "_UNITS", tmp_path / "etc")
    monkeypatch.setattr(host_units, "_SPARE_UNITS", tmp_path / "usr")
    return calls


def record_in(top: Path, old_uid=None, new_uid=None) -> MigrationRecord:
    old = ManagedServer(old_uid or os.geteuid(), old_uid or os.getegid(), unit="zk.service")
    new = ManagedServer(new_uid or os.geteuid(), new_uid or os.getegid(), unit="zkd.service")
    dirs = [str(top / "old")] * 2, [str(top / "new")] * 2
    return MigrationRecord("zoo.cfg", old, new, *dirs, [], {}, "", "1", old_unit_file="/zk.service")


def test_a_read_only_usr_stops_neither_server(commands, tmp_path, monkeypatch) -> None:
    def read_only(call):
        def refusing(path, *arguments, **options):
            if path.is_relative_to(tmp_path / "usr"):
                raise OSError(errno.EROFS, "Read-only file system")
            return call(path, *arguments, **options)

        return refusing

    monkeypatch.setattr(host_units, "_write", read_only(host_units._write))
    monkeypatch.setattr(Path, "unlink", read_only(Path.unlink))
    record, said = record_in(tmp_path), []
    host_units.remove_stand_in(record)
    host_units.start_zkd(record, said.append)
    assert (commands[-1], len(said)) == (("start", "--no-block", "zkd.service"), 1)
    assert (tmp_path / "etc/zk.service.d/zz-zkd.conf").exists()


def test_the_stand_in_stays_enabled_and_a_rollback_enables_it(planned, commands, monkeypatch):
    entry = SimpleNamespace(pw_uid=1, pw_gid=1)
    monkeypatch.setattr(installing, "service_user", lambda create: entry)
    record = installing.new_record(planned())
    record.old.start()
    assert ("enable", "zk") in commands
    host_units.stop_old(record)
    assert "disable" not in [words[0] for words in commands]


@pytest.fixture
def config(tmp_path):
    (data := tmp_path / "new").mkdir()
    (tmp_path / "old").mkdir()
    find_log(data).touch()
    (data / f"{TREES}1").write_bytes(b"x" * 65536)
    return SimpleNamespace(data_dir=data, data_log_dir=data, distributed=False)


def test_an_export_needs_space_for_the_draft_and_the_copy(config, tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    space = SimpleNamespace(free=200_000)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: space)
    old_data.prepare_return(record_in(tmp_path), config, exports=True)
    space.free = 100_000
    with pytest.raises(OperatorError, match="draft"):
        old_data.prepare_return(record_in(tmp_path), config, exports=True)


def test_a_failed_export_leaves_nothing(config, tmp_path, monkeypatch) -> None:
    def fail(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(old_data.exporting, "export", fail)
    with pytest.raises(OSError, match="No space"):
        old_data.export(record_in(tmp_path), config, print)
    assert list((tmp_path / "old").iterdir()) == []


@pytest.mark.needs("root")
@pytest.mark.parametrize(
    ("mode", "snapshots", "logs"), [(0o644, "12345", "12345"), (0o600, "345", "45")]
)
def test_zkds_user_imports_the_files_of_another_user(mode, snapshots, logs) -> None:
    with tempfile.TemporaryDirectory() as name:
        (top := Path(name)).chmod(0o755)
        record = record_in(top, 61001, 61002)
        (kept := old_data.kept(record)[0]).mkdir(0o700, parents=True)
        (top / "new").mkdir()
        for path in (kept / f"{kind}.{n}" for kind in ("snapshot", "log") for n in range(1, 6)):
            path.write_text(path.name)
            path.chmod(mode)
        for path in top.rglob("*"):
            os.chown(path, 61002 if path.name == "new" else 61001, -1)
        with old_data.opened(record, SimpleNamespace(data_dir=top / "new")) as source:
            uid, texts = os.geteuid(), [p.read_text() for p in source.snapshots() + source.logs()]
        assert uid == 61002
        assert set(texts) == {f"snapshot.{n}" for n in snapshots} | {f"log.{n}" for n in logs}
        assert not source.log_dir.exists()
