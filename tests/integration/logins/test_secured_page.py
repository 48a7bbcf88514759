"""The section of docs/secure-ensemble.md on company logins, typed for members on loopback."""

from __future__ import annotations

import os
import re
import shutil
import signal
import ssl
import sys
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError
from kazoo.security import CREATOR_ALL_ACL

from tests.harness import stranger
from tests.harness.admin import ask_all
from tests.harness.certificates import Authority
from tests.harness.plugins import installed
from tests.harness.process_tree import kill_tree, lives
from tests.harness.secured import PORTS, QUICK
from tests.harness.servers import ROOT
from tests.harness.waiting import until
from tests.integration.logins.identity_provider import IdentityProvider
from tests.integration.logins.slapd import Slapd
from tests.project.systemd.pages import Shell, Step, steps
from zkd.testing.ports import stable_ports

pytestmark = pytest.mark.suite("security")

SECTION = "Add company logins"
GROUPS = {"ann": "billing", "mon": "ops", "root": "zk-admins", "eve": "guests"}
PASSWORD = "a long password"
REMOTE = """
scp() { mkdir -p "home-${3%:}" && cp -r "$2" "home-${3%:}"; }
ssh() { (cd "home-$1" && shift && "$@"); }
"""
"""Each member has a home directory of its own, and sees only what was copied there."""


@dataclass(frozen=True)
class Typed:
    """The ensemble of the page. `logins`: the credentials of the users of GROUPS."""

    home: Path
    ports: Mapping[str, int]
    scheme: str
    logins: Mapping[str, str]
    shell: Shell
    pids: list[int] = field(default_factory=list)

    def run(self, command: str) -> str:
        """Type a command that must succeed without a warning, and remember its server."""
        status, said = self.shell.type(command)
        self.pids.extend(map(int, re.findall(r"started process (\d+)", said)))
        assert status == 0, f"$ {command}\n{said}"
        assert "warning" not in said
        return said

    def tls(self) -> ssl.SSLContext:
        return ssl.create_default_context(cafile=self.home / "main" / "ca.pem")

    def status(self, user: str, route: str) -> int:
        header = f"{self.scheme} {self.logins[user]}"
        return ask_all(self.ports["admin"], route, authorization=header, tls=self.tls()).status

    @contextmanager
    def client(self, user: str, number: int) -> Iterator[KazooClient]:
        client = KazooClient(
            f"127.0.0.{number}:{self.ports['client']}",
            timeout=30,
            use_ssl=True,
            ca=str(self.home / "main" / "ca.pem"),
            auth_data=[(self.scheme, self.logins[user])],
        )
        with closing(client):
            client.start(60)
            try:
                yield client
            finally:
                client.stop()


def page() -> list[Step]:
    return [one for one in steps(ROOT / "docs" / "secure-ensemble.md") if one.section == SECTION]


@contextmanager
def typed(
    home: Path, scheme: str, logins: Mapping[str, str], changes: Mapping[str, str]
) -> Iterator[Typed]:
    """Type the section with these replacements of patterns, and with free ports."""
    ports = dict(zip(PORTS, stable_ports(len(PORTS)), strict=True))
    options = [f"--{name}-port={port}" for name, port in ports.items()]
    options += [f"--set={setting}" for setting in QUICK]
    changes = {
        **changes,
        r"zk(\d)": r"127.0.0.\1",
        ":2281": f":{ports['client']}",
        r"0\.0\.0\.0": "{host}",
        " --settings": f" {' '.join(options)} --settings",
    }
    environment = {
        "HOME": str(home),
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "PYTHONPATH": str(installed(f"zkd-auth-{scheme}")),
        "ZKD_PASSWORD": logins["ann"].removeprefix("ann:"),
    }
    with closing(Shell([], environment)) as shell:
        ensemble = Typed(home, ports, scheme, logins, shell)
        try:
            ensemble.run(REMOTE)
            for step in page():
                for pattern, new in changes.items():
                    step.command = re.sub(pattern, new, step.command)
                said = ensemble.run(step.command)
                assert step.fits(0, said), f"$ {step.command}\n{said}"
            assert len(ensemble.pids) == 3
            yield ensemble
        finally:
            for pid in filter(lives, ensemble.pids):
                kill_tree(pid)


def check(ensemble: Typed) -> None:
    """Roles decide on the admin port, and ACLs on the client port, without any certificate."""
    views = ["/api/v1/sessions?members=all", "/commands/initial_configuration", "/commands/conf"]
    changes = ["/commands/stat_reset", "/commands/set_trace_mask?traceMask=306"]
    until(lambda: ensemble.status("mon", views[0]) == 200, 60)
    for user, allowed in (("eve", []), ("ann", []), ("mon", views), ("root", views + changes)):
        for route in views + changes:
            assert ensemble.status(user, route) == (200 if route in allowed else 403), (user, route)
    assert ensemble.status("ann", "/api/v1/children?path=/billing") == 200
    words = stranger.words(ensemble.ports["client"], ensemble.tls(), ["cons", "conf", "stat"])
    assert words.count(b"is not executed") == 3

    with ensemble.client("ann", 1) as ann:
        ann.create("/billing/a/b", b"ours", CREATOR_ALL_ACL, makepath=True)
        assert [one.id for one in ann.get_acls("/billing/a/b")[0]] == [(ensemble.scheme, "ann")]
    with ensemble.client("eve", 2) as eve:
        eve.sync("/")
        with pytest.raises(NoAuthError):
            eve.get("/billing/a/b")
    with ensemble.client("root", 3) as root:
        root.sync("/")
        assert root.get("/billing/a/b")[0] == b"ours"
        root.set("/billing/a/b", b"repaired")


def test_the_members_need_at_most_eight_commands() -> None:
    commands = [one.command for one in page()]
    last = max(n for n, command in enumerate(commands) if "ensemble install" in command)
    assert last < 8
    assert not any(re.search(r"[;&|\n]", command) for command in commands[1:])


@pytest.mark.needs("ldap")
def test_with_ldap(tmp_path: Path) -> None:
    with Slapd() as slapd:
        for user, group in GROUPS.items():
            slapd.add_user(user, PASSWORD)
            slapd.set_group(group, user)
        shutil.copy(slapd.ca, tmp_path / "ldap-ca.pem")
        shutil.copy(slapd.secret_file, tmp_path / "ldap-password")
        logins = {user: f"{user}:{PASSWORD}" for user in GROUPS}
        with typed(tmp_path, "ldap", logins, {r"ldaps://\S+": slapd.tls_url}) as ensemble:
            check(ensemble)
            ensemble.run("echo role.admin=ldap:@guests >> logins.cfg")
            said = ensemble.run("zkd ensemble create main --settings logins.cfg")
            os.kill(ensemble.pids[0], signal.SIGTERM)
            until(lambda: not lives(ensemble.pids[0]))
            assert "server 1 is serving" in ensemble.run(re.findall("zkd ensemble inst.*", said)[0])
            until(lambda: ensemble.status("eve", "/commands/stat_reset") == 200, 60)


def test_with_openid_connect(tmp_path: Path) -> None:
    (tmp_path / "provider").mkdir()
    authority = Authority(tmp_path / "provider")
    shutil.copy(authority.trusted, tmp_path / "sso-ca.pem")
    with IdentityProvider(authority.issue("provider", ["127.0.0.1"])) as provider:
        settings = provider.settings(caFile="/etc/zkd/sso-ca.pem")
        changes = {
            r"(plugin\.auth\.ldap.*\n)+": "".join(f"{k}={v}\n" for k, v in settings.items()),
            "ldap:ann": "oidc:",
            "ldap:": "oidc:",
        }
        logins = {user: provider.token(user, [group]) for user, group in GROUPS.items()}
        with typed(tmp_path, "oidc", logins, changes) as ensemble:
            check(ensemble)
