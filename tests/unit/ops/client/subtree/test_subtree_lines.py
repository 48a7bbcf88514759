"""The file of a subtree: what is written is read again, and what is not whole is refused."""

from __future__ import annotations

import json

import pytest

from zkd.base.errors import OperatorError
from zkd.base.jute.records import ACL, WORLD_ALL, Id
from zkd.ops.client.subtree import lines
from zkd.ops.client.subtree.lines import CONTAINER, EPHEMERAL, TTL, SubtreeZnode
from zkd.ops.client.subtree.usage import LISTING_BYTES, Usage, Usages

OPEN = tuple(WORLD_ALL)
TOP = SubtreeZnode("", b"top", OPEN)


def written(*znodes: SubtreeZnode) -> bytes:
    rows = [
        lines.first_line("/app", "2026-12-22T19:00:00Z", 31),
        *map(lines.line_of, znodes),
        lines.last_line(len(znodes)),
    ]
    return "".join(f"{row}\n" for row in rows).encode()


def read(file: bytes) -> list[SubtreeZnode]:
    return [znode for _, znode in lines.read(file.splitlines(keepends=True), "file")]


@pytest.mark.parametrize(
    "znode",
    [
        TOP,
        SubtreeZnode("a", None, OPEN),
        SubtreeZnode("a", b"", OPEN),
        SubtreeZnode("a/b", b'two\nlines\tand \xc3\xa4 \\ "', OPEN),
        SubtreeZnode("a", b"\x1b[31mred", OPEN),
        SubtreeZnode("a", b"\r\n", OPEN),
        SubtreeZnode("a", b"\xff\x00", OPEN),
        SubtreeZnode("a", "\u202ereversed \u2028 \U000e0001 \ufeff".encode(), OPEN),
        SubtreeZnode("\u202ea b", b"", OPEN),
        SubtreeZnode("a", b"", (ACL(1, Id("ip", "::1")), ACL(31, Id("digest", "u:h=")))),
        SubtreeZnode("a", b"", OPEN, EPHEMERAL),
        SubtreeZnode("a", b"", OPEN, CONTAINER),
        SubtreeZnode("a", b"", OPEN, TTL, 1000),
    ],
)
def test_a_znode_is_read_as_it_was_written(znode: SubtreeZnode) -> None:
    file = written(znode)
    assert read(file) == [znode]
    assert all(line.isprintable() for line in file.decode().splitlines())


def test_the_line_says_whether_the_data_is_text() -> None:
    assert json.loads(lines.line_of(SubtreeZnode("a", b"x\ty\n", OPEN)))["data"] == "x\ty\n"
    assert json.loads(lines.line_of(SubtreeZnode("a", b"\x07", OPEN)))["data_base64"] == "Bw=="


def test_files_as_windows_saves_them() -> None:
    file = b"\xef\xbb\xbf" + written(TOP).replace(b"\n", b"\r\n") + b"\r\n"
    assert read(file) == [TOP]


LINE = lines.line_of(SubtreeZnode("a", b"", OPEN))


@pytest.mark.parametrize(
    ("file", "what", "where"),
    [
        (b"", "empty", "file"),
        (b"\n \n", "empty", "file"),
        (written(TOP).rpartition(b'{"znodes')[0], "truncated", "after line 2"),
        (written(TOP)[:-5], "not a JSON object", "line 3"),
        (written(TOP).replace(b'"znodes": 1', b'"znodes": 2'), "announces 2", "line 3"),
        (written(TOP) + written(TOP), "more data after the last line", "line 4"),
        (written(TOP).decode().encode("utf-16")[:-1], "not UTF-16", ""),
        (written(TOP).replace(b"top", b"t\xf6p"), "not valid UTF-8", "line 2"),
        (LINE.encode(), "is not a subtree header", "line 1"),
        (b"[1]\n", "not a JSON object", "line 1"),
        (b'{"zkd_subtree": 99}\n', "format version 99", "line 1"),
    ],
)
def test_files_that_are_not_whole(file: bytes, what: str, where: str) -> None:
    with pytest.raises(OperatorError) as caught:
        read(file)
    assert what in caught.value.what
    assert where in caught.value.where


@pytest.mark.parametrize(
    ("change", "what"),
    [
        ({"path": 3}, "the path is missing"),
        ({"path": "/a"}, "empty node name"),
        ({"path": "a/../b"}, "relative paths"),
        ({"data": 3}, "not a string"),
        ({"data_base64": "AA=="}, "either data or data_base64"),
        ({"data": "\ud800"}, "cannot be read"),
        ({"acl": []}, "the acl is missing"),
        ({"acl": ["world"]}, "scheme:id:permissions"),
        ({"acl": ["world:anyone:x"]}, "cdrwa"),
        ({"kind": "sequence"}, "not a valid kind"),
        ({"kind": "ttl"}, "ttl_ms"),
        ({"ttl_ms": 5}, "ttl_ms"),
        ({"colour": "red"}, "unknown field: colour"),
    ],
)
def test_lines_that_are_no_znodes(change: dict[str, object], what: str) -> None:
    line = json.dumps(json.loads(LINE) | change).encode() + b"\n"
    with pytest.raises(OperatorError) as caught:
        read(written().partition(b"\n")[0] + b"\n" + line)
    assert what in caught.value.what
    assert caught.value.where == "file, line 2"


# -- the sums of `zkd du` --------------------------------------------------------------------------


def test_znodes_count_for_all_that_are_above_them() -> None:
    usages = Usages("/app", 1)
    for path, size in (("/app", 1), ("/app/a", 10), ("/app/a/b/c", 100), ("/app/z", 500)):
        usages.add(path, size)
    usages.listed("/app/a/b", ["c"])
    assert usages.sorted() == [
        Usage("/app", 4, 611, LISTING_BYTES + 5),
        Usage("/app/z", 1, 500, 0),
        Usage("/app/a", 2, 110, LISTING_BYTES + 5),
    ]


def test_from_the_root_and_deeper() -> None:
    usages = Usages("/", 2)
    for path in ("/", "/a", "/a/b", "/a/b/c"):
        usages.add(path, 1)
    assert {row.path: row.znodes for row in usages.sorted()} == {"/": 4, "/a": 3, "/a/b": 2}
