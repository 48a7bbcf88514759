"""A leader gives way to the server that the operator prefers, when that has kept up for a while."""

from __future__ import annotations

from collections.abc import Collection

from zkd.server.peer.member.leader_move import Preference


def looks(*times: tuple[float, Collection[int]], leader: int = 1) -> list[int | None]:
    """What comes of looks at these times, with these followers in step; 3 is best, then 2."""
    preference = Preference()
    return [preference.choose((3, 2), leader, in_step, now, 10.0) for now, in_step in times]


def test_the_best_server_leads_after_it_has_kept_up_for_long_enough() -> None:
    assert looks((0, {2, 3}), (9, {2, 3}), (10, {2, 3})) == [None, None, 3]


def test_who_falls_behind_begins_anew() -> None:
    assert looks((0, {3}), (5, set()), (9, {3}), (18, {3}), (19, {3})) == [None] * 4 + [3]


def test_the_second_best_leads_while_the_best_is_away() -> None:
    assert looks((0, {2}), (10, {2})) == [None, 2]
    assert looks((0, {1}), (10, {1}), leader=2) == [None, None]
    assert looks((0, {1, 2}), (99, {1, 2}), leader=3) == [None, None]


def test_a_wish_that_came_to_nothing_is_repeated_after_the_same_time() -> None:
    assert looks((0, {3}), (10, {3}), (11, {3}), (20, {3})) == [None, 3, None, 3]
