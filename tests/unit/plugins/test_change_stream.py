"""The change stream's store and its answers, without a server."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import apsw
import pytest
from plugins.test_snapshot_zkd import Source, stat

import zkd_change_stream as plugin
from tests.harness.errors import raises
from zkd.base.errors import OperatorError
from zkd.plugins.api import Change, Commit, PageRequest, SnapshotNode
from zkd.tree import acl as acls
from zkd_change_stream import ChangeStream, slices
from zkd_change_stream.store import Reading, Store

SECRET = acls.encode([(31, "digest", "ann:x")])
ALL = 1000


def commit(zxid: int, *changes: Change) -> Commit:
    return Commit(zxid, zxid * 10, 0x77, 1, 1, changes, b"")


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "change_stream.db"


@pytest.fixture
def store(path: Path) -> Iterator[Store]:
    made = Store(path, 1 << 20)
    nodes = [
        SnapshotNode("/", b"", stat(), None),
        SnapshotNode("/secret", b"", stat(), SECRET),
        SnapshotNode("/mine", b"", stat(0x55), None),
    ]
    made.begin(5, nodes)
    yield made
    made.close()


def read(path: Path, after: int = 0, top: str = "/", limit: int = ALL) -> list[tuple[Any, ...]]:
    """(zxid, kind, path, the ACL then, the last ACL)."""
    reading = Reading(path, top)
    try:
        _, _, events = reading.read(after, limit)
        return [(e.zxid, e.kind, e.path, e.then, e.last) for e in events]
    finally:
        reading.close()


def test_a_deleted_znodes_acl_is_known(store: Store, path: Path) -> None:
    store.add(
        [commit(6, Change("set_data", "/secret", b"1")), commit(7, Change("delete", "/secret"))]
    )
    assert read(path) == [
        (6, "set_data", "/secret", SECRET, SECRET),
        (7, "delete", "/secret", SECRET, SECRET),
    ]


def test_the_zxids_that_a_restore_skips_are_doubtful(store: Store) -> None:
    """A restored server on a new machine has no record of the events that its readers have seen."""
    store.add([commit(6), commit(2 << 32 | 1)])
    assert store.doubtful == 0
    store.add([commit(2000 << 32 | 1), commit(2000 << 32 | 2)])
    assert store.doubtful == 2000 << 32


def test_an_acl_that_came_later_counts_too(store: Store, path: Path) -> None:
    store.add(
        [commit(6, Change("create", "/a", b"")), commit(7, Change("set_acl", "/a", acl=SECRET))]
    )
    assert read(path) == [(6, "create", "/a", None, SECRET), (7, "set_acl", "/a", SECRET, SECRET)]


def test_a_sessions_end_deletes_what_it_does_not_name(store: Store, path: Path) -> None:
    store.add([commit(6, Change("create", "/e", b"", owner=0x55))])
    store.add([commit(7, Change("close_session", owner=0x55))])
    assert [row[:3] for row in read(path, 6)] == [(7, "delete", "/e"), (7, "delete", "/mine")]


def test_a_session_with_a_negative_id_owns_its_znodes(store: Store, path: Path) -> None:
    store.begin(6, [SnapshotNode("/e", b"", stat(-(2**62)), None)])
    store.add([commit(7, Change("close_session", owner=-(2**62)))])
    assert [row[:3] for row in read(path, 6)] == [(7, "delete", "/e")]


def test_only_what_is_below(store: Store, path: Path) -> None:
    paths = ["/a", "/a/b", "/a.b", "/a0", "/ab", "/b", "/a/b/c"]
    store.add([commit(6 + n, Change("create", one, b"")) for n, one in enumerate(paths)])
    assert [row[2] for row in read(path, top="/a")] == ["/a", "/a/b", "/a/b/c"]
    assert len(read(path, top="/")) == len(paths)


def test_a_transaction_is_never_cut_in_two(store: Store, path: Path) -> None:
    many = [Change("create", f"/m{n}", b"") for n in range(7)]
    store.add([commit(6, Change("create", "/a", b"")), commit(7, *many), commit(8, *many[:1])])
    reading = Reading(path, "/")
    after, seen = 5, []
    while after < 8:
        _, upto, events = reading.read(after, 3)
        assert upto > after
        seen += [event.zxid for event in events]
        after = upto
    reading.close()
    assert seen == [6, *[7] * 7, 8]


def test_the_oldest_go_and_it_is_said(path: Path) -> None:
    store = Store(path, 10_000)
    store.begin(0, [])
    for zxid in range(1, 101):
        store.add([commit(zxid, Change("create", f"/n{zxid}", bytes(400)))])
    assert 75 < store.oldest < 90
    assert [row[0] for row in read(path)] == list(range(store.oldest + 1, 101))
    store.close()
    again = Store(path, 10_000)
    assert (again.oldest, again.zxid) == (store.oldest, 100)
    again.close()


def test_acls_go_with_their_last_events(path: Path) -> None:
    with closing(Store(path, 10_000)) as store:
        store.begin(0, [])
        store.add([commit(1, Change("create", "/stays", acl=b"of a znode that stays"))])
        for zxid in range(2, 2000):
            job = Change("create", "/job", acl=b"%d" % zxid), Change("delete", "/job")
            store.add([commit(zxid, *job)])
        store.add([commit(2000, Change("set_data", "/stays"))])
    with closing(apsw.Connection(str(path))) as db:
        assert db.execute("SELECT count(*) FROM acl").get < 100
    with closing(Reading(path, "/")) as reading:
        *_, job, last = reading.read(1990, ALL)[2]
    assert (job.then, last.then) == (b"1999", b"of a znode that stays")


def test_what_is_no_store_is_made_anew(path: Path) -> None:
    path.write_bytes(b"nonsense" * 1000)
    store = Store(path, 1000)
    assert store.zxid == -1
    store.close()


class Empty(Source):
    def __init__(self, zxid: int) -> None:
        super().__init__(())
        self.zxid = zxid

    def close(self) -> None:
        pass


class Fed(ChangeStream):
    """Begins with an empty tree."""

    def current(self, upto: int) -> Any:
        return closing(Empty(upto))


@pytest.fixture
def stream(tmp_path: Path) -> Iterator[ChangeStream]:
    made = Fed({"dataDir": str(tmp_path), "dataLogDir": str(tmp_path)})
    yield made
    made.close()


def told(
    stream: ChangeStream,
    count: int,
    *,
    may_read: Callable[[bytes | None, str], bool] = lambda acl, path: acl is None,
    has_role: bool = True,
    **query: str,
) -> list[tuple[str, str, Any]]:
    """The first `count` events of a reader: name, id, data."""
    (page,) = stream.pages()
    request = PageRequest(
        query, {}, (), lambda acl, path="": may_read(acl, path), lambda *_: has_role, has_role
    )
    body = page.answer(request).body
    found: list[tuple[str, str, Any]] = []
    text = b""
    while len(found) < count:
        text += next(body)
        found = []
        for block in text.decode().split("\n\n"):
            fields = dict(line.split(": ", 1) for line in block.split("\n") if ": " in line)
            if "data" in fields:
                found.append((fields["event"], fields["id"], json.loads(fields["data"])))
    body.close()  # type: ignore[attr-defined]
    return found


def test_a_reader_goes_on_after_his_last_event(stream: ChangeStream) -> None:
    stream.on_commit([commit(n, Change("create", f"/n{n}", b"%d" % n)) for n in range(1, 5)])
    found = told(stream, 2, after="0x2")
    assert [(name, ident) for name, ident, _ in found] == [("change", "0x3"), ("change", "0x4")]
    assert found[0][2]["changes"] == [{"kind": "create", "path": "/n3", "data": "3"}]
    stream.on_commit([commit(n, Change("create", f"/n{n}", b"\xff")) for n in (4, 5)])
    assert told(stream, 1, after="4")[0][2]["changes"][0]["base64"] == "/w=="
    assert "base64" not in told(stream, 1, after="4", data="false")[0][2]["changes"][0]


def test_only_what_he_may_read_then_and_now(stream: ChangeStream) -> None:
    stream.on_commit(
        [
            commit(1, Change("create", "/open", b""), Change("create", "/secret", b"", acl=SECRET)),
            commit(2, Change("create", "/closed-later", b"")),
            commit(3, Change("set_acl", "/closed-later", acl=SECRET)),
            commit(4, Change("delete", "/secret")),
            commit(5, Change("delete", "/open")),
        ]
    )
    found = told(stream, 2, after="0")
    assert [[one["path"] for one in data["changes"]] for _, _, data in found] == [["/open"]] * 2
    assert len(told(stream, 5, after="0", may_read=lambda *_: True)) == 5


@pytest.fixture
def reads(stream: ChangeStream, monkeypatch: pytest.MonkeyPatch) -> Iterator[list[int]]:
    """The zxids after which the store was read. A reader stays connected meanwhile."""
    found: list[int] = []
    original = Reading.read

    def counted(reading: Reading, after: int, limit: int) -> object:
        found.append(after)
        return original(reading, after, limit)

    monkeypatch.setattr(Reading, "read", counted)
    body = stream.pages()[0].answer(PageRequest({}, {}, (), lambda *_: True)).body
    next(body)
    yield found
    body.close()  # type: ignore[attr-defined]


def paths_of(events: list[tuple[str, str, Any]]) -> list[list[str]]:
    return [[change["path"] for change in data["changes"]] for _, _, data in events]


def test_readers_share_one_read_and_see_what_each_may(
    stream: ChangeStream, reads: list[int]
) -> None:
    closed = [Change("create", path, b"", acl=SECRET) for path in ("/a", "/b")]
    stream.on_commit(
        [commit(1, *closed, Change("create", "/c")), commit(2, Change("delete", "/a"))]
    )
    everything = told(stream, 2, after="0", may_read=lambda *_: True)
    assert paths_of(everything) == [["/a", "/b", "/c"], ["/a"]]
    assert paths_of(told(stream, 1, after="0")) == [["/c"]]
    assert paths_of(told(stream, 1, after="0", may_read=lambda _, path: path == "/b")) == [["/b"]]
    assert told(stream, 1, after="1", may_read=lambda *_: True) == everything[1:]
    assert reads == [0]


def test_readers_with_other_parameters_or_rights_share_no_text(
    stream: ChangeStream, reads: list[int]
) -> None:
    request = PageRequest({}, {}, (), lambda *_: True, sees_clients=False)
    stranger = stream.pages()[0].answer(request).body
    stream.on_commit([commit(1, Change("create", "/a", b"1"), Change("create", "/b", b"2"))])
    assert told(stream, 1, after="0")[0][2]["session"] == "0x77"
    assert b'"session": null' in next(piece for piece in stranger if b"changes" in piece)
    stranger.close()  # type: ignore[attr-defined]
    assert paths_of(told(stream, 1, after="0", path="/b")) == [["/b"]]
    assert "data" not in told(stream, 1, after="0", data="false")[0][2]["changes"][0]
    assert reads == [0] * 4


def test_a_new_acl_hides_what_another_reader_has_received(
    stream: ChangeStream, reads: list[int]
) -> None:
    stream.on_commit([commit(1, Change("create", "/a")), commit(2, Change("create", "/b"))])
    assert paths_of(told(stream, 2, after="0")) == [["/a"], ["/b"]]
    stream.on_commit([commit(3, Change("set_acl", "/a", acl=SECRET))])
    for _ in range(2):
        assert paths_of(told(stream, 1, after="0")) == [["/b"]]
    assert reads == [0, 0]


@pytest.mark.usefixtures("reads")
def test_the_events_of_an_abandoned_history_are_not_shared(stream: ChangeStream) -> None:
    stream.on_commit([commit(n, Change("create", f"/old{n}")) for n in range(1, 4)])
    assert len(told(stream, 3, after="0")) == 3
    stream.on_gap(3, 1, "restored")
    stream.on_commit([commit(2, Change("create", "/new"))])
    assert paths_of(told(stream, 1, after="1")) == [["/new"]]


def test_only_the_newest_bytes_are_shared(stream: ChangeStream, reads: list[int]) -> None:
    value = b"x" * (slices.KEPT_BYTES // 4)
    stream.on_commit([commit(n, Change("create", f"/n{n}", value)) for n in range(1, 6)])
    told(stream, 5, after="0")
    assert reads == [0, 1, 2, 3, 4]
    told(stream, 3, after="2")
    told(stream, 1, after="1")
    assert reads[5:] == [1]


def test_a_hole_in_the_log_is_a_gap(stream: ChangeStream) -> None:
    """After a power failure the cursor may be ahead of the store."""
    stream.on_commit([commit(1, Change("create", "/a", b""))])
    stream.on_commit([commit(4, Change("create", "/b", b""))])
    assert told(stream, 1, after="1") == [("gap", "0x4", {"upto": "0x4"})]
    stream.on_commit([commit(1 << 32, Change("create", "/c", b""))])
    assert told(stream, 1, after="4")[0][1] == "0x100000000"


def test_a_reader_that_may_not_read_the_past_gets_a_gap_for_what_it_has_missed(
    stream: ChangeStream,
) -> None:
    stream.on_commit([commit(n, Change("create", f"/n{n}", b"secret")) for n in range(1, 4)])
    assert told(stream, 1, has_role=False, after="0x1") == [("gap", "0x3", {"upto": "0x3"})]
    assert told(stream, 1, after="0x1")[0][:2] == ("change", "0x2")


def test_a_history_that_is_given_up_is_a_gap_for_everyone(stream: ChangeStream) -> None:
    """Its zxids come again, and are other transactions then."""
    stream.on_commit([commit(n, Change("create", f"/n{n}", b"")) for n in range(1, 9)])
    (page,) = stream.pages()
    reading = page.answer(PageRequest({}, {}, (), lambda acl, path="": True)).body
    assert next(reading).startswith(b"retry")
    stream.on_gap(8, 5, "a restore")
    stream.on_commit([commit(n, Change("create", f"/m{n}", b"")) for n in range(6, 11)])
    text = b""
    for _ in range(4):
        text += b"" if b"/m6" in text else next(reading)  # a further read waits for a keep-alive
    assert text.index(b"event: gap\nid: 0x5") < text.index(b"/m6")
    for last, first in (("5", "change"), ("7", "gap"), ("8", "gap"), ("9", "change"), ("3", "gap")):
        assert told(stream, 1, after=last)[0][0] == first, last


def test_it_waits_for_a_tree_that_is_not_made_yet(
    stream: ChangeStream, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On a server's first start the plugin may be there before transactions.db."""
    tries = iter([OperatorError("there is no log"), apsw.CantOpenError("nor a tree"), Empty(3)])

    def current(upto: int) -> Any:
        found = next(tries)
        if isinstance(found, Exception):
            raise found
        return closing(found)

    monkeypatch.setattr(stream, "current", current)
    assert len(stream.pages()) == 1
    assert stream.place(None) == 3


def test_a_request_that_makes_no_sense_is_refused(stream: ChangeStream) -> None:
    for query in ({"path": "a"}, {"path": "/a/"}, {"after": "yesterday"}, {"after": f"{1 << 63}"}):
        with raises(ValueError, *query.values()):
            told(stream, 1, **query)


def test_it_is_off_unless_it_is_wanted(tmp_path: Path) -> None:
    config = {"dataDir": str(tmp_path), "dataLogDir": str(tmp_path)}
    assert plugin.zkd_commit_observers(config) == []
    key = "plugin.observer.change_stream.enabled"
    assert len(plugin.zkd_commit_observers(config | {key: "true"})) == 1
    assert list(tmp_path.iterdir()) == []
