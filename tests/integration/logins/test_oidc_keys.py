"""plugins/zkd-auth-oidc: where keys come from, which tokens count, and what an operator learns."""

from __future__ import annotations

import base64
import hashlib
import importlib
import json
import re
import socket
import subprocess
import sys
import threading
import time
from dataclasses import replace

import pytest
from kazoo.security import make_acl

from tests.harness.certificates import Authority
from tests.harness.ensemble import RETRY
from tests.harness.errors import raises
from tests.harness.waiting import until
from tests.integration.logins.identity_provider import (
    CLIENT,
    ORIGIN,
    IdentityProvider,
    count,
    idp,
    load,
    log_in,
    outcome,
    plugin,
    reads,
)
from zkd.ops.client.text import NOT_LOGGED_IN
from zkd.plugins.api import AuthFailed, Expired, SettingError, Unavailable
from zkd.testing.throwaway import Server

__all__ = ["idp", "load", "plugin"]
LOGOUT = {"http://schemas.openid.net/event/backchannel-logout": {}}


def refusal(provider, token):
    with pytest.raises(AuthFailed) as caught:
        log_in(provider, token)
    assert caught.type is AuthFailed
    return str(caught.value)


def retry_of(provider, token):
    with pytest.raises(Expired) as caught:
        log_in(provider, token)
    return caught.value.retry_s


def test_a_token_for_another_purpose_is_refused(idp, load):
    provider = load(idp)
    for kind in ("JWT", "jwt", "JOSE", "at+jwt", "at+JWT", "application/at+jwt", "id_token+jwt"):
        idp.header = {"typ": kind}
        assert log_in(provider, idp.token())
    for kind in ("logout+jwt", "application/Logout+JWT", "secevent+jwt", "dpop+jwt", 7):
        idp.header = {"typ": kind}
        assert "typ" in refusal(provider, idp.token())
    idp.header = {"crit": ["later"], "later": 1}
    assert refusal(provider, idp.token())
    idp.header = {}
    assert "events" in refusal(provider, idp.token(events=LOGOUT))
    assert log_in(provider, idp.token(events=["concert"]))


def test_a_bound_token_needs_its_certificate(idp, load):
    provider, shown = load(idp), replace(ORIGIN, tls=True, certificate=b"DER")
    digest = base64.urlsafe_b64encode(hashlib.sha256(b"DER").digest()).rstrip(b"=").decode()
    bound = idp.token(cnf={"x5t#S256": digest})
    assert provider.authenticate(bound.encode(), shown)
    assert "cnf" in refusal(provider, bound)
    for other in ({"x5t#S256": "other"}, {"jkt": "DPoP"}, {"x5t#S256": digest, "jkt": "x"}, "x"):
        assert outcome(provider.authenticate, idp.token(cnf=other).encode(), shown) is AuthFailed


@pytest.mark.parametrize("hint", [{"_claim_names": {"groups": "src1"}}, {"hasgroups": True}])
def test_a_token_whose_groups_were_left_out_is_refused(idp, load, hint):
    token = idp.token(groups=None, roles=["ops"], **hint)
    assert re.search("claim groups", refusal(load(idp), token))
    assert log_in(load(idp, groupsClaim="roles"), token).identities[1:] == (("oidc", "@ops"),)
    assert log_in(load(idp), idp.token(groups=["ops"], **hint))


def test_a_weak_key_is_named(idp, load):
    idp.withdraw(idp.key_id)
    weak = idp.rotate("RS256", 1024)
    with pytest.warns(UserWarning, match="1024"):
        token = idp.token()
    provider = load(idp)
    assert "2048" in refusal(provider, token)
    assert importlib.import_module("zkd_auth_oidc.published").NO_KEY in provider.trouble()
    idp.rotate()
    (fault,) = provider.probe()
    assert weak in fault


def test_keys_may_share_an_id(idp, load):
    first, old = idp.key_id, idp.token()
    idp.published[idp.rotate("EdDSA")]["kid"] = first
    idp.header = {"kid": first}
    provider = load(idp)
    assert all(provider.recheck(log_in(provider, token)) for token in (old, idp.token()))


@pytest.mark.parametrize("key_has_id", [False, True])
def test_tokens_without_kid_live_through_a_rotation(idp, load, key_has_id):
    idp.header = {"kid": None}
    if not key_has_id:
        del idp.published[idp.key_id]["kid"]
    provider, old = load(idp, refresh="1h", fetchPause="100ms", timeout="30s"), idp.token()
    login = provider.recheck(log_in(provider, old))
    idp.withdraw(idp.key_id)
    idp.rotate()
    assert log_in(provider, idp.token())
    assert outcome(provider.recheck, login) is AuthFailed
    until(lambda: outcome(log_in, provider, old) is Expired)


def test_a_late_key_is_looked_for_less_and_less_often(idp, load):
    provider = load(idp, refresh="1h", fetchPause="100ms", timeout="30s")
    log_in(provider, idp.token())
    late = idp.published.pop(idp.rotate())
    token = idp.token()
    assert retry_of(provider, token)
    until(lambda: retry_of(provider, token) >= 0.8)
    assert idp.fetches <= 7
    assert retry_of(provider, idp.token(lasts_s=-1)) is None
    idp.published["late"] = late
    until(lambda: outcome(log_in, provider, token) is None)


def test_a_connected_client_gets_its_rights_when_its_key_appears(idp):
    late = idp.published.pop(idp.rotate())
    with Server(idp.settings(fetchPause="100ms", refresh="1s", timeout="4s")) as server:
        client = server.client(connection_retry=RETRY)
        client.create("/ops", acl=[make_acl("oidc", "@ops", all=True)])
        client.add_auth("oidc", idp.token("ann", ["ops"]))
        assert reads(client, "/ops") is False
        idp.published["late"] = late
        until(lambda: reads(client, "/ops"))


def test_closed_keys_are_fetched_with_a_token_that_changes(idp, load, tmp_path):
    idp.reader = "first"
    closed = load(idp)
    with raises(Unavailable, 403, "keysTokenFile"):
        log_in(closed, idp.token())
    (file := tmp_path / "token").write_text("first\n")
    settings = {"issuer": "kubernetes", "keys": f"{idp.issuer}/keys", "keysTokenFile": file}
    provider = load(idp, refresh="100ms", **settings)
    assert log_in(provider, idp.token(iss="kubernetes"))
    idp.reader = "second"
    until(lambda: " 401" in provider.trouble())
    assert "keysTokenFile" in provider.trouble()
    file.write_text("two\nlines")
    (fault,) = provider.probe()
    assert "keysTokenFile" in fault
    assert "lines" not in fault
    file.write_text("second")
    until(lambda: not provider.trouble())


def test_keys_may_come_from_a_file(idp, load, tmp_path):
    def save():
        (tmp_path / "new").write_text(json.dumps({"keys": list(idp.published.values())}))
        return (tmp_path / "new").replace(tmp_path / "keys.json")

    provider = load(idp, keys=save(), refresh="100ms")
    login = log_in(provider, idp.token())
    (tmp_path / "keys.json").write_text("<html>")
    until(lambda: "plugin.auth.oidc.keys" in provider.trouble())
    assert provider.recheck(login)
    idp.withdraw(idp.key_id)
    idp.rotate()
    save()
    until(lambda: outcome(provider.recheck, login) is AuthFailed)
    assert log_in(provider, idp.token())
    assert idp.fetches == 0


@pytest.mark.parametrize(
    "settings",
    [
        {"keys": "http://idp.example/keys"},
        {"keys": "/no/such/file"},
        {"keysTokenFile": __file__},
        {"keysTokenFile": __file__, "keys": __file__},
        {"issuer": "kubernetes", "keys": __file__, "clientId": CLIENT},
    ],
)
def test_a_wrong_source_of_keys_is_named(plugin, idp, settings):
    with pytest.raises(SettingError) as caught:
        plugin.read_options(idp.settings(**settings))
    assert caught.value.name == next(iter(settings))


def test_an_idle_provider_reports_an_outage_and_the_recovery(idp, load):
    provider = load(idp, refresh="100ms", timeout="30s")
    assert (list(provider.probe()), provider.trouble()) == ([], "")
    idp.fault = "down"
    until(lambda: " 503" in provider.trouble())
    assert "plugin.auth.oidc" not in provider.trouble()
    idp.fault = ""
    until(lambda: not provider.trouble())


def test_a_probe_names_the_wrong_setting(idp, load, tmp_path):
    with IdentityProvider(Authority(tmp_path).issue("idp")) as secure:
        for name, provider in (
            ("caFile", load(secure)),
            ("issuer", load(idp, issuer=f"{idp.issuer}/realm")),
            ("issuer", load(idp, issuer=f"{idp.issuer}/")),
            ("keys", load(idp, keys=f"{idp.issuer}/other")),
        ):
            (fault,) = provider.probe()
            assert f"plugin.auth.oidc.{name}" in fault
            assert f"plugin.auth.oidc.{name}" in until(provider.trouble)
    idp.metadata = {"token_endpoint": None}
    assert not load(idp).probe()
    assert "token_endpoint" in load(idp, clientId=CLIENT).probe()[0]


def test_a_busy_provider_gets_the_pause_that_it_asks_for(idp, load):
    idp.fault = "busy"
    provider = load(idp, fetchPause="100ms", refresh="1h", timeout="30s")
    until(lambda: count(provider, "failing"))
    time.sleep(0.5)
    assert outcome(log_in, provider, idp.token()) is Unavailable
    assert idp.refusals == 1


def test_a_name_service_that_hangs_keeps_the_time_limit(idp, monkeypatch):
    web, released = importlib.import_module("zkd_auth_oidc.web"), threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *a, **k: released.wait(20) and [])
    began = time.monotonic()
    with pytest.raises(Unavailable, match=web.TIMED_OUT):
        web.get(idp.issuer, None, began + 0.2)
    released.set()
    assert time.monotonic() - began < 15


def test_the_shell_takes_a_service_account_and_explains_an_expired_token(idp, tmp_path):
    user = "system:serviceaccount:billing:app"
    settings = {"enforce.auth.enabled": True, "enforce.auth.schemes": "oidc"}
    with Server(idp.settings() | settings) as server:

        def shell(token, lines):
            command = [sys.executable, "-m", "zkd", "shell", "-s", server.hosts]
            command += ["-a", f"oidc:{token}"]
            done = subprocess.run(command, input=lines, capture_output=True, text=True, timeout=120)
            return done.stdout + done.stderr

        said = shell(idp.token(user), f"create /a x oidc:{user}:ra\nget /a\ngetAcl /a\n")
        assert f"x\n'oidc,'{user}\n: ra\n" in said
        said = shell(idp.token(user, lasts_s=-1), "whoami\nwhy get /a\n")
        assert said.count(NOT_LOGGED_IN) == 2, said
