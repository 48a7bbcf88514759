"""When a leader proposes its next batch, with followers that are near and far."""

from zkd.server.peer.member.pacing import FAR, FULL_BATCH, Pacing


def batch(pacing, zxid, late_s):
    """One batch that is committed this long after the leader's own sync."""
    pacing.proposed(zxid)
    pacing.progress(zxid, zxid - 1, float(zxid))
    pacing.progress(zxid, zxid, zxid + late_s)


def waits_for_the_commit(pacing, zxid):
    pacing.proposed(zxid)
    assert pacing.waits(1, zxid - 1, zxid - 1), "for its own disk in any case"
    assert not pacing.waits(FULL_BATCH, zxid - 1, zxid - 1)
    assert not pacing.waits(1, zxid - 1, zxid), "a quorum does without the leader's disk"
    return pacing.waits(1, zxid, zxid - 1)


def test_a_batch_waits_for_the_commit_of_near_followers():
    pacing = Pacing()
    batch(pacing, 1, 0.0001)
    assert waits_for_the_commit(pacing, 2)


def test_no_round_trip_is_added_once_the_followers_are_far():
    pacing = Pacing()
    for zxid in range(1, 100):
        batch(pacing, zxid, 0.0 if zxid < 99 - FAR else 0.001)
    assert not waits_for_the_commit(pacing, 100)


def test_one_slow_sync_of_the_leader_does_not_hide_the_distance():
    pacing = Pacing()
    for zxid in range(1, 100):
        batch(pacing, zxid, 0.05 if zxid < 99 else 0.0)
    assert not waits_for_the_commit(pacing, 100)
