"""When a server may begin a new ensemble without the others."""

from __future__ import annotations

import pytest

from tests.unit.ops.ensemble.test_ensemble_members import GROUPS, THREE
from zkd.config.servers import parse_membership
from zkd.ops.ensemble.recovery import Held, refusals

OWN = Held("here", 2, 0x200000005)


@pytest.mark.parametrize(
    ("lines", "running", "others", "reason"),
    [
        (THREE, [], [], ""),
        (THREE, [2], [], "servers 1, 2 are a majority"),
        (GROUPS, [2, 3, 4], [], ""),
        (GROUPS, [2, 4, 5], [], "servers 1, 2, 4, 5 are a majority"),
        (THREE, [], [Held("/b", 2, 0x200000005)], ""),
        (THREE, [], [Held("/b", 2, 0x200000006)], "/b has newer transactions, up to 0x200000006"),
        (THREE, [], [Held("/b", 1, 0x100000009)], ""),
        (THREE, [], [Held("/b", 3, 0x100000009)], "run this command on that server instead"),
    ],
)
def test_a_new_ensemble_is_refused_while_there_is_a_better_way(
    lines: str, running: list[int], others: list[Held], reason: str
) -> None:
    found = " ".join(refusals(parse_membership(lines), 1, running, OWN, others))
    assert reason in found
    assert bool(found) == bool(reason)
