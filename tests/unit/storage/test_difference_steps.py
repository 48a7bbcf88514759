"""The exact writes of a live restore, for each way in which two small trees can differ."""

from __future__ import annotations

import apsw
import pytest

from tests.harness.wire import RAW_STAT
from zkd.base.errors import OperatorError
from zkd.base.omitted import placeholder
from zkd.storage.snapshots.difference import Difference
from zkd.tree import acl as acls
from zkd.tree import rewrite
from zkd.tree.ephemeral import CONTAINER_OWNER as CONTAINER
from zkd.tree.ephemeral import ttl_owner
from zkd.tree.paths import OBSERVERS
from zkd.tree.rewrite import delete, set_acl, set_counter, set_data
from zkd.tree.settings import TreeSettings

SESSION, TTL, OMITTED = -(5 << 56), ttl_owner(5000), placeholder(3)
"""Only the settings tell this session, of a server with a high ID, from a TTL."""
STATS = "/zookeeper/quota/a/zookeeper_stats"
DELETES = {"delete_ephemerals": True}


def node(data=b"", acl=None, *, version=0, counter=0, aversion=0, owner=0, children=0, at=(1,) * 4):
    """`at` has czxid, mzxid, ctime and mtime."""
    return data, RAW_STAT.pack(*at, version, counter, aversion, owner, 0, children, 1), acl


def create(path, parents_counter=0, data=b"", acl=None, owner=0, **numbers):
    return rewrite.create(
        path, data, acl, raw_owner=owner, parents_counter=parents_counter, **numbers
    )


def acl_of(**perms):
    return acls.encode((own, "digest", name) for name, own in perms.items())


PLAIN, HELD = node(), node(owner=SESSION)
ANN, BOB, BOTH, CLOSED = acl_of(ann=31), acl_of(bob=31), acl_of(ann=31, bob=31), acl_of(ann=30)


class Rows:
    def __init__(self, nodes):
        self.node = (nodes := {"/": PLAIN} | nodes).get
        self.rows = sorted((*path.rpartition("/")[::2], *one) for path, one in nodes.items())

    def scan(self, after, limit):
        return [row for row in self.rows if row[:2] > after][:limit]


def case(live, wanted, writes, options=(), **found):
    return live, wanted, writes, dict(options), found


CASES = {
    "equal trees": case({"/a": PLAIN}, {"/a": PLAIN}, []),
    "creates raise the counter of a live parent": case(
        {"/": node(counter=2), "/b": node(counter=9)},
        {"/": node(counter=5), "/a": PLAIN, "/b": node(counter=3), "/b/x": PLAIN, "/c": PLAIN},
        [set_counter("/", 5), create("/a", 6), create("/c", 6), create("/b/x", 10)],
    ),
    "a counter wraps, and skips the value that means no change": case(
        {"/": node(counter=-1), "/b": node(counter=2**31 - 1)},
        {"/": node(counter=-5), "/a": PLAIN, "/b": node(counter=9), "/b/x": PLAIN},
        [create("/a", 1), create("/b/x", -(2**31))],
    ),
    "a new znode gets its numbers, and a filled container its counter with a child": case(
        {},
        {
            "/a": node(b"1", ANN, version=3, counter=4, aversion=2, owner=TTL, children=1),
            "/a/x": PLAIN,
            "/b": node(counter=7, owner=CONTAINER, children=2),
            "/b/x": PLAIN,
            "/b/y": node(counter=8, owner=CONTAINER),
        },
        [
            *(create("/a", 1, b"1", ANN, TTL, version=3, counter=4), set_acl("/a", ANN, 2)),
            *(create("/b", 1, owner=CONTAINER), create("/a/x"), create("/b/x", 7)),
            create("/b/y", owner=CONTAINER, counter=8),
        ],
    ),
    "children are deleted first, and the system's znodes never": case(
        {"/a": PLAIN, "/a/x": PLAIN, "/zookeeper": PLAIN, "/zookeeper/quota": PLAIN},
        {"/zookeeper": PLAIN, "/zookeeper/config": PLAIN},
        [delete("/a/x"), delete("/a")],
    ),
    "numbers only rise": case(
        {"/a": node(version=2, counter=2, aversion=2), "/b": PLAIN, "/c": node(b"1", version=5)},
        {"/a": PLAIN, "/b": node(version=1, counter=2, aversion=3), "/c": node(b"2", version=4)},
        [
            set_data("/b", b"", 1),
            set_counter("/b", 2),
            set_acl("/b", None, 3),
            set_data("/c", b"2", 4),
        ],
    ),
    "the configuration and the usage of quotas stay": case(
        dict.fromkeys(("/zookeeper/config", STATS, f"{STATS}x", "/a/zookeeper_stats"), PLAIN),
        dict.fromkeys(("/zookeeper/config", STATS, f"{STATS}x", "/a/zookeeper_stats"), node(b"1")),
        [set_data("/a/zookeeper_stats", b"1", 0), set_data(f"{STATS}x", b"1", 0)],
    ),
    "the list of observers is neither deleted, changed nor created": case(
        dict.fromkeys(("/zookeeper", OBSERVERS, f"{OBSERVERS}/4", f"{OBSERVERS}/5"), PLAIN),
        dict.fromkeys(("/zookeeper", OBSERVERS, f"{OBSERVERS}/6"), PLAIN)
        | {f"{OBSERVERS}/5": node(b"1")},
        [],
    ),
    "data and ACL change in an order that shows nothing": case(
        {
            "/a": node(b"1", ANN),
            "/b": node(b"1"),
            "/c": node(b"1", ANN, aversion=4),
            "/d": node(acl=ANN),
        },
        {
            "/a": node(b"2"),
            "/b": node(b"2", ANN),
            "/c": node(b"2", BOB),
            "/d": node(acl=BOB, version=1),
        },
        [
            *(set_data("/a", b"2", 0), set_acl("/a", None, 0)),
            *(set_acl("/b", ANN, 0), set_data("/b", b"2", 0)),
            *(set_acl("/c", CLOSED, 4), set_data("/c", b"2", 0), set_acl("/c", BOB, 0)),
            *(set_data("/d", b"", 1), set_acl("/d", BOB, 0)),
        ],
    ),
    "those who may read before and after can read in between": case(
        {"/a": node(b"1", ANN), "/b": node(b"1", BOTH), "/c": node(b"1", BOTH)},
        {"/a": node(b"2", BOTH), "/b": node(b"2", ANN), "/c": node(b"2", acl_of(bob=31, cid=31))},
        [
            *(set_data("/a", b"2", 0), set_acl("/a", BOTH, 0)),
            *(set_acl("/b", ANN, 0), set_data("/b", b"2", 0)),
            set_acl(
                "/c", acls.encode([*acls.parse(acl_of(ann=30, bob=30)), (1, "digest", "bob")]), 0
            ),
            *(set_data("/c", b"2", 0), set_acl("/c", acl_of(bob=31, cid=31), 0)),
        ],
    ),
    "wanted ephemerals are left out, and live ones stay": case(
        {"/a": PLAIN, "/b": HELD, "/c": PLAIN, "/c/x": HELD, "/d": PLAIN},
        {"/a": HELD, "/c": PLAIN, "/c/y": HELD, "/e": HELD},
        [delete("/d"), delete("/a")],
        DELETES,
    ),
    "an ephemeral keeps the znodes above it": case(
        {
            "/a": PLAIN,
            "/a/b": PLAIN,
            "/a/b/x": HELD,
            "/a/c": PLAIN,
            "/d": PLAIN,
            "/d/x": HELD,
            "/e": HELD,
        },
        {"/d": HELD},
        [delete("/a/c")],
        ephemerals={"/a/b/x": SESSION, "/d/x": SESSION},
    ),
    "an ephemeral that is in the way is deleted on request": case(
        {"/a": PLAIN, "/a/x": HELD},
        {},
        [delete("/a/x", ephemeral=True), delete("/a")],
        DELETES,
        ephemerals={"/a/x": SESSION},
    ),
    "a znode of another type is replaced with its descendants": case(
        {
            "/a": node(version=4, counter=6, aversion=2, owner=TTL),
            "/a/x": node(b"1", ANN, counter=1),
            "/a/x/gone": PLAIN,
            "/ab": PLAIN,
        },
        {
            "/a": node(b"2", version=9, counter=1, owner=ttl_owner(6000)),
            "/a/held": HELD,
            "/a/x": node(b"2", version=3, counter=5, aversion=7),
            "/a/x/new": PLAIN,
            "/ab": PLAIN,
            "/ab/x": PLAIN,
        },
        [
            create("/ab/x", 1),
            *(delete("/a/x/gone"), delete("/a/x"), delete("/a")),
            create("/a", 1, b"2", owner=ttl_owner(6000), version=9, counter=6),
            set_acl("/a", None, 3),
            create("/a/x", 7, b"2", version=3, counter=5),
            *(set_data("/a/x", b"2", 3), set_acl("/a/x", None, 7), create("/a/x/new", 6)),
        ],
        replaced={"/a"},
    ),
    "only an empty container may begin with a lower counter": case(
        {"/a": node(acl=ANN, counter=5), "/b": node(counter=5)},
        {"/a": node(owner=CONTAINER), "/b": node(owner=CONTAINER, children=1), "/b/x": PLAIN},
        [
            *(delete("/b"), create("/b", 1, owner=CONTAINER, version=1), set_acl("/b", None, 1)),
            create("/b/x", 6),
            *(delete("/a"), create("/a", 1, owner=CONTAINER, version=1), set_acl("/a", None, 1)),
        ],
        replaced={"/a", "/b"},
    ),
    "a znode keeps its type above an ephemeral, and an ephemeral keeps its place": case(
        {"/a": node(owner=CONTAINER), "/a/x": HELD, "/b": HELD},
        {"/a": node(b"1"), "/b": node(b"1"), "/b/x": PLAIN},
        [set_data("/a", b"1", 0)],
        ephemerals={"/a/x": SESSION, "/b": SESSION},
    ),
    "types are kept on request, except that of an ephemeral": case(
        {"/a": node(owner=CONTAINER), "/b": HELD},
        {"/a": node(b"1"), "/b": PLAIN},
        [
            *(set_data("/a", b"1", 0), delete("/b", ephemeral=True)),
            *(create("/b", 1, version=1), set_acl("/b", None, 1)),
        ],
        DELETES | {"keeps_types": True},
        ephemerals={"/b": SESSION},
        replaced={"/b"},
    ),
    "an omitted value is restored only if the live znode still has it": case(
        {
            "/a": node(b"1", at=(1, 1, 9, 1)),
            "/b": node(at=(2, 1, 1, 1)),
            "/c": node(at=(1, 2, 1, 1)),
            "/d": node(at=(1, 1, 1, 2)),
            "/d/z": PLAIN,
            "/da": PLAIN,
        },
        {
            **dict.fromkeys(("/a", "/b", "/c", "/d", "/e"), node(OMITTED, ANN)),
            **dict.fromkeys(("/b/x", "/e/x", "/e/x/y"), PLAIN),
        },
        [set_acl("/a", ANN, 0), create("/b/x", 1), delete("/d/z"), delete("/da")],
        omitted=["/b", "/c", "/d", "/e", "/e/x", "/e/x/y"],
    ),
    "a subtree gets its missing ancestors, and nothing else changes": case(
        {"/other": PLAIN, "/a": node(b"live")},
        {"/a": PLAIN, "/a/b": node(b"1"), "/a/b/c": PLAIN, "/a/b/c/d": PLAIN, "/a/b/cd": PLAIN},
        [create("/a/b", 1, b"1"), create("/a/b/c"), create("/a/b/c/d")],
        {"below": "/a/b/c/d"},
    ),
    "the first ancestor may be missing": case(
        {}, {"/a": PLAIN, "/a/b": PLAIN}, [create("/a", 1), create("/a/b")], {"below": "/a/b"}
    ),
    "a subtree that neither tree has": case({}, {}, [], {"below": "/a/b"}),
}


def compared(folder, live, wanted, **options):
    settings = TreeSettings(extended_types_enabled=True)
    difference = Difference(Rows(live), Rows(wanted), settings, folder / "gone", **options)
    return difference, list(difference.parts())


@pytest.mark.parametrize("name", CASES)
def test_the_writes_are_exactly_these(tmp_path, name):
    live, wanted, writes, options, found = CASES[name]
    difference, parts = compared(tmp_path, live, wanted, **options)
    assert parts == writes
    for attribute, empty in (("ephemerals", {}), ("replaced", set()), ("omitted", [])):
        assert getattr(difference, attribute) == found.get(attribute, empty)


def test_a_ttl_of_apache_zookeeper_3_5_3_is_no_session(tmp_path):
    settings = TreeSettings(extended_types_enabled=True, emulate_353=True)
    wanted = Rows({"/a": node(owner=-5000, counter=3, children=1), "/a/x": PLAIN})
    parts = Difference(Rows({}), wanted, settings, tmp_path / "gone").parts()
    assert list(parts) == [create("/a", 1, owner=-5000, counter=3), create("/a/x")]


def test_a_filter_sees_both_rows_of_each_znode_and_can_leave_it_alone(tmp_path):
    pairs = []

    def leaves(*pair):
        pairs.append([row and row.path for row in pair])
        return pairs[-1] != ["/d", None]

    live, wanted = dict.fromkeys(("/a", "/c", "/d"), PLAIN), {"/b": PLAIN, "/c": node(b"1")}
    assert compared(tmp_path, live, wanted, leaves=leaves)[1] == [delete("/d")]
    assert pairs == [["/", "/"], ["/a", None], [None, "/b"], ["/c", "/c"], ["/d", None]]


@pytest.mark.parametrize(("live", "below"), [({}, "/a/x"), ({"/a": node(owner=CONTAINER)}, "/")])
def test_a_restore_that_needs_an_omitted_value_is_refused(tmp_path, live, below):
    wanted = {"/a": node(b"" if live else OMITTED), "/a/x": node(OMITTED)}
    with pytest.raises(OperatorError) as caught:
        compared(tmp_path, live, wanted, below=below)
    assert (caught.value.where, bool(caught.value.what)) == ("/a", True)
    assert (caught.value.code, bool(caught.value.mend)) == ("values_omitted", True)


def test_the_paths_to_delete_wait_in_a_file_without_journal_or_syncs(tmp_path, monkeypatch):
    connections = []
    monkeypatch.setattr(apsw, "connection_hooks", [connections.append])
    difference = Difference(Rows({"/a": PLAIN}), Rows({}), TreeSettings(), tmp_path / "gone")
    for _ in difference.parts():
        (db,) = connections
        assert (db.pragma("journal_mode"), db.pragma("synchronous")) == ("off", 0)
        assert (db.filename, db.in_transaction) == (str(tmp_path / "gone"), True)
    assert len(connections) == 1
