"""Requests beyond the default `jute.maxbuffer`, and those beyond the configured one."""

from __future__ import annotations

import json
from collections.abc import Iterator
from itertools import islice

import pytest
from click.testing import CliRunner

from tests.harness import wire
from tests.harness.admin import ON, STREAM, Listener, began
from tests.harness.monitoring import AUDIT, audit_lines
from tests.harness.waiting import until
from zkd.base import budget
from zkd.base.jute.protocol import Err
from zkd.cli.check import check
from zkd.ops.diagnosis.transactions import newest
from zkd.testing import server as zkd_server
from zkd.testing.throwaway import Server

MAXBUFFER = 5_000_000
SIZE = 2_500_000
"""More than twice the default of `jute.maxbuffer`."""
READS_MAX = 10
REPLY_MAX = 3_000_000


@pytest.fixture(name="server", scope="module")
def _server() -> Iterator[Server]:
    settings = {
        "jute.maxbuffer": MAXBUFFER,
        "multiRead.maxOps": READS_MAX,
        "multiRead.maxResponseBytes": REPLY_MAX,
    }
    with zkd_server(ON | STREAM | AUDIT | settings) as running:
        yield running


def test_what_follows_the_log_sees_large_transactions(server: Server) -> None:
    """The audit log, the change stream, `zkd check` and the list of transactions."""
    events = Listener(began(server), "/changes?path=/large&after=0").events()
    client = wire.Client(server.port, 30)  # a session before the stream has begun would be a gap
    data = b"a" * SIZE
    assert client.call(wire.CREATE, wire.create("/large", data, wire.OPEN, 0))[0] == 0
    assert client.call(wire.SET_DATA, wire.set_data("/large", data, -1))[0] == 0
    parts = [
        (wire.SET_DATA, wire.set_data("/large", data, -1)),
        (wire.DELETE, wire.versioned("/large", -1)),
    ]
    assert client.call(wire.MULTI, wire.multi(parts))[0] == 0
    client.close()

    changes = [event["changes"] for name, event in islice(events, 3) if name == "change"]
    assert [[one["kind"] for one in change] for change in changes] == [
        ["create"], ["set_data"], ["set_data", "delete"],
    ]  # fmt: skip
    events.close()
    assert [len(change[0]["data"]) for change in changes] == [SIZE] * 3

    def audited() -> list[str]:
        fields = [line for line in audit_lines(server) if "znode=/large" in line]
        return [line.partition("operation=")[2].split("\t")[0] for line in fields]

    until(lambda: audited() == ["create", "setData", "setData", "delete"])

    found = [
        [(change.op, change.path) for change in one.changes]
        for one in newest(server.data_dir, 1 << 62, "/large", pytest.fail)
    ]
    assert found == [
        [("setData", "/large"), ("delete", "/large")], [("setData", "/large")],
        [("create", "/large")],
    ]  # fmt: skip
    checked = CliRunner().invoke(check, ["--data", str(server.data_dir), "--json"])
    assert json.loads(checked.output)["sound"]


@pytest.mark.parametrize("head", ["whole", "length"])
def test_a_request_beyond_maxbuffer_is_named_in_the_log(server: Server, head: str) -> None:
    client = wire.Client(server.port)
    path = f"/beyond-{head}"
    payload = wire.request(7, wire.SET_DATA, wire.set_data(path, bytes(MAXBUFFER), -1))
    client.socket.sendall(wire.frame(payload)[: 1000 if head == "whole" else 4])
    client.wait_closed()
    client.drop()

    def named() -> str:
        lines = server.log.read_text().splitlines()
        session = hex(client.session.session)
        return next((line for line in lines if "client.refused" in line and session in line), "")

    line = until(named)
    told = {"reason=frame.length", f"length={len(payload)}", f"limit={MAXBUFFER}",
            "key=jute.maxbuffer"}  # fmt: skip
    assert told <= set(line.split())
    assert (f"path={path}" in line and "op=SETD" in line) == (head == "whole")


def test_a_multiread_beyond_its_limits_is_an_error(server: Server) -> None:
    client = wire.Client(server.port)
    assert client.call(wire.CREATE, wire.create("/m", bytes(1_000_000), wire.OPEN, 0))[0] == 0
    small, large = (wire.GET_CHILDREN, wire.watched("/m")), (wire.GET_DATA, wire.watched("/m"))

    def read(*reads: tuple[int, bytes]) -> tuple[int, int]:
        err, body = client.call(wire.MULTI_READ, wire.multi(reads))
        return err, len(body)

    assert read(*[small] * READS_MAX)[0] == 0
    assert read(*[small] * (READS_MAX + 1)) == (Err.BAD_ARGUMENTS, 0)
    assert read(large, large)[0] == 0
    assert read(large, large, large) == (Err.BAD_ARGUMENTS, 0)
    assert read(small)[0] == 0  # the session continues
    client.close()
    log = server.log.read_text()
    for key, limit in (("maxOps", READS_MAX), ("maxResponseBytes", REPLY_MAX)):
        assert f"key=multiRead.{key} limit={limit}" in log


def test_a_client_that_takes_a_huge_reply_keeps_its_connection(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """One reply with more bytes than a slow client may leave waiting."""
    monkeypatch.setattr(wire, "FRAME_BYTES_MAX", 1 << 28)
    with zkd_server({"multiRead.maxResponseBytes": 0, "memory.budget": "512MB"}) as server:
        client = wire.Client(server.port, 60)
        assert client.call(wire.CREATE, wire.create("/m", bytes(1_000_000), wire.OPEN, 0))[0] == 0
        reads = wire.multi([(wire.GET_DATA, wire.watched("/m"))] * 70)
        err, body = client.call(wire.MULTI_READ, reads)
        assert err == 0
        assert len(body) > budget.CLIENT_REPLIES.of(budget.SMALL_BUDGET)
        assert client.call(wire.EXISTS, wire.watched("/m"))[0] == 0
        client.close()
