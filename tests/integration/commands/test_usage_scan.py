"""`zkd du` gets the same rows from a local server's files as from its answers."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from kazoo.security import make_digest_acl

from tests.harness.servers import Server
from tests.integration.conftest import RunZkd
from zkd import config
from zkd.ops.client.subtree import scanning
from zkd.ops.client.subtree.usage import Usages
from zkd.ops.local.processes import refresh_tree_file
from zkd.storage.treefile import siblings


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    """A server with closed znodes, and with changes that its tree file lacks."""
    with Server({"frontends": "1"}) as one:
        client = one.client()
        client.add_auth("digest", "ann:secret")
        closed = [make_digest_acl("ann", "secret", all=True)]
        for top in ("/a", "/a/é", "/a-b", "/a/é/0/deep"):
            for number in range(7):
                client.create(f"{top}/{number}", b"x" * number, makepath=True)
        for path in ("/a/é/0", "/a/3", *(f"/a-b/{number}" for number in range(7))):
            client.set_acls(path, closed)
        refresh_tree_file(config.load(one.config), age_s=0.0)
        client.delete("/a/é/4")
        client.set("/a/é/5", b"longer than before")
        client.set_acls("/a/é/6", closed)
        client.create("/a/1/new/below", None, makepath=True)
        yield one


@pytest.mark.parametrize("login", [(), ("-a", "digest:ann:secret")])
@pytest.mark.parametrize(("top", "depth"), [("/", 0), ("/", 2), ("/a", 1), ("/a/é", 9)])
def test_a_scan_counts_what_the_session_can_read(
    server: Server,
    run_zkd: RunZkd,
    monkeypatch: pytest.MonkeyPatch,
    login: tuple[str, ...],
    top: str,
    depth: int,
) -> None:
    command = "du", top, server.hosts, f"--depth={depth}", "--json", *login
    served = run_zkd(*command)
    assert served[0] == (0 if login else 1)
    monkeypatch.setattr(scanning, "FEW_ZNODES", 0)
    monkeypatch.setattr(siblings, "SLICE_ROWS", 3)
    monkeypatch.delattr(Usages, "count_served")
    assert run_zkd(*command) == served


def test_a_chroot_and_a_proxy_are_asked(
    server: Server, run_zkd: RunZkd, monkeypatch: pytest.MonkeyPatch
) -> None:
    expected = [run_zkd("du", "/", server.hosts + chroot) for chroot in ("", "/a")]
    monkeypatch.setattr(scanning, "FEW_ZNODES", 0)
    assert run_zkd("du", "/", f"{server.hosts}/a") == expected[1]
    monkeypatch.setattr("zkd.ops.local.listeners.folder_at", lambda *_: None)
    assert run_zkd("du", "/", server.hosts) == expected[0]
