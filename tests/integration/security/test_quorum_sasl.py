"""Servers log in at each other: zkd's among themselves, and with Apache ZooKeeper."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.harness import kerberos
from tests.harness.ensemble import FOUNDING, Ensemble, seen
from tests.harness.kerberos import environment
from tests.harness.waiting import until
from zkd.base.sasl import users

DIGEST = """\
QuorumServer {
    org.apache.zookeeper.server.auth.DigestLoginModule required user_member="shared";
};
QuorumLearner {
    org.apache.zookeeper.server.auth.DigestLoginModule required
    username="member" password="shared";
};
"""
KERBEROS = """\
QuorumServer {{ {0} }};
QuorumLearner {{ {0} }};
"""
KERBEROS_MODULE = (
    "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true "
    'useTicketCache=false keyTab="{}" principal="{}";'
)
REQUIRED: Mapping[str, object] = {
    "quorum.auth.enableSasl": True,
    "quorum.auth.learnerRequireSasl": True,
    "quorum.auth.serverRequireSasl": True,
}


@pytest.fixture
def users_file(tmp_path: Path) -> Path:
    path = tmp_path / "users.yaml"
    users.write(path, {"servers": {"member": users.hashed("member", "servers", "shared")}})
    return path


def test_a_server_without_the_password_stays_out(users_file: Path, tmp_path: Path) -> None:
    """The others serve; it hears nothing, and comes in as soon as it knows it."""
    wrong = tmp_path / "wrong.yaml"
    users.write(wrong, {"servers": {"member": users.hashed("member", "servers", "guessed")}})
    with Ensemble(**REQUIRED, **{"sasl.users": users_file}) as ensemble:
        ensemble.servers[3].stop()
        ensemble.servers[3]._settings["sasl.users"] = str(wrong)
        ensemble.servers[3].start()
        until(lambda: {ensemble.modes().get(sid) for sid in (1, 2)} == {"leader", "follower"})
        client = ensemble.client(1, 2)
        client.create("/a", b"1")
        log = ensemble.servers[3].log
        until(lambda: re.search("election.rejected .*credentials", log.read_text()))
        assert ensemble.modes().get(3, "") == ""
        users.write(wrong, users.document(users_file))  # read again by itself
        until(lambda: ensemble.modes().get(3) in ("follower", "leader"))
        assert "/a" in seen(ensemble.servers[3].port)


def test_a_server_that_does_not_log_in_stays_out(users_file: Path) -> None:
    """A server with a wrong password gives up by itself. Only the others can stop this one."""
    with Ensemble(started=False, **FOUNDING, **REQUIRED, **{"sasl.users": users_file}) as ensemble:
        ensemble.servers[3]._settings |= dict.fromkeys(REQUIRED, "false")
        ensemble.start(1, 2)
        ensemble.serving(1, 2)
        ensemble.start(3)

        def is_refused() -> bool:
            assert ensemble.modes().get(3, "") == ""
            return all("serverRequireSasl" in ensemble.servers[s].log.read_text() for s in (1, 2))

        until(is_refused)


# -- with Apache ZooKeeper ---------------------------------------------------------------------


@pytest.fixture
def secrets(
    request: pytest.FixtureRequest, tmp_path: Path
) -> Iterator[tuple[Path, dict[str, str]]]:
    """A JAAS file for all members, and what else they need to be told."""
    jaas = tmp_path / "jaas.conf"
    if request.param != "GSSAPI":
        more = {}
        if request.param == "two passwords":  # only zkd reads this file
            more["sasl.users"] = str(tmp_path / "users.yaml")
            member = {"password": "new", "old_password": "shared"}
            users.write(tmp_path / "users.yaml", {"servers": {"member": member}})
        jaas.write_text(DIGEST)
        with environment({"JAVA_TOOL_OPTIONS": f"-Djava.security.auth.login.config={jaas}"}):
            yield jaas, more
        return
    principal = "zkquorum/127.0.0.1"
    with ExitStack() as stack:
        realm = stack.enter_context(kerberos.realm(tmp_path))
        module = KERBEROS_MODULE.format(realm.keytab(principal), f"{principal}@{kerberos.REALM}")
        jaas.write_text(KERBEROS.format(module))
        options = (
            f"-Djava.security.auth.login.config={jaas} -Djava.security.krb5.conf={realm.config}"
        )
        stack.enter_context(environment(realm.environ | {"JAVA_TOOL_OPTIONS": options}))
        yield jaas, {"quorum.auth.kerberos.servicePrincipal": principal}


@pytest.mark.needs("kerberos")
@pytest.mark.suite("ensembles")
@pytest.mark.needs("apache")
@pytest.mark.parametrize("secrets", ["DIGEST-MD5", "two passwords", "GSSAPI"], indirect=True)
def test_with_apache_zookeeper(secrets: tuple[Path, dict[str, str]]) -> None:
    """Each kind leads the other once, and logs in at it on both ports."""
    jaas, more = secrets
    settings = REQUIRED | {"java.security.auth.login.config": jaas} | more
    with Ensemble("AZA", started=False, **FOUNDING, **settings) as ensemble:
        ensemble.start(1, 2)
        ensemble.serving(1, 2)
        assert ensemble.role(2) == "leader"
        ensemble.start(3)
        ensemble.serving(3)
        client = ensemble.client()
        client.create("/a", b"1")
        ensemble.kill(2)
        until(lambda: "leader" in ensemble.modes().values())  # or 2 may win again
        ensemble.start(2)
        ensemble.serving(1, 2, 3)
        assert ensemble.role(2) == "follower"
        client.create("/b", b"2")
        assert {"/a", "/b"} <= seen(ensemble.servers[2].port).keys()
