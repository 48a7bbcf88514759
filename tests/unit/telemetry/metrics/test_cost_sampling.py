"""Sampling by weight, and the keys under which a path counts."""

from __future__ import annotations

import random
from collections.abc import Iterator

import pytest

from zkd.telemetry.metrics.cost import SAMPLES_A_TICK, UNIT, WeightedSampler
from zkd.telemetry.metrics.shares import path_pick


@pytest.fixture(autouse=True)
def _seeded() -> Iterator[None]:
    state = random.getstate()
    random.seed(1)
    yield
    random.setstate(state)


def test_few_samples_estimate_both_frequent_and_rare_large_requests() -> None:
    sampler, small, large = WeightedSampler(True), [], []
    for _ in range(40):
        small += filter(None, [sampler.offer(UNIT) for _ in range(2000)])
        large.append(sampler.offer(1000 * UNIT))
        sampler.tick()
    assert len(small) < 40 * SAMPLES_A_TICK
    assert sum(small) == pytest.approx(40 * 2000 * UNIT, rel=0.15)
    assert large == pytest.approx([1000 * UNIT] * 40, rel=0.01)
    sampler.tick()
    assert [sampler.offer(UNIT) for _ in range(SAMPLES_A_TICK)] == [UNIT] * SAMPLES_A_TICK


def test_a_crowd_of_requests_has_fewer_samples() -> None:
    sampler, ticks = WeightedSampler(True), []
    for _ in range(31):
        ticks.append([estimate for _ in range(8000) if (estimate := sampler.offer(UNIT))])
        sampler.tick(32_000.0)
    assert sum(map(len, ticks[1:])) < 30 * SAMPLES_A_TICK * 0.6
    assert sum(map(sum, ticks)) == pytest.approx(31 * 8000 * UNIT, rel=0.15)


@pytest.mark.parametrize(
    ("path", "keys"),
    [
        ("/t/log/entry-0000000007", ("/t/log/", "/t/")),
        ("/ddl/query-0000000007/done/0000000001", ("/ddl/",)),
        ("/0000000007", ("/",)),
        ("/t/part-123456789", ("/t/part-123456789", "/t/")),
        ("/t/0000000007x", ("/t/0000000007x", "/t/")),
        ("", ()),
    ],
)
def test_sequential_znodes_count_as_their_parent(path: str, keys: tuple[str, ...]) -> None:
    assert path_pick(path) == keys
