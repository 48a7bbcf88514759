"""Long ACLs: the limits for new ones, and the cost of checking a stored one."""

from __future__ import annotations

import random
import tracemalloc

import pytest
from tree_support import ALICE, ANYONE, MemoryBase, Registry, Server, entry

from tests.harness.trees import encode_multi
from zkd.base.jute import records as rec
from zkd.base.jute.protocol import Err, Op, Perm
from zkd.tree import acl as acls
from zkd.tree import rewrite, screen
from zkd.tree.prepare import TRUSTED
from zkd.tree.state import TreeState

CROWD = tuple(("digest", f"user{n}:hash") for n in range(1000))
AUTH = (entry(Perm.ALL, "auth", ""),)


def addresses(count, first=0):
    return tuple(entry(Perm.ALL, "ip", f"id{first + n}") for n in range(count))


def creates(lists):
    return encode_multi(
        [(Op.CREATE, rec.CreateRequest(f"/m{n}", b"", acl, 0)) for n, acl in enumerate(lists)]
    )


class Counting(Registry):
    asked = 0

    def is_valid(self, scheme, id_):
        self.asked += 1
        return super().is_valid(scheme, id_)

    def matches_any(self, identities, wanted):
        self.asked += 1
        return super().matches_any(identities, wanted)


@pytest.fixture
def server():
    made = Server()
    made.preparer.operations.registry = Counting()
    made.preparer.operations.limit_acls(acls.AclLimits(100, 5000))
    return made


@pytest.mark.parametrize(
    ("acl", "identities", "key", "limit"),
    [
        (addresses(101), ANYONE, "acl.limit.entries", 100),
        ((entry(1, "ip", "x" * 5000),), ANYONE, "acl.limit.bytes", 5000),
        (AUTH, CROWD[:101], "acl.limit.entries", 100),
        ((*AUTH, entry(1, "auth", "")), CROWD[:51], "acl.limit.entries", 100),
        (AUTH, (("digest", "x" * 5000),), "acl.limit.bytes", 5000),
    ],
)
def test_a_long_acl_is_refused_by_the_name_of_the_limit(server, acl, identities, key, limit):
    assert server.create("/a", acl=acl, identities=identities)[0] == Err.INVALID_ACL
    assert server.set_acl("/", acl, identities=identities)[0] == Err.INVALID_ACL
    assert server.ask(Op.MULTI, creates([acl]), identities=identities)[3] == [Err.INVALID_ACL]
    refusals = [(one.path, one.key, one.limit) for one in server.preparer.refusals.acls]
    assert refusals == [(path, key, limit) for path in ("/a", "/", "/m0")]
    assert server.preparer.operations.registry.asked == 0


def test_an_acl_at_the_limit_is_accepted_and_a_new_limit_applies_at_once(server):
    assert server.create("/a", acl=addresses(100))[0] == 0
    assert server.create("/b", acl=AUTH, identities=CROWD[:100])[0] == 0
    assert server.create("/c", acl=addresses(2))[0] == 0
    server.preparer.operations.limit_acls(acls.AclLimits(1, 0))
    assert server.create("/d", acl=addresses(2))[0] == Err.INVALID_ACL
    server.preparer.operations.limit_acls(acls.AclLimits(0, 0))
    assert server.create("/e", acl=addresses(5000))[0] == 0


def test_the_different_long_acls_of_a_multi_share_a_limit(server):
    results = server.ask(Op.MULTI, creates(addresses(100, n) for n in range(12)))[3]
    assert results == [0] * 10 + [Err.INVALID_ACL, Err.RUNTIME_INCONSISTENCY]
    assert server.preparer.refusals.acls[0].key == "acl.limit.entries"
    server.preparer.operations.registry.asked = 0
    short = [addresses(10, n) for n in range(200)]
    assert set(server.ask(Op.MULTI, creates([addresses(100)] * 50 + short))[3]) == {Op.CREATE}
    assert server.preparer.operations.registry.asked == 100 + 10 * 200


def test_the_expansion_of_auth_is_not_kept_for_the_next_client(server):
    server.ask(Op.MULTI, creates([AUTH]), identities=CROWD[:50])
    server.create("/a", acl=AUTH, identities=ALICE)
    assert acls.parse(server.state.get("/a").acl) == ((Perm.ALL, *ALICE[1]),)


def test_a_multi_stops_growing_at_the_size_of_a_transaction():
    server, body = Server(), creates([AUTH] * 2000)
    tracemalloc.start()
    code = server.ask(Op.MULTI, body, identities=CROWD)[0]
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert code == Err.MARSHALLING_ERROR
    assert peak < 16 << 20


def test_a_longer_acl_is_restored_replicated_and_can_be_replaced(server):
    stored = acls.encode((Perm.ALL, *one) for one in (*CROWD, ALICE[1]))
    code, txn, _, _ = server.ask(
        Op.REWRITE, rewrite.create("/a", b"", stored), identities=(TRUSTED,)
    )
    follower = TreeState(MemoryBase(), cache_bytes=1 << 20, settings=server.settings)
    follower.apply(txn)
    assert (code, follower.get("/a").acl) == (0, stored)
    assert server.set_data("/a", b"x")[0] == Err.NO_AUTH
    assert server.set_acl("/a", AUTH, identities=ALICE)[0] == 0


def test_a_follower_leaves_a_long_acl_to_the_leader(server):
    body, registry = rec.CreateRequest("/a", b"", addresses(101), 0).encode(), Counting()
    assert (
        screen.refusal(Op.CREATE, body, ANYONE, server.state, registry, acls.AclLimits(100, 0)) == 0
    )
    assert registry.asked == 0


def test_a_stored_long_acl_is_evaluated_once_for_an_address():
    stored, registry = acls.encode((1, "ip", f"id{n}") for n in range(3000)), Counting()
    for login in CROWD[:20]:
        assert not acls.check(stored, Perm.READ, (*ANYONE, login), registry, "/a")
    assert registry.asked == 1
    assert acls.redact(stored) is acls.redact(stored)


def test_many_identities_are_examined_once_for_an_acl():
    stored, registry = acls.encode([(Perm.READ, *CROWD[-1])]), Counting()
    assert all(acls.check(stored, Perm.READ, CROWD, registry, "/a") for _ in range(100))
    assert registry.asked == 1
    assert not acls.check(stored, Perm.WRITE, CROWD, registry, "/a")
    assert not acls.check(stored, Perm.READ, CROWD[:-1], registry, "/a")


def test_a_long_acl_grants_what_its_entries_grant():
    chance, registry = random.Random(3), Registry()
    known = [*CROWD[:40], *(("ip", f"id{n}") for n in range(40)), ("world", "anyone")]
    for _ in range(50):
        entries = [(chance.randrange(32), *one) for one in chance.sample(known, 20)]
        for _ in range(30):
            who, perm = tuple(chance.sample(known[:-1], 3)), chance.choice((1, 2, 16, 17))
            wanted = any(
                acls.check(acls.encode([one]), perm, who, registry, "/a") for one in entries
            )
            assert acls.check(acls.encode(entries), perm, who, registry, "/a") is wanted
