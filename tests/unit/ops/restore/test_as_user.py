"""What one user's restore writes and reveals, for each way in which two small trees can differ."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.harness import wire
from zkd.base.omitted import placeholder
from zkd.ops.restore.as_user import Reducer, Step, User, UserPlan
from zkd.ops.restore.consequences import ZnodeChange
from zkd.storage.snapshots.difference import Difference
from zkd.storage.treefile.named import NamedNode
from zkd.tree import acl as acls
from zkd.tree.acl_change import between
from zkd.tree.ephemeral import CONTAINER_OWNER as CONTAINER
from zkd.tree.ephemeral import ttl_owner
from zkd.tree.rewrite import set_counter
from zkd.tree.settings import TreeSettings

SESSION, TTL = -(5 << 56), ttl_owner(5000)
"""Only the settings tell this session, of a server with a high ID, from a TTL."""


def entries(lacking="", reader=None):
    """An ACL that gives the user all permissions but these letters, and lets `reader` read."""
    perms = sum(1 << bit for bit, letter in enumerate("rwcda") if letter not in lacking)
    return [(perms, "digest", "user")] + [(1, "digest", reader)] * bool(reader)


def node(data=b"", lacking="", reader=None, *, czxid=1, version=0, counter=0, aversion=0, owner=0):
    stat = wire.RAW_STAT.pack(czxid, len(data), 0, 0, version, counter, aversion, owner, 0, 0, 1)
    return NamedNode(data, stat, acls.encode(entries(lacking, reader)))


def may(acl, perms, path):
    """A rule by path closes /closed. The open ACL grants everything."""
    return not path.startswith("/closed") and bool(acls.parse(acl)[0][0] & perms)


def may_read_deleted(path, acl):
    return may(acl, 1, path) and path != "/secret"


class Rows:
    def __init__(self, nodes):
        self.node = (nodes := {"/": PLAIN} | nodes).get
        self.rows = sorted((*path.rpartition("/")[::2], *one) for path, one in nodes.items())

    def scan(self, after, limit):
        return [row for row in self.rows if row[:2] > after][:limit]


def reduced(present, past, top="/", *, deleted=may_read_deleted, only_missing=False, **options):
    past_rule = options.pop("past_rule", lambda path, acl: may(acl, 1, path))
    trees = Rows(present), Rows(past), TreeSettings()
    reducer = Reducer(
        User(may, past_rule, deleted), *trees, top, only_missing=only_missing, **options
    )
    found = Difference(*trees, Path(":memory:"), top, reducer.leaves, keeps_types=True)
    parts = list(found.parts())
    plan = SimpleNamespace(parts=lambda: parts, omitted=found.omitted, ephemerals=found.ephemerals)
    return reducer.reduce(plan, [path for path, one in past.items() if one == HELD])


def case(present, past, steps, **options):
    return present, past, steps, options


PLAIN, OTHER, HELD, HIDDEN = node(), node(b"other"), node(owner=SESSION), node(b"hidden", "r")
NOW = {"/both": PLAIN, "/new": PLAIN, "/type": node(owner=CONTAINER)}
THEN = {"/both": node(b"1", "d"), "/lock": HELD, "/old": PLAIN, "/type": PLAIN}
CASES = {
    "everything": case(
        NOW,
        THEN,
        "skip /type type, change /both both, create /old, delete /new, skip /lock ephemeral",
    ),
    "only missing znodes": case(NOW, THEN, "create /old, skip /lock ephemeral", only_missing=True),
    "only data": case(NOW, THEN, "change /both data", op="setData"),
    "only ACLs": case(NOW, THEN, "change /both acl", op="setAcl"),
    "only creates": case(NOW, THEN, "delete /new", op="create"),
    "deleted znodes are not even named": case(
        NOW | {"/x": HIDDEN},
        THEN,
        "skip /type type, skip /x unreadable, change /both both, delete /new",
        deleted=None,
    ),
    "a subtree with its ancestors": case(
        {}, {"/a": PLAIN, "/a/x": PLAIN}, "create /a, create /a/x", top="/a/x"
    ),
    "an undo creates no ancestor": case(
        {}, {"/a": PLAIN, "/a/x": PLAIN}, "", top="/a/x", op="setData"
    ),
    "an undo does not report missing values": case(
        {}, {"/a": node(placeholder(3))}, "", op="setData"
    ),
    "both states must be readable": case(
        {"/a": HIDDEN, "/b": PLAIN, "/closed": PLAIN},
        {"/a": PLAIN, "/b": HIDDEN, "/c": HIDDEN},
        "skip /a unreadable, skip /b unreadable, skip /c unreadable, skip /closed unreadable",
    ),
    "the same znode is not a deleted one": case(
        {"/secret": PLAIN}, {"/secret": OTHER}, "change /secret data"
    ),
    "an earlier znode of that name is a deleted one": case(
        {"/secret": node(czxid=2)}, {"/secret": OTHER}, "skip /secret unreadable"
    ),
    "nothing below an unreadable znode is named": case(
        {"/a": HIDDEN, "/a/new": PLAIN, "/a/hidden": HIDDEN},
        {"/a": HIDDEN, "/a/old": PLAIN, "/a/lock": HELD},
        "skip /a unreadable",
    ),
    "nothing below an omitted value is named": case(
        {}, {"/a": node(placeholder(3)), "/a/x": PLAIN}, "skip /a omitted"
    ),
    "a child that stays keeps its ancestors": case(
        {"/a": PLAIN, "/a/x": HIDDEN, "/b": PLAIN, "/b/x": node(b"", "d"), "/b/x/y": PLAIN},
        {},
        "skip /a/x unreadable, skip /b/x/y unwritable, skip /b/x not_empty, "
        "skip /b not_empty, skip /a not_empty",
    ),
    "a create needs the permission of the parent after the earlier writes": case(
        {"/a": PLAIN, "/b": node(b"", "c")},
        {"/a": node(b"", "c"), "/b": PLAIN, "/c": node(b"", "c")}
        | dict.fromkeys(["/a/x", "/a/x/y", "/b/x", "/c/x"], PLAIN),
        "change /a acl, change /b acl, create /c, skip /a/x unwritable, skip /a/x/y unwritable, "
        "create /b/x, skip /c/x unwritable",
    ),
    "data and ACL are restored together or not at all": case(
        {"/a": node(b"", "w"), "/b": node(b"", "a")},
        {"/a": OTHER, "/b": OTHER},
        "skip /a unwritable, skip /b unwritable",
    ),
    "versions are not restored": case(
        {"/a": PLAIN, "/b": PLAIN},
        {"/a": node(version=3, counter=3, aversion=3), "/b": node(b"", "d", version=3)},
        "change /b acl",
    ),
    "live ephemerals stay": case(
        {"/a": HELD, "/b": HELD}, {"/a": PLAIN, "/b": HELD}, "skip /a ephemeral"
    ),
    "an ephemeral gets no child": case(
        {"/a": HELD}, {"/a": PLAIN, "/a/x": PLAIN}, "skip /a/x unwritable", top="/a/x"
    ),
}


@pytest.mark.parametrize(("present", "past", "steps", "options"), CASES.values(), ids=CASES)
def test_the_steps_of_a_plan(present, past, steps, options):
    plan = reduced(present, past, **options)
    assert plan.steps == [Step(*step.split()) for step in steps.split(", ") if step]
    written = [step.path for step in plan.steps if step.verb != "skip"]
    assert list(dict.fromkeys(write.path for write in plan.writes)) == written
    assert [change.path for change in plan.changes] == written
    assert plan.seen == {path: present[path].stat for path in written if path in present}


def test_the_writes_are_client_requests_for_the_versions_that_the_plan_has_seen():
    present = {"/a": node(b"1", "", "ann", version=4, aversion=2**31 - 1), "/z": node(version=7)}
    past = {
        "/a": node(b"2", "", "bob"),
        "/b": OTHER,
        "/c": node(owner=CONTAINER),
        "/d": node(owner=TTL),
    }
    plan, wanted = reduced(present, past), entries("", "bob")
    assert plan.writes == [
        (wire.SET_ACL, wire.set_acl("/a", between(entries("", "ann"), wanted), 2**31 - 1), "/a"),
        (wire.SET_DATA, wire.set_data("/a", b"2", 4), "/a"),
        (wire.SET_ACL, wire.set_acl("/a", wanted, -(2**31)), "/a"),
        (wire.CREATE, wire.create("/b", b"other", entries(), 0), "/b"),
        (wire.CREATE_CONTAINER, wire.create("/c", b"", entries(), 4), "/c"),
        (wire.CREATE_TTL, wire.create_ttl("/d", b"", entries(), 5, 5000), "/d"),
        (wire.DELETE, wire.versioned("/z", 7), "/z"),
    ]
    assert plan.changes == [
        ZnodeChange("/a", present["/a"], past["/a"]._replace(stat=present["/a"].stat)),
        *(ZnodeChange(path, None, past[path]) for path in ("/b", "/c", "/d")),
        ZnodeChange("/z", present["/z"], None),
    ]
    (write,) = reduced(present, past, op="setAcl").writes
    assert write.body == wire.set_acl("/a", wanted, 2**31 - 1)


def test_overridden_znodes_are_set_or_deleted_in_any_version():
    present = dict.fromkeys(["/a", "/b", "/y", "/z"], node(version=4))
    plan = reduced(present, {"/a": OTHER, "/b": OTHER}, overridden={"/a", "/z"})
    assert {write.path: write.body for write in plan.writes} == {
        "/a": wire.set_data("/a", b"other", -1),
        "/b": wire.set_data("/b", b"other", 4),
        "/y": wire.versioned("/y", 4),
        "/z": wire.versioned("/z", -1),
    }


def test_counters_reach_their_past_values_except_in_an_empty_container():
    present = {"/": node(counter=3), "/a": node(counter=3)}
    past = {"/": node(counter=6), "/a": node(counter=5), "/a/x": PLAIN, "/b": node(counter=1)}
    past |= dict.fromkeys(["/c", "/d"], node(counter=2, owner=CONTAINER)) | {"/d/x": PLAIN}
    assert reduced(present, past).counters == [
        set_counter("/b", 1),
        set_counter("/d", 2),
        set_counter("/a", 5),
    ]


def test_a_plan_keeps_the_present_data_of_only_ten_changed_znodes():
    paths, size = [f"/{letter}" for letter in "abcdefghijkl"], placeholder(5)
    past = {"/0": PLAIN} | dict.fromkeys(paths, node(b"past")) | {"/l": node(b"other", "d")}
    changes = reduced(dict.fromkeys(paths, OTHER), past).changes[1:]
    found = [(change.before.data, change.after.data) for change in changes]
    assert found == [(b"other", b"past")] * 10 + [(size, b"past"), (size, size)]
    assert reduced({"/a": OTHER}, {}).changes[0].before.data == size


def test_a_fingerprint_covers_the_zxid_the_written_steps_and_the_versions_only():
    def fingerprint(zxid=1, steps=(), stat=bytes(68)):
        return UserPlan(list(steps), seen={"/a": stat}).fingerprint(zxid)

    plain = fingerprint()
    assert (len(plain), fingerprint(steps=[Step("skip", "/a")])) == (32, plain)
    assert plain not in (fingerprint(2), fingerprint(steps=[Step("delete", "/a")]))
    covered = [
        at for at in range(68) if fingerprint(stat=(1 << 8 * at).to_bytes(68, "little")) != plain
    ]
    assert covered == [*range(16), *range(40, 44)], "czxid, mzxid and aversion"


def test_the_names_of_deleted_znodes_need_the_past_of_their_parent():
    past = {"/secret": PLAIN, "/held": HELD}
    named = reduced({}, past).steps
    assert {step.path for step in named} == {"/secret", "/held"}
    hidden = reduced({}, past, deleted=lambda *_: False, past_rule=lambda *_: False).steps
    assert hidden == [Step("skip", "/", "hidden_children")]


def test_the_past_of_a_parent_is_judged_by_the_acl_that_it_had():
    def names_ann(path, acl):
        return (1, "digest", "ann") in acls.parse(acl)

    present = {"/a": node(reader="ann"), "/b": PLAIN}
    plan = reduced(present, present | {"/a/lock": HELD, "/b/lock": HELD}, past_rule=names_ann)
    assert plan.steps == [
        Step("skip", "/a/lock", "ephemeral"),
        Step("skip", "/b", "hidden_children"),
    ]
