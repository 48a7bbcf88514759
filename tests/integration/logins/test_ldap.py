"""The installed package zkd-auth-ldap against slapd. Ensembles: test_ldap_ensemble.py."""

from __future__ import annotations

import importlib
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness.plugins import installed
from tests.harness.servers import free_port
from tests.harness.waiting import until
from tests.integration.logins.slapd import (
    ANN,
    BASE,
    GROUPS,
    NO_SERVICE,
    PEOPLE,
    SERVICE,
    SERVICE_PASSWORD,
    TEMPLATE,
    Slapd,
    ids,
    login,
    metric,
    outcome,
    user_dn,
)
from zkd.plugins.api import AuthFailed, Expired, SettingError, Unavailable
from zkd.testing import AuthCase, AuthProviderContract

pytestmark = pytest.mark.needs("ldap")

MODES = [{}, TEMPLATE | NO_SERVICE, {"group_source": "memberOf"}]


@pytest.fixture(scope="module", autouse=True)
def package():
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(installed("zkd-auth-ldap"))
        yield importlib.import_module("zkd_auth_ldap")


@pytest.fixture(scope="module")
def slapd():
    with Slapd() as slapd:
        slapd.add_user(*ANN.split(":", 1))
        slapd.set_group("ops", "ann")
        slapd.set_group("elsewhere", "ann", base=BASE)
        slapd.add(
            f"ou=far,{PEOPLE}",
            objectClass=["referral", "extensibleObject"],
            ref=f"{slapd.url}/{GROUPS}",
        )
        yield slapd


@pytest.fixture
def make(package, slapd):
    made = []

    def provider(auth_timeout="5s", **settings):
        config = slapd.settings(**settings) | {"auth.timeout": auth_timeout}
        made.extend(package.zkd_auth_providers(config))
        return made[-1]

    yield provider
    for one in made:
        one.close()


class TestContract(AuthProviderContract):
    @pytest.fixture
    def auth_case(self, slapd):
        settings = {k.removeprefix("plugin.auth.ldap."): v for k, v in slapd.settings().items()}
        return AuthCase("auth.ldap", settings, ANN.encode(), b"bob:wrong password", "ann", ["@ops"])


@pytest.mark.parametrize("mode", MODES)
def test_the_name_is_the_directorys_and_only_groups_below_the_base_count(make, mode):
    assert outcome(make(**mode), ANN.replace("ann:", "  aNN :")) == ["ann", "@ops"]


@pytest.mark.parametrize("mode", MODES)
def test_special_characters_in_names_are_text(make, slapd, mode):
    odd = f"a*(b), +\\{{dn}}é{MODES.index(mode)}"
    slapd.add_user(odd, "odd")
    slapd.set_group("odd", odd)
    provider = make(**mode)
    assert outcome(provider, f"{odd}:odd") == [odd, "@odd"]
    for name in ("an*", "ann)(uid=ann", f"ann,{PEOPLE}", "\\61nn"):
        assert outcome(provider, ANN.replace("ann:", f"{name}:")) is AuthFailed
    assert outcome(provider, "ann:") is AuthFailed


def test_a_user_gets_neither_a_groups_identity_nor_an_ambiguous_name(make, slapd):
    slapd.add_user("@ops", "x")
    slapd.change(user_dn("@ops"), mail="at@example.org")
    slapd.add_user("cy", "x")
    slapd.change(user_dn("cy"), uid=["alias", "cy"], mail=["cy@example.org", "c@example.org"])
    provider = make(user_filter="(|(uid={user})(mail={user})(sn={user}))")
    for name in ("@ops", "at@example.org", "-"):
        assert outcome(provider, f"{name}:x") is AuthFailed
    assert outcome(provider, "alias:x") == outcome(provider, "c@example.org:x") == ["cy"]
    assert outcome(make(user_attribute="mail"), "cy:x") is AuthFailed


def test_tls_verifies_the_authority_and_the_host(make, slapd):
    with Slapd(host="other.example.org") as other:
        other.add_user(*ANN.split(":", 1))
        for url in ("url", "tls_url"):
            for server, ca, expected in (
                (slapd, slapd.ca, ["ann", "@ops"]),
                (slapd, other.ca, Unavailable),
                (other, other.ca, Unavailable),
            ):
                provider = make(url=getattr(server, url), tls="starttls", tls_ca=ca)
                assert outcome(provider) == expected


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_the_authority_is_read_in_any_encoding(make, slapd, tmp_path, encoding):
    file = tmp_path / "saved.pem"
    file.write_text(slapd.ca.read_text(), encoding, newline="\r\n")
    assert outcome(make(url=slapd.tls_url, tls_ca=file)) == ["ann", "@ops"]


def test_plain_text_is_used_only_on_loopback_or_on_request(package, slapd):
    def encrypted(**settings):
        options = package.options.read_options(slapd.settings(tls_ca=slapd.ca, **settings))
        return [one.encrypted for one in options.endpoints]

    urls = "ldap://ldap.example.org,ldap://[::1],ldaps://ldap.example.org"
    assert encrypted(url=urls) == [True, False, True]
    assert encrypted(url=urls, tls="none") == [False, False, True]


@pytest.mark.parametrize(
    ("url", "tls"), [("url", "none"), ("url", "starttls"), ("tls_url", "auto")]
)
def test_a_hanging_server_is_skipped_until_it_answers(make, slapd, url, tls):
    with Slapd() as first:
        first.add_user("only", "here")
        both = first.folder / "both.pem"
        both.write_text(first.ca.read_text() + slapd.ca.read_text())
        urls = [f"ldap://127.0.0.1:{free_port()}", getattr(first, url), slapd.url]
        provider = make(url=",".join(urls), tls=tls, tls_ca=both, timeout="1s")
        with first.frozen():
            cpu_s = time.process_time()
            assert outcome(provider) == ["ann", "@ops"]
            assert metric(provider, "server_down") == dict(zip(urls, (1, 1, 0), strict=True))
            until(lambda: all(one.name != "ldap login" for one in threading.enumerate()))
            assert time.process_time() - cpu_s < 0.5, "libldap spins in the handshake"
        until(lambda: not metric(provider, "server_down")[urls[1]])
        assert outcome(provider, "only:here") == ["only"]


def test_equal_logins_share_a_question_and_its_times(make):
    provider = make()
    with ThreadPoolExecutor(16) as threads:
        first, *_ = threads.map(lambda _: provider.recheck(login(provider)), range(1000))
    later = login(provider)
    assert metric(provider, "lookups_total") == {"accepted": 1, "rejected": 0, "unavailable": 0}
    assert later.recheck_s < first.recheck_s < 60
    assert later.expires_at == pytest.approx(first.expires_at, abs=0.5)


def test_wrong_passwords_do_not_displace_right_ones(make):
    provider = make(cache_size=2)
    login(provider)
    assert {outcome(provider, f"nobody:{number}") for number in range(9)} == {AuthFailed}
    login(provider)
    assert metric(provider, "cache_entries") == {"": 3}
    assert metric(provider, "lookups_total")["accepted"] == 1


def test_a_recheck_finds_each_change_with_one_failed_bind(make, slapd):
    users = ("changed", "deleted", "locked", "moved")
    for user in users:
        slapd.add_user(user, "x")
    slapd.set_group("team", "moved")
    provider = make(recheck="4s")
    *revoked, moved = (login(provider, f"{user}:x") for user in users)
    slapd.change(user_dn("changed"), userPassword="y")
    slapd.delete(user_dn("deleted"))
    slapd.lock("locked")
    slapd.set_group("team")
    time.sleep(moved.recheck_s)  # as the server does
    assert (ids(moved), ids(provider.recheck(moved))) == (["moved", "@team"], ["moved"])
    for one in revoked * 20:
        with pytest.raises(Expired):
            provider.recheck(one)
    assert len(slapd.read(user_dn("changed"), "pwdFailureTime")) == 1
    assert outcome(provider, "changed:y") == ["changed"]
    assert outcome(make(), "changed:x") is AuthFailed
    assert outcome(make(rejected="ignore"), "changed:x") is Expired


def test_a_cached_password_lasts_for_the_grace(make, slapd):
    provider = make("1100ms", recheck="1s", timeout="1s", grace="4s")
    first = login(provider)
    assert first.expires_at <= time.time() + 6.1
    with slapd.frozen():
        assert outcome(provider, "ann:another") is Unavailable
        assert login(provider).expires_at == pytest.approx(first.expires_at, abs=0.5)
        until(lambda: outcome(provider) is Unavailable)
        assert metric(provider, "grace_total")[""] > 0
    until(lambda: outcome(provider) == ["ann", "@ops"])


def test_a_cached_password_cannot_be_guessed_during_an_outage(make, slapd):
    provider = make(timeout="1s")
    first = login(provider)
    with slapd.frozen():
        for guess in [0] * 20 + list(range(9)):
            assert outcome(provider, f"ann:{guess}") is Unavailable
        assert outcome(provider) == ["ann", "@ops"], "a repeated password is one guess"
        assert outcome(provider, "ann:9") is outcome(provider) is Unavailable
        assert ids(provider.recheck(first)) == ["ann", "@ops"]
    until(lambda: outcome(provider) == ["ann", "@ops"])
    with slapd.frozen():
        assert outcome(provider) == ["ann", "@ops"]


def test_a_wrong_service_password_is_tried_once_and_mended_by_reload(make, slapd):
    settings = {"service_password_file": None, "service_password": "not this one"}
    provider = make(**settings)
    for _ in range(20):
        with pytest.raises(Unavailable, match=r"service\.dn"):
            login(provider)
    assert len(slapd.read(SERVICE, "pwdFailureTime")) == 1
    assert provider.reload(slapd.settings(**settings | {"service_password": SERVICE_PASSWORD}))
    assert outcome(provider) == ["ann", "@ops"]


def test_a_wrong_base_is_not_the_clients_fault(make):
    for name, base in (("user", f"ou=far,{PEOPLE}"), ("group", f"ou=absent,{BASE}")):
        with pytest.raises(Unavailable, match=f"{name}.base"):
            login(make(**{f"{name}_base": base}))


@pytest.mark.parametrize(
    ("settings", "name"),
    [
        ({"url": "http://127.0.0.1"}, "url"),
        ({"url": "ldap://127.0.0.1:x"}, "url"),
        ({"url": "ldap://127.0.0.1/ou=people"}, "url"),
        ({"tls": "starttls", "tls_ca": __file__}, "tls.ca"),
        ({"user_base": None}, "user.dn"),
        ({"user_base": None, "user_dn": PEOPLE}, "user.dn"),
        ({"user_base": "people"}, "user.base"),
        ({"user_filter": "(uid=%s)"}, "user.filter"),
        ({"group_filter": "(&(member={dn})"}, "group.filter"),
        ({"service_password_file": None}, "service.dn"),
        ({"auth_timeout": "2000"}, "timeout"),
        ({"recheck": "0"}, "recheck"),
    ],
)
def test_a_mistake_names_its_setting(make, settings, name):
    with pytest.raises(SettingError) as raised:
        make(**settings)
    assert raised.value.name == name
