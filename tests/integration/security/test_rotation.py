"""Passwords and the CA are rotated beside clients that hold locks."""

from __future__ import annotations

import gc
import json
import shutil
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from pathlib import Path

import pytest
from kazoo.client import KazooClient, KazooState
from kazoo.retry import KazooRetry

from tests.harness.certificates import Authority
from tests.harness.ensemble import Ensemble
from tests.harness.errors import assert_error
from tests.harness.secured import Secured, secured, tls_server, zkd
from tests.harness.waiting import until
from zkd import cli
from zkd.base.sasl import users

MEMBERS = (1, 2, 3)


def rotate(file: Path, name: str, group: str = "clients") -> None:
    users.set_password(file, group, name, lambda: "new", keep_old=True)


def from_now_on() -> str:
    """The option that leaves out the callers that have gone."""
    time.sleep(1)  # the option takes whole seconds
    return f"--since={datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"


@pytest.fixture
def plan(capsys):
    """Returns the logins that a withdrawal names, with their connections, and its obstacles."""

    def plan(*words: object) -> tuple[dict[str, int], list[str]]:
        status = cli.main([*map(str, words), "--plan", "--json"])
        found = json.loads(capsys.readouterr().out)
        assert status == bool(found["callers"] or found["obstacles"])
        logins = {f"{one['scheme']}:{one['user']}": one["connected"] for one in found["callers"]}
        return logins, found["obstacles"]

    return plan


@contextmanager
def connected(hosts: str, user: str, password: str, **tls: object) -> Iterator[KazooClient]:
    login = {"mechanism": "DIGEST-MD5", "username": user, "password": password}
    retry = KazooRetry(max_tries=-1, max_delay=0.5)
    client = KazooClient(hosts, timeout=40, sasl_options=login, connection_retry=retry, **tls)
    try:
        client.start(60)
        client.exists("/")
        yield client
    finally:
        client.stop()
        client.close()


def test_the_callers_of_an_old_password_are_named(tmp_path, plan, capsys) -> None:
    file = tmp_path / "users.yaml"
    users.write(file, {"clients": {name: {"password": "old"} for name in ("app", "cron", "new")}})
    with tls_server(tmp_path, sasl__users=file) as tls:
        hosts = tls.server.hosts
        remove = ("users", "remove", "--old", "-s", hosts, file)
        with connected(hosts, "app", "old"):
            for name in ("app", "cron", "new"):
                rotate(file, name)
            with connected(hosts, "cron", "old"), connected(hosts, "new", "new"):
                pass
            until(lambda: plan(*remove, "cron") == ({"sasl:cron": 0}, []))
            assert plan(*remove, "new") == ({}, [])
            since = from_now_on()
            assert plan(*remove, "cron", since) == ({}, [])
            assert plan(*remove, "app", since) == ({"sasl:app": 1}, [])
            assert_error(zkd(*remove, "app", status=2), "confirmation_required", "127.0.0.1")
            zkd(*remove, "cron", since)
            assert cli.main(["sessions", "--callers", "--json", "-s", hosts]) == 0
            rows = json.loads(capsys.readouterr().out)["callers"]
            assert {row["user"]: row["credential"] for row in rows if row["scheme"] == "sasl"} == {
                "app": "old password", "cron": "withdrawn password", "new": "password",
            }  # fmt: skip


def test_a_renamed_job_is_named_beside_its_application(tmp_path, plan) -> None:
    file, user = tmp_path / "users.yaml", "app@CORP"
    users.write(file, {"clients": {user: {"password": "old"}}})
    rotate(file, user)
    naming = {"security__auth_to_local": "RULE:[1:$1]", "kerberos__removeRealmFromPrincipal": True}
    with tls_server(tmp_path, sasl__users=file, **naming) as tls:
        remove = ("users", "remove", "--old", "-s", tls.server.hosts, file, user)
        with connected(tls.server.hosts, user, "old"):
            pass
        with connected(tls.server.hosts, user, "new"):
            until(lambda: plan(*remove) == ({"sasl:app": 0}, []))


def test_the_callers_of_an_old_ca_are_named(tmp_path, plan) -> None:
    for name in ("new", "unrelated"):
        (tmp_path / name).mkdir()
    new, unrelated = Authority(tmp_path / "new"), Authority(tmp_path / "unrelated")
    with tls_server(tmp_path) as tls:
        store = tls.ca.trusted
        old = shutil.copy(store, tmp_path / "old.pem")
        store.write_text(store.read_text() + new.trusted.read_text())
        withdraw = ("tls", "withdraw", "-s", tls.server.hosts, store)
        with tls.client(new.issue("moved")), tls.client(tls.ca.issue("late")):
            until(lambda: plan(*withdraw, old)[0] == {"x509:CN=late,O=zkd": 1})
            (own,) = plan(*withdraw, old)[1]
            assert "ssl.keyStore" in own
            assert plan(*withdraw, new.trusted) == ({"x509:CN=moved,O=zkd": 1}, [])
            assert len(plan(*withdraw, unrelated.trusted)[1]) == 1


def test_members_with_different_files_elect_a_leader(tmp_path, plan) -> None:
    files = {number: tmp_path / f"{number}.yaml" for number in MEMBERS}
    sides = ("enableSasl", "learnerRequireSasl", "serverRequireSasl")
    with Ensemble(started=False, **{f"quorum.auth.{side}": True for side in sides}) as ensemble:
        for number, file in files.items():
            users.write(file, {"servers": {"member": {"password": "old"}}})
            ensemble.servers[number]._settings["sasl.users"] = str(file)
        rotate(files[2], "member", "servers")
        for number in MEMBERS:
            ensemble.start(number)
        ensemble.client().create("/before")
        remove = ("users", "remove", "--old", "--for-servers", "-s", ensemble.servers[2].hosts)
        remove += (files[2], "member")

        def named() -> list[str]:
            return sorted(line.split(" does not have")[0] for line in plan(*remove)[1])

        until(lambda: named() == ["server 1", "server 3"], why=named)
        for number in (1, 3):
            rotate(files[number], "member", "servers")
        users.remove_old(files[1], "servers", "member")
        until(lambda: named() == [], why=named)

        ensemble.kill(1)
        (silent,) = named()
        assert silent.startswith("server 1")
        ensemble.start(1)
        until(lambda: ensemble.modes().get(1) in ("leader", "follower"))
        ensemble.kill(3)  # servers 1 and 2 now need each other
        until(lambda: {ensemble.modes().get(number) for number in (1, 2)} == {"leader", "follower"})


class Holder:
    """An application that holds a lock, with its own copy of its files."""

    def __init__(self, ensemble: Secured, user: str, stack: ExitStack) -> None:
        self.user, self.states = user, []
        self.source = ensemble.directory / "users" / user
        self.files = shutil.copytree(self.source, ensemble.directory.parent / user)
        own = str(self.files / f"{user}.pem")
        tls = {"use_ssl": True, "ca": str(self.files / "ca.pem"), "certfile": own, "keyfile": own}
        password = (self.files / f"{user}.password").read_text().strip()
        hosts = ",".join(map(ensemble.address, MEMBERS))
        self.client = stack.enter_context(connected(hosts, user, password, **tls))
        self.client.add_listener(self.states.append)
        self.lock = self.client.Lock(f"/{user}/lock")
        assert self.lock.acquire(timeout=60)
        self.session = self.client.client_id[0]

    def take(self, name: str) -> None:
        """Take a new file. kazoo reads it at its next connection."""
        shutil.copy(self.source / name, self.files / "draft")
        (self.files / "draft").replace(self.files / name)

    def move(self) -> None:
        self.take(f"{self.user}.pem")
        self.client._connection.sasl_options["password"] = "new"

    def assert_holds_its_lock(self) -> None:
        until(lambda: self.client.connected or KazooState.LOST in self.states, 60)
        assert KazooState.LOST not in self.states
        stat = self.client.retry(self.client.exists, f"{self.lock.path}/{self.lock.node}")
        assert stat.ephemeralOwner == self.session


@pytest.mark.suite("security")
# kazoo does not close a TLS socket whose connection is refused.
@pytest.mark.filterwarnings("ignore:unclosed <ssl.SSLSocket:ResourceWarning")
def test_no_lock_is_lost_in_a_rotation_of_everything(tmp_path, plan) -> None:
    """The procedures of docs/secure-ensemble.md, with a restart of a member after each file."""
    with secured(tmp_path, "late") as ensemble, ExitStack() as stack:
        main, old_ca = ensemble.directory, tmp_path / "old-ca.pem"
        app, late = holders = [Holder(ensemble, user, stack) for user in ("app", "late")]

        def spread(*, restart: bool) -> None:
            zkd("ensemble", "create", main)
            for number in MEMBERS:
                if restart:
                    ensemble.stop(number)
                ensemble.install(number)
                for holder in holders:
                    holder.assert_holds_its_lock()

        server = ("-s", ensemble.config(1))
        remove = ("users", "remove", "--old", *server, main / "users.yaml")
        withdraw = ("tls", "withdraw", *server, main / "ca.pem", old_ca)

        shutil.copy(main / "ca.pem", old_ca)
        zkd("tls", "init", tmp_path / "new-ca")
        (main / "ca.pem").write_text(old_ca.read_text() + (tmp_path / "new-ca/ca.pem").read_text())
        for name, group in (("app", "clients"), ("late", "clients"), ("member", "servers")):
            rotate(main / "users.yaml", name, group)
        assert len(plan(*remove, "member", "--for-servers")[1]) == 3
        spread(restart=True)
        for holder in holders:
            holder.take("ca.pem")
        assert ["ssl.quorum.keyStore" in line for line in plan(*withdraw)[1]] == [True] * 3

        shutil.copy(tmp_path / "new-ca/ca.key", main)
        zkd("tls", "renew", main, "--within", 400)
        app.move()
        spread(restart=True)
        since = from_now_on()
        assert plan(*remove, "app", since) == ({}, [])
        assert plan(*remove, "late", since) == ({"sasl:late": 1}, [])
        assert plan(*withdraw, since) == ({"sasl:late": 1, "x509:CN=late": 1}, [])
        for command in ((*remove, "late"), withdraw):
            assert_error(zkd(*command, since, status=2), "confirmation_required", "late")

        late.move()
        spread(restart=True)
        since = from_now_on()
        for command in ((*remove, "app"), (*remove, "late"), (*remove, "member", "--for-servers")):
            zkd(*command, since)
        zkd(*withdraw, since)
        spread(restart=True)
        spread(restart=True)
        installed = ensemble.config(3).parent
        assert "old_" not in (installed / "users.yaml").read_text()
        assert (installed / "ca.pem").read_text() == (tmp_path / "new-ca/ca.pem").read_text()
        stale = ("--profile", main / "users/app/profile", "-t", "10s", "ls", "/app")
        assert "auth" in zkd("shell", *stale, status=1).lower()
    gc.collect()
