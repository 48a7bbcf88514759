"""The console's sign-in by plugins/zkd-auth-oidc: renewals, UserInfo, sign-out and unsaved text."""

from __future__ import annotations

import contextlib
import importlib
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from kazoo.security import make_acl

from tests.harness.admin import ON, ask, port_of
from tests.harness.errors import assert_facts, raises
from tests.harness.waiting import until
from tests.integration.console.browser import Tab, chromium, expect
from tests.integration.logins.identity_provider import CLIENT, IdentityProvider, plugin
from zkd import testing
from zkd.plugins.api import AuthFailed, Origin, Unavailable

__all__ = ["plugin"]

ANN, OPS, DEV = ("oidc", "ann"), ("oidc", "@ops"), ("oidc", "@dev")
BUTTON = "Sign in with OpenID Connect"


@pytest.fixture
def idp():
    with IdentityProvider() as provider:
        provider.lasts_s = 300
        yield provider


@pytest.fixture
def load(plugin, idp):
    with contextlib.ExitStack() as stack:

        def load(**settings):
            (provider,) = plugin.zkd_auth_providers(idp.settings(clientId=CLIENT, **settings))
            stack.callback(provider.close)
            return provider

        yield load


@pytest.fixture
def advance(monkeypatch):
    """Moves the wall clock of the plugin and of the identity provider."""

    def advance(seconds):
        earlier = time.time
        monkeypatch.setattr(time, "time", lambda: earlier() + seconds)

    return advance


def sign_in(provider, idp):
    redirect = provider.begin_sign_in("https://zk.example/back", "state")
    origin = Origin("127.0.0.1", 0)
    return provider.finish_sign_in(idp.authorize(redirect.url), redirect.context, origin)


# -- renewals ------------------------------------------------------------------------------------


@pytest.mark.parametrize("rotates", [True, False])
def test_a_sign_in_is_renewed_at_half_life_with_its_present_groups(idp, load, advance, rotates):
    provider = load()
    login = sign_in(provider, idp)
    idp.answer = {} if rotates else {"refresh_token": None}
    for renewals, groups in enumerate((["dev"], None, ["ops"])):
        idp.groups = groups
        advance(100)
        assert (provider.recheck(login), idp.renewals) == (login, renewals)
        advance(60)
        login = provider.recheck(login)
        assert login.identities == (ANN, *(("oidc", f"@{name}") for name in groups or ()))
        assert login.expires_at > time.time() + 200


@pytest.mark.parametrize(
    ("lasts_s", "answer", "due_s"), [(86400, {}, 300), (3600, {"refresh_expires_in": 120}, 60)]
)
def test_a_long_token_is_renewed_before_an_idle_timeout(idp, load, advance, lasts_s, answer, due_s):
    idp.lasts_s, idp.answer = lasts_s, answer
    login = sign_in(provider := load(), idp)
    advance(due_s)
    provider.recheck(login)
    assert idp.renewals == 1


def test_calls_at_once_and_a_dropped_result_use_a_refresh_token_once(idp, load, advance):
    login = sign_in(provider := load(), idp)
    advance(1000)
    with ThreadPoolExecutor(8) as pool:
        renewed = list(pool.map(provider.recheck, [login] * 8))
    assert (renewed, idp.renewals) == ([provider.recheck(login)] * 8, 1)
    assert renewed[0].expires_at > time.time()


def test_an_outage_ends_no_sign_in_and_a_refusal_does(idp, load, advance):
    idp.groups, idp.user_info = None, (200, {"sub": "ann", "groups": ["ops"]})
    login = sign_in(provider := load(), idp)
    advance(160)
    for fault, status in (("down", 503), ("", 503), ("", 401)):
        idp.fault, idp.user_info = fault, (status, {})
        with pytest.raises(Unavailable):
            provider.recheck(login)
    idp.user_info = 200, {"sub": "ann", "groups": ["dev"]}
    assert provider.recheck(login).identities == (ANN, DEV), "with the newest refresh token"
    idp.refresh_tokens.clear()
    advance(160)
    with pytest.raises(AuthFailed, match="invalid_grant"):
        provider.recheck(login)


@pytest.mark.parametrize(
    "claims", [{"sub": "bob"}, {"name": "bob"}, {"nonce": "x"}, {"aud": "zkd"}, {"azp": "other"}]
)
def test_a_renewal_for_another_user_or_client_ends_the_sign_in(idp, load, advance, claims):
    idp.id_claims = {"name": "ann"}
    login = sign_in(provider := load(userClaim="name"), idp)
    idp.id_claims |= claims
    advance(160)
    with pytest.raises(AuthFailed):
        provider.recheck(login)


def test_a_renewal_without_an_id_token_needs_the_groups_from_user_info(idp, load, advance):
    idp.id_claims = {"name": "ann"}
    login = sign_in(provider := load(userClaim="name"), idp)
    idp.answer, idp.user_info = {"id_token": None}, (200, {"sub": "ann"})
    advance(160)
    with pytest.raises(Unavailable, match="groups"):
        provider.recheck(login)
    idp.user_info = 200, {"sub": "ann", "groups": ["dev"]}
    login = provider.recheck(login)
    assert (login.identities, login.expires_at > time.time() + 200) == ((ANN, DEV), True)
    idp.user_info = 200, {"sub": "ann"}
    advance(160)
    assert provider.recheck(login).identities == (ANN,)


def test_without_a_refresh_token_a_sign_in_ends_with_its_id_token(idp, load, advance, caplog):
    idp.answer = {"refresh_token": None}
    login = sign_in(provider := load(), idp)
    advance(160)
    assert provider.recheck(login).expires_at == login.expires_at < time.time() + 141
    assert "offline_access" in caplog.text


def test_a_withdrawn_key_needs_a_renewal_at_once(idp, load):
    provider = load(refresh="100ms", fetchPause="100ms")
    login = sign_in(provider, idp)

    def replace_key():
        idp.withdraw(idp.key_id)
        idp.rotate()
        fetches = idp.fetches
        until(lambda: idp.fetches > fetches + 1)

    replace_key()
    assert (provider.recheck(login).identities, idp.renewals) == ((ANN, OPS), 1)
    replace_key()
    idp.fault = "down"
    with raises(AuthFailed, importlib.import_module("zkd_auth_oidc.published").WITHDRAWN):
        provider.recheck(login)


def test_a_wrong_client_secret_is_trouble_and_ends_no_sign_in(idp, load, advance, caplog):
    idp.client_secret = "first"
    login = sign_in(provider := load(clientSecret="first"), idp)
    assert provider.probe() == []
    idp.client_secret = "second"
    advance(160)
    with pytest.raises(Unavailable):
        provider.recheck(login)
    for text in (provider.trouble(), caplog.text, provider.probe()[0]):
        assert "clientSecret" in text
    assert provider.reload(idp.settings(clientId=CLIENT, clientSecret="second"))
    assert not provider.trouble()
    assert provider.recheck(login).expires_at > login.expires_at


# -- UserInfo ------------------------------------------------------------------------------------


@pytest.mark.parametrize("signed", [False, True])
def test_user_info_has_the_claims_that_the_id_token_lacks(idp, load, signed):
    provider = load(userClaim="name", groupsClaim="access.roles")
    idp.user, idp.id_claims = "1234", {"access": {"other": 1}}

    def answer(sub):
        claims = {"sub": sub, "name": "ann", "access": {"roles": ["ops"]}}
        return 200, idp.token(aud=CLIENT, exp=None, **claims) if signed else claims

    idp.user_info = answer("1234")
    assert sign_in(provider, idp).identities == (ANN, OPS)
    for other in ("5678", None):
        idp.user_info = answer(other)
        with pytest.raises(AuthFailed, match="UserInfo"):
            sign_in(provider, idp)


def test_signed_user_info_is_verified(idp, load):
    provider, idp.groups = load(), None
    good = idp.token("ann", ["ops"], aud=CLIENT)
    forged = good.rpartition(".")[0] + "." + idp.token().rpartition(".")[2]
    others = idp.token(aud="other"), idp.token(aud=CLIENT, iss="other")
    for answer in (forged, *others, "a.b.c.d.e"):
        idp.user_info = 200, answer
        with pytest.raises(AuthFailed):
            sign_in(provider, idp)


def test_user_info_that_fails_or_refuses(idp, load, caplog):
    provider, idp.user_info = load(), (503, {})
    assert sign_in(provider, idp).identities == (ANN, OPS), "UserInfo is not needed"
    idp.groups = None
    for status in (503, 429, 200):
        idp.user_info = status, {}
        assert sign_in(provider, idp).identities == (ANN,)
        assert_facts(provider.trouble(), status)
    with pytest.raises(Unavailable):
        sign_in(load(userClaim="name"), idp)
    idp.user_info = 403, {}
    assert sign_in(provider, idp).identities == (ANN,)
    assert_facts(caplog.text, 403)
    assert not provider.trouble()


def test_the_id_token_withdraws_its_groups_while_user_info_fails(idp, load, advance):
    login = sign_in(provider := load(), idp)
    idp.groups, idp.user_info = None, (503, {})
    advance(160)
    login = provider.recheck(login)
    assert login.identities == (ANN,)
    idp.user_info = 200, {"sub": "ann", "groups": ["dev"]}
    advance(160)
    assert provider.recheck(login).identities == (ANN, DEV)


def test_a_failing_token_endpoint_is_trouble(idp, load, caplog):
    sign_in(provider := load(), idp)
    idp.fault = "down"
    with pytest.raises(Unavailable):
        sign_in(provider, idp)
    assert_facts(provider.trouble(), "/token", 503)
    assert provider.trouble() in caplog.text
    idp.fault = ""
    sign_in(provider, idp)
    assert not provider.trouble()


def test_an_email_address_and_its_verification_come_from_one_answer(idp, load):
    provider, idp.id_claims = load(userClaim="email"), {"email": "boss@example.com"}
    idp.user_info = 200, {"sub": "ann", "email_verified": True}
    with pytest.raises(AuthFailed, match="email_verified"):
        sign_in(provider, idp)
    idp.user_info[1]["email"] = "ann@example.com"
    assert sign_in(provider, idp).identities[0] == ("oidc", "ann@example.com")


# -- in a browser --------------------------------------------------------------------------------


@pytest.mark.suite("console")
def test_a_browser_stays_signed_in_and_keeps_unsaved_text_for_its_author(idp):
    idp.lasts_s = 6
    settings = idp.settings(clientId=CLIENT) | ON | {"console.write": "true"}
    settings |= {"enforce.auth.enabled": "true", "enforce.auth.schemes": "oidc"}
    with testing.server(settings, frontends=1) as server, chromium() as browser:
        client = server.client(auth_data=[("oidc", idp.token("ann", ["ops"]))])
        client.create("/plan", b"saved", [make_acl("oidc", "@ops", all=True)])
        until(lambda: ask(port_of(server), "/readyz").status == 200)
        tab, questions = Tab(browser, port_of(server)), []
        tab.page.on("dialog", lambda dialog: (questions.append(dialog.type), dialog.accept()))
        text = tab.page.get_by_label("Data of version")

        def sign_in_again_as(user):
            ended = tab.page.get_by_text("Your sign-in has ended")
            until(lambda: idp.refresh_tokens.clear() or ended.is_visible(), 120)
            idp.user = user
            tab.button(BUTTON).click()
            expect(tab.page.locator(".user")).to_contain_text(user)
            assert tab.page.evaluate("sessionStorage.length") == 0

        tab.open("tree", path="/plan")
        expect(tab.page.get_by_label("Token")).to_be_visible()
        expect(tab.page.get_by_label("Scheme")).to_have_count(0)  # digest and ip open nothing
        tab.button(BUTTON).click()
        tab.button("Edit").click()
        text.fill("unsaved")
        until(lambda: idp.renewals >= 2, 120)
        expect(text).to_have_text("unsaved")
        sign_in_again_as("ann")
        expect(text).to_have_text("unsaved")
        tab.button("Save").click()
        tab.shows("Saved as version 1")

        tab.button("New child").click()
        tab.page.get_by_label("Name", exact=True).fill("step")
        tab.page.get_by_role("textbox", name="Data").fill("of the child")
        sign_in_again_as("ann")
        tab.button("Create").click()
        expect(tab.page.locator(".znode h2").first).to_contain_text("step")
        tab.shows("of the child")

        tab.button("Edit").click()
        text.fill("private")
        sign_in_again_as("bob")
        tab.button("Edit").click()
        expect(text).to_have_text("of the child")

        tab.button("Sign out").click()
        tab.button(BUTTON).click()
        tab.button("Edit").click()
        text.fill("later")
        sign_in_again_as("bob")
        assert [one.get("prompt") for one in idp.asked] == [None] * 4 + ["login", None]
        assert (questions, tab.errors) == ([], [])
        assert "invalid_grant" in server.log.read_text()
