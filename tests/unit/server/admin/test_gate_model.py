"""The gate against a model of docs/security.md, for random settings, logins and ACLs."""

from __future__ import annotations

import random

import pytest

from zkd.config import load, logins, words
from zkd.server.admin import gate
from zkd.server.admin.gate import Denied, Need, Requester
from zkd.tree import acl as acls

READ, ALL = 1, 31
SUPER = ("super", "")
NAMELESS = ("world", "ip")
CERTIFICATE = {"secureClientPort": "2281", "ssl.clientAuth": "need"}
SASL = {"sessionRequireClientSASLAuth": "true"}


def enforced(schemes, enabled="true"):
    return {"enforce.auth.enabled": enabled, "enforce.auth.schemes": schemes}


CLIENT_PORTS = [
    # settings, the schemes of which a client needs one, how far a client proves who it is
    ({}, "", "not"),
    (enforced("sasl", "false"), "", "not"),
    (CERTIFICATE | {"clientPort": "2181"}, "", "not"),
    (CERTIFICATE | {"clientPort": "0"}, "", "not"),
    (CERTIFICATE | {"ssl.clientAuth": "want"}, "", "not"),
    (enforced("digest"), "digest", "not"),
    (enforced("badge,ip"), "badge ip", "not"),
    (enforced("badge"), "badge", "by a plugin"),
    (CERTIFICATE, "x509", "by a certificate"),
    (CERTIFICATE | enforced("digest,badge"), "badge x509", "by a certificate"),
    (CERTIFICATE | enforced("badge"), "badge", "by a certificate"),
    (SASL, "sasl", "by a login"),
    (enforced("sasl"), "sasl", "by a login"),
    (enforced("sasl,x509"), "sasl x509", "by a login"),
]
NAMES = [("ip", "10.0.0.1"), ("digest", "a"), ("sasl", "a"), ("badge", "a"), ("x509", "CN=a")]
ZONES = [("zone", "/"), ("zone", "/a"), ("zone", "/a/b")]
"""An entry of this scheme grants its permissions to every login of the scheme, for one path."""
RANKS = [None, "monitor", "backup", "admin"]
NEEDS = {
    # the lowest role, the permissions on the root, and when a login is required
    Need.NOTHING: (None, 0, "never"),
    Need.NUMBERS: ("monitor", READ, "with admin.reading.auth"),
    Need.STATUS: ("monitor", READ, "with logins"),
    Need.RESET: ("admin", READ, "with logins"),
    Need.CLIENTS: ("monitor", READ, "with logins"),
    Need.ACLS: (None, READ, "with logins"),
    Need.WRITE: (None, READ, "to write"),
    Need.SNAPSHOT: ("backup", ALL, "always"),
    Need.CLOSE: ("admin", ALL, "to write"),
    Need.ALL: ("admin", ALL, "always"),
}


class Registry:
    path_schemes = ("zone",)

    def matches_any(self, identities, wanted):
        return not set(identities).isdisjoint(wanted)

    def matches_at(self, identity, id_, path, perm):
        return id_ == path


def grants(acl, perm, identities, path):
    assert isinstance(path, str)
    return acls.check(acl, perm, identities, Registry(), path)


def some_acl(chance):
    if chance.random() < 0.15:
        return None
    whom = chance.sample([*NAMES, *ZONES, *[("world", "anyone")] * 3], chance.randint(1, 4))
    return acls.encode((chance.choice((1, 1, 2, 30, 31, 31)), *who) for who in whom)


class Server:
    """Random settings, with the facts that follow from them."""

    def __init__(self, chance, port):
        settings, schemes, _ = port
        self.wanted = set(schemes.split())
        self.reading, self.https, self.skips, self.requires_roles, self.writes = (
            chance.random() < odds for odds in (0.4, 0.2, 0.15, 0.25, 0.7)
        )
        self.weak = chance.choice((None, None, None, {"ip", "digest"}, {"ip", "sasl", "zone"}))
        members = chance.sample([NAMES[0], *NAMES[2:], ZONES[0]], 3)
        self.members = dict(zip(RANKS[1:], members, strict=True))
        flags = {
            "admin.reading.auth": self.reading,
            "admin.forceHttps": self.https or chance.random() < 0.2,
            "roles.required": self.requires_roles,
            "console.write": self.writes,
        }
        flags["admin.needClientAuth"] = self.https or not flags["admin.forceHttps"]
        settings = settings | {key: str(value).lower() for key, value in flags.items()}
        settings |= {f"role.{role}": ":".join(who) for role, who in self.members.items()}
        settings |= {"skipACL": "yes"} if self.skips else {}
        settings |= {"admin.weak.schemes": ",".join(self.weak)} if self.weak else {}
        self.config = load(None, settings)
        self.with_logins = self.reading or bool(self.wanted)

    def accepts(self, schemes):
        return not self.wanted or bool(self.wanted & schemes)

    def trusts(self, schemes):
        """Whether the schemes alone make a caller one of `world:anyone`."""
        if self.weak:
            return bool(schemes - self.weak)
        shown = schemes - ({"ip", "digest"} if self.reading else set())
        shown |= {"x509"} if self.https else set()
        return "super" in shown or (bool(shown) and self.accepts(shown))


class Caller:
    """A random caller, with what it may do."""

    def __init__(self, chance, server):
        self.server, self.root = server, some_acl(chance)
        self.signed = tuple(chance.sample([*NAMES, ("zone", "z")], chance.choice((0, 1, 1, 2))))
        self.signed += (SUPER,) if self.signed and chance.random() < 0.08 else ()
        self.connection = (NAMES[0], *([NAMES[4]] if chance.random() < 0.2 else []))
        self.identities = {*self.signed, *self.connection}
        self.schemes = {scheme for scheme, _ in self.identities}
        is_vouched = not server.weak and server.accepts(self.schemes)
        is_vouched &= bool(self.rights(self.root, "/", world=False) & READ)
        self.is_proved = bool(self.signed) and (server.trusts(self.schemes) or is_vouched)
        held = [role for role, who in server.members.items() if self.is_one(who, "/")]
        self.role = held[-1] if held else None

    def is_one(self, who, path):
        in_zone = who == ("zone", path) and "zone" in self.schemes
        return who in self.identities or in_zone or SUPER in self.identities

    def rights(self, acl, path, world):
        if world and (self.server.skips or SUPER in self.identities):
            return ALL
        found = 0
        for perms, *who in acls.parse(acl):
            if world if who[0] == "world" else self.is_one(tuple(who), path):
                found |= perms
        return found

    def may(self, acl, perms, path):
        world = self.is_proved or (perms == READ and not self.server.with_logins)
        return bool(world or self.signed) and not perms & ~self.rights(acl, path, world)

    def has(self, role):
        return role is not None and RANKS.index(self.role) >= RANKS.index(role)

    def sees_clients(self):
        server, root = self.server, self.root
        if self.has("monitor") or server.requires_roles or not server.with_logins:
            return self.has("monitor")
        is_named = any(own & READ and tuple(who) in self.signed for own, *who in acls.parse(root))
        return bool(self.schemes - {"ip", "digest"} or is_named) and self.may(root, READ, "/")

    def may_read_past(self, then, last, path):
        entries = [(own, tuple(who)) for own, *who in acls.parse(then) if who[0] not in NAMELESS]
        is_named = any(own & READ and self.is_one(who, path) for own, who in entries)
        may_read = self.may(then, READ, path) and self.may(last, READ, path)
        return may_read and (is_named or self.has("monitor"))

    def verdict(self, need):
        server, (role, perms, login) = self.server, NEEDS[need]
        by_role_alone = server.requires_roles and role
        needs_login = by_role_alone or {
            "never": False,
            "with admin.reading.auth": server.reading,
            "always": True,
        }.get(login, server.with_logins)
        if login == "to write" and not server.writes and (self.signed or not needs_login):
            return "read_only"
        if not self.signed and (needs_login or login == "to write"):
            return "login_required"
        if by_role_alone:
            return "ok" if self.has(role) else "no_auth"
        if need is Need.CLIENTS:
            return "ok" if self.sees_clients() else "no_auth" if self.signed else "login_required"
        if not needs_login and need not in (Need.WRITE, Need.CLOSE):
            return "ok"
        if role is None and (server.accepts(self.schemes) or self.is_proved):
            return "ok"
        return "ok" if self.may(self.root, perms, "/") or self.has(role) else "no_auth"

    def requester(self):
        known = self.server.config, grants, lambda: self.root, self.signed, self.connection
        return Requester(*known, by_path=True)


def refusal(call, *arguments):
    try:
        call(*arguments)
    except Denied as denied:
        return denied
    return None


def check_explanation(denied, model, acl, perms, path, asked):
    """A refusal names what is missing. Its hint is for a caller whom another login would help."""
    assert (denied.code, denied.status, denied.lacks) == ("no_auth", 403, (asked, perms))
    for fact in (f"`{gate.letters(perms)}`", f" {path}", denied.hint):
        assert fact in str(denied)
    if not model.signed:
        assert denied.hint
    elif model.is_proved or perms & ~model.rights(acl, asked, world=True):
        assert denied.hint == ""
    else:
        assert gate.distrusting_key(model.server.config, model.schemes) in denied.hint


def callers(port):
    chance = random.Random(port)
    for _ in range(6):
        server = Server(chance, CLIENT_PORTS[port])
        for _ in range(12):
            yield chance, Caller(chance, server)


@pytest.mark.parametrize("port", range(len(CLIENT_PORTS)))
def test_each_need_admits_the_callers_of_the_model(port):
    for _, model in callers(port):
        config, caller = model.server.config, model.requester()
        assert (caller.is_proved, caller.role) == (model.is_proved, model.role)
        for need, (role, perms, _) in NEEDS.items():
            wanted, denied = model.verdict(need), refusal(gate.admit, config, need, caller)
            assert (denied.code if denied else "ok") == wanted, need
            assert gate.meets(config, need, caller) is (wanted == "ok")
            if wanted == "no_auth":
                assert (f"role.{role}" in str(denied)) is (role is not None)
                if not (role and model.server.requires_roles) and need is not Need.CLIENTS:
                    check_explanation(denied, model, model.root, perms, "/", "/")


@pytest.mark.parametrize("port", range(len(CLIENT_PORTS)))
def test_each_acl_grants_what_the_model_grants(port):
    for chance, model in callers(port):
        caller = model.requester()
        assert caller.sees_clients() is model.sees_clients()
        assert caller.may_read_everything() is model.may(gate.UNKNOWN, READ, "")
        assert caller.may_read_all_past() is (model.has("monitor") and caller.may_read_everything())
        for _ in range(4):
            acl, other = some_acl(chance), some_acl(chance)
            perms, child = chance.choice((1, 2, 3, 31)), chance.choice(("", "/a/b"))
            denied = refusal(caller.demand, acl, perms, "/a", child)
            assert (denied is None) == model.may(acl, perms, child or "/a")
            if denied:
                check_explanation(denied, model, acl, perms, "/a", child or "/a")
            both = model.may(acl, READ, "/a") and model.may(other, READ, "/a")
            assert caller.may_read(acl, other, path="/a") is both
            assert caller.may_read_past(acl, other, path="/a") is model.may_read_past(
                acl, other, "/a"
            )
            named = [(own, tuple(who)) for own, *who in acls.parse(acl) if who[0] != "world"]
            is_named = any(own & READ and who in model.signed for own, who in named)
            assert caller.is_named_in(acl) is (is_named or (SUPER in model.signed and bool(named)))


@pytest.mark.parametrize(
    ("settings", "are_public"),
    [
        ({}, True),
        (SASL, False),
        ({"admin.reading.auth": "true"}, False),
        ({"roles.required": "true", "role.admin": "sasl:a"}, False),
    ],
)
def test_metrics_name_the_tenants_only_if_the_status_needs_no_login(settings, are_public):
    config = load(None, settings)
    stranger = Requester(config, grants, lambda: None, (), (NAMES[0],))
    assert logins.tenants_are_public(config) is are_public
    assert gate.meets(config, Need.STATUS, stranger) is are_public


@pytest.mark.parametrize(("settings", "schemes", "proof"), CLIENT_PORTS)
def test_what_follows_from_the_settings_of_the_client_port(settings, schemes, proof):
    config, wanted = load(None, settings), set(schemes.split())
    assert logins.client_schemes(config) == wanted
    assert logins.needs_login(config) is (proof == "by a login")
    assert logins.clients_are_known(config) is (proof in ("by a login", "by a certificate"))
    assert logins.strangers_are_refused(config) is (proof != "not")
    assert logins.weak_schemes(config) == ({"ip", "digest"} - wanted if wanted else set())
    assert words.is_stranger(config, has_certificate=False) is (proof != "not")
    is_stranger = proof != "not" and "x509" not in wanted
    assert words.is_stranger(config, has_certificate=True) is is_stranger


@pytest.mark.parametrize(
    ("operators", "admitted"),
    [
        ("ops-*,ann", {"ops-1", "ann"}),
        ("*", {None, "ops-1", "ann", "bob"}),
        ("?*", {"ops-1", "ann", "bob"}),
    ],
)
def test_required_roles_leave_the_words_to_the_listed_certificates(operators, admitted):
    settings = {"4lw.operators": operators, "role.admin": "sasl:a"}
    relaxed, strict = load(None, settings), load(None, settings | {"roles.required": "true"})
    for name in (None, "ops-1", "ann", "bob"):
        names = [name] if name else []
        assert words.lacks_role(strict, names) is (name not in admitted)
        assert words.lacks_role(relaxed, names) is False


@pytest.mark.parametrize(
    ("settings", "listed"),
    [
        ({}, False),
        ({"4lw.commands.whitelist": "mntr"}, True),
        ({"4lw.loopback.whitelist": "mntr"}, True),
        ({"4lw.loopback.whitelist": "dump"}, False),
    ],
)
def test_the_default_of_loopback_whitelists_nothing(settings, listed):
    assert words.is_whitelisted(load(None, settings), "mntr") is listed


def test_only_a_signed_in_superuser_acts_in_a_role_that_has_no_members():
    config = load(None, {"roles.required": "true", "role.monitor": "sasl:a"})
    for signed in ((), (SUPER,)):
        caller = Requester(config, grants, lambda: None, signed, (SUPER,))
        assert caller.acts_as(gate.Role.ADMIN) is bool(signed)


@pytest.mark.parametrize(
    ("settings", "key"),
    [
        (SASL, "sessionRequireClientSASLAuth"),
        (enforced("sasl"), "enforce.auth.schemes"),
        (CERTIFICATE, "ssl.clientAuth"),
        ({"admin.reading.auth": "true"}, "admin.reading.auth"),
        ({"admin.weak.schemes": "digest"}, "admin.weak.schemes"),
    ],
)
def test_the_key_that_distrusts_a_digest(settings, key):
    assert gate.distrusting_key(load(None, settings), {"digest"}) == key


def test_the_hint_for_a_weak_login_counts_the_entries_for_the_path():
    caller = Requester(load(None, SASL), grants, lambda: None, (("zone", "z"),), by_path=True)
    acl = acls.encode([(1, "world", "anyone"), (2, "zone", "/a")])
    assert "sessionRequireClientSASLAuth" in refusal(caller.demand, acl, 3, "/a").hint
    assert refusal(caller.demand, acl, 3, "/b").hint == ""


def test_a_late_plugin_is_no_refusal():
    config = load(None, enforced("badge") | {"role.monitor": "sasl:b"})
    late = Requester(config, grants, lambda: None, (("digest", "a"), (acls.UNDECIDED, "badge")))
    late.role = None
    denied = refusal(gate.meets, config, Need.STATUS, late)
    assert (denied.code, str(denied)) == ("unavailable", gate.LATE)


def test_a_caller_remembers_a_bounded_number_of_verdicts():
    asked = []
    caller = Requester(load(None), lambda *question: asked.append(question), lambda: None)
    for acl in (b"first", b"first", *(b"%d" % n for n in range(gate.VERDICTS_MAX)), b"first"):
        assert not caller.may(acl, READ, "/a")
    assert len(asked) == gate.VERDICTS_MAX + 2
