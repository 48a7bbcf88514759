"""What a tenant can store in paths and ACLs, and which identities confine a client."""

from __future__ import annotations

import pytest
from tree_support import ALICE, ANYONE, Server, entry

from zkd.base.jute.protocol import Err, Perm
from zkd.tree.tenants import Tenant

SHOP = Tenant("shop", ("/apps/shop",), (("digest", "alice"), ("ip", "10.0.0.0/8")), data_bytes=9)
BATCH = Tenant("batch", identities=(("digest", "batch"),))


def acl(size):
    return entry(Perm.ALL, "world", "anyone"), entry(Perm.READ, "ip", "x" * size)


def serve(*tenants):
    server = Server()
    for path in ("/apps", "/apps/shop", "/other"):
        server.create(path)
    server.create("/apps/shop/old", acl=acl(9000))
    for count in server.state.tenants.configure(tenants):
        count.run(server.base)
    return server


def test_paths_and_acls_in_a_subtree_are_limited():
    server = serve(SHOP)
    assert server.create("/apps/shop/" + "é" * 2100)[0] == Err.QUOTA_EXCEEDED
    assert server.create("/apps/shop/a", acl=acl(5000))[0] == Err.QUOTA_EXCEEDED
    assert server.set_acl("/apps/shop", acl(5000))[0] == Err.QUOTA_EXCEEDED
    assert {one[2].setting for one in server.preparer.refusals.tenants} == {"metadata"}
    assert server.create("/apps/shop/" + "a" * 4000, acl=acl(4000))[0] == 0
    assert server.set_acl("/apps/shop/old", acl(8000))[0] == 0
    assert server.create("/" + "a" * 5000, acl=acl(5000))[0] == 0
    assert server.state.tenants.usage(SHOP) == (3, 0)


@pytest.mark.parametrize(
    ("limits", "code"),
    [({}, 0), ({"znodes": 9, "metadata": 0}, 0), ({"metadata": 100}, Err.QUOTA_EXCEEDED)],
)
def test_the_limit_of_metadata_can_be_set(limits, code):
    server = serve(Tenant("shop", ("/apps/shop",), **limits))
    assert server.create("/apps/shop/a", acl=acl(5000))[0] == code


def test_a_confined_client_stores_nothing_in_acls_elsewhere():
    server = serve(SHOP)
    assert server.set_acl("/other", acl(10), identities=ALICE)[0] == Err.NO_AUTH
    assert server.set_acl("/apps", acl(5000), identities=ALICE)[0] == Err.QUOTA_EXCEEDED
    assert server.set_acl("/apps", acl(10), identities=ALICE)[0] == 0
    assert server.set_acl("/other", acl(10), identities=ANYONE)[0] == 0
    assert server.set_acl("/other", acl(9), identities=ALICE)[0] == 0


@pytest.mark.parametrize("own", [("digest", "alice:hash"), ("ip", "10.0.0.1")])
def test_the_name_of_another_tenant_does_not_free_a_confined_client(own):
    server, identities = serve(SHOP, BATCH), (("digest", "batch:anything"), own)
    assert server.create("/elsewhere", identities=identities)[0] == Err.NO_AUTH
    assert server.create("/apps/shop/a", identities=identities)[0] == 0
