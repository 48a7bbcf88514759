"""A mistake in zkd that a write brings out fails the write, if the state is still known."""

from __future__ import annotations

import pytest
from tree_support import SESSION, Registry, Server

from tests.harness import wire
from zkd.base.jute.protocol import Err, Op
from zkd.tree.prepare import Preparer
from zkd.tree.state import TreeState

GOOD = wire.create("/a", b"1", wire.OPEN, 0)
BAD = wire.create("/b", b"1", [(31, "digest", "ann:x")], 0)


class Broken(Registry):
    """Raises for each entry of an ACL that it has to check."""

    def __init__(self, error: Exception) -> None:
        self.error = error

    def is_valid(self, scheme: str, id_: str) -> bool:
        raise self.error


def failing(error: Exception) -> tuple[Server, list[tuple[BaseException, int, int]]]:
    """A server with that registry, and the mistakes that it reports."""
    server = Server()
    server.preparer = Preparer(server.state, server.settings, Broken(error))
    reported: list[tuple[BaseException, int, int]] = []
    server.preparer.on_defect = lambda *what: reported.append(what)
    return server, reported


@pytest.mark.parametrize(
    ("op", "body"),
    [(Op.CREATE, BAD), (Op.MULTI, wire.multi([(wire.CREATE, GOOD), (wire.CREATE, BAD)]))],
)
def test_the_write_fails_and_the_log_gives_the_same_tree(op: int, body: bytes) -> None:
    error = KeyError("a mistake")
    server, reported = failing(error)
    assert server.create("/before", b"")[0] == 0
    err, _, effects, results = server.ask(op, body)
    assert (err, effects, results) == (Err.MARSHALLING_ERROR, [], None)
    assert reported == [(error, op, SESSION)]
    assert server.ask(Op.CREATE, GOOD)[0] == 0
    other = TreeState(server.base, cache_bytes=1 << 20, settings=server.settings)
    for _, txn, _, _ in server.log:
        other.apply(txn)
    state = server.state
    assert (other.zxid, other.digest, other.node_count) == (3, state.digest, state.node_count)
    assert other.digest_mismatches == 0


@pytest.mark.parametrize("error", [OSError(5, "Input/output error"), MemoryError()])
def test_a_fault_of_the_machine_is_not_the_requests(error: Exception) -> None:
    server, reported = failing(error)
    with pytest.raises(type(error)):
        server.ask(Op.CREATE, BAD)
    assert reported == []


def test_a_mistake_in_the_middle_of_a_change_is_raised() -> None:
    server, reported = failing(KeyError())
    server.create("/a", b"")
    root = server.state.nodes.changed()["/"]
    root.stat = root.stat[:60]  # without the pzxid, which only the change reads
    with pytest.raises((IndexError, ValueError)):
        server.ask(Op.DELETE, wire.versioned("/a", -1))
    assert reported == []
