"""The floor: every step can be measured, and the sums follow the path of a write."""

import itertools

from tests.performance.bench import floor
from tests.performance.bench.floor import Cost


def test_every_step_takes_time():
    costs = {(step, 100, 1): floor.measure(step, 100, 1, 0.005) for step in floor.STEPS}
    assert all(cost.wall_us > 0 and cost.cpu_us > 0 for cost in costs.values())
    assert costs[floor.UNIX, 100, 1].switches > 0
    assert floor.tables(costs).count(f"| {floor.ROW} | 100 | 1 |") == 3


def test_members_wait_in_parallel_but_all_use_cpu_time():
    each = {floor.TCP: 1, floor.UNIX: 10, floor.ROW: 100, floor.CRC: 1000}
    costs = {
        (step, 100, batch): Cost(*[each[step]] * 4)
        for step, batch in itertools.product(each, (1, 8))
    }
    assert floor.path(costs, floor.ROW, 100, 1, members=1) == Cost(1121, 1121, 1121, 1121)
    assert floor.path(costs, floor.ROW, 100, 8, members=3) == Cost(1122, 3350, 3350, 3350)
