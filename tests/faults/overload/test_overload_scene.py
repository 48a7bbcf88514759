"""A short form of one scene. The suite `scale` plays all scenes in full."""

import pytest

from tests.faults.overload.__main__ import play
from tests.performance.bench import generator


@pytest.mark.alone
def test_an_ensemble_serves_through_ten_times_its_load_and_recovers(tmp_path):
    generator.build()
    row = play("small-writes", 0.2, tmp_path, tls=False, apache=False)
    assert (row.faults, row.elections) == ([], 0)
    assert row.during > 0
