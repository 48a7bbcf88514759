"""Limits, password policy and faults of slapd, as zkd-auth-ldap's provider reports them."""

from __future__ import annotations

import importlib
import socket
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, suppress

import pytest

from tests.harness.errors import assert_facts, raises
from tests.harness.plugins import PLUGINS
from tests.harness.waiting import until
from tests.integration.logins.slapd import (
    BASE,
    FAILURES_TO_LOCK,
    GROUPS,
    NO_SERVICE,
    PEOPLE,
    POLICY,
    SERVICE,
    TEMPLATE,
    Slapd,
    ids,
    login,
    metric,
    outcome,
)
from zkd.plugins.api import AuthFailed, Expired, Origin, Unavailable

pytestmark = pytest.mark.needs("ldap")

ANN = f"uid=ann,{PEOPLE}"
DIRECT = TEMPLATE | NO_SERVICE
LONG_AGO = "20200101000000Z"


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


def started(stack, more=""):
    slapd = stack.enter_context(Slapd(more=more))
    slapd.add_user("ann", "x")
    slapd.change(ANN, pwdChangedTime=LONG_AGO)
    slapd.set_group("ops", "ann")
    return slapd


@pytest.fixture
def slapd(stack):
    return started(stack)


@pytest.fixture
def make(stack, monkeypatch):
    """Each call of a provider is a question to the directory, as if `recheck` had passed."""
    monkeypatch.syspath_prepend(PLUGINS / "zkd-auth-ldap")
    package = importlib.import_module("zkd_auth_ldap")
    monkeypatch.setattr(package.provider, "FRESH", 0)

    def provider(slapd, **settings):
        (made,) = package.zkd_auth_providers(slapd.settings(**settings))
        stack.callback(made.close)
        return made

    return provider


def retry(provider, credential):
    return provider.authenticate(credential.encode(), Origin("127.0.0.1", 50000, is_retry=True))


def retry_s(call, *arguments):
    with pytest.raises(Expired) as raised:
        call(*arguments)
    return raised.value.retry_s


def admits(call, *arguments):
    try:
        return ids(call(*arguments)) == ["ann", "@ops"]
    except Expired:
        return False


@pytest.mark.parametrize(
    "limit",
    [
        "sizelimit 3",
        "sizelimit size.soft=3 size.hard=3 size.prtotal=unlimited",
        "sizelimit size.soft=3 size.hard=3 size.pr=2",
        "sizelimit size.soft=3 size.hard=3 size.prtotal=disabled",
    ],
)
def test_groups_beyond_the_size_limit_count_and_a_lost_one_does_not(stack, make, limit):
    slapd = started(stack, limit)
    provider = make(slapd)
    first = login(provider, "ann:x")
    groups = [f"g(*){number}" for number in range(8)]
    for name in groups:
        slapd.set_group(name, "ann")
    slapd.set_group("ops")
    assert ids(provider.recheck(first)) == ["ann", *(f"@{name}" for name in groups)]


def test_all_pages_are_read(make, slapd, monkeypatch):
    provider = make(slapd)
    monkeypatch.setattr("zkd_auth_ldap.link.PAGE_SIZE", 2)
    for name in "abcd":
        slapd.set_group(name, "ann")
    assert outcome(provider, "ann:x") == ["ann", "@a", "@b", "@c", "@d", "@ops"]


def test_a_base_that_is_deleted_takes_its_rights_along(make, slapd):
    provider = make(slapd)
    first = login(provider, "ann:x")
    slapd.delete(f"cn=ops,{GROUPS}")
    slapd.delete(GROUPS)
    assert ids(provider.recheck(first)) == ["ann"]
    assert outcome(provider, "ann:x") is Unavailable
    assert "settings" in provider.trouble()
    assert "group.base" in provider.trouble()
    slapd.delete(ANN)
    slapd.delete(PEOPLE)
    assert retry_s(provider.recheck, first) == 60


@pytest.mark.parametrize("mode", [{}, DIRECT])
@pytest.mark.parametrize("refused", ["all", "bind"])
def test_an_unwilling_server_revokes_nothing(stack, make, slapd, mode, refused):
    both = make(slapd, url=f"{slapd.url},{started(stack).url}", **mode)
    alone = make(slapd, **mode)
    with slapd.restarted_with(f"restrict {refused}"):
        assert outcome(both, "ann:x") == ["ann", "@ops"]
        assert outcome(both, "ann:wrong") is AuthFailed
        if mode and refused == "bind":  # as for a disabled account in some directories
            assert retry_s(login, alone, "ann:x") == 60
        else:
            assert outcome(alone, "ann:x") is Unavailable
            assert "unwilling" in alone.trouble()
    assert outcome(alone, "ann:x") == ["ann", "@ops"]


@pytest.mark.parametrize("mode", [{}, TEMPLATE])
@pytest.mark.parametrize("stamp", [LONG_AGO, []])
def test_rechecks_do_not_prevent_a_lock_and_the_unlock_gives_the_rights_back(
    make, slapd, mode, stamp
):
    slapd.change(ANN, pwdChangedTime=stamp)
    provider = make(slapd, **mode)
    first = login(provider, "ann:x")
    for number in range(FAILURES_TO_LOCK):
        assert ids(provider.recheck(first)) == ["ann", "@ops"]
        assert len(slapd.read(ANN, "pwdFailureTime")) == number
        assert not slapd.accepts(ANN, "wrong")
    assert retry_s(provider.recheck, first) == retry_s(login, provider, "ann:x") == 60
    slapd.change(POLICY, pwdLockoutDuration="1")
    until(lambda: admits(retry, provider, "ann:x"))


def test_retries_send_an_old_password_once_for_each_change(make, slapd):
    provider = make(slapd)
    login(provider, "ann:x")
    slapd.change(ANN, userPassword="y", pwdChangedTime="20210101000000Z")
    for _ in range(3):
        assert retry_s(login, provider, "ann:x") == 60
    assert len(slapd.read(ANN, "pwdFailureTime")) == 1
    slapd.lock("ann")
    assert retry_s(login, provider, "ann:x") == 60
    slapd.change(ANN, pwdAccountLockedTime=[], pwdFailureTime=[])
    assert retry_s(login, provider, "ann:x") == 60
    assert not slapd.read(ANN, "pwdFailureTime")
    slapd.change(ANN, userPassword="x")
    assert outcome(provider, "ann:x") == ["ann", "@ops"]


@pytest.mark.parametrize("reset", [[], "TRUE"])
def test_a_reload_does_not_send_an_old_password_again(make, slapd, reset):
    provider = make(slapd)
    login(provider, "ann:x")
    slapd.change(ANN, userPassword="y", pwdChangedTime="20210101000000Z", pwdReset=reset)
    for call in (login, retry, login):
        assert retry_s(call, provider, "ann:x") == 60
        provider.reload(slapd.settings())
    assert len(slapd.read(ANN, "pwdFailureTime")) == 1


@pytest.mark.parametrize("was_accepted", [True, False])
def test_only_a_new_login_tests_a_rejection_that_the_state_does_not_explain(
    make, slapd, was_accepted
):
    provider = make(slapd, rejected="ignore")
    if was_accepted:
        login(provider, "ann:x")
    slapd.change(ANN, userPassword="y", pwdChangedTime=LONG_AGO)  # as if saslauthd were down
    for call in (login, retry, retry):
        assert retry_s(call, provider, "ann:x") == 60
    assert len(slapd.read(ANN, "pwdFailureTime")) == 1
    slapd.change(ANN, userPassword="x", pwdChangedTime=LONG_AGO)
    assert admits(login, provider, "ann:x")
    assert admits(retry, provider, "ann:x")


def test_retries_do_not_renew_a_lock_with_a_password_that_has_failed(make, slapd):
    provider = make(slapd)
    login(provider, "ann:x")
    slapd.change(ANN, userPassword="y", pwdChangedTime=LONG_AGO)  # as with pass-through passwords
    assert not admits(login, provider, "ann:x")
    slapd.change(POLICY, pwdLockoutDuration="1")
    slapd.change(ANN, pwdAccountLockedTime=LONG_AGO, pwdFailureTime=[])
    assert not admits(retry, provider, "ann:x")
    assert not slapd.read(ANN, "pwdFailureTime")


def test_a_new_login_notices_the_end_of_a_timed_lock(make, slapd):
    provider = make(slapd, rejected="ignore")
    slapd.change(ANN, pwdAccountLockedTime=LONG_AGO)
    assert not admits(login, provider, "ann:x")
    assert not admits(login, provider, "ann:wrong")
    slapd.change(POLICY, pwdLockoutDuration="1")
    assert not admits(retry, provider, "ann:wrong")
    assert not slapd.read(ANN, "pwdFailureTime")
    assert admits(login, provider, "ann:x")


@pytest.mark.parametrize("mode", [{}, DIRECT])
def test_retries_of_an_expired_password_do_not_clear_the_failures(make, slapd, mode):
    provider = make(slapd, **mode)
    login(provider, "ann:x")
    slapd.change(POLICY, pwdMaxAge="60")
    interval_s = retry_s(login, provider, "ann:x")
    assert not slapd.accepts(ANN, "wrong")
    if interval_s:  # as the server does
        assert not admits(retry, provider, "ann:x")
    assert len(slapd.read(ANN, "pwdFailureTime")) == 1
    slapd.change(POLICY, pwdMaxAge="0")
    assert admits(login, provider, "ann:x")


def test_a_doubtful_rejection_is_retried_despite_a_harmless_bar(make, slapd, monkeypatch):
    slapd.change(ANN, pwdReset="TRUE")
    provider = make(slapd)
    link = importlib.import_module("zkd_auth_ldap.link")
    bind, unwilling = link.Link.bind, link.Result(53, "unwilling")
    with monkeypatch.context() as patch:  # slapd cannot decline the binds of only one account
        patch.setattr(link.Link, "bind", lambda *a: unwilling if a[1] == ANN else bind(*a))
        assert retry_s(login, provider, "ann:x") == 60
    assert admits(retry, provider, "ann:x")


def test_a_new_login_does_not_borrow_a_recheck_that_has_not_bound(make, slapd, monkeypatch):
    provider = make(slapd, timeout="4s")
    first = login(provider, "ann:x")
    slapd.change(POLICY, pwdMaxAge="60")
    waits = threading.Event()

    class Watched(Future):
        def result(self, timeout=None):
            waits.set()
            return super().result(timeout)

    monkeypatch.setattr("zkd_auth_ldap.cache.Future", Watched)
    with ThreadPoolExecutor(2) as threads, slapd.frozen():
        recheck = threads.submit(provider.recheck, first)
        until(lambda: any(one.name == "ldap login" for one in threading.enumerate()))
        new = threads.submit(login, provider, "ann:x")
        until(waits.is_set)
    assert admits(recheck.result)
    assert not admits(new.result)


@pytest.mark.parametrize("mode", [{}, TEMPLATE])
def test_an_empty_replica_revokes_nothing(stack, make, slapd, mode):
    provider = make(slapd, url=f"{slapd.url},{started(stack).url}", **mode)
    first = login(provider, "ann:x")
    slapd.delete(ANN)
    slapd.delete(PEOPLE)
    assert admits(provider.recheck, first)
    assert admits(provider.recheck, first)


@pytest.mark.parametrize("mode", [DIRECT, {"recheck_by": "bind"}])
def test_without_the_state_a_recheck_binds_and_a_wrong_password_is_not_retried(make, slapd, mode):
    provider = make(slapd, **mode)
    first = login(provider, "ann:x")
    slapd.change(ANN, userPassword="y", pwdChangedTime=LONG_AGO)  # as with pass-through passwords
    assert retry_s(provider.recheck, first) is None


def test_only_new_logins_use_grace_logins(make, slapd):
    slapd.change(POLICY, pwdMaxAge="60", pwdGraceAuthNLimit="3")
    provider = make(slapd)
    first = login(provider, "ann:x")
    for _ in range(5):
        assert ids(provider.recheck(first)) == ["ann", "@ops"]
    assert len(slapd.read(ANN, "pwdGraceUseTime")) == 1
    assert retry_s(login, make(slapd, rejected="ignore", **DIRECT), "ann:x") is None
    assert outcome(provider, "ann:x") == ["ann", "@ops"]
    with raises(Expired, importlib.import_module("zkd_auth_ldap.results")._EXPIRED.reason):
        login(provider, "ann:x")


@pytest.mark.parametrize("mode", [{}, DIRECT])
@pytest.mark.parametrize("bar", [{"pwdReset": "TRUE"}, {"pwdEndTime": LONG_AGO}])
def test_the_password_policy_ends_a_login(make, slapd, mode, bar):
    slapd.change(POLICY, pwdMustChange="TRUE")
    provider = make(slapd, **mode)
    first = login(provider, "ann:x")
    slapd.change(ANN, **bar)
    with pytest.raises(Expired):
        provider.recheck(first)
    assert outcome(make(slapd, **mode), "ann:x") is AuthFailed
    slapd.change(ANN, **{name: [] for name in bar})
    assert outcome(provider, "ann:x") == ["ann", "@ops"]


@pytest.mark.parametrize("source", ["search", "memberOf"])
def test_an_attribute_may_be_named_by_an_alias(make, slapd, source):
    aliases = {"user_attribute": "userid", "group_attribute": "commonName"}
    assert outcome(make(slapd, group_source=source, **aliases), "ann:x") == ["ann", "@ops"]


@pytest.mark.parametrize(
    ("settings", "named"),
    [
        ({"user_base": f"ou=absent,{BASE}"}, "user.base"),
        ({"user_base": None, "user_dn": f"uid={{user}},ou=absent,{BASE}"}, "user.dn"),
        ({"user_base": None, "user_dn": "{user}@example.org"}, "user.dn"),
        ({"user_filter": "((uid={user}))(a)"}, "user.base"),
        ({"user_attribute": "sAMAccountName"}, "user.attribute"),
        ({"group_base": f"ou=absent,{BASE}"}, "group.base"),
        ({"group_base": f"ou=absent,{BASE}", "group_source": "memberOf"}, "group.base"),
        ({"group_attribute": "title"}, "group.attribute"),
        ({"service_dn": f"cn=absent,{BASE}"}, "service.dn"),
        ({"tls": "starttls"}, "tls.ca"),
    ],
)
def test_the_probe_names_the_wrong_setting(make, slapd, settings, named):
    (fault,) = make(slapd, **settings).probe()
    assert fault.startswith(slapd.url)
    assert named in fault


def test_the_probe_tells_an_empty_base_from_a_closed_one(make, slapd):
    with slapd.restarted_with(f'access to dn.children="{GROUPS}" by * none'):
        (fault,) = make(slapd).probe()
    assert_facts(fault, ".base", ".attribute")
    slapd.delete(f"cn=ops,{GROUPS}")
    assert make(slapd).probe() == []


@pytest.mark.parametrize(
    ("host", "expected"),
    [("localhost", True), (socket.gethostname(), True), ("other.example.org", False)],
)
def test_localhost_may_have_a_certificate_for_this_machine(stack, make, host, expected):
    if host == socket.gethostname():
        with suppress(OSError):
            host = socket.gethostbyname_ex(host)[0]
    slapd = stack.enter_context(Slapd(host))
    for url in (slapd.tls_url, slapd.url):
        settings = {"tls": "starttls", "tls_ca": slapd.ca}
        faults = make(slapd, url=url.replace("127.0.0.1", "localhost"), **settings).probe()
        assert any("certificate" in one for one in faults) is not expected
        assert "certificate" in make(slapd, url=url, **settings).probe()[0]


def test_the_probe_asks_each_server(stack, make, slapd):
    for mode in ({}, TEMPLATE, DIRECT):
        assert make(slapd, url=slapd.tls_url, tls_ca=slapd.ca, **mode).probe() == []
    strict = started(stack)
    with strict.restarted_with("security tls=1"):
        (fault,) = make(slapd, url=f"{slapd.url},{strict.url}").probe()
    assert fault.startswith(strict.url)
    assert "tls=starttls" in fault


def test_an_idle_provider_notices_an_outage_and_the_recovery(make, slapd, monkeypatch):
    provider = make(slapd, timeout="500ms")
    monkeypatch.setattr("zkd_auth_ldap.directory.IDLE_PAUSE_S", 0.1)
    assert provider.trouble() == ""
    with slapd.frozen():
        assert "0.5s" in until(provider.trouble)
    until(lambda: not provider.trouble())
    assert not any(metric(provider, "lookups_total").values())


def test_a_rejected_service_account_stays_a_trouble_without_being_locked(make, slapd):
    provider = make(slapd, service_password_file=None, service_password="wrong")
    assert "service.dn" in until(provider.trouble)
    assert outcome(provider, "ann:x") is Unavailable
    assert len(slapd.read(SERVICE, "pwdFailureTime")) == 1


@pytest.mark.parametrize(
    ("scheme", "sent", "said"),
    [
        ("ldaps", b"\x16\x03\x03\x00\x50\x02", r"0\.5 ?s"),  # the start of a handshake
        ("ldap", bytes.fromhex("308400000010020101 788400000007 0a010004000400"), r"0\.5 ?s"),
        ("ldap", bytes.fromhex("300c02010178070a010204000400"), "StartTLS"),
        ("ldap", b"HTTP/1.1 400", r"\burl\b"),
    ],
)
def test_a_server_that_stops_halfway_costs_the_timeout(stack, make, slapd, scheme, sent, said):
    door = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
    answering = threading.Thread(target=lambda: stack.enter_context(door.accept()[0]).sendall(sent))
    answering.start()
    url = f"{scheme}://127.0.0.1:{door.getsockname()[1]}"
    provider = make(slapd, url=url, tls="starttls", tls_ca=slapd.ca, timeout="500ms")
    began = time.monotonic()
    with pytest.raises(Unavailable, match=said):
        login(provider, "ann:x")
    assert time.monotonic() - began < 4
    provider.close()
    answering.join()
    until(lambda: all(one.name != "ldap login" for one in threading.enumerate()))


def test_a_password_that_a_domain_still_accepts_is_sent_again_when_that_ends(make):
    state = importlib.import_module("zkd_auth_ldap.state")
    entry = {
        "pwdLastSet": [b"116444736000000000"],  # the Unix epoch
        "userAccountControl": [b"512"],
        "msDS-User-Account-Control-Computed": [b"0"],
    }
    account, binds = state.Account("ann", ()), []
    last = state.Answer(account, state=state.read_state(entry, 0))
    for minute in range(200):
        if state.must_bind(last, now := state.read_state(entry, 60 * minute), is_new=False):
            last = state.Answer(account, state=now)
            binds.append(minute)
    assert binds == [10, 65]
