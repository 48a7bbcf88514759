"""The end of a session whose ephemerals cannot be read at that moment."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from time import monotonic
from typing import Any

import pytest
from peer_support import FRONT_END, transactions
from test_standalone import Server

from tests.harness import wire
from zkd.base.bus import messages as bus
from zkd.base.bus.txns import BODY, EFFECTS, ZXID
from zkd.base.jute.protocol import Op
from zkd.config.derived import storage_settings
from zkd.server.peer.process import PeerProcess
from zkd.storage.engine import Engine
from zkd.storage.errors import RowDamaged
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.txnlog.replay import replayer
from zkd.tree.effects import DELETED


def restart(server: Server, living: list[Any]) -> None:
    """Write the transactions into the tree on disk, and start a peer with an empty cache."""
    config, txns = server.child.config, transactions(server.bus.take("storage"))
    settings = storage_settings(config)
    folders = config.data_dir, config.data_log_dir
    with closing(Engine(*folders, settings, effects_of=replayer(settings))) as engine:
        incarnation = engine.open_incarnation()
        engine.append(txns)
    server.peer.validator.drop()
    server.peer = PeerProcess(server.child)  # type: ignore[arg-type]
    server.launches(storage=3)
    server.hears(bus.JoinMessage("frontend 1", FRONT_END, living))
    server.opened(incarnation, txns[-1][ZXID])


def deleted(server: Server, after_s: float = 0.0) -> list[list[str]]:
    """The paths that each transaction deletes, up to some seconds from now."""
    server.peer.role.tick(monotonic() + after_s)
    txns = transactions(server.bus.take("storage"))
    return [[effect[1] for effect in txn[EFFECTS] if effect[0] == DELETED] for txn in txns]


@pytest.fixture(name="unreadable")
def _unreadable(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """The paths whose rows the disk fails to read."""
    paths: set[str] = set()
    read = TreeReader.node

    def node(reader: TreeReader, path: str) -> Any:
        if path in paths:
            raise RowDamaged("a failed read, by the test", path)
        return read(reader, path)

    monkeypatch.setattr(TreeReader, "node", node)
    return paths


@pytest.fixture(name="server")
def _server(tmp_path: Path) -> Server:
    """Connection 5 has a session with the ephemerals /a and /b, which are only on disk."""
    server = Server(tmp_path)
    server.begin()
    server.asks((5, 0, bus.NEW_SESSION, (10000, [])))
    for path in ("/a", "/b"):
        server.asks((5, 1, Op.CREATE, wire.create(path, b"", wire.OPEN, 1)))
    restart(server, [(5, *server.peer.sessions.owners, [])])
    return server


@pytest.mark.parametrize(
    ("path", "first", "then"), [("/a", ["/b"], ["/a"]), ("/", [], ["/a", "/b"])]
)
def test_an_ephemeral_is_deleted_when_it_can_be_read_again(
    server: Server, unreadable: set[str], path: str, first: list[str], then: list[str]
) -> None:
    unreadable.add(path)
    server.asks((5, 2, Op.CLOSE_SESSION, b""))
    assert deleted(server) == [first]
    assert deleted(server, 1) == [], "lasting damage causes no transactions"
    unreadable.clear()
    assert deleted(server, 4) == [then]
    assert deleted(server, 100) == []


def test_a_replay_that_can_read_everything_gives_the_same_tree(
    server: Server, unreadable: set[str]
) -> None:
    unreadable.add("/a")
    server.asks((5, 2, Op.CLOSE_SESSION, b""))
    unreadable.clear()
    server.peer.role.tick(monotonic())
    validator = server.peer.validator
    with closing(validator.open_tree()) as base:
        replayed = validator.state_over(base)
        for txn in transactions(server.bus.take("storage")):
            replayed.apply(txn[BODY])
    assert validator.tree is not None
    assert replayed.digest == validator.tree.digest


def test_an_ephemeral_that_was_left_is_deleted_after_a_restart(
    server: Server, unreadable: set[str]
) -> None:
    unreadable.add("/a")
    server.asks((5, 2, Op.CLOSE_SESSION, b""))
    restart(server, [])
    unreadable.clear()
    assert deleted(server) == [["/a"]]


def test_the_ephemerals_of_a_live_session_stay(server: Server) -> None:
    assert deleted(server) == []


def test_a_session_is_not_closed_again_for_an_ephemeral_whose_row_is_missing(
    server: Server, unreadable: set[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    unreadable.add("/a")
    server.asks((5, 2, Op.CLOSE_SESSION, b""))
    assert deleted(server) == [["/b"]]
    read = TreeReader.node
    monkeypatch.setattr(TreeReader, "node", lambda at, one: None if one == "/a" else read(at, one))
    assert deleted(server, 100) == []
