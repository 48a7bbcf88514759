"""A request that is refused for its form is logged once, with the reason."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest

from tests.harness import wire
from tests.harness.errors import assert_facts
from tests.harness.waiting import until
from tests.harness.wire import OPEN, create, int_, multi, text
from zkd import testing
from zkd.base.jute.protocol import Err, Op

TTL = wire.create_ttl("/a", b"", OPEN, 5, 1000)
KEEPERS = (502, create("/a", b"", OPEN, 0))
TWO_WITHOUT_SCHEME = ((31, None, "a"), (31, None, "b"))
REQUESTS = [
    (Op.MULTI, multi([KEEPERS]), "502"),
    (Op.MULTI, multi([(Op.CREATE, create("/a", b"", None, 0))]), "null ACL"),
    (Op.MULTI, multi([(Op.CREATE_TTL, TTL)]), "extendedTypesEnabled=true"),
    (Op.CREATE_TTL, TTL, "extendedTypesEnabled=true"),
    (Op.CREATE, create(None, b"", OPEN, 0), "path null"),
    (Op.CREATE, create("/a", b"", ((31, "digest", None),), 0), "ACL null ID"),
    (Op.CREATE, create("/a", b"", TWO_WITHOUT_SCHEME, 0), "null scheme"),
    (Op.CREATE, text("/a") + int_(100), "data length"),
    (Op.SET_DATA, text("/a"), "int 6"),
    (Op.DELETE, wire.versioned(None, -1), "path null"),
    (Op.GET_DATA, wire.watched(None), "path null"),
    (Op.EXISTS, text("/"), "watch flag"),
    (Op.ADD_WATCH, text("/") + int_(7), "mode 7"),
    (Op.REMOVE_WATCHES, text("/") + int_(9), "type 9"),
    (Op.MULTI_READ, multi([KEEPERS]), "502 multiRead"),
    (Op.SET_WATCHES, wire.set_watches(0, [None, [], []]), "watches null"),
    (Op.SYNC, int_(9), "9"),
]


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[testing.Server]:
    settings = tmp_path_factory.mktemp("log") / "log.yaml"
    settings.write_text("rate: 0\n")
    with testing.server({"frontends": "1", "log.config": str(settings)}) as server:
        yield server


def lines_of(server: testing.Server, client: wire.Client) -> list[str]:
    pattern = rf"request\.malformed session={client.session.session % 2**64:#x} .*"
    return re.findall(pattern, server.log.read_text())


@pytest.mark.parametrize(("op", "body", "reason"), REQUESTS, ids=[one[2] for one in REQUESTS])
def test_the_reason_is_logged_once(
    server: testing.Server, op: int, body: bytes, reason: str
) -> None:
    with wire.Client(server.port) as client:
        for _ in range(3):
            error, results = client.call(op, body)
            is_in_results = int_(Err.UNIMPLEMENTED) in results
            assert error in (Err.MARSHALLING_ERROR, Err.UNIMPLEMENTED) or is_in_results
        (line,) = until(lambda: lines_of(server, client))
    assert f"opcode={op} " in line
    assert_facts(line.partition(" reason=")[2], *reason.split())


def test_other_numbers_in_a_reason_make_no_further_lines(server: testing.Server) -> None:
    with wire.Client(server.port) as client:
        for op in range(500, 600):
            assert client.call(Op.MULTI, multi([(op, b"")]))[0] == Err.MARSHALLING_ERROR
        assert client.call(Op.DELETE, wire.versioned("/absent", -1))[0] == Err.NO_NODE
        assert len(lines_of(server, client)) == 1
