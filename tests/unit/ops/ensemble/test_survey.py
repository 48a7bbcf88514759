"""How the survey of an ensemble tells a follower that lags from one that is briefly behind."""

from types import SimpleNamespace

import pytest

from zkd.ops.ensemble import survey

LEADER_ZXID = 0x100000009


@pytest.mark.parametrize(("answers", "lag"), [((6, 7, 8, 12), 0), ((6, 7), 2)])
def test_a_member_lags_only_if_it_does_not_catch_up(monkeypatch, answers, lag):
    zxids = [0x100000000 + counter for counter in answers]
    monkeypatch.setattr(survey, "_zxid_at", lambda *_: zxids.pop(0) if zxids[1:] else zxids[0])
    follower = SimpleNamespace(mode="follower", zxid=0x100000005, status=SimpleNamespace(server=""))
    ensemble = SimpleNamespace(leader=SimpleNamespace(zxid=LEADER_ZXID), members=[follower])
    survey._compare_with_leader(ensemble, None)
    assert follower.lag == lag
