"""The recipes in the README of plugins/zkd-auth-oidc, typed against Keycloak and Kubernetes.

The provider is in a network namespace of its own, with TLS, behind a line with a delay.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest
from kazoo.exceptions import AuthFailedError, NoAuthError

from tests.harness.admin import ask
from tests.harness.certificates import PASSWORD, Authority
from tests.harness.errors import assert_facts
from tests.harness.maven import QUICK_JVM
from tests.harness.network import Network
from tests.harness.plugins import PLUGINS, installed
from tests.harness.servers import free_port
from tests.harness.waiting import until
from tests.integration.console.browser import Tab, chromium, expect
from tests.integration.logins import keycloak, kubernetes
from zkd.testing.throwaway import Server

pytestmark = [pytest.mark.suite("security"), pytest.mark.needs("namespaces")]

DELAY_MS = 100
LINES_MAX = 15
OURS, PROVIDER = 1, 2


def recipe(heading):
    readme = (PLUGINS / "zkd-auth-oidc/README.md").read_text()
    text = re.search(rf"^## {heading}\n.*?^```sh\n(.*?)^```", readme, re.MULTILINE | re.DOTALL)[1]
    assert len(text.splitlines()) <= LINES_MAX
    return text


@pytest.fixture
def network(monkeypatch):
    """A network in which the test and zkd are far from the provider. Downloads come before it."""
    keycloak.distribution()
    folders = [Path(sys.executable).parent, kubernetes.programs(), os.environ["PATH"]]
    monkeypatch.setenv("PATH", os.pathsep.join(map(str, folders)))
    monkeypatch.setenv("PYTHONPATH", str(installed("zkd-auth-oidc")))
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    with Network(2) as made:
        made.delay(PROVIDER, DELAY_MS)
        with made.members[OURS].inside():
            yield made


class Operator:
    """Types commands in a directory with a zoo.cfg."""

    def __init__(self, folder):
        self.folder, self.admin_port = folder, free_port()
        (folder / "zoo.cfg").write_text(f"dataDir={folder}/data\nclientPort={free_port()}\n")

    def types(self, text, status=0):
        command = ["bash", "-e", "-o", "pipefail", "-c", text]
        done = subprocess.run(command, cwd=self.folder, capture_output=True, text=True, timeout=600)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout + done.stderr

    def server(self, **others):
        """Return a server with the plugin's lines in zoo.cfg."""
        lines = re.findall(r"(plugin\.[\w.]+)=(.*)", (self.folder / "zoo.cfg").read_text())
        web = {"admin.enableServer": True, "admin.serverAddress": "127.0.0.1"}
        return Server(dict(lines) | web | {"admin.serverPort": self.admin_port} | others)

    def shell(self, server, command):
        return self.types(f"zkd shell -s {server.hosts} -a oidc: --password-file token {command}")

    def token(self):
        return (self.folder / "token").read_text().strip()

    def status(self, path, token):
        return ask(self.admin_port, path, authorization=f"Bearer {token}").status


def timed(what, call, *arguments):
    began = time.monotonic()
    call(*arguments)
    print(f"\n{what}: {time.monotonic() - began:.3f} s")


@pytest.mark.needs("kerberos")
def test_the_recipe_for_keycloak(network, tmp_path, monkeypatch):
    host, authority, operator = network.peer_host(PROVIDER), Authority(tmp_path), Operator(tmp_path)
    ann = keycloak.realm("")["users"][0]
    realm = {"realm": "company", "enabled": True, "groups": [{"name": "ops"}], "users": [ann]}
    for name in ("SSL_CERT_FILE", "CURL_CA_BUNDLE"):
        monkeypatch.setenv(name, str(authority.trusted))
    monkeypatch.setenv("SECRET", keycloak.SECRET)
    monkeypatch.setenv("PATH", str(keycloak.distribution() / "bin"), os.pathsep)
    monkeypatch.setenv("KC_OPTS", " ".join([*QUICK_JVM, f"-Duser.home={tmp_path}"]))
    space, certificate = network.members[PROVIDER], authority.issue("keycloak", [host])
    with keycloak.secured(tmp_path, realm, space, host, certificate) as provider:
        operator.types(
            f"keytool -importcert -noprompt -file {authority.trusted} -keystore trusted.p12"
            f" -storepass {PASSWORD}\n"
            f"kcadm.sh config truststore --trustpass {PASSWORD} $PWD/trusted.p12\n"
            f"kcadm.sh config credentials --server {provider.url} --realm master"
            ' --client tests --secret "$SECRET"'
        )
        text = recipe("Keycloak").replace("sso.example.com", host)
        console = f"http://127.0.0.1:{operator.admin_port}"
        operator.types(text.replace("https://zk1.example.com:8080", console))

        with operator.server() as server:
            assert "oidc: service-account-app\n" in operator.shell(server, "whoami")
            operator.shell(server, "create /ops 'only for ops' oidc:@ops:cdrwa")
            client = server.client()
            timed("a login with a known key", client.add_auth, "oidc", operator.token())
            with pytest.raises(NoAuthError):
                client.get("/ops")
            provider.set_member(True)
            provider.rotate()
            token = provider.token()
            timed("a login with a new key", client.add_auth, "oidc", token)
            assert client.get("/ops")
            until(lambda: operator.status("/api/v1/znode?path=/ops", token) == 200)

            with chromium() as browser:
                tab = Tab(browser, operator.admin_port, ignore_https_errors=True)
                tab.open("tree", path="/ops")
                tab.button("Sign in").first.click()
                tab.button("Sign in with OpenID Connect").click()
                tab.page.locator("#kc-form-login #username").fill("ann")
                tab.page.locator("#kc-form-login #password").fill(keycloak.SECRET)
                tab.page.locator("#kc-login").click()
                expect(tab.button("Sign out")).to_be_visible()
                tab.shows("only for ops")


def test_the_recipe_for_kubernetes(network, tmp_path, monkeypatch):
    host, operator = network.peer_host(PROVIDER), Operator(tmp_path)
    user = "system:serviceaccount:billing:app"
    monkeypatch.setenv("KUBECACHEDIR", str(tmp_path / "cache"))
    with kubernetes.running(tmp_path, network.members[PROVIDER], host) as kubeconfig:
        monkeypatch.setenv("KUBECONFIG", str(kubeconfig))
        operator.types("kubectl create namespace billing; kubectl create sa app -n billing")
        operator.types(recipe("Kubernetes"))
        own = (tmp_path / "keys.token").read_text().strip()
        other = operator.types("kubectl create token zkd --audience zkd").strip()

        settings = {"role.monitor": f"oidc:{user}", "acl.default.billing.path": "/billing"}
        settings["acl.default.billing.acl"] = f"oidc:{user}:cdrwa,oidc:@billing:r"
        settings |= {"roles.required": True, "admin.reading.auth": True}
        with operator.server(**settings) as server:
            assert f"oidc: {user}\noidc: @billing\n" in operator.shell(server, "whoami")
            operator.shell(server, "create /billing")
            client, stranger = server.client(), server.client()
            timed("a login with a known key", client.add_auth, "oidc", operator.token())
            assert [one.id.id for one in client.get_acls("/billing")[0]] == [user, "@billing"]
            stranger.add_auth("oidc", other)
            with pytest.raises(NoAuthError):
                stranger.get("/billing")
            until(lambda: operator.status("/commands/connections", operator.token()) == 200)
            assert operator.status("/commands/connections", other) == 403
            with pytest.raises(AuthFailedError):  # its audience is the API server
                server.client().add_auth("oidc", own)

        check = "zkd config check --connect zoo.cfg"
        operator.types("kubectl get --raw /openid/v1/jwks > keys.json; : > keys.token")
        assert_facts(operator.types(check, 1), "keys.token", "keysTokenFile")
        assert " 403" in operator.types(f"sed -i /keysTokenFile/d zoo.cfg; {check}", 1)

    operator.types(f'sed -i "/caFile/d; s|keys=.*|keys=$PWD/keys.json|" zoo.cfg; {check}')
    with operator.server() as server:
        assert f"oidc: {user}\n" in operator.shell(server, "whoami")
