"""plugins/zkd-auth-oidc, installed by pip, against the tests' own identity provider."""

from __future__ import annotations

import contextlib
import importlib
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from kazoo.exceptions import AuthFailedError, ConnectionLoss
from kazoo.security import CREATOR_ALL_ACL, make_acl

from tests.harness.certificates import Authority, root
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
from zkd.plugins.api import AuthFailed, Expired, SettingError, Unavailable
from zkd.testing.auth_contract import AuthCase, AuthProviderContract
from zkd.testing.throwaway import Server

__all__ = ["idp", "load", "plugin"]

BACK = "https://zk.example/back"


class TestContract(AuthProviderContract):
    @pytest.fixture
    def auth_case(self, idp):
        settings = {"issuer": idp.issuer, "audience": "zkd", "groupsClaim": "groups"}
        settings |= {"clientId": CLIENT, "clientSecret": "the console's secret"}
        good, bad = idp.token("ann", ["ops"]), idp.token(aud="other")
        return AuthCase("auth.oidc", settings, good.encode(), bad.encode(), "ann", ["@ops"])


@pytest.mark.parametrize("algorithm", ["RS256", "PS512", "ES256", "EdDSA"])
def test_a_token_gives_user_groups_and_end(idp, load, algorithm):
    idp.rotate(algorithm)
    end = int(time.time()) + 600
    token = idp.token(
        "ann", ["ops", "ops", "", "a\nb", 7], exp=end, aud=["x", "zkd"], nbf=end - 590
    )
    login = log_in(load(idp), f"{token}\r\n")
    assert login.identities == (("oidc", "ann"), ("oidc", "@ops"))
    assert login.expires_at == end


@pytest.mark.parametrize(
    ("path", "claims"),
    [
        ("realm_access.roles", {"realm_access": {"roles": ["ops"]}}),
        ("access.a.b.roles", {"access": {"a": {}, "a.b": {"roles": ["ops"]}}}),
        ("https://example.com/groups", {"https://example.com/groups": "ops"}),
    ],
)
def test_groups_come_from_any_claim(idp, load, path, claims):
    provider = load(idp, groupsClaim=path)
    assert log_in(provider, idp.token(**claims)).identities[1:] == (("oidc", "@ops"),)
    assert log_in(provider, idp.token()).identities[1:] == ()


def test_wrong_claims_are_refused_by_name(idp, load):
    provider = load(idp)
    wrong = {
        "sub": [None, "", "@ops", " @ops", "a\nb", 7, "a" * 256],
        "iss": [None, f"{idp.issuer}/", [idp.issuer]],
        "aud": [None, "zkd2", [], {"zkd": 1}],
        "exp": [None, "9999999999", True, float("nan"), float("inf"), time.time() * 1000],
        "nbf": ["0"],
    }
    for name, values in wrong.items():
        for value in values:
            with pytest.raises(AuthFailed, match=rf"\b{name}\b") as caught:
                log_in(provider, idp.token(**{name: value}))
            assert caught.type is AuthFailed
    assert outcome(log_in, provider, idp.token(groups={"ops": 1})) is AuthFailed
    with pytest.raises(Unavailable, match="nbf"):
        log_in(provider, idp.token(nbf=time.time() + 600))


def test_an_email_address_must_be_verified(idp, load):
    provider = load(idp, userClaim="email")
    assert outcome(log_in, provider, idp.token(email="a@example.com")) is AuthFailed
    login = log_in(provider, idp.token(email="a@example.com", email_verified=True))
    assert login.identities == (("oidc", "a@example.com"),)


def test_only_the_signature_of_a_strong_public_key_counts(idp, load):
    claims = jwt.decode(idp.token(), options={"verify_signature": False})
    weak = rsa.generate_private_key(65537, 1024).public_key()
    encrypting = idp.token()
    idp.published[idp.key_id]["use"] = "enc"
    idp.published["weak"] = jwt.algorithms.RSAAlgorithm.to_jwk(weak, as_dict=True) | {"kid": "weak"}
    idp.published["shared"] = {"kid": "shared", "kty": "oct", "k": "eHh4" * 11}
    idp.published["broken"] = {"kid": "broken", "kty": "RSA"}
    idp.rotate()
    provider = load(idp)
    assert outcome(log_in, provider, encrypting) is Expired
    assert [key.id for key in provider._issuer.published.keys if not key.is_weak] == [idp.key_id]
    changed = f"{idp.token('root').rpartition('.')[0]}.{idp.token().rpartition('.')[2]}"
    unsigned = jwt.encode(claims, None, "none", {"kid": idp.key_id})
    symmetric = jwt.encode(claims, jwt.Key.load("x" * 33, "HS256"), "HS256", {"kid": "shared"})
    for token in (changed, unsigned, symmetric):
        assert outcome(log_in, provider, token) is AuthFailed


def test_logins_share_one_fetch_for_a_new_key_and_the_next_must_wait(idp, load):
    provider = load(idp, fetchPause="1h", refresh="1h", timeout="30s")
    log_in(provider, idp.token())
    idp.rotate()
    with ThreadPoolExecutor(8) as pool:
        assert all(pool.map(log_in, [provider] * 16, [idp.token()] * 16))
    idp.rotate()
    assert outcome(log_in, provider, idp.token()) is Unavailable
    assert idp.fetches == 2


def test_tokens_of_a_withdrawn_key_end_and_can_be_sent_again(idp, load):
    provider = load(idp, refresh="100ms", fetchPause="1h")
    old_key, old, over = idp.key_id, idp.token(), idp.token(lasts_s=-1)
    login = provider.recheck(log_in(provider, old))
    idp.rotate()
    idp.withdraw(old_key)
    until(lambda: outcome(provider.recheck, login) is AuthFailed)
    for one in (provider, load(idp, fetchPause="1h")):  # the second has never seen the key
        assert [outcome(log_in, one, token) for token in (old, old, over)] == [Expired] * 3
        assert log_in(one, idp.token())
    assert (count(provider, "revoked"), count(provider, "logins", "expired")) == (1, 3)


@pytest.mark.parametrize("fault", ["down", "trickle", "huge"])
def test_known_keys_outlast_a_fault_of_the_provider(idp, load, fault):
    idp.fault = fault
    provider = load(idp, refresh="100ms", timeout="700ms" if fault == "trickle" else "30s")
    known = idp.token()
    until(lambda: count(provider, "failing"))
    web = importlib.import_module("zkd_auth_oidc.web")
    text = {"down": " 503", "trickle": web.TIMED_OUT, "huge": str(web.ANSWER_BYTES_MAX)}[fault]
    with raises(Unavailable, text):
        log_in(provider, known)
    assert outcome(log_in, provider, idp.token(lasts_s=-1)) is Expired
    idp.fault = ""
    until(lambda: outcome(log_in, provider, known) is None)
    idp.fault = fault
    until(lambda: count(provider, "failing"))
    assert provider.recheck(log_in(provider, known))
    idp.rotate()
    assert outcome(log_in, provider, idp.token()) is Unavailable


def test_https_needs_a_trusted_authority_and_stays_https(idp, load, tmp_path):
    authority = Authority(tmp_path)
    with IdentityProvider(authority.issue("idp")) as secure:
        assert log_in(load(secure, caFile=authority.trusted), secure.token())
        with pytest.raises(Unavailable, match="CERTIFICATE_VERIFY_FAILED"):
            log_in(load(secure), secure.token())
        for name, text in (("jwks_uri", "https"), ("issuer", r"oidc\.issuer")):
            secure.metadata = {name: f"{idp.issuer}/keys"}
            with pytest.raises(Unavailable, match=text):
                log_in(load(secure, caFile=authority.trusted), secure.token())


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_the_issuing_authority_is_enough_in_any_encoding(load, tmp_path, encoding):
    top = root(tmp_path)
    issuing, sibling = top.below("Issuing"), top.below("Sibling")
    file = tmp_path / "saved.pem"
    file.write_text(issuing.trusted.read_text(), encoding, newline="\r\n")
    with IdentityProvider(issuing.issue("idp")) as secure:
        assert log_in(load(secure, caFile=file), secure.token())
        with pytest.raises(Unavailable, match="CERTIFICATE_VERIFY_FAILED"):
            log_in(load(secure, caFile=sibling.trusted), secure.token())
        revoked = issuing.chain + top.revoke(issuing.trusted)
        file.write_text(revoked.decode(), encoding, newline="\r\n")
        with pytest.raises(Unavailable, match="revoked"):
            log_in(load(secure, caFile=file), secure.token())


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("issuer", "http://idp.example"),
        ("issuer", "idp.example"),
        ("issuer", "https://ann:secret@idp.example"),
        ("issuer", "https://idp.example/.well-known/openid-configuration"),
        ("refresh", "1ms"),
        ("caFile", __file__),
    ],
)
def test_a_wrong_setting_is_named(plugin, idp, name, value):
    with pytest.raises(SettingError, match=name):
        plugin.read_options(idp.settings(**{name: value}))


def sign_in(provider, idp, **changes):
    redirect = provider.begin_sign_in(BACK, "state")
    return provider.finish_sign_in(idp.authorize(redirect.url) | changes, redirect.context, ORIGIN)


def test_a_sign_in_accepts_only_its_own_code_and_token(idp, load):
    assert not load(idp).sign_in_label
    provider = load(idp, clientId=CLIENT)
    assert sign_in(provider, idp).identities == (("oidc", "ann"), ("oidc", "@ops"))
    other = idp.authorize(provider.begin_sign_in(BACK, "state").url)
    for change, fact in (
        ({"code": other["code"]}, "invalid_grant"),
        ({"error": "access_denied"}, "access_denied"),
        ({"iss": "another"}, "iss"),
    ):
        with raises(AuthFailed, fact):
            sign_in(provider, idp, **change)
    for claims in ({"nonce": "other"}, {"nonce": None}, {"aud": "zkd"}, {"azp": "other"}):
        idp.id_claims = claims
        assert outcome(sign_in, provider, idp) is AuthFailed


@pytest.mark.parametrize("method", ["client_secret_basic", "client_secret_post"])
def test_a_reload_reads_the_secret_again(idp, load, tmp_path, method):
    idp.metadata = {"token_endpoint_auth_methods_supported": [method]}
    idp.client_secret = "new: +secret%"
    (file := tmp_path / "secret").write_text("old secret\n")
    settings = {"clientId": CLIENT, "clientSecret.file": file}
    provider = load(idp, **settings)
    with pytest.raises(Unavailable, match="invalid_client"):
        sign_in(provider, idp)
    file.write_text(f"{idp.client_secret}\n")
    assert provider.reload(idp.settings(**settings))
    assert not provider.reload(idp.settings(userClaim="email"))
    assert sign_in(provider, idp)


def test_a_client_lives_through_outage_renewal_and_withdrawal(idp):
    idp.fault = "down"
    with Server(idp.settings(refresh="300ms")) as server:
        client = server.client(connection_retry=RETRY)
        session = client.client_id
        client.create("/ops", acl=[make_acl("oidc", "@ops", all=True)])
        with pytest.raises(ConnectionLoss):
            client.add_auth("oidc", idp.token("ann", ["ops"]))
        idp.fault = ""
        until(lambda: reads(client, "/ops"))
        client.create("/own", acl=CREATOR_ALL_ACL)
        assert [one.id.id for one in client.get_acls("/own")[0]] == ["ann"]

        fired = threading.Event()
        client.get("/own", watch=lambda event: event.type == "CHANGED" and fired.set())
        client.add_auth("oidc", idp.token("ann", ["ops"], lasts_s=-1))
        client.add_auth("oidc", idp.token("ann"))
        assert reads(client, "/ops") is False
        client.set("/own", b"")
        assert fired.wait(30)

        idp.withdraw(idp.key_id)
        until(lambda: reads(client, "/own") is False)
        idp.rotate()
        with contextlib.suppress(ConnectionLoss):
            client.add_auth("oidc", idp.token("ann"))
        until(lambda: reads(client, "/own"))
        assert client.client_id == session
        with pytest.raises(AuthFailedError):
            server.client().add_auth("oidc", idp.token(aud="other"))


def test_an_address_that_drops_packets_does_not_hide_the_next(idp, plugin, monkeypatch):
    web, resolve = importlib.import_module("zkd_auth_oidc.web"), socket.getaddrinfo
    with (
        socket.create_server(("127.0.0.1", 0), backlog=0) as full,
        socket.create_connection(full.getsockname()),
    ):
        first = resolve(*full.getsockname(), type=socket.SOCK_STREAM)
        monkeypatch.setattr(socket, "getaddrinfo", lambda *a, **k: first + resolve(*a, **k))
        url = f"{idp.issuer}/.well-known/openid-configuration"
        assert web.get(url, None, time.monotonic() + 4)["issuer"] == idp.issuer
        began = time.monotonic()
        assert web.get(url, None, began + 60)
        assert time.monotonic() - began < 25, "the address that has answered comes first"
