"""The workloads of applications have the recorded shape, and a real server answers them."""

from __future__ import annotations

import struct
from collections import deque
from dataclasses import replace

import pytest

from tests.compatibility.applications.mix import Connection, Mix
from tests.harness import wire
from tests.performance.bench import clickhouse, generator, mixes
from tests.performance.bench.generator import Case, Timing
from zkd import testing

pytestmark = pytest.mark.suite("scale")


@pytest.fixture(scope="module")
def server():
    generator.build()
    with testing.server(frontends=1) as running:
        yield running


def summary(lap):
    """The mix of a lap that a server answers as late as the depths allow."""
    mix, replies = Mix(), deque()
    connection = Connection(mix)
    connection.from_client(wire.frame(wire.connect_request()))
    connection.from_server(wire.frame(struct.pack(">iiq", 0, 1, 1) + wire.buffer(b"")))
    for xid, (depth, step) in enumerate(lap):
        while len(replies) >= depth:
            connection.from_server(replies.popleft())
        connection.from_client(wire.frame(wire.request(xid, step.op, step.request)))
        body = step.begins.ljust(4 if step.length < 0 else step.length, b"\0")
        replies.append(wire.frame(struct.pack(">iqi", xid, 1, step.err) + body))
    return mix.summary()


def shares(mix, measure):
    played = {op: one for op, one in mix["operations"].items() if op in mixes.PLAYED}
    total = sum(one["count"] for one in played.values())
    return {op: measure(played[op]) / total if op in played else 0 for op in mixes.PLAYED}


@pytest.mark.parametrize("application", mixes.WORKLOADS)
def test_a_lap_has_the_shape_of_the_recorded_mix(application):
    recorded = mixes.recorded(application)
    played = summary(mixes.Planner(recorded, 3).lap())
    counts = {op: one["count"] for op, one in recorded["operations"].items() if op != "ping"}
    assert sum(counts.get(op, 0) for op in mixes.PLAYED) > 0.95 * sum(counts.values())
    for measure in (
        lambda one: one["count"],
        lambda one: one.get("watches", 0),
        lambda one: sum(one.get("errors", {}).values()) * ("parts" not in one),
    ):
        assert shares(played, measure) == pytest.approx(shares(recorded, measure), abs=0.02)
    for op, share in shares(recorded, lambda one: one["count"]).items():
        ours, theirs = played["operations"].get(op), recorded["operations"].get(op)
        for key in {"in_flight", "data_bytes", "parts"} & set(theirs if share > 0.05 else ()):
            assert theirs[key]["p10"] <= ours[key]["p50"] <= theirs[key]["p90"], (op, key)


def test_the_multis_of_clickhouse_have_the_recorded_parts_and_succeed():
    lap = list(mixes.Planner(clickhouse.MIX, 3).lap())
    played = summary(lap)
    parts = {op: one["count"] for op, one in played["multi_parts"].items()}
    found = {op: count / sum(parts.values()) for op, count in parts.items()}
    assert found == pytest.approx(clickhouse.PART_SHARES, abs=0.03)
    operations = len(lap) - played["operations"]["multi"]["count"] + sum(parts.values())
    assert operations / len(lap) == pytest.approx(68 / 41.5, rel=0.05)
    failed = [step for _, step in lap if step.begins == wire.int_(wire.ERROR)]
    assert len(failed) < 5


@pytest.mark.parametrize("application", mixes.WORKLOADS)
def test_a_server_gives_the_expected_replies_and_nothing_is_left(server, application):
    result = generator.run(server.hosts, Case(application, 2), Timing(1.0, 0.0))
    assert (result.bad, result.complaints) == (0, "")
    assert result.ops > 0
    assert server.client().exists(mixes.ROOT) is None


def test_a_written_value_differs_in_each_session_and_lap(server, tmp_path):
    right = mixes.Step(wire.EXISTS, wire.watched("/"), 68)
    request = wire.create("/varied-", b"$$$$" + b"0" * 28, wire.OPEN, wire.SEQUENTIAL)
    steps = (right, right, mixes.Step(wire.CREATE, request, -1))
    (tmp_path / "script").write_bytes(b"".join(wire.vector([one.encoded(1)]) for one in steps))
    options = ("--script", str(tmp_path / "script"))
    client = server.client()
    while len(names := [name for name in client.get_children("/") if "varied" in name]) < 10:
        assert not generator.run(
            server.hosts, Case("script", 2), Timing(0.1, 0), options=options
        ).bad
    assert len({client.get(f"/{name}")[0] for name in names}) == len(names)
    assert b"$$$$" in mixes.script("solr", 3)


@pytest.mark.parametrize(
    ("change", "kind"),
    [({"err": wire.NO_NODE}, "error"), ({"length": 5}, "format"), ({"begins": b"x"}, "data")],
)
def test_an_unexpected_reply_is_counted(server, tmp_path, change, kind):
    right = mixes.Step(wire.EXISTS, wire.watched("/"), 68)
    steps = (right, replace(right, **change), right)
    (tmp_path / "script").write_bytes(b"".join(wire.vector([one.encoded(1)]) for one in steps))
    options = ("--script", str(tmp_path / "script"))
    result = generator.run(server.hosts, Case("script", 1), Timing(0.05, 0.0), options=options)
    assert result.bad_kinds == {kind: 1}
