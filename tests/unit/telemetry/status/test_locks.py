"""Holders and waiters of the lock recipes, from the names that their libraries give znodes."""

from __future__ import annotations

import pytest

from zkd.telemetry.status.locks import LockZnode, is_named_as_lock, lock_of, related_paths

C = "_c_0f8fad5b-d9cb-469f-a165-70867728950e-"
K = "0f8fad5bd9cb469fa16570867728950e"
FOLDER = LockZnode("x", 0, 0)


def queue(*stems: str) -> list[LockZnode]:
    """Session N + 1 has the number N. The list is reversed: servers list in any order."""
    return [LockZnode(f"{stem}{n:010d}", n + 1, 1000 + n) for n, stem in enumerate(stems)][::-1]


@pytest.mark.parametrize(
    ("stems", "recipe", "holders"),
    [
        ([f"{C}lock-"] * 3, "Curator mutex", 1),
        ([f"{C}latch-"] * 2, "Curator leader latch", 1),
        ([f"{C}__READ__"] * 2 + [f"{C}__WRIT__", f"{C}__READ__"], "Curator read-write lock", 2),
        ([f"{C}__WRIT__", f"{C}__READ__"], "Curator read-write lock", 1),
        ([f"{C}lease-"] * 2, "Curator semaphore", 2),
        ([f"z{K}__lock__", f"a{K}__lock__"], "kazoo lock or election", 1),
        ([f"{K}__rlock__"] * 2 + [f"{K}__lock__"], "kazoo read-write lock", 2),
        (["x-72057594037927936-", "x-1-"], "lock or election", 1),
        (["read-", "read-", "write-"], "read-write lock", 2),
        (["a-read-", "b_read-", "write-"], "read-write lock", 2),
        (["thread-", "Thread-"], "lock or election", 1),
        (["LOCK-SHARED-"] * 3, "Hive read-write lock", 3),
        (["LOCK-SHARED-", "LOCK-SEMI_SHARED-", "LOCK-EXCLUSIVE-"], "Hive read-write lock", 2),
        (["LOCK-EXCLUSIVE-", "LOCK-SHARED-"], "Hive read-write lock", 1),
        (["LOCK-SEMI_SHARED-", "LOCK-EXCLUSIVE-", "LOCK-SHARED-"], "Hive read-write lock", 2),
    ],
)
def test_who_holds_and_who_waits(stems: list[str], recipe: str, holders: int) -> None:
    lock = lock_of("/x", FOLDER, queue(*stems))
    assert (lock.recipe, len(lock.holders)) == (recipe, holders)
    assert [one.session for one in lock.holders + lock.waiters] == [*range(1, len(stems) + 1)]


def test_a_writer_of_curator_may_also_read() -> None:
    children = [
        *queue(f"{C}__WRIT__", f"{C}__READ__"),
        LockZnode(f"{C}__READ__0000000000", 1, 2000),
    ]
    lock = lock_of("/x", FOLDER, children)
    assert [(one.session, one.mode) for one in lock.holders] == [(1, "write"), (1, "read")]
    assert [one.session for one in lock.waiters] == [2]


def test_the_lease_of_curators_first_waiter_is_not_held() -> None:
    folders = [LockZnode("locks", 0, 0), LockZnode("leases", 0, 0)]
    assert related_paths("/x", folders) == ["/x/leases", "/x/locks"]
    mutex = [LockZnode(f"{C}lock-0000000002", 3, 1001), LockZnode(f"{C}lock-0000000003", 4, 1005)]
    related = {"/x/leases": queue(*[f"{C}lease-"] * 3), "/x/locks": mutex}
    lock = lock_of("/x", FOLDER, folders, related)
    assert [[one.session for one in some] for some in (lock.holders, lock.waiters)] == [
        [1, 2],
        [3, 4],
    ]


def test_one_ephemeral_znode_is_a_lock_and_other_znodes_are_none() -> None:
    assert lock_of("/leader", LockZnode("leader", 7, 5), []).holders[0].session == 7
    assert lock_of("/x", FOLDER, []) is None
    assert (
        lock_of("/x", FOLDER, [LockZnode("entry-0000000001", 0, 0), LockZnode("host", 7, 0)])
        is None
    )


def test_a_lock_of_hives_lock_table_is_persistent() -> None:
    lock = lock_of("/x", FOLDER, [LockZnode("LOCK-EXCLUSIVE-0000000000", 0, 0)])
    assert [(one.session, one.mode) for one in lock.holders] == [(0, "write")]


def test_a_number_that_the_parent_has_not_given_out_is_no_sequence_number() -> None:
    parent = LockZnode("x", 0, 0, counter=2)
    assert lock_of("/x", parent, [LockZnode("8814500120931742201", 7, 0)]) is None
    assert len(lock_of("/x", parent, queue("n_", "n_", "n_")).waiters) == 1
    assert len(lock_of("/x", parent, queue(*[f"{C}lock-"] * 3)).waiters) == 2, "a known name"


@pytest.mark.parametrize(
    "name",
    [
        "dubbo%3A%2F%2F10.0.0.7%3A20880%2Fshop.Orders%3Fowner%3Dbob%26timestamp%3D1790000000000",
        "serverUri=master1:10000;version=4.1.0;sequence=0000000000",
        "master1.example.org,16020,1790000000000",
        "master1.example.org:8983_solr",
    ],
)
def test_a_registration_is_no_lock(name: str) -> None:
    assert lock_of("/x", FOLDER, [LockZnode(name, 7, 0)]) is None
    assert not is_named_as_lock(f"/x/{name}")


@pytest.mark.parametrize(
    ("name", "is_lock"),
    [("lock:order:42", True), ("ActiveStandbyElectorLock", True), ("joblock", True),
     ("block-7", False), ("wall-clock", False), ("inactive", False), ("dbLock", True),
     ("order.lock:12345", True), ("DomainActive", True), ("a%3A%2F%2Fb-lock-0000000000", True)],
)  # fmt: skip
def test_the_names_of_single_locks(name: str, is_lock: bool) -> None:
    assert is_named_as_lock(f"/x/{name}") == is_lock


def test_kazoos_double_barrier_is_no_semaphore() -> None:
    """Both have the same children. Only a semaphore has a lock beside it."""
    children = [LockZnode(K, 7, 0)]
    assert lock_of("/x", FOLDER, children, {}) is None
    assert lock_of("/x", FOLDER, children, {"/x-__lock__": []}).recipe == "kazoo semaphore"
