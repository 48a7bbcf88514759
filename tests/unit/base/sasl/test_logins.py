"""Where logins are written down: the users file, the JAAS file, and which of them counts."""

from __future__ import annotations

import json
import os
import re
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest
from click.testing import CliRunner

from tests.harness.errors import raises
from zkd.base.blocking import WouldBlock, without_blocking
from zkd.base.sasl import jaas, users
from zkd.base.sasl.digest import CLIENTS, SERVERS, keys
from zkd.base.sasl.gss import KerberosLogin
from zkd.base.sasl.logins import SaslLogins, WatchedFile
from zkd.cli.commands import zkd as command
from zkd.config import load
from zkd.config.logins import jaas_sections

JAAS = """\
/* what a manual
   advises */
Server {
    org.apache.zookeeper.server.auth.DigestLoginModule required
    user_super="adminsecret"   // the super user
    user_bob="b\\"ob;";
};
QuorumServer {
    org.apache.zookeeper.server.auth.DigestLoginModule required
    user_test="test";
};
QuorumLearner {
    org.apache.zookeeper.server.auth.DigestLoginModule REQUIRED
    username="test"
    password="test";
};
"Kerberos one" {
    com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true
    keyTab="/etc/zk.keytab" storeKey=true useTicketCache=false principal="zookeeper/h@REALM";
};
"""


@pytest.fixture
def jaas_file(tmp_path: Path) -> Path:
    path = tmp_path / "jaas.conf"
    path.write_text(JAAS)
    return path


def run(*arguments: object, said: str = "", status: int = 0) -> str:
    result = CliRunner().invoke(command, [str(a) for a in arguments], input=said)
    assert result.exit_code == status, result.output
    return result.output


def test_a_jaas_file(jaas_file: Path) -> None:
    settings = {"java.security.auth.login.config": str(jaas_file)}
    clients = SaslLogins(settings, "clients", "Server").get()
    assert clients.users == {
        "super": keys("super", CLIENTS.realm, "adminsecret"),
        "bob": keys("bob", CLIENTS.realm, 'b"ob;'),
    }
    assert SaslLogins(settings, "servers", "QuorumServer").get().users.keys() == {"test"}
    own = keys("test", SERVERS.realm, "test")
    assert SaslLogins(settings, "servers", "QuorumLearner").get().own == ("test", own)
    kerberos = SaslLogins(settings, "clients", "Kerberos one").get().kerberos
    assert kerberos == KerberosLogin(Path("/etc/zk.keytab"), "zookeeper/h@REALM")
    assert not SaslLogins(settings, "clients", "Nobody").get()


@pytest.mark.parametrize(
    ("text", "line", "what"),
    [
        ("Server {\n a.b.C required\n user_x=/etc/x;\n};", 3, "slash"),
        ("Server {\n a.b.C wanted x=1;\n};", 2, "required"),
        ("Server {\n a.b.C required x=1\n};", 3, "'}'"),
        ("Server {\n a.b.C required x=1;\n}", 3, "';'"),
        ('Server {\n a.b.C required x="${my.property}";\n};', 2, "my.property=VALUE"),
        ("Twice {};\nTwice {};", 2, "Twice"),
        ('Server {\n a.b.C required x="1;\n};', 2, "quote"),
    ],
)
def test_a_jaas_file_that_is_wrong_is_told_with_its_line(text: str, line: int, what: str) -> None:
    with raises("missing_key" if "${" in text else "invalid_syntax", what) as told:
        jaas.parse(text, "jaas.conf")
    assert told.value.where == f"jaas.conf:{line}"


def test_each_group_of_users_has_its_section_of_the_jaas_file(jaas_file: Path) -> None:
    config = load(None, {"java.security.auth.login.config": str(jaas_file)})
    found = {
        group: set(SaslLogins(config.raw, group, section).get().users)
        for group, section in jaas_sections(config).items()
    }
    assert found == {"clients": {"super", "bob"}, "servers": {"test"}}


def test_users_are_added_listed_and_removed(tmp_path: Path) -> None:
    path = tmp_path / "users.yaml"
    run("users", "add", path, "ann", said="secret\n")
    run("users", "add", path, "jörg", said="größer\n")
    run("users", "add", "--for-servers", path, "member", said="secret\n")
    assert path.stat().st_mode & 0o777 == 0o600
    assert "secret" not in path.read_text()
    found = users.read(path)
    assert found.groups["clients"] == {
        "ann": keys("ann", CLIENTS.realm, "secret"),
        "jörg": keys("jörg", CLIENTS.realm, "größer"),
    }
    assert found.login == "member"
    assert re.search(r"member .*own login", run("users", "list", path))
    assert "changed ann" in run("users", "add", path, "ann", said="other\n")
    run("users", "remove", path, "ann")
    run("users", "remove", "--for-servers", path, "member")
    listed = run("users", "list", "--json", path)
    assert listed == '{"clients": ["j\\u00f6rg"], "servers": [], "login": null}\n'


def test_changes_of_users_print_json(tmp_path: Path) -> None:
    words = ("--json", "--for-servers", tmp_path / "users.yaml", "member")
    member = {"name": "member", "group": "servers"}
    for added in (True, False):
        assert json.loads(run("users", "add", *words, said="x\n")) == member | {"added": added}
    assert json.loads(run("users", "remove", *words)) == member


@pytest.mark.parametrize(
    ("text", "what"),
    [
        ("ann: secret", "unknown_key clients servers login"),
        ("clients: [ann]", "invalid_value clients"),
        ("clients: {ann: secret}", "no_password ann"),
        ("clients: {ann: {password: 123}}", "no_password ann"),
        ("clients: {ann: {ha1: abc}}", "no_password ann"),
        ("servers: {}\nlogin: ann", "unknown_user ann servers"),
        ("clients: {ann: {password: 'secret}}", "invalid_syntax"),
    ],
)
def test_a_users_file_that_is_wrong_is_told_without_its_secrets(
    tmp_path: Path, text: str, what: str
) -> None:
    path = tmp_path / "users.yaml"
    path.write_text(text)
    with raises(*what.split()) as told:
        users.read(path)
    assert "secret" not in str(told.value)


def test_the_users_file_wins_and_is_read_again(tmp_path: Path, jaas_file: Path) -> None:
    path = tmp_path / "users.yaml"
    users.write(path, {"clients": {"ann": {"password": "one"}}})
    settings = {"java.security.auth.login.config": str(jaas_file), "sasl.users": str(path)}
    logins = SaslLogins(settings, "clients", "Server")
    assert logins.get().users == {"ann": keys("ann", CLIENTS.realm, "one")}
    users.write(path, {"clients": {"eve": {"password": "two"}}})
    assert logins.get().users.keys() == {"eve"}
    path.write_text("clients: [")
    os.utime(path, (1, 1))
    assert logins.get().users.keys() == {"eve"}
    users.write(path, {})
    assert logins.get().users == {}


def test_no_thread_gets_the_old_users_while_another_reads_the_new_file(tmp_path):
    file = tmp_path / "users"
    file.write_text("old")
    reading, may_end = threading.Event(), threading.Event()

    def read(path):
        if (text := path.read_text()) != "old":
            reading.set()
            assert may_end.wait(30)
        return text

    watched = WatchedFile(file, read)
    file.write_text("changed")
    with ThreadPoolExecutor(2) as threads:
        first = threads.submit(watched.get)
        assert reading.wait(30)
        second = threads.submit(watched.get)
        wait([second], 0.2)  # it must not answer meanwhile
        may_end.set()
        assert (first.result(), second.result()) == ("changed", "changed")


@pytest.mark.parametrize("remote", ["links", "files"])
def test_a_file_on_the_network_is_left_to_threads(tmp_path, monkeypatch, remote):
    link, file = tmp_path / "links/users", tmp_path / "files/users"
    for path in (link, file):
        path.parent.mkdir()
    file.write_text("ann")
    link.symlink_to(file)
    mounts = [SimpleNamespace(mountpoint="/", fstype="ext4")]
    monkeypatch.setattr(psutil, "disk_partitions", lambda **_: mounts)
    assert without_blocking(WatchedFile(link, Path.read_text).get) == "ann"
    mounts.append(SimpleNamespace(mountpoint=str(tmp_path.resolve() / remote), fstype="nfs4"))
    watched = WatchedFile(link, Path.read_text)
    with pytest.raises(WouldBlock):
        without_blocking(watched.get)
    assert watched.get() == "ann"
