"""A migration from ClickHouse Keeper by export and import.

The stand-in follows Keeper's source in src/Coordination: `fixupACL` stores an open ACL as an empty
list, `deserializeStorageData` keeps the stored cversion of Apache ZooKeeper, and
`initializeSystemNodes` creates /keeper with an empty stat.
"""

from __future__ import annotations

import io
import json
import socketserver
import struct
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from kazoo.security import OPEN_ACL_UNSAFE, READ_ACL_UNSAFE

from tests.harness import wire
from tests.integration.conftest import RunZkd
from zkd.testing import Server

CVERSIONS = {
    "/": 1,
    "/keeper": 0,
    "/keeper/api_version": 0,
    "/table": 3,
    "/table/block_numbers": 701,
    "/table/log": 1000,
    "/table/log/log-0000000999": 0,
    "/table/read_only": 0,
}
READS = (wire.EXISTS, wire.GET_DATA, wire.GET_ACL, wire.GET_CHILDREN, wire.SYNC)
PART = struct.Struct(">i?i")


def sized(stream: io.BufferedIOBase) -> bytes:
    return stream.read(int.from_bytes(stream.read(4)))


def answer(op: int, request: io.BytesIO) -> bytes:
    """Return the record that answers a read of an existing znode."""
    path = sized(request).decode()
    request.read(1)  # the watch
    names = [Path(one).name for one in CVERSIONS if one != "/" and Path(one).parent == Path(path)]
    zxid = int(path.startswith("/table"))
    stat = wire.RAW_STAT.pack(zxid, zxid, 0, 0, 0, CVERSIONS[path], 0, 0, 1, len(names), zxid)
    acl = wire.acls([(1, "world", "anyone")] if path.endswith("read_only") else [])
    records = stat, wire.buffer(b"x") + stat, acl + stat, wire.texts(names), wire.text(path)
    return records[READS.index(op)]


@pytest.fixture
def keeper() -> Iterator[str]:
    """The address of the stand-in. Keeper closes a connection at an unknown operation."""
    unknown = []

    class Connection(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            timeout = sized(self.rfile)[12:16]
            self.wfile.write(wire.frame(bytes(4) + timeout + wire.long(1) + wire.buffer(bytes(16))))
            while frame := sized(self.rfile):
                op = int.from_bytes(frame[4:8], signed=True)
                request, body = io.BytesIO(frame[8:]), b""
                if op == wire.MULTI_READ:
                    while (part := PART.unpack(request.read(PART.size))[0]) != -1:
                        body += PART.pack(part, False, 0) + answer(part, request)
                    body += PART.pack(-1, True, -1)
                elif op in READS:
                    body = answer(op, request)
                elif op not in (wire.PING, wire.CLOSE_SESSION):
                    unknown.append(op)
                    return
                self.wfile.write(wire.frame(frame[:4] + wire.long(1) + wire.int_(0) + body))

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Connection) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        yield f"127.0.0.1:{server.server_address[1]}"
        server.shutdown()
    assert not unknown


@pytest.mark.zookeeper(**{"clickhouse.extensions": "true"})
def test_the_tree_of_a_converted_keeper_keeps_its_acls_and_counters(
    keeper: str, zookeeper: Server, run_zkd: RunZkd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "keeper.jsonl"
    with monkeypatch.context() as patch:
        patch.setattr(sys.stderr, "isatty", lambda: True)  # a progress bar wants the total
        assert run_zkd("subtree", "export", "/", keeper, "--output", file)[0] == 0
    status, text = run_zkd("subtree", "import", file, zookeeper.hosts, "--counters", "keep")
    assert status == 0, text
    client = zookeeper.client()
    assert sorted(client.get_children("/")) == ["table", "zookeeper"]
    assert client.get("/table/log/log-0000000999")[0] == b"x"
    assert client.get_acls("/table")[0] == OPEN_ACL_UNSAFE
    assert client.get_acls("/table/read_only")[0] == READ_ACL_UNSAFE

    # zkd announces Keeper's operations, but counts as Apache ZooKeeper does.
    last = run_zkd("subtree", "export", "/table", zookeeper.hosts)[1].splitlines()[-1]
    assert json.loads(last)["counters"] == {"block_numbers": 701, "log": 1000}
    assert client.create("/table/block_numbers/", sequence=True).endswith("0701")


def test_du_measures_a_keeper(keeper: str, run_zkd: RunZkd) -> None:
    assert json.loads(run_zkd("du", "/table", keeper, "--json")[1])["rows"][0]["znodes"] == 5
