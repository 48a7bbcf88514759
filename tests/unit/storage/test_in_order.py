"""zkd.storage.treefile.writer.in_order: the merge of sorted runs."""

from __future__ import annotations

import random

import pytest

from zkd.storage.treefile.writer import RUN, SAMPLED, in_order


@pytest.mark.parametrize("seed", range(20))
def test_the_pieces_are_all_of_the_runs_in_order(seed: int) -> None:
    chance = random.Random(seed)
    paths = [f"/{chance.randrange(1 << 40):x}" for _ in range(chance.choice((0, 1, 500, 20_000)))]
    if seed % 2:  # as sequential nodes come
        paths.sort()
    runs = [sorted(paths[at : at + RUN]) for at in range(0, len(paths), RUN)]
    pieces = list(in_order(runs))
    assert [path for piece in pieces for path in piece] == sorted(paths)
    assert max(map(len, pieces), default=0) <= RUN + SAMPLED * len(runs)
