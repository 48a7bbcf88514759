"""The files of etcdctl and of Consul as znodes."""

from __future__ import annotations

import json
from base64 import b64encode

import pytest

from tests.harness.errors import raises
from zkd.ops.client.subtree.key_values import parse


def etcd(*keys: bytes, **more: object) -> bytes:
    pairs = [{"key": b64encode(key).decode(), "value": "dg==", **more} for key in keys]
    return json.dumps({"header": {"revision": 3}, "kvs": pairs, "count": len(keys)}).encode()


def test_keys_of_etcd_get_parents_and_leases_make_leaves_ephemeral() -> None:
    found = parse(etcd(b"/a/b/c", b"a", b"a-b", lease=7), "etcd", "f")
    assert [(one.path, one.data, one.kind) for one in found.znodes] == [
        ("", b"", "persistent"),
        ("a", b"v", "persistent"),
        ("a-b", b"v", "ephemeral"),
        ("a/b", b"", "persistent"),
        ("a/b/c", b"v", "ephemeral"),
    ]
    assert found.implied == {"", "a/b"}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("order", [1, -1])
def test_folders_of_consul(encoding: str, order: int) -> None:
    keys = [{"key": "a", "flags": 0, "value": "dg=="}, {"key": "a/", "flags": 0, "value": ""}]
    found = parse(json.dumps(keys[::order], indent=1).encode(encoding), "consul", "f")
    assert [(one.path, one.data) for one in found.znodes] == [("", b""), ("a", b"v")]


@pytest.mark.parametrize(
    ("content", "code", "fact"),
    [
        (etcd(b"a//b"), "invalid_path", "'a//b'"),
        (etcd(b"a/../b"), "invalid_path", "'a/../b'"),
        (etcd(b"a\x00"), "invalid_path", r"'a\x00'"),
        (etcd(b"\xff"), "wrong_encoding", "UTF-8"),
        (etcd(b"a", b"/a"), "duplicate_path", "'/a'"),
        (etcd(b"a", value="?"), "wrong_encoding", "base64"),
        (etcd(b"a")[:-3], "invalid_syntax", "JSON"),
        (b'{"kvs": [], "more": true}', "truncated", "--limit"),
        (b'{"kvs": [3]}', "unknown_format", '"key"'),
        (b"[]", "unknown_format", "etcdctl"),
    ],
)
def test_what_is_refused(content: bytes, code: str, fact: str) -> None:
    with raises(code, fact):
        parse(content, "etcd", "f")
