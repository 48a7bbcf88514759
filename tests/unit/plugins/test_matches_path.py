"""ACL checks with a provider that decides by path."""

import pytest

from zkd.base.jute.protocol import Perm
from zkd.plugins import auth
from zkd.plugins.api import AuthProvider
from zkd.plugins.guard import Provenance
from zkd.plugins.loader import Loaded, PluginSet
from zkd.tree import acl as acls

ANN = (("home", "ann"),)
CROWD = tuple(("home", f"user{n}") for n in range(20)) + ANN


class Home(AuthProvider):
    scheme = "home"

    def __init__(self):
        self.asked = []

    def authenticate(self, data, origin):
        return ()

    def is_valid(self, acl_id):
        return True

    def matches_path(self, identity_id, acl_id, path, permission):
        self.asked.append(permission)
        return path == f"/{identity_id}" and permission != Perm.WRITE


def registry_of(provider):
    plugins = PluginSet()
    plugins.auth.append(Loaded(Provenance("auth.home", "acme", "1"), provider))
    return auth.AuthRegistry(plugins)


@pytest.mark.parametrize("identities", [ANN, CROWD])
@pytest.mark.parametrize("padding", [0, 30])
def test_no_cache_ignores_path_or_permission(identities, padding):
    acl = acls.encode([(31, "home", "ann"), *((31, "ip", f"10.0.0.{n}") for n in range(padding))])
    registry = registry_of(Home())
    for _ in range(2):
        assert acls.check(acl, Perm.READ, identities, registry, "/ann")
        assert not acls.check(acl, Perm.READ, identities, registry, "/bob")
        assert not acls.check(acl, Perm.WRITE, identities, registry, "/ann")
        assert not acls.check(acl, Perm.READ, identities, registry, acls.NO_PATH)


def test_the_provider_gets_single_permissions_that_the_entry_grants():
    provider = Home()
    registry, wanted = registry_of(provider), Perm.READ | Perm.ADMIN
    assert not acls.check(acls.encode([(31, "home", "a")]), wanted, ANN, registry, "/x")
    assert not acls.check(acls.encode([(18, "home", "b")]), wanted, ANN, registry, "/x")
    assert provider.asked == [Perm.READ, Perm.ADMIN, Perm.ADMIN]


def test_results_are_cached_within_a_bound(monkeypatch):
    monkeypatch.setattr(auth, "KEPT_MAX", 4)
    provider, acl = Home(), acls.encode([(1, "home", "a")])
    registry = registry_of(provider)
    for path in ["/0", "/0", "/1", "/2", "/3", "/4", "/0"]:
        acls.check(acl, Perm.READ, ANN, registry, path)
    assert len(provider.asked) == 6
