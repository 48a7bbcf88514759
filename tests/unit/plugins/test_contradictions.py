"""Login settings that defeat each other, and superusers from a plugin's groups."""

from __future__ import annotations

import pytest

from tests.harness.errors import matches
from zkd.config import load
from zkd.plugins.api import SUPER, AuthProvider, Login, Origin
from zkd.plugins.auth import AuthRegistry
from zkd.plugins.contradictions import contradictions
from zkd.plugins.guard import Provenance
from zkd.plugins.loader import Loaded, PluginSet

ONLY_SASL = "sessionRequireClientSASLAuth=true sasl.users=/users.yaml"
ENFORCED = "enforce.auth.enabled=true enforce.auth.schemes"
TLS = "secureClientPort=2281 ssl.clientAuth"
ROLES = "roles.required=true"
HTTPS = "admin.forceHttps=true admin.needClientAuth=true"
TENANT = "tenant.a.requests=1 tenant.a.identities"


class Directory(AuthProvider):
    """The credentials are the IDs. A recheck copies the login without its groups."""

    scheme = "ldap"

    def authenticate(self, data, origin):
        return Login([("ldap", name) for name in data.decode().split()], recheck_s=1)

    def recheck(self, login):
        return Login([one for one in login.identities if not one[1].startswith("@")])

    def is_valid(self, acl_id):
        return True


LDAP = Loaded(Provenance("auth.ldap", "zkd-auth-ldap", "1"), Directory())


def found(settings):
    config = load(None, dict(word.split("=", 1) for word in settings.split()))
    return contradictions(config, [LDAP])


@pytest.mark.parametrize(
    ("settings", "key", "said"),
    [
        (
            ONLY_SASL,
            "sessionRequireClientSASLAuth",
            "conflicting_keys enforce.auth.schemes=sasl,ldap",
        ),
        (f"{ONLY_SASL} {ENFORCED}=sasl,ldap", "sessionRequireClientSASLAuth", "conflicting_keys"),
        (f"{ENFORCED}=digest", "enforce.auth.schemes", "conflicting_keys schemes=digest,ldap"),
        ("enforce.auth.schemes=ldap", "enforce.auth.schemes", "ignored_key enforce.auth.enabled"),
        (f"{TLS}=need {ENFORCED}=ldap", "ssl.clientAuth", "doubtful_value ldap clientAuth=want"),
        (f"{ROLES} role.admin=ldap:@a,lpad:@b", "role.admin", "unusable_scheme 2"),
        (f"{ROLES} role.monitor=sasl:a", "role.monitor", "unusable_scheme sasl.users"),
        (
            f"{ROLES} {TLS}=want role.backup=x509:CN=a",
            "role.backup",
            "unusable_scheme admin.needClientAuth",
        ),
        (f"{TENANT}=oidc:@a", "tenant.a.identities", "unusable_scheme"),
        (
            f"{TLS}=none {HTTPS} {TENANT}=x509:CN=a",
            "tenant.a.identities",
            "unusable_scheme ssl.clientAuth",
        ),
        (
            "acl.default.a.path=/a acl.default.a.acl=oidc:a:r",
            "acl.default.a.acl",
            "unusable_scheme",
        ),
        ("superUser=ann", "superUser", "unusable_scheme sasl.users"),
        ("superUser.b=digest:ann", "superUser.b", "conflicting_keys superDigest"),
        ("superUser.b=oidc:@admins", "superUser.b", "unusable_scheme plugin"),
        (
            "role.monitor=ldap:@ops enforce.auth.enabled=true enforce.auth.schemes=ldap",
            "roles.required",
            "missing_key",
        ),
        ("admin.reading.auth=true", "roles.required", "missing_key"),
        ("4lw.operators=ops", "4lw.operators", "ignored_key roles.required"),
    ],
)
def test_a_contradiction_names_its_key(settings, key, said):
    (finding,) = found(settings)
    assert finding.key == key
    assert matches(finding, *said.split())


@pytest.mark.parametrize(
    "settings",
    [
        "",
        f"{TLS}=want {ENFORCED}=sasl,ldap sasl.users=/u superUser=a superUser.b=ldap:@b",
        f"{ONLY_SASL} admin.weak.schemes=ip,digest",
        f"{ROLES} {HTTPS} role.admin=x509:CN=a,ldap:@b,ip:10.0.0.1",
        f"{TLS}=want {TENANT}=x509:CN=a",
        "roles.required=false admin.reading.auth=true",
        "role.monitor=ldap:@ops",
    ],
)
def test_settings_that_agree_are_not_reported(settings):
    assert found(settings) == []


def test_a_group_is_superuser_until_a_recheck_loses_it():
    registry = AuthRegistry(PluginSet(auth=[LDAP]), {"superUser.a": "ldap:@admins"})
    here = Origin("127.0.0.1", 1)
    assert SUPER not in registry.login("ldap", b"admins @ops", here).identities
    login = registry.login("ldap", b"ann @admins", here)
    assert login.identities == (("ldap", "ann"), ("ldap", "@admins"), SUPER)
    assert registry.recheck("ldap", login).identities == (("ldap", "ann"),)
