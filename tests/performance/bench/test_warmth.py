"""The rule that ends a warm-up, on simulated servers with noisy rates."""

import random

import pytest

from tests.performance.bench import warmth


def simulate(curve, rule, seed, window_s=1.0):
    """Warm up a server whose rate at each time is `curve`, with 15% of noise."""
    dice, now = random.Random(seed), [0.0]

    def window():
        now[0] += window_s
        return curve(now[0]) * dice.uniform(0.85, 1.15)

    return warmth.warm_up(window, rule, lambda: now[0])


def test_noise_does_not_keep_a_warm_server_waiting():
    found = [simulate(lambda _: 1000, warmth.CASE, seed) for seed in range(500)]
    assert all(one.warm and 6 <= one.seconds <= 12 for one in found)


def test_a_plateau_does_not_end_the_warm_up_of_new_jvms():
    def curve(second):
        return 400 if second < 40 else min(1000, 400 + 40 * (second - 40))

    for seed in range(100):
        found = simulate(curve, warmth.new_jvm(3), seed, window_s=5)
        assert found.warm
        assert 60 <= found.seconds <= 100


@pytest.mark.parametrize("curve", [lambda second: 1.2**second, lambda _: 0])
def test_a_server_that_keeps_rising_or_never_answers_stays_cold(curve):
    found = simulate(curve, warmth.CASE, seed=1)
    assert (found.warm, found.seconds) == (False, warmth.CASE.max_s)


def test_only_a_clear_rise_of_the_rounds_counts():
    assert warmth.rising([70, 75, 72, 80, 90, 85, 95, 99, 97])
    assert not warmth.rising([99, 95, 97, 90, 85, 80, 72, 75, 70])
    assert not warmth.rising([90, 91, 92, 93, 94, 95, 96, 97, 98])
    assert not warmth.rising([70, 101, 72, 80, 90, 85, 95, 99, 97])
    dice = random.Random(1)
    noise = [[dice.uniform(85, 115) for _ in range(9)] for _ in range(1000)]
    assert sum(map(warmth.rising, noise)) < 20
