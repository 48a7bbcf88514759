"""The judge finds each fault that it counts, and accepts both outcomes of an unknown result."""

from dataclasses import replace

import pytest

from tests.performance.elections.judge import (
    Plan,
    Report,
    Znode,
    disturbances,
    longest_wait_s,
    wrong_writes,
)

A, B = "1-0000000007", "3-0000000008"
RIGHT = [11, f"/a/{A}", 12, f"/a/{B}"]


def report(results):
    writes = [(number, number, number + 0.25, result) for number, result in enumerate(results)]
    return Report(writes, connections_lost=0, seen=12, events=2)


@pytest.mark.parametrize(
    ("results", "version", "children", "fault"),
    [
        (RIGHT, 12, {A, B}, None),
        ([11, f"/a/{A}", None, None], 12, {A, B}, None),
        ([11, f"/a/{A}", None, None], 11, {A}, None),
        (RIGHT, 12, {A, B, "3-0000000009"}, "Writes twice"),
        ([11, f"/a/{A}", 13, f"/a/{B}"], 13, {A, B}, "Writes twice"),
        ([11, f"/a/{A}", None, None], 13, {A}, "Writes twice"),
        (RIGHT, 12, {A}, "Writes missing"),
        (RIGHT, 11, {A, B}, "Writes missing"),
        ([11, f"/a/{A}", 11, f"/a/{B}"], 11, {A, B}, "Writes missing"),
        ([12, f"/a/{A}", 11, f"/a/{B}"], 12, {A, B}, "Writes out of order"),
        ([11, "/a/1-0000000009", 12, f"/a/{B}"], 12, {"1-0000000009", B}, "Writes out of order"),
    ],
)
def test_writes_are_compared_with_the_tree(results, version, children, fault):
    found = wrong_writes(report(results), Znode(10), Znode(version, frozenset(children)))
    assert +found == ({fault: 1} if fault else {})


@pytest.mark.parametrize(
    ("seen", "fault"),
    [
        (report(RIGHT), None),
        (replace(report(RIGHT), events=None), None),
        (replace(report(RIGHT), events=1), "Missed persistent events"),
        (replace(report(RIGHT), seen=11), "Missed one-time events"),
        (report([11, None]), "Unknown results"),
    ],
)
def test_events_are_compared_with_the_tree(seen, fault):
    plan = Plan("java", "/a", "server", 1, "/b", "/c", "-")
    before, after = {"/b": Znode(3), "/c": Znode(5)}, {"/b": Znode(12), "/c": Znode(7)}
    assert +disturbances(plan, seen, before, after) == ({fault: 1} if fault else {})


def test_a_failed_write_waits_until_the_next_one_succeeds():
    assert longest_wait_s(report(RIGHT)) == 0.25
    assert longest_wait_s(report([11, None, None, f"/a/{B}"])) == 2.25
