"""Paths, ACLs and errors as zkCli has them."""

from __future__ import annotations

import pytest

from zkd.base.jute.protocol import letters
from zkd.base.jute.records import ACL, Id
from zkd.ops.client.session import ZkError
from zkd.ops.client.text import (
    NotSent,
    check_path,
    code_message,
    data_object,
    explain,
    hexadecimal,
    parse_acl,
)


@pytest.mark.parametrize("path", ["/", "/a", "/a/b.c", "/.a", "/...", "/ä/日本"])
def test_good_paths(path: str) -> None:
    assert check_path(path) == path


@pytest.mark.parametrize(
    ("path", "message"),
    [
        ("", "Path length must be > 0"),
        ("a", "Path must start with / character"),
        ("/a/", "Path must not end with / character"),
        ("//a", 'Invalid path string "//a" caused by empty node name specified @1'),
        ("/a//b", 'Invalid path string "/a//b" caused by empty node name specified @3'),
        ("/a/../b", 'Invalid path string "/a/../b" caused by relative paths not allowed @4'),
        ("/a/.", 'Invalid path string "/a/." caused by relative paths not allowed @3'),
        ("/a\0", 'Invalid path string "/a\0" caused by null character not allowed @2'),
        ("/\x1f", 'Invalid path string "/\x1f" caused by invalid character @1'),
        ("/\ue000", 'Invalid path string "/\ue000" caused by invalid character @1'),
        ("/\U0001f600", 'Invalid path string "/\U0001f600" caused by invalid character @1'),
    ],
)
def test_bad_paths_are_refused_in_apaches_words(path: str, message: str) -> None:
    with pytest.raises(NotSent) as refused:
        check_path(path)
    assert str(refused.value) == message


def test_acls() -> None:
    acl, complaints = parse_acl("world:anyone:cdrwa,digest:bob:hash=:r,ip:::1:rx,nothing")
    assert acl == [
        ACL(31, Id("world", "anyone")),
        ACL(1, Id("digest", "bob:hash=")),
        ACL(1, Id("ip", "::1")),
    ]
    assert complaints == ["Unknown perm type: x", "nothing does not have the form scheme:id:perm"]
    assert letters(31) == "cdrwa"
    assert letters(3) == "rw"


def test_errors_in_zkclis_words() -> None:
    assert explain(ZkError(-101, "/a")) == "Node does not exist: /a"
    assert explain(ZkError(-8, None)) == "Arguments are not valid : null"
    assert explain(ZkError(-4, "/a")) == "KeeperErrorCode = ConnectionLoss for /a"
    assert code_message(ZkError(-114, "/a")) == "KeeperErrorCode = InvalidACL for /a"
    assert code_message(ZkError(-999, None)) == "KeeperErrorCode = Unknown error -999"


def test_values_for_json() -> None:
    assert data_object(None) == {"data": None}
    assert data_object("ä".encode()) == {"data": "ä"}
    assert data_object(b"\xff") == {"data_base64": "/w=="}
    assert hexadecimal(-1) == "0xffffffffffffffff"
