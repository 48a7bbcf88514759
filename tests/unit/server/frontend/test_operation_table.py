"""Each operation has one row in zkd/base/jute/names.py, and the front-end reports it by that."""

from __future__ import annotations

import pytest
from one_process import InOneProcess

from tests.harness import wire
from zkd.base.bus.queries import Statistics
from zkd.base.jute import names
from zkd.base.jute.messages import REQUESTS
from zkd.base.jute.protocol import Op

PAGE = wire.text("/zookeeper") + wire.text("") + wire.int_(10)


def counts(front: InOneProcess) -> dict[str, int]:
    metrics = front.frontend.queries.reply(Statistics(["metrics"]))["metrics"]
    return {name[9:]: count for name, count in metrics.items() if name.startswith("op_count_")}


def test_each_opcode_has_one_row() -> None:
    opcodes = [op for constant, op in vars(Op).items() if constant.isupper()]
    assert sorted(row.op for row in names.OPERATIONS) == sorted(set(opcodes)) == sorted(opcodes)


def test_each_handler_has_a_row_and_each_local_row_has_a_handler(begin) -> None:
    front = begin(**{"clickhouse.extensions": "true"})
    assert front.frontend.reads.handlers.keys() == names.LOCAL_OPS


def test_a_label_stands_for_one_name() -> None:
    for row in names.OPERATIONS:
        assert not row.label or names.op_name(row.label) == row.name


def test_an_operation_has_a_path_if_its_record_begins_with_one() -> None:
    for op, record in REQUESTS.items():
        assert (next(iter(record.__annotations__)) == "path") == (op in names.WITH_PATH), op


def test_each_read_counts_once_in_its_own_metric(begin) -> None:
    """The requests share one update of the metrics, and several of them share a metric."""
    front = begin(**{"clickhouse.extensions": "true"})
    client = front.client()
    expected = counts(front)
    for op in sorted(names.LOCAL_OPS - {Op.AUTH, Op.SASL}):
        client.request(op, wire.text("/none") + bytes(5))
        expected[names.OP_METRICS[op]] += 1
        expected["total"] += 1
    assert counts(front) == expected


def test_the_paginated_listing_has_its_label_and_path(front: InOneProcess) -> None:
    client = front.client()
    err, body = client.ask(Op.GET_CHILDREN_PAGE, PAGE)
    assert (err, body[:-68]) == (0, wire.texts(["config", "quota"]) + b"\0")
    requests = front.frontend.queries.reply(Statistics(["requests"]))["requests"]
    assert requests[-1][4:6] == ("GETP", "/zookeeper")
    assert names.op_name("GETP") == "getChildren"


@pytest.mark.parametrize("op", [Op.GET_CHILDREN, Op.GET_CHILDREN2])
def test_a_paginated_listing_counts_beside_an_ordinary_one(front: InOneProcess, op: int) -> None:
    client = front.client()
    client.ask(op, wire.watched("/"))
    client.ask(Op.GET_CHILDREN_PAGE, PAGE)
    assert counts(front)["get_children"] == 2
