"""The gate of the admin port without a server: its verdicts, its table, and its logins."""

from __future__ import annotations

import asyncio
import contextlib
import pickle
import time
from unittest.mock import Mock

import pytest
from tornado.httpserver import HTTPServer
from tornado.netutil import bind_sockets
from tornado.web import Application

from tests.harness.admin import ask
from tests.harness.errors import raises
from zkd.config import load
from zkd.plugins.api import SUPER, AuthFailed, Expired, Login, Origin, Unavailable
from zkd.server.admin.gate import UNKNOWN, Denied, Need, Requester, Role, admit, useless_schemes
from zkd.server.admin.web import logins
from zkd.server.admin.web.answers import IndexHandler
from zkd.server.admin.web.guesses import GUESS_EVERY_S, GUESSES_MAX, Guesses
from zkd.server.admin.web.handlers import Route, Site
from zkd.server.admin.web.logins import AdminLogins
from zkd.server.admin.web.routes import Paths, routes
from zkd.server.admin.web.schemes import Credentials, Schemes
from zkd.tree import acl as acls

CERTIFICATE = {"secureClientPort": "2281", "ssl.clientAuth": "need"}
SASL = {"sessionRequireClientSASLAuth": "true"}
READING = {"admin.reading.auth": "true"}
HTTPS = {"admin.forceHttps": "true", "admin.needClientAuth": "true"}
SCHEMES = {"ip", "digest", "x509", "sasl", "badge"}
HERE = Origin("127.0.0.1", 0, False, None)


def enforced(schemes):
    return {"enforce.auth.enabled": "true", "enforce.auth.schemes": schemes}


class Literally:
    path_schemes = ()

    def matches_any(self, identities, wanted):
        return not set(identities).isdisjoint(wanted)


def grants(acl, perm, identities, path):
    return acls.check(acl, perm, identities, Literally(), path)


def caller(config, *signed, root=None):
    return Requester(config, grants, lambda: root, signed, (("ip", "a"),))


def verdict(config, need, *signed, root=None):
    try:
        admit(config, need, caller(config, *signed, root=root))
    except Denied as denied:
        return denied.code
    return "ok"


@pytest.mark.parametrize(
    ("settings", "admitted"),
    [
        ({}, SCHEMES),
        ({"admin.weak.schemes": "ip,digest"}, {"x509", "sasl", "badge"}),
        (READING, {"x509", "sasl", "badge"}),
        (READING | HTTPS, SCHEMES),
        (CERTIFICATE, {"x509"}),
        (CERTIFICATE | HTTPS, SCHEMES),
        (CERTIFICATE | {"admin.weak.schemes": "none"}, SCHEMES),
        (CERTIFICATE | enforced("digest"), {"x509"}),
        (SASL, {"sasl"}),
        (SASL | HTTPS, {"sasl"}),
        (SASL | {"skipACL": "yes"}, {"sasl"}),
        (SASL | {"admin.weak.schemes": "ip,digest"}, {"x509", "sasl", "badge"}),
        (enforced("digest"), {"digest"}),
        (enforced("digest") | READING, set()),
        (enforced("badge"), {"badge"}),
    ],
)
def test_an_open_root_admits_the_logins_that_the_client_port_accepts(settings, admitted):
    config = load(None, settings)
    for root in (None, acls.encode([(31, "world", "anyone"), (31, "digest", "other")])):
        found = {one for one in SCHEMES if verdict(config, Need.ALL, (one, "a"), root=root) == "ok"}
        assert found == admitted
    assert verdict(config, Need.ALL, SUPER, ("digest", "super:x"), root=UNKNOWN) == "ok"


@pytest.mark.parametrize(
    ("settings", "open_needs"),
    [
        ({}, {Need.NOTHING, Need.NUMBERS, Need.STATUS, Need.RESET, Need.ACLS}),
        (SASL, {Need.NOTHING, Need.NUMBERS}),
        (CERTIFICATE, {Need.NOTHING, Need.NUMBERS}),
        (enforced("badge"), {Need.NOTHING, Need.NUMBERS}),
        (READING, {Need.NOTHING}),
    ],
)
def test_what_is_open_without_a_login(settings, open_needs):
    config = load(None, settings | {"console.write": "true"})
    for need in Need:
        assert verdict(config, need) == ("ok" if need in open_needs else "login_required"), need


@pytest.mark.parametrize("settings", [SASL, READING, SASL | {"skipACL": "yes"}])
def test_a_role_counts_as_an_entry_that_names_the_caller_and_proves_nothing(settings):
    config = load(None, settings | {"role.admin": "badge:a", "console.write": "true"})
    weak = load(None, settings | {"role.admin": "badge:a", "admin.weak.schemes": "badge,ip"})
    for need in set(Need) - {Need.ACLS, Need.WRITE}:
        assert verdict(config, need, ("badge", "a"), root=UNKNOWN) == "ok", need
    assert verdict(weak, Need.ALL, ("badge", "a")) == "ok"
    assert verdict(weak, Need.ALL, ("badge", "b")) == "no_auth"
    assert verdict(weak, Need.CLOSE, ("badge", "a")) == "read_only"
    assert not caller(weak, ("badge", "a")).is_proved


@pytest.mark.parametrize("settings", [{}, SASL, SASL | READING, SASL | {"skipACL": "yes"}])
def test_required_roles_are_not_replaced_by_the_acl_of_the_root(settings):
    roles = {f"role.{role}": f"sasl:{role}" for role in Role}
    config = load(None, settings | roles | {"roles.required": "true", "console.write": "true"})
    monitor = {Need.NUMBERS, Need.STATUS, Need.CLIENTS}
    anyone = {Need.NOTHING, Need.ACLS, Need.WRITE}
    for root in (None, acls.encode([(31, "sasl", "eve")])):
        for signed, wanted in (
            (("sasl", "eve"), anyone),
            (("sasl", "monitor"), anyone | monitor),
            (("sasl", "backup"), anyone | monitor | {Need.SNAPSHOT}),
            (("sasl", "admin"), set(Need)),
        ):
            assert {
                one for one in Need if verdict(config, one, signed, root=root) == "ok"
            } == wanted
            assert caller(config, signed, root=root).sees_clients() == (wanted > anyone)
    for need in set(Need) - anyone:
        assert verdict(config, need) == "login_required"
        assert verdict(config, need, ("sasl", "root"), SUPER) == "ok"


@pytest.mark.parametrize(
    ("settings", "scheme", "key"),
    [
        (SASL | enforced("sasl,badge"), "badge", "sessionRequireClientSASLAuth"),
        (enforced("sasl"), "badge", "enforce.auth.schemes"),
        (CERTIFICATE, "badge", "ssl.clientAuth"),
        (READING, "digest", "admin.reading.auth"),
        (SASL | {"admin.weak.schemes": "badge,ip"}, "badge", "admin.weak.schemes"),
    ],
)
def test_a_login_that_does_not_count_names_the_key_that_says_so(settings, scheme, key):
    config = load(None, overrides=settings)
    with raises("no_auth", f"scheme {scheme}", kind=Denied) as denied:
        caller(config, (scheme, "a")).demand(None, 1, "/")
    assert key in denied.value.hint


@pytest.mark.parametrize(
    ("settings", "root", "useless"),
    [
        ({}, None, set()),
        (READING, None, set()),
        (enforced("badge"), None, {"digest", "ip"}),
        (SASL, None, {"digest", "ip"}),
        (SASL, acls.encode([(1, "ip", "10.0.0.1")]), {"digest"}),
        (SASL | {"role.backup": "ip:10.0.0.1"}, None, {"digest"}),
        (SASL | {"DigestAuthenticationProvider.superDigest": "a:b"}, None, {"ip"}),
        (SASL | {"admin.weak.schemes": "ip"}, None, {"ip"}),
    ],
)
def test_which_schemes_open_nothing(settings, root, useless):
    named = {scheme for _, scheme, _ in acls.parse(root)}
    assert useless_schemes(load(None, overrides=settings), {"ip"}, named) == useless


def test_one_permission_does_not_count_as_all():
    config, ann = load(None), ("sasl", "ann")
    for bit in (1, 2, 4, 8, 16):
        most = acls.encode([(31 - bit, *ann)])
        assert verdict(config, Need.ALL, ann, root=most) == "no_auth"
        completed = acls.encode([(31 - bit, *ann), (bit, "ip", "a")])
        assert verdict(config, Need.ALL, ann, root=completed) == "ok"


def test_closing_a_session_needs_all_permissions_on_the_root():
    config, ann = load(None, {"console.write": "true"}), ("sasl", "ann")
    for perms, wanted in ((1, "no_auth"), (15, "no_auth"), (31, "ok")):
        assert verdict(config, Need.CLOSE, ann, root=acls.encode([(perms, *ann)])) == wanted


def test_an_old_value_needs_both_of_its_acls():
    ann = caller(load(None), ("sasl", "ann"))
    own, other = (acls.encode([(1, "sasl", name)]) for name in ("ann", "bob"))
    assert ann.may_read_past(own, None, path="/a")
    assert not ann.may_read_past(own, other, path="/a")
    assert not ann.may_read_past(other, own, path="/a")
    assert not ann.may_read_past(None, own, path="/a"), "anyone can add a name to an open ACL"
    assert not ann.may_read_past(acls.encode([(1, "ip", "a")]), path="/a")


def test_a_role_for_an_address_needs_no_login():
    config = load(None, {"role.backup": "ip:10.0.0.1"})
    here = (("ip", "10.0.0.1"),)
    for signed, role in (((), "backup"), (here, "backup")):
        assert Requester(config, grants, lambda: UNKNOWN, signed, here).role == role


def test_a_route_that_declares_nothing_is_refused_even_to_the_super_user():
    assert verdict(load(None), None) == verdict(load(None), None, SUPER) == "no_auth"


@pytest.mark.parametrize(("need", "status"), [(None, 403), (Need.NOTHING, 200)])
def test_a_handler_runs_only_behind_a_declared_need(need, status):
    async def run():
        config = load(None)
        site = Site(config, Mock(), Mock(), Schemes(config), *[Mock()] * 5)
        arguments = {"site": site, "route": Route("GET", "/", need, "new", IndexHandler)}
        server = HTTPServer(Application([("/", IndexHandler, arguments)]))
        (listener,) = bind_sockets(0, "127.0.0.1")
        server.add_socket(listener)
        try:
            return await asyncio.to_thread(ask, listener.getsockname()[1], "/")
        finally:
            server.stop()
            await server.close_all_connections()

    answer = asyncio.run(run())
    assert (answer.status, b"ruok" in answer.body) == (status, status == 200)


def test_with_reading_auth_only_a_digest_that_the_root_names_opens_the_tree():
    config, root = load(None, READING), acls.encode([(31, "digest", "ops")])
    assert caller(config, ("digest", "ops"), root=root).may_read(None, path="/a")
    assert not caller(config, ("digest", "made up"), root=root).may_read(None, path="/a")
    assert caller(config, ("digest", "ann"), root=root).may_read(
        acls.encode([(1, "digest", "ann")]), path="/a"
    )


def test_without_the_login_of_clients_only_the_root_can_admit_a_caller():
    """An entry for an address in some znode does not replace SASL at the client port either."""
    config, named = load(None, SASL), acls.encode([(31, "ip", "a")])
    assert verdict(config, Need.ACLS, ("ip", "a")) == "no_auth"
    assert verdict(config, Need.ACLS, ("ip", "a"), root=named) == "ok"
    assert not caller(config, ("ip", "a"), root=named).may_read(None, path="/a")


def test_every_route_of_the_table_is_found_and_declares_a_need():
    table = routes(load(None), ["/changes"])
    paths = Paths(table)
    for route in table:
        assert isinstance(route.need, Need), route
        assert route in paths.find(route.path.format(id="0x1", name="x", file="a/b.js"))[0]
    assert paths.find("/commands%2Fdump")[0] == paths.find("/api/v1/sessions/1/2")[0] == []
    assert paths.find("/commands/%64ump")[0][0].need is Need.CLIENTS


def test_guesses_come_back_with_time_and_right_passwords_cost_none():
    guesses = Guesses()
    for number in range(2 * GUESSES_MAX):
        guesses.begin("a", "sasl", b"user-%d" % number, 0)
        guesses.end("a", "sasl", b"user-%d" % number, accepted=True)
    for number in range(GUESSES_MAX):
        guesses.begin("a", "sasl", b"wrong-%d" % number, 0)
        guesses.end("a", "sasl", b"wrong-%d" % number, accepted=False)
    with raises("slow_down", kind=Denied):
        guesses.begin("a", "sasl", b"wrong", GUESS_EVERY_S - 1)
    guesses.begin("a", "sasl", b"wrong", GUESS_EVERY_S)


def test_a_script_that_sends_many_requests_at_once_makes_one_guess():
    guesses = Guesses()
    for _ in range(2 * GUESSES_MAX):
        guesses.begin("a", "digest", b"ann:right", 0)
    for number in range(GUESSES_MAX - 1):
        guesses.begin("a", "digest", b"bob:%d" % number, 0)
    with raises("slow_down", kind=Denied):
        guesses.begin("a", "digest", b"cid:c", 0)


def test_a_script_with_an_old_password_is_limited_and_keeps_nobody_else_out():
    guesses = Guesses()
    for _ in range(1 + GUESSES_MAX):
        guesses.begin("a", "sasl", b"ann:old", 0)
        guesses.end("a", "sasl", b"ann:old", accepted=False)
    with raises("slow_down", kind=Denied):
        guesses.begin("a", "sasl", b"ann:old", 0)
    guesses.begin("a", "sasl", b"bob:right", 0)


def test_a_login_without_a_password_is_no_guess():
    async def run():
        kept = AdminLogins(load(None), Schemes(load(None)))
        for number in range(GUESSES_MAX):
            await kept.log_in(Credentials("digest", b"ann:%d" % number), HERE)
        assert (await kept.log_in(Credentials("ip", b""), HERE)).identities

    asyncio.run(run())


def test_an_expired_password_is_a_guess():
    class Expiring:
        async def authenticate(self, shown, origin):
            raise Expired

    async def run():
        kept, codes = AdminLogins(load(None), Expiring()), set()
        for number in range(2 * GUESSES_MAX):
            with pytest.raises(Denied) as denied:
                await kept.log_in(Credentials("Bearer", b"ann:%d" % number), HERE)
            codes.add(denied.value.code)
        assert codes == {"login_failed", "slow_down"}

    asyncio.run(run())


@pytest.mark.parametrize("settings", [READING, enforced("badge")])
def test_an_undecided_scheme_neither_proves_nor_refuses_a_caller(settings):
    config = load(None, overrides=settings)
    late = caller(config, ("digest", "a:b"), (acls.UNDECIDED, "badge"))
    with pytest.raises(Denied) as denied:
        admit(config, Need.STATUS, late)
    assert denied.value.status == 503


def test_a_header_is_utf_8_or_latin_1_and_a_token_is_no_name():
    for sent in ("zoë:é f".encode(), "zoë:é f".encode("latin-1")):
        shown = Credentials.of_header("digest " + sent.decode("latin-1"))
        assert (shown.data, shown.user) == ("zoë:é f".encode(), "zoë")
    assert Credentials.of_header("badge token").user is None


class Directory:
    """Stands for a plugin whose answer changes."""

    def __init__(self):
        self.groups = (("ldap", "ann"), ("ldap", "admins"))
        self.rechecks = 0

    async def authenticate(self, shown, origin):
        if self.groups is None:
            raise Unavailable
        if not self.groups or shown.data != b"ann:hunter2":
            raise AuthFailed
        return shown.scheme, Login(self.groups)

    async def recheck(self, scheme, login):
        self.rechecks += 1
        await asyncio.sleep(0)
        return Login(self.groups, time.time() + 60, 10)


def test_a_sign_in_follows_the_plugin_and_keeps_no_password_in_clear(monkeypatch):
    async def run():
        directory, shown = Directory(), Credentials("ldap", b"ann:hunter2")
        kept = AdminLogins(load(None), directory)
        login = await kept.log_in(shown, HERE)
        token = kept.sign_in(login, shown)
        assert b"hunter2" not in pickle.dumps(login)
        directory.groups = directory.groups[:1]
        assert len((await kept.signed_in(token, HERE)).identities) == 2, "not asked at each use"
        monkeypatch.setattr(logins, "CHECK_EVERY_S", 0)
        assert (await kept.signed_in(token, HERE)).identities == (("ldap", "ann"),)
        directory.groups = None
        with raises("unavailable", kind=Denied):
            await kept.signed_in(token, HERE)
        directory.groups = (("ldap", "ann"),)
        assert await kept.signed_in(token, HERE), "a late plugin ends no sign-in"
        directory.groups = ()
        assert await kept.signed_in(token, HERE) is None
        directory.groups = (("ldap", "ann"),)
        assert await kept.signed_in(token, HERE) is None, "an ended sign-in does not come back"

    asyncio.run(run())


@pytest.mark.parametrize(("ended_s_ago", "holds"), [(40, True), (95, False)])
def test_a_missed_recheck_is_made_once_and_only_if_it_was_due_before_the_end(ended_s_ago, holds):
    async def run():
        directory = Directory()
        granted = Login(directory.groups, time.time() - ended_s_ago, 10)
        login = logins.AdminLogin("ldap", HERE, granted, time.monotonic() - 100)
        kept = AdminLogins(load(None), directory)
        assert await asyncio.gather(kept.holds(login, None), kept.holds(login, None)) == [holds] * 2
        assert directory.rechecks == holds

    asyncio.run(run())


def test_an_attempt_that_was_taken_back_counts_when_it_is_repeated():
    guesses = Guesses()
    for number in range(2 * GUESSES_MAX):
        guesses.begin("a", "ldap", b"ann:%d" % number, 0)()
    for number in range(GUESSES_MAX):
        guesses.begin("a", "ldap", b"ann:%d" % number, 0)
    with raises("slow_down", kind=Denied):
        guesses.begin("a", "ldap", b"ann:%d" % GUESSES_MAX, 0)


def test_a_lowered_timeout_ends_earlier_sign_ins():
    async def run():
        config, shown = load(None), Credentials("ldap", b"ann:hunter2")
        kept = AdminLogins(config, Directory())
        login = await kept.log_in(shown, HERE)
        token = kept.sign_in(login, shown)
        login.began_ms -= 60_000
        assert await kept.signed_in(token, HERE) is login
        config.take({"console_login_timeout": 30_000})
        assert await kept.signed_in(token, HERE) is None

    asyncio.run(run())


def test_a_password_that_was_accepted_cannot_be_guessed_without_limit_from_the_same_address():
    """The right password would pass while each wrong one gets 429."""
    guesses = Guesses()
    for data in (b"ann:right", b"bob:right"):
        guesses.begin("a", "sasl", data, 0)
        guesses.end("a", "sasl", data, accepted=True)
    for number in range(10 * GUESSES_MAX):
        with contextlib.suppress(Denied):
            guesses.begin("a", "sasl", b"ann:%d" % number, 0)
    with raises("slow_down", kind=Denied):
        guesses.begin("a", "sasl", b"ann:right", 0)
    guesses.begin("a", "sasl", b"bob:right", 0)
    guesses.begin("b", "sasl", b"ann:right", 0)
    guesses.begin("a", "sasl", b"ann:right", 2 * GUESS_EVERY_S)
