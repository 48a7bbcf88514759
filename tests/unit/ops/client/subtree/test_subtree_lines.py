"""The file of a subtree: what is written is read again, and what is not whole is refused."""

from __future__ import annotations

import json

import pytest

from tests.harness.errors import raises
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
    ("file", "code", "facts"),
    [
        (b"", "truncated", ["zkd subtree export"]),
        (b"\n \n", "truncated", ["zkd subtree export"]),
        (written(TOP).rpartition(b'{"znodes')[0], "truncated", ["line 2", '"znodes"']),
        (written(TOP)[:-5], "invalid_syntax", ["line 3"]),
        (written(TOP).replace(b'"znodes": 1', b'"znodes": 2'), "invalid_line", ["line 3", 2, 1]),
        (written(TOP) + written(TOP), "invalid_line", ["line 4"]),
        (written(TOP).decode().encode("utf-16")[:-1], "wrong_encoding", ["UTF-16"]),
        (written(TOP).replace(b"top", b"t\xf6p"), "wrong_encoding", ["line 2", "UTF-8"]),
        (LINE.encode(), "unknown_format", ["line 1", "--input-format"]),
        (b"[1]\n", "invalid_syntax", ["line 1"]),
        (b'{"zkd_subtree": 99}\n', "unknown_format", ["line 1", 99]),
    ],
)
def test_files_that_are_not_whole(file: bytes, code: str, facts: list[object]) -> None:
    with raises(code, *facts) as caught:
        read(file)
    assert caught.value.where.startswith("file")


@pytest.mark.parametrize(
    ("change", "code", "fact"),
    [
        ({"path": 3}, "invalid_line", "path"),
        ({"path": "/a"}, "invalid_path", '"//a"'),
        ({"path": "a/../b"}, "invalid_path", '"/a/../b"'),
        ({"data": 3}, "invalid_line", "data"),
        ({"data_base64": "AA=="}, "invalid_line", "data_base64"),
        ({"data": "\ud800"}, "wrong_encoding", "data"),
        ({"acl": []}, "invalid_line", "world:anyone:cdrwa"),
        ({"acl": ["world"]}, "invalid_line", "scheme:id:permissions"),
        ({"acl": ["world:anyone:x"]}, "invalid_line", "'world:anyone:x'"),
        ({"kind": "sequence"}, "invalid_line", "'sequence'"),
        ({"kind": "ttl"}, "invalid_line", "ttl_ms"),
        ({"ttl_ms": 5}, "invalid_line", "ttl_ms"),
        ({"colour": "red"}, "unknown_key", "colour"),
    ],
)
def test_lines_that_are_no_znodes(change: dict[str, object], code: str, fact: str) -> None:
    line = json.dumps(json.loads(LINE) | change).encode() + b"\n"
    with raises(code, fact) as caught:
        read(written().partition(b"\n")[0] + b"\n" + line)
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
