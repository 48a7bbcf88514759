"""Random `reconfig` requests to Apache ZooKeeper and zkd; reconfigs.py sends more."""

from __future__ import annotations

import pytest

from tests.compatibility.conformance import reconfigs, servers


@pytest.mark.needs("apache")
def test_zkd_reconfigures_as_apache_zookeeper() -> None:
    """An ensemble of one server, 150 requests: each form is both committed and refused."""
    outcome = reconfigs.compare(servers.REFERENCE, seed=1, count=150, running=1)
    assert not outcome.found, "\n".join(outcome.found)
    for form in ("incremental", "-members", "-file"):
        assert outcome.answers[form, 0]
        assert outcome.answers[form, reconfigs.BAD_ARGUMENTS]
