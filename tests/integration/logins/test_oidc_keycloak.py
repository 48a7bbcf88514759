"""plugins/zkd-auth-oidc against Keycloak: three members, each with a kazoo and a Java client."""

from __future__ import annotations

import contextlib
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import jwt
import pytest
from kazoo.exceptions import ConnectionLoss, NoAuthError
from kazoo.security import make_acl

from tests.compatibility.clients.builds import JVM
from tests.harness import apache
from tests.harness.admin import ask
from tests.harness.ensemble import Ensemble
from tests.harness.plugins import installed
from tests.harness.servers import free_port
from tests.harness.waiting import until
from tests.integration.console.browser import Tab, chromium, expect
from tests.integration.logins import keycloak as keycloaks
from zkd.testing.throwaway import Server

pytestmark = pytest.mark.suite("security")

REFRESH_S = 3
TIMEOUT_S = 3
OPS = [make_acl("oidc", "@ops", all=True)]
OWN = [make_acl("oidc", "service-account-app", all=True)]


@pytest.fixture(scope="module")
def admin_port():
    return free_port()


@pytest.fixture(scope="module")
def keycloak(tmp_path_factory, admin_port):
    back = f"http://127.0.0.1:{admin_port}/api/v1/sign-in/return"
    with keycloaks.running(tmp_path_factory.mktemp("oidc"), back) as running:
        yield running


@pytest.fixture
def settings(keycloak, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(installed("zkd-auth-oidc")))
    keycloak.set_member(True)
    own = {"issuer": keycloak.issuer, "audience": "zkd", "groupsClaim": "groups"}
    own |= {"userClaim": "preferred_username", "refresh": f"{REFRESH_S}s"}
    own |= {"clientId": "console", "clientSecret": keycloaks.SECRET}
    return {f"plugin.auth.oidc.{name}": value for name, value in own.items()}


class Java:
    """TokenClient.java."""

    def __init__(self, stack, hosts):
        path = apache.JARS.compiled(Path(__file__).with_name("TokenClient.java"))
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
        command = [*JVM, "-cp", path, "TokenClient", hosts]
        self.process = stack.enter_context(subprocess.Popen(command, text=True, **pipes))
        stack.callback(self.process.kill)

    def __call__(self, *words):
        print(*words, file=self.process.stdin, flush=True)
        return self.process.stdout.readline().strip()


class Kazoo:
    """A kazoo client that takes the commands of TokenClient.java."""

    def __init__(self, client):
        self.client, self.events, self.states = client, [], []
        client.add_listener(self.states.append)

    def __call__(self, command, argument=None):
        if command == "changes":
            return str(sum(event.type == "CHANGED" for event in self.events))
        if command == "losses":
            return str(self.states.count("SUSPENDED"))
        if command == "session":
            return str(self.client.client_id[0])
        try:
            if command == "auth":
                self.client.add_auth("oidc", argument)
            else:
                self.client.get(argument, self.note if command == "watch" else None)
        except NoAuthError:
            return "NOAUTH"
        except ConnectionLoss:
            return "CONNECTIONLOSS"
        return "OK"

    def note(self, event):
        self.events.append(event)


def end_of(token):
    return jwt.decode(token, options={"verify_signature": False})["exp"]


def last_read(client):
    """Read until access is refused. Return when the last read that succeeded was sent."""
    last, deadline = None, time.time() + 90
    while (sent := time.time()) < deadline and (answer := client("get", "/own")) != "NOAUTH":
        assert answer in ("OK", "CONNECTIONLOSS")
        last = sent if answer == "OK" else last
        time.sleep(0.01)
    assert sent < deadline
    return last


def test_logins_on_an_ensemble(keycloak, settings):
    with Ensemble(**settings) as ensemble, contextlib.ExitStack() as stack:
        writer = ensemble.client(timeout_s=30)
        writer.create("/ops", acl=OPS)
        writer.create("/own", acl=[*OWN, make_acl("world", "anyone", write=True)])
        clients = {}
        for sid, server in ensemble.servers.items():
            clients[f"kazoo {sid}"] = Kazoo(ensemble.client(sid, timeout_s=30))
            clients[f"java {sid}"] = Java(stack, server.hosts)

        def each(*words):
            return [client(*words) for client in clients.values()]

        def all_answer(wanted, *words):
            until(lambda: set(each(*words)) == {wanted}, 60, lambda: each(*words))

        def report(what, ends, since):
            late = {name: round(end - since, 3) for name, end in zip(clients, ends, strict=True)}
            print(f"\nlast successful read, in seconds after {what}: {late}")
            return max(ends) - since

        def change_leader():
            ensemble.kill(old := ensemble.leader())
            ensemble.all_serve()
            ensemble.start(old)
            ensemble.all_serve()

        all_answer("NOAUTH", "get", "/ops")
        sessions, losses = each("session"), each("losses")
        pool = stack.enter_context(ThreadPoolExecutor(len(clients)))

        # Log in, and renew without the group. The watch outlives the first token.
        each("auth", first := keycloak.token(12))
        all_answer("OK", "get", "/ops")
        all_answer("OK", "watch", "/own")
        keycloak.set_member(False)
        each("auth", second := keycloak.token(20))
        assert set(each("get", "/ops")) == {"NOAUTH"}
        assert time.time() < end_of(first)
        until(lambda: time.time() > end_of(first) + 1)
        writer.set("/own", b"")
        all_answer("1", "changes")
        assert each("losses") == losses

        assert report("exp", list(pool.map(last_read, clients.values())), end_of(second)) < 0

        # Reconnect to a new leader with two expired tokens and a good token.
        each("auth", keycloak.token())
        change_leader()
        all_answer("OK", "get", "/own")

        old_key = keycloak.rotate()
        reading = pool.map(last_read, clients.values())
        keycloak.withdraw(old_key)
        withdrawn = time.time()
        assert report("the withdrawal", list(reading), withdrawn) < 2 * REFRESH_S + TIMEOUT_S

        # The restarted member has never seen the withdrawn key, whose token has not expired.
        each("auth", keycloak.token())
        all_answer("OK", "get", "/own")
        change_leader()
        all_answer("OK", "get", "/own")

        # After a rotation, a token of the new key keeps the login through the withdrawal.
        old_key = keycloak.rotate()
        each("auth", keycloak.token())
        all_answer("OK", "get", "/own")
        losses = each("losses")
        keycloak.withdraw(old_key)
        end = time.time() + 2 * REFRESH_S + TIMEOUT_S
        until(lambda: set(each("get", "/own")) != {"OK"} or time.time() > end)
        assert (each("losses"), each("session")) == (losses, sessions)


def test_bearer_and_the_sign_in_to_the_console(keycloak, settings, admin_port):
    web = {"admin.enableServer": True, "admin.serverAddress": "127.0.0.1"}
    with Server(settings | web | {"admin.serverPort": admin_port}) as server:
        server.client().create("/ops", b"only for ops", acl=OPS)

        def status(token):
            return ask(
                admin_port, "/api/v1/znode?path=/ops", authorization=f"Bearer {token}"
            ).status

        until(lambda: status(keycloak.token()) == 200)
        short = keycloak.token(1)
        until(lambda: time.time() > end_of(short))
        assert status(short) == 401
        keycloak.set_member(False)
        assert status(keycloak.token()) == 403

        with chromium() as browser:
            tab = Tab(browser, admin_port)
            tab.open("tree", path="/ops")
            tab.button("Sign in").first.click()
            tab.button("Sign in with OpenID Connect").click()
            tab.page.locator("#kc-form-login #username").fill("ann")
            tab.page.locator("#kc-form-login #password").fill(keycloaks.SECRET)
            tab.page.locator("#kc-login").click()
            expect(tab.button("Sign out")).to_be_visible()
            expect(tab.page.locator(".user")).to_have_text("ann")
            tab.shows("only for ops")

            # The next tokens last 10 s, and each refresh token works once.
            (console,) = keycloak.admin("GET", "/clients?clientId=console")
            console["attributes"]["access.token.lifespan"] = "10"
            keycloak.admin("PUT", f"/clients/{console['id']}", console)
            keycloak.admin("PUT", "", {"revokeRefreshToken": True})
            tab.button("Sign out").click()
            tab.button("Sign in").first.click()
            tab.button("Sign in with OpenID Connect").click()
            tab.page.locator("#kc-form-login #password").fill(keycloaks.SECRET)  # it asks again
            tab.page.locator("#kc-login").click()
            tab.shows("only for ops")

            def me():
                return tab.page.evaluate("fetch('../api/v1/me').then((answer) => answer.json())")

            first_end_ms = me()["expires_ms"]
            assert first_end_ms < (time.time() + 11) * 1000
            while time.time() * 1000 < first_end_ms + 10_000:
                assert me()["user"] == "ann"
                tab.page.wait_for_timeout(500)
            (ann,) = keycloak.admin("GET", "/users?username=ann&exact=true")
            (ops,) = keycloak.admin("GET", "/groups")
            keycloak.admin("DELETE", f"/users/{ann['id']}/groups/{ops['id']}")
            until(lambda: me()["identities"] == [{"scheme": "oidc", "id": "ann"}], 60)
            keycloak.admin("POST", f"/users/{ann['id']}/logout")
            until(lambda: not me()["signed_in"], 60)
            assert "cannot renew" not in server.log.read_text()
