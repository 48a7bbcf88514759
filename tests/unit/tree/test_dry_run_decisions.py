"""A dry run: the cases that need a full tree, a long ACL or a malformed question."""

from __future__ import annotations

import pytest

from tests.unit.tree.tree_support import ALICE, ANYONE, SUPER, Server, entry
from zkd.base.jute.codec import Reader
from zkd.base.jute.protocol import NO_SPACE, Err, Perm
from zkd.ops.client.requests import dry_run
from zkd.tree.acl import AclLimits, Identity
from zkd.tree.default_acls import DefaultAcls
from zkd.tree.dry_run import OTHERS_MAX, QUESTION_BYTES, decide
from zkd.tree.room import UNLIMITED


@pytest.fixture
def server() -> Server:
    found = Server()
    found.create("/open")
    found.create("/own", acl=(entry(Perm.ALL, "digest", "alice:hash"),), identities=ALICE)
    return found


def decided(
    server: Server, sync: bytes, asker: tuple[Identity, ...] = ANYONE
) -> tuple[int, str] | None:
    answer = decide(sync, asker, server.preparer.operations, DefaultAcls(()))
    return None if answer is None else ((reader := Reader(answer)).int_(), reader.string() or "")


def test_a_full_tree_refuses_only_growth(server: Server) -> None:
    server.preparer.operations.ceiling = -UNLIMITED
    growing = [("/new", Perm.CREATE), ("/open", Perm.WRITE), ("/open", Perm.ADMIN)]
    found = {decided(server, dry_run(*one).record) for one in growing}
    assert found == {(NO_SPACE, "the tree is full")}
    assert decided(server, dry_run("/open", Perm.DELETE).record) == (Err.OK, "")
    assert server.preparer.refusals.no_space == 0
    assert server.create("/new")[0] == NO_SPACE


def test_the_limit_of_an_acl_is_named_only_to_its_administrator(server: Server) -> None:
    server.preparer.operations.limit_acls(AclLimits(1, 0))
    sync = dry_run("/own", Perm.ADMIN).record
    wanted = (Err.INVALID_ACL, "a longer ACL would exceed acl.limit.entries=1")
    assert (decided(server, sync, ALICE), decided(server, sync)) == (wanted, (Err.NO_AUTH, ""))


def test_a_plugin_gets_invented_identities_only_from_the_superuser(server: Server) -> None:
    sync = dry_run("/open", Perm.WRITE, [("ldap", "ann")]).record
    assert (decided(server, sync), decided(server, sync, SUPER)) == (None, (Err.OK, ""))


def test_a_bad_or_large_question_gets_no_decision(server: Server) -> None:
    good = dry_run("/open", Perm.WRITE, [("sasl", "ann")]).record
    bad = [good[:length] for length in range(len(good))]
    bad += [dry_run(path, Perm.CREATE).record for path in ("", "/a/", "/none/a")]
    bad.append(dry_run("/" + "a" * QUESTION_BYTES, Perm.CREATE).record)
    bad.append(dry_run("/open", Perm.WRITE, [("sasl", "ann")] * (OTHERS_MAX + 1)).record)
    assert decided(server, good) == (Err.OK, "")
    assert {decided(server, sync) for sync in bad} == {None}
