"""The recipes in zkd-auth-ldap's README, with slapd and Samba behind a round trip of 100 ms.

The delay applies to every frame, so also to TCP's handshake. The suite `security` has the figures,
and sets ZKD_CURRENT_LDAP to a conda-forge environment with python-ldap.
"""

from __future__ import annotations

import importlib
import os
import re
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.security import make_acl

from tests.harness import wire
from tests.harness.commands import zkd_process
from tests.harness.errors import raises
from tests.harness.network import Network
from tests.harness.plugins import PLUGINS, installed
from tests.harness.servers import Server, folder_for
from tests.harness.waiting import until
from tests.integration.logins import samba as sambas
from tests.integration.logins.slapd import Slapd, ids, login, outcome, user_dn
from zkd.plugins.api import AuthFailed, Expired

pytestmark = [pytest.mark.suite("security"), pytest.mark.needs("ldap", "namespaces")]

HOST, DOMAIN_HOST = "198.18.0.1", "198.18.0.3"
PASSWORD = "A long password 1"
RECHECK_S, AUTH_TIMEOUT_S, TIMEOUT_S = 2, 5, 2
KEY = "plugin.auth.ldap."


@pytest.fixture(scope="module")
def network():
    """slapd is on member 1, zkd and the tests are on member 2, and Samba is on member 3."""
    with Network(3) as network:
        network.delay(2, 50)
        yield network


@pytest.fixture
def stack(network, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(installed("zkd-auth-ldap")))
    with ExitStack() as stack:
        stack.enter_context(network.members[2].inside())
        yield stack


def recipe(heading, host, ca, password_file):
    """Return the settings below a heading of the README, with the test's address and files."""
    section = (PLUGINS / "zkd-auth-ldap/README.md").read_text().partition(f"### {heading}\n")[2]
    text = re.search(r"```properties\n(.*?)```", section, re.DOTALL)[1]
    assert len(text.splitlines()) <= 15
    text = re.sub(r"(?<=://)[\w.]+", host, text).replace("/etc/zkd/ldap-ca.pem", str(ca))
    text = text.replace("/etc/zkd/ldap-password", str(password_file))
    return dict(line.split("=", 1) for line in text.splitlines())


def serving(stack, settings):
    """Check the settings against the directory, and start a server, as the README says."""
    server = Server(settings | {"frontends": "1"}, folder=stack.enter_context(folder_for("ldap")))
    zkd_process("config", "check", "--connect", str(server.config))
    stack.callback(server.stop)
    server.spawn({"PYTHONPATH": os.environ["PYTHONPATH"]})
    until(lambda: is_open(server), 60, why=server.tail)
    return server


def is_open(server):
    with wire.Client(server.port):
        return True


def timed_login(server, credential):
    """Return the error of a login, or None for a closed connection, and the seconds it took."""
    with wire.Client(server.port) as client:
        began = time.monotonic()
        client.send(wire.request(-4, wire.AUTH, wire.auth("ldap", credential.encode())))
        answer = client.receive()
        return answer and wire.reply(answer).err, round(time.monotonic() - began, 2)


def member_of_ops(stack, server, credential):
    """Return a function that says whether a running client can read a znode of the group ops."""
    client = KazooClient(server.hosts, auth_data=[("ldap", credential)])
    stack.callback(client.close)
    stack.callback(client.stop)
    client.start()
    client.create("/ops", acl=[make_acl("ldap", "@ops", all=True)])

    def reads():
        try:
            return bool(client.get("/ops"))
        except KazooException:
            return False

    assert reads()
    return reads


def loses_and_regains(reads, revoke, restore):
    """Return the seconds until a running client loses its access, and until it has it again."""
    took = []
    for change, expected in ((revoke, False), (restore, True)):
        change()
        began = time.monotonic()
        until(lambda expected=expected: reads() is expected)
        took.append(round(time.monotonic() - began, 1))
    assert took[0] < RECHECK_S + AUTH_TIMEOUT_S
    return took


@pytest.mark.parametrize("scheme", ["ldaps", "ldap"])
@pytest.mark.parametrize("library", ["system", "current"])
def test_openldap(network, stack, monkeypatch, library, scheme):
    if library == "current":
        prefix = Path(os.environ["ZKD_CURRENT_LDAP"])
        release = f"python3.{sys.version_info.minor}"
        monkeypatch.setenv("PYTHONPATH", f"{prefix}/lib/{release}/site-packages", os.pathsep)
    code = "import ldap; print(ldap.get_option(ldap.OPT_API_INFO)['vendor_version'])"
    version = int(subprocess.check_output([sys.executable, "-c", code]))
    assert library == "system" or version >= 20605
    with network.members[1].inside():
        slapd = stack.enter_context(Slapd(HOST, also=f"ldap://{HOST} ldaps://{HOST}"))
    users = [f"user{number}" for number in range(6)]
    for user in ("ann", *users):
        slapd.add_user(user, PASSWORD)
    slapd.set_group("ops", "ann")
    settings = recipe("OpenLDAP", HOST, slapd.ca, slapd.secret_file) | {
        f"{KEY}recheck": f"{RECHECK_S}s"
    }
    settings[f"{KEY}url"] = settings[f"{KEY}url"].replace("ldaps:", f"{scheme}:")
    server = serving(stack, settings)

    errors, took = zip(*(timed_login(server, f"{one}:{PASSWORD}") for one in users), strict=True)
    assert errors == (0,) * 6, server.tail()
    assert min(took) > 0.5, "the line has no delay"
    assert timed_login(server, "user0:wrong")[0] == -115
    assert "LDAP server" not in server.tail(10**6)
    lock = loses_and_regains(
        member_of_ops(stack, server, f"ann:{PASSWORD}"),
        lambda: slapd.lock("ann"),
        lambda: slapd.change(user_dn("ann"), pwdAccountLockedTime=[]),
    )
    with slapd.frozen():
        error, frozen_s = timed_login(server, "nobody:x")
    assert error is None
    assert frozen_s < TIMEOUT_S + 1
    print(f"\nlibldap {version}, {scheme}: logins {took}; lock, unlock {lock}; frozen {frozen_s}")


@pytest.fixture(scope="module")
def samba(network):
    with (
        folder_for("samba") as folder,
        sambas.running(network.members[3], DOMAIN_HOST, folder) as one,
    ):
        one.change(sambas.BASE, lockoutThreshold="3")
        one.add_user("zkd", PASSWORD)
        one.add_group("ops", one.add_group("team", one.add_user("ann", PASSWORD)))
        yield one


@pytest.fixture
def settings(samba, tmp_path):
    (file := tmp_path / "password").touch(0o600)
    file.write_text(PASSWORD)
    return recipe("Active Directory", DOMAIN_HOST, samba.ca, file)


@pytest.fixture
def make(stack, settings, monkeypatch):
    """Each call of a provider is a question to the directory, as if `recheck` had passed."""
    monkeypatch.syspath_prepend(installed("zkd-auth-ldap"))
    package = importlib.import_module("zkd_auth_ldap")
    monkeypatch.setattr(package.provider, "FRESH", 0)

    def provider(**others):
        changed = {KEY + name.replace("_", "."): value for name, value in others.items()}
        lines = {key: value for key, value in (settings | changed).items() if value}
        (made,) = package.zkd_auth_providers(lines | {f"{KEY}timeout": "4s"})
        stack.callback(made.close)
        return made

    return provider


def test_active_directory(stack, samba, settings):
    server = serving(stack, settings | {f"{KEY}recheck": f"{RECHECK_S}s"})
    error, took = timed_login(server, f"ANN:{PASSWORD}")
    assert error == 0, server.tail()
    reads = member_of_ops(stack, server, f"ann:{PASSWORD}")
    ann, team = f"cn=Dr. ann,cn=Users,{sambas.BASE}", f"cn=team,{sambas.GROUPS}"
    disabled = loses_and_regains(
        reads,
        lambda: samba.change(ann, userAccountControl=sambas.DISABLED),
        lambda: samba.change(ann, userAccountControl=sambas.ENABLED),
    )
    nested = loses_and_regains(
        reads, lambda: samba.change(team, member=[]), lambda: samba.change(team, member=ann)
    )
    print(f"\nSamba: login {took}; disable, enable {disabled}; nested group {nested}")


@pytest.mark.parametrize("name", [f"{{user}}@{sambas.REALM}", "CORP\\{user}"])
@pytest.mark.parametrize("service", [None, "CORP\\zkd"])
def test_bind_names(make, name, service):
    others = {"user_base": None, "user_attribute": None, "user_dn": name, "service_dn": service}
    provider = make(**others | ({} if service else {"service_password_file": None}))
    assert provider.probe() == []
    assert outcome(provider, "ann:wrong") is outcome(provider, "nobody:x") is AuthFailed
    assert outcome(provider, f"ANN:{PASSWORD}") == ["ann", "@ops", "@team"]


@pytest.mark.parametrize("name", ["zk-{user}@" + sambas.REALM, "CORP\\zk-{user}", "{user}@x.test"])
def test_only_accounts_that_fit_the_bind_name_log_in(make, samba, name):
    provider = make(user_base=None, user_dn=name)
    assert outcome(provider, f"ann:{PASSWORD}") is AuthFailed
    if "zk-" in name:
        dn = samba.add_user("zk-ann", PASSWORD)
        found = outcome(provider, f"ann:{PASSWORD}")
        samba.delete(dn)
        assert found == ["zk-ann"]


def test_rechecks_do_not_prevent_a_lock(make, samba):
    dn, provider = samba.add_user("bob", PASSWORD), make()
    first = login(provider, f"bob:{PASSWORD}")
    for number in range(3):
        assert ids(provider.recheck(first)) == ["bob"]
        assert samba.read(dn, "badPwdCount") == [b"%d" % number]
        assert outcome(provider, f"bob:wrong {number}") is AuthFailed
    with pytest.raises(Expired):
        provider.recheck(first)
    samba.change(dn, lockoutTime="0")
    assert outcome(provider, f"bob:{PASSWORD}") == ["bob"]


@pytest.mark.parametrize("by", ["state", "bind"])
@pytest.mark.parametrize(
    ("attribute", "value", "usual", "subcode"),
    [
        ("userAccountControl", sambas.DISABLED, sambas.ENABLED, "533"),
        ("accountExpires", "116444736000000000", "0", "701"),
        ("pwdLastSet", "0", "-1", "773"),
    ],
)
def test_a_barred_account_is_named_and_retried(make, samba, by, attribute, value, usual, subcode):
    user = f"{by}-{attribute[:10]}"
    dn, provider = samba.add_user(user, PASSWORD), make(recheck_by=by)
    first = login(provider, f"{user}:{PASSWORD}")
    samba.change(dn, **{attribute: value})
    refusal = importlib.import_module("zkd_auth_ldap.results")._SUBCODES[subcode]
    with raises(Expired, refusal.reason) as raised:
        provider.recheck(first)
    assert raised.value.retry_s == 60
    samba.change(dn, **{attribute: usual})
    assert outcome(provider, f"{user}:{PASSWORD}") == [user]


def test_only_the_previous_password_outlasts_a_change(make, samba):
    dn, provider = samba.add_user("cy", PASSWORD), make()
    first = login(provider, f"cy:{PASSWORD}")
    samba.change(dn, unicodePwd=f"{PASSWORD} more")
    assert ids(provider.recheck(first)) == ["cy"]
    samba.change(dn, unicodePwd=f"{PASSWORD} still more")
    with pytest.raises(Expired):
        provider.recheck(first)
    second = login(provider, f"cy:{PASSWORD} still more")
    samba.delete(dn)
    with pytest.raises(Expired):
        provider.recheck(second)


def test_member_of_is_read_in_ranges(make, samba, monkeypatch):
    """Samba sends a range only on request. Windows sends one above 1,500 values."""
    dn = samba.add_user("dee", PASSWORD)
    for name in "abc":
        samba.add_group(name, dn)
    provider = make(group_source="memberOf")
    monkeypatch.setattr("zkd_auth_ldap.conversation._others", lambda _: ["memberOf;range=0-0"])
    assert outcome(provider, f"dee:{PASSWORD}") == ["dee", "@a", "@b", "@c"]
