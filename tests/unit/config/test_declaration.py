"""The file of `zkd apply` is read as it is written, or refused with its line."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.errors import raises
from zkd.config.declaration import Declaration, read_declaration
from zkd.tree import acl as acls

HASH = "R/EI5JD2TeXnofBcRJxpsYqt+FU="


def read(folder: Path, text: str, encoding: str = "utf-8") -> Declaration:
    (folder / "a.yaml").write_bytes(text.encode(encoding))
    return read_declaration(folder / "a.yaml")


def test_the_nearest_acl_wins(tmp_path: Path) -> None:
    declaration = read(
        tmp_path,
        """znodes:
  /shop/state/in: {subtree_acl: "sasl:in:r"}
  /: {subtree_acl: "world:anyone:cdrwa"}
  /shop: {subtree_acl: "sasl:shop:r", acl: "sasl:top:r"}
  /shop/state: {acl: "sasl:state:r"}
""",
    )
    paths = ("/shop", "/shop/a/b", "/shop/state", "/shop/state/a", "/shop/state/in/a", "/shopping")
    users = [acls.parse(declaration.acl_for(path))[0][2] for path in paths]
    assert users == ["top", "shop", "state", "shop", "in", "anyone"]
    assert declaration.acl_for("/") == acls.WORLD_ALL
    assert declaration.acl_for("/zookeeper/quota") is None


def test_an_acl_does_not_cover_the_children(tmp_path: Path) -> None:
    declaration = read(tmp_path, 'znodes: {/a: {acl: "sasl:a:r"}, /b: {data: ""}}')
    assert [declaration.acl_for(path) for path in ("/", "/a/b", "/b")] == [None] * 3
    assert [znode.data for znode in declaration.znodes.values()] == [None, b""]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_blocks_lists_and_aliases_are_read(tmp_path: Path, encoding: str) -> None:
    text = f"""znodes:
  /a:
    acl: &team
      - x509:CN=a,O=b:rw
      - digest:ann:{HASH}:a
    data: |
      ä=1
      b=2
    quota: {{bytes: 0, znodes: 10}}
  /b: {{acl: *team, data: !!binary AP8=}}
  /c: {{data: "010"}}
"""
    a, b, c = read(tmp_path, text.replace("\n", "\r\n"), encoding).znodes.values()
    assert acls.parse(a.acl) == ((3, "x509", "CN=a,O=b"), (16, "digest", f"ann:{HASH}"))
    assert (a.data, b.data, c.data) == ("ä=1\nb=2\n".encode(), b"\0\xff", b"010")
    assert (b.acl, a.quota) == (a.acl, {"znodes": 10, "bytes": 0})


@pytest.mark.parametrize(
    ("line", "code"),
    [
        *(
            (f"/b: {{data: {value}}}", "invalid_value")
            for value in (
                *("no", "010", "4", "1.10", "2027-01-08", "null", "~", "", "1:30", "{a: b}", "[a]"),
                *("!x a", "!!binary s3cret!", r'"\ud800"', "a\n    b", '"a\n    b"'),
            )
        ),
        *(
            (f"/b: {{acl: {value}}}", "invalid_value")
            for value in (
                *('"auth::cdrwa"', '"digest:a:x:r"', '"digest:a:s3cret:r"', '""', "[]", "[[a]]"),
                *('"sasl:a"', '"sasl:a:rx"', '"sasl:a:r world:anyone:r"', '"world:all:r"'),
            )
        ),
        *(
            (f"/b: {{quota: {{znodes: {value}}}}}", "invalid_value")
            for value in ("010", "-1", "1.000", "1e3", "10k", "no", "", "0x10", "[1]", "9" * 19)
        ),
        ("/b:", "invalid_value"),
        ("/b: {quota: 5}", "invalid_value"),
        ("/b: {quota: {znodes: 10,000}}", "unknown_key"),
        ("/b: {quota: {count: 1}}", "unknown_key"),
        ("/b: {data: a,s3cret}", "unknown_key"),
        ("/b: {subtree-acl: a}", "unknown_key"),
        ("/b: {<<: {data: a}}", "unknown_key"),
        ("/b: {[a]: b}", "unknown_key"),
        ("/b: {data: a, data: b}", "duplicate_key"),
        ('"/a": {}', "duplicate_key"),
        ("/b: data: s3cret", "invalid_syntax"),
        ("/b: {data: \x1b}", "invalid_syntax"),
        ("/b: {data: *a}", "invalid_syntax"),
        ("/b/: {}", "invalid_path"),
        ("b: {}", "invalid_path"),
        ("/zookeeper/quota: {}", "invalid_path"),
        ("/a/b: {quota: {bytes: 1}}", "nested_quota"),
        ("/: {quota: {bytes: 1}}", "nested_quota"),
    ],
)
def test_a_doubtful_line_is_refused(tmp_path: Path, line: str, code: str) -> None:
    with raises(code, "a.yaml:3") as raised:
        read(tmp_path, f"znodes:\n  /a: {{quota: {{znodes: 1}}}}\n  {line}\n")
    assert "s3cret" not in str(raised.value)


@pytest.mark.parametrize(
    ("text", "code"),
    [
        ("# nothing\n", "invalid_syntax"),
        ("{}", "invalid_syntax"),
        ("znodes:\n", "invalid_value"),
        ("/a: {}\n", "unknown_key"),
        ("znodes: {}\n---\nznodes: {/a: {}}\n", "invalid_syntax"),
        ("znodes: {}\nznodes: {/a: {}}\n", "duplicate_key"),
        ("[" * 2000, "invalid_syntax"),
        (r'"\UFFFFFFFF"', "invalid_syntax"),
    ],
    ids=lambda value: value[:20],
)
def test_a_file_of_another_shape_is_refused(tmp_path: Path, text: str, code: str) -> None:
    with raises(code, "a.yaml"):
        read(tmp_path, text)
