"""An ensemble with TLS is changed beside Curator applications that hold locks, and a cron job.

The cron job connects once between the steps, instead of once a minute.
"""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.compatibility.clients import builds
from tests.harness.certificates import Authority
from tests.harness.commands import zkd_process
from tests.harness.ensemble import ZKD, Ensemble
from tests.harness.errors import assert_facts
from tests.harness.servers import free_port
from tests.harness.waiting import until

pytestmark = [pytest.mark.needs("java"), pytest.mark.suite("applications")]

TEAMS = ("shop", "billing", "search", "mail", "maps")
MODULE = "org.apache.zookeeper.server.auth.DigestLoginModule"


class Holder:
    """A Curator application that holds the lock /NAME/lock."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process
        assert process.stdout.readline() == "holds\n"

    def state(self) -> str:
        self.process.stdin.write("\n")
        self.process.stdin.flush()
        return self.process.stdout.readline().strip()

    def stop(self) -> None:
        self.process.stdin.close()
        self.process.wait(90)


class Site:
    """Three members that require a client certificate, and accept SASL logins."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder, self.stack = folder, stack
        self.ca = self.authority("old")
        self.trusted, self.users = folder / "trusted.pem", folder / "users.yaml"
        self.trusted.write_bytes(self.ca.trusted.read_bytes())
        self.key = folder / "member.pem"
        self.ca.issue("member").rename(self.key)
        for user in (*TEAMS, "operator"):
            self.zkd("users", "add", self.users, user, input="first")
        self.zkd("users", "add", "--for-servers", self.users, "member", input="first")
        settings = {
            "sasl.users": self.users, "superUser": "operator", "enforceQuota": True,
            "maxSessionTimeout": 40_000, "sslQuorum": True, "quorum.auth.enableSasl": True,
            "quorum.auth.learnerRequireSasl": True, "quorum.auth.serverRequireSasl": True,
        }  # fmt: skip
        for prefix in ("ssl", "ssl.quorum"):
            settings[f"{prefix}.keyStore.location"] = self.key
            settings[f"{prefix}.trustStore.location"] = self.trusted
        self.ensemble = stack.enter_context(Ensemble("ZZZ", started=False, **settings))
        ports = [free_port() for _ in self.ensemble.servers]
        for sid, port in enumerate(ports, 1):
            self.ensemble.put(sid, ZKD, secureClientPort=port, secureClientPortAddress="127.0.0.1")
        self.hosts = ",".join(f"127.0.0.1:{port}" for port in ports)
        self.config = self.ensemble.servers[1].config
        self.ensemble.start()
        self.ensemble.all_serve()

    def authority(self, name: str) -> Authority:
        """All authorities have the same subject."""
        (self.folder / name).mkdir()
        return Authority(self.folder / name)

    def zkd(self, *words: object, status: int | None = 0, **options: object) -> str:
        if "input" not in options:
            options["stdin"] = subprocess.DEVNULL
        done = zkd_process(*words, status=status, timeout=120, **options)
        return done.stdout + done.stderr

    def tls(self, name: str) -> list[object]:
        return ["-s", self.hosts, "--ca", self.trusted, "--cert", self.ca.issue(name, ())]

    def as_operator(self, command: str, *words: object, status: int = 0) -> str:
        login = [*self.tls("operator"), "-a", "sasl:operator"]
        environment = os.environ | {"ZKD_PASSWORD": "first"}
        return self.zkd(command, *login, *words, status=status, env=environment)

    def cron_job_works(self, *login: str, password: str = "") -> bool:
        words = ["shell", *self.tls("cron"), *login, "ls", "/"]
        done = zkd_process(*words, status=None, env=os.environ | {"ZKD_PASSWORD": password})
        return done.returncode == 0

    def holder(self, name: str, password: str = "") -> Holder:
        properties = {
            "zookeeper.client.secure": "true",
            "zookeeper.clientCnxnSocket": "org.apache.zookeeper.ClientCnxnSocketNetty",
            "zookeeper.ssl.keyStore.location": self.ca.issue(name, ()),
            "zookeeper.ssl.trustStore.location": self.trusted,
            "zookeeper.fips-mode": "false",
        }
        if password:
            jaas = properties["java.security.auth.login.config"] = self.folder / f"{name}.conf"
            login = f'username="{name}" password="{password}"'
            jaas.write_text(f"Client {{ {MODULE} required {login}; }};")
        options = [f"-D{key}={value}" for key, value in properties.items()]
        program = ["-cp", builds.curator(), "Holder", self.hosts, f"/{name}/lock"]
        log = self.stack.enter_context((self.folder / f"{name}.log").open("ab"))
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": log, "text": True}
        process = subprocess.Popen([*builds.JVM, *options, *program], **pipes)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return Holder(process)

    def reload(self, settings: dict[str, object]) -> None:
        for server in self.ensemble.servers.values():
            before = server.log.read_text().count("reload.done")
            server.configure(settings)
            os.kill(server.pid, signal.SIGHUP)
            until(lambda s=server, n=before: s.log.read_text().count("reload.done") > n)

    def restart_every_member(self) -> None:
        for server in self.ensemble.servers.values():
            server.restart()
            self.ensemble.all_serve()

    def refused(self) -> set[str]:
        """The certificates of the callers that a trial would have refused."""
        text = self.zkd("sessions", "-s", self.config, "--callers", "--refused", "--json")
        rows = json.loads(text)["callers"]
        return {row["user"].split(",")[0] for row in rows if row["scheme"] == "x509"}


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(tmp_path, stack)


def test_five_teams_keep_their_acls_in_files(site: Site) -> None:
    holders = [site.holder(team, "first") for team in TEAMS[:2]]
    files = {team: site.folder / f"{team}.yaml" for team in TEAMS}
    for team, file in files.items():
        file.write_text(
            "znodes:\n"
            f'  /{team}: {{subtree_acl: "sasl:{team}:cdrwa,world:anyone:r",'
            "  quota: {znodes: 99}}\n"
            f'  /{team}/config: {{data: "workers=4"}}\n'
            f'  /{team}/state: {{acl: "sasl:{team}:cdrwa"}}\n'
        )
        site.as_operator("apply", file, "--plan", status=1)
        site.as_operator("apply", file, "--yes")
        site.as_operator("shell", "set", f"/{team}/state", "offset=7")
        site.as_operator("apply", file, "--plan")
    site.as_operator("shell", "set", "/shop/config", "workers=9")
    site.as_operator("shell", "setAcl", "/shop/state", "world:anyone:cdrwa")
    plan = site.as_operator("apply", files["shop"], "--plan", status=1)
    assert_facts(plan, "workers=9", "workers=4", "/shop/state", "world:anyone:cdrwa")
    applied = site.as_operator("apply", files["shop"], "--yes")
    site.as_operator("apply", files["shop"], "--plan")
    undo = re.search(r"to revert this: zkd (.*)", applied)[1].split()
    site.zkd(*undo, "-s", site.config, "--yes")
    assert site.as_operator("apply", files["shop"], "--plan", status=1) == plan
    for team in TEAMS:
        assert "offset=7" in site.as_operator("shell", "get", f"/{team}/state")
    assert [holder.state() for holder in holders] == ["holds", "holds"]


def test_the_trial_names_exactly_those_that_are_then_refused(site: Site) -> None:
    ready = [site.holder(team, "first") for team in TEAMS[:2]]
    forgotten = site.holder("legacy")
    site.reload({"enforce.auth.trial": "sasl"})
    assert site.cron_job_works()
    until(lambda: site.refused() == {"CN=legacy", "CN=cron"}, why=site.refused)
    assert [holder.state() for holder in (*ready, forgotten)] == ["holds"] * 3
    assert site.refused() == {"CN=legacy", "CN=cron"}

    site.reload({"enforce.auth.trial": "", "sessionRequireClientSASLAuth": True})
    assert not site.cron_job_works()
    assert forgotten.state() != "holds"
    assert [holder.state() for holder in ready] == ["holds", "holds"]


def test_a_password_and_the_ca_are_rotated_and_no_lock_is_lost(site: Site) -> None:
    def in_the_way(*words: object, status: int = 2) -> str:
        since = ["--since", f"{began:%Y-%m-%dT%H:%M:%S.%f}Z"]
        return site.zkd(*words, "-s", site.config, *since, status=status)

    holders = {team: site.holder(team, "first") for team in TEAMS[:2]}
    old, site.ca = site.ca, site.authority("new")
    site.trusted.write_bytes(old.trusted.read_bytes() + site.ca.trusted.read_bytes())
    for name in (*holders, "search"):
        site.zkd("users", "add", site.users, name, "--keep-old", input="second")
    site.zkd("users", "add", site.users, "member", "--for-servers", "--keep-old", input="second")
    site.restart_every_member()
    assert [holder.state() for holder in holders.values()] == ["holds", "holds"]

    holders["shop"].stop()
    holders["shop"] = site.holder("shop", "second")
    began = datetime.now(UTC)
    assert site.cron_job_works("-a", "sasl:search", password="first")
    files = site.users.read_bytes(), site.trusted.read_bytes()
    withdrawal = ("tls", "withdraw", site.trusted, old.trusted)
    assert "billing" in in_the_way(*withdrawal)
    assert "CN=shop" not in in_the_way(*withdrawal)
    assert re.search("sasl +billing", in_the_way("users", "remove", site.users, "billing", "--old"))
    assert re.search("sasl +search", in_the_way("users", "remove", site.users, "search", "--old"))
    assert (site.users.read_bytes(), site.trusted.read_bytes()) == files

    holders["billing"].stop()
    holders["billing"] = site.holder("billing", "second")
    site.ca.issue("member").rename(site.key)
    began = datetime.now(UTC)
    for name in (*holders, "search"):
        in_the_way("users", "remove", site.users, name, "--old", status=0)
    in_the_way("users", "remove", site.users, "member", "--for-servers", "--old", status=0)
    in_the_way(*withdrawal, status=0)
    site.restart_every_member()
    assert [holder.state() for holder in holders.values()] == ["holds", "holds"]
    assert not site.cron_job_works("-a", "sasl:search", password="first")
    assert site.cron_job_works("-a", "sasl:search", password="second")
