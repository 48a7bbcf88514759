"""One lasting fault beside a healthy majority, with the default times, in simulated time."""

from __future__ import annotations

import itertools
from dataclasses import replace

import pytest

from tests.unit.zab.timed_group import outputs, roles, sever, started
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.standing_aside import ASIDE_MS

EVER = 10**9
WRITES_AGAIN_MS = 3500
CLIENTS_LEAVE_MS = 5500


def healthy(voters=3, observers=0, seed=0):
    return started(voters, observers, seed, measuring=range(1, voters + observers + 1))


def links_of(group, sid):
    return [link for link in itertools.permutations(group.nodes, 2) if sid in link]


def write_for(group, ms, *, at=1):
    """Write ten times a second. Return the longest time in which server `at` delivered nothing."""
    node, longest_ms, since = group.nodes[at], 0, group.now
    for _ in range(ms // 100):
        before = node.delivered
        group.write(b"write")
        group.run(100)
        longest_ms = max(longest_ms, group.now - since)
        since = since if node.delivered == before else group.now
    return longest_ms


def lose_large_packets(group, sid):
    group.network.saturated |= dict.fromkeys(links_of(group, sid), (EVER, EVER))


def narrow_link(group, sid):
    group.network.saturated |= dict.fromkeys(links_of(group, sid), (160, EVER))


def delay(group, sid):
    group.network.lag_ms |= dict.fromkeys(links_of(group, sid), 300)


def pause_ever_longer(group, sid, pause_ms=300):
    group.nodes[sid].stall(pause_ms)
    later_ms = min(3000, pause_ms * 4 // 3)
    group.after(pause_ms + 100, lambda: pause_ever_longer(group, sid, later_ms))


def use_up_quota(group, sid, times=EVER):
    if times:
        group.nodes[sid].feed(i.Tick(throttled=True))
        group.after(100, lambda: use_up_quota(group, sid, times - 1))


def block_quorum_port(group, sid):
    group.network.dropping.add(sid)
    for conn in group.nodes[sid].conns.values():
        if conn.ends[1] == sid:
            conn.arrival = dict.fromkeys(conn.ends, 1 << 62)


FAULTS = [lose_large_packets, narrow_link, delay, pause_ever_longer, block_quorum_port]


# ---- a late leader


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("voters", [3, 5])
@pytest.mark.parametrize("fault", FAULTS)
def test_a_sick_leader_is_replaced_once(fault, voters, seed):
    group = healthy(voters, seed=seed)
    fault(group, voters)
    assert write_for(group, 8000) < WRITES_AGAIN_MS
    assert group.leader().sid != voters
    assert write_for(group, 15_000) <= 200
    assert len(group.leaders) == 2


def test_a_leader_whose_links_still_work_hands_over():
    group = healthy()
    group.network.lag_ms |= {(3, 1): 170, (3, 2): 170}
    write_for(group, 6000)
    assert group.counts["hand-overs"] == len(outputs(group, o.StoodAside)) == 1


@pytest.mark.parametrize("seed", range(3))
def test_a_voter_with_a_blocked_port_gives_way_after_the_leader_has_crashed(seed):
    group = healthy(seed=seed)
    block_quorum_port(group, 2)
    group.nodes[3].crash()
    assert write_for(group, 8000) < WRITES_AGAIN_MS
    assert group.leader().sid == 1


def test_followers_that_all_need_long_to_connect_get_more_time():
    group = healthy()
    connect = group.network.connect

    def slowly(learner, leader, *, side=False):
        dialing = (learner.peer.role, leader.peer.role)

        def then():
            if dialing == (learner.peer.role, leader.peer.role):
                connect(learner, leader, side=side)

        group.after(0 if side else 4000, then)

    group.network.connect = slowly
    group.nodes[3].crash()
    group.run(100)
    assert group.run(15_000, lambda: group.all_serve(1, 2))


def after_standing_aside():
    """Server 3 has been a late leader, and its fault is over. Server 2 or 1 leads."""
    group = healthy()
    delay(group, 3)
    write_for(group, 6000)
    group.network.lag_ms.clear()
    write_for(group, 6000)
    assert group.all_serve()
    return group, group.leader(), group.nodes[3 - group.leader().sid]


def test_a_late_leader_is_no_candidate_for_a_while():
    group, leader, other = after_standing_aside()
    leader.crash()
    assert write_for(group, 2000, at=3) < 500
    assert group.leader() is other
    leader.start()
    group.run(ASIDE_MS)
    other.crash()
    write_for(group, 2000, at=3)
    assert group.leader().sid == 3


def test_a_late_leader_returns_if_the_others_need_its_log():
    group, leader, other = after_standing_aside()
    sever(group, (leader.sid, other.sid))
    write_for(group, 300)
    leader.crash()
    for conn in list(other.conns.values()):
        other.ended(conn)
    assert write_for(group, 4000, at=other.sid) < 1500
    assert group.leader().sid == 3


def test_a_stopping_leader_does_not_name_a_server_that_stands_aside():
    group, leader, other = after_standing_aside()
    group.nodes[other.sid].slow_ms = 50  # otherwise the quickest disk wins
    group.write(b"last")
    group.run(20)
    leader.feed(i.HandOver(stays=False))
    write_for(group, 2000, at=3)
    assert group.leader() is other


@pytest.mark.parametrize("down_ms", [2000, 3000])
def test_a_leader_whose_only_follower_restarts_is_elected_again_at_once(down_ms):
    group = healthy(2)
    group.nodes[1].crash()
    group.write(b"missed")
    group.run(down_ms)
    group.nodes[1].start()
    assert group.run(900, group.all_serve)


def test_slowness_that_comes_with_the_role_deposes_only_one_leader():
    group = healthy()
    for _ in range(12):
        group.network.lag_ms = dict.fromkeys(links_of(group, group.leader().sid), 125)
        write_for(group, 4000)
        group.network.lag_ms.clear()
        write_for(group, 1000)
    assert len(outputs(group, o.StoodAside)) == 1


# ---- members that are equally slow


def slow_disks(group):
    for node in group.nodes.values():
        node.slow_ms = 500


def far_apart(group):
    group.network.lag_ms |= dict.fromkeys(itertools.permutations(group.nodes, 2), 150)


def narrow_links(group):
    links = itertools.permutations(group.nodes, 2)
    group.network.saturated |= dict.fromkeys(links, (103, EVER))


def pausing_machines(group):
    for node in group.nodes.values():
        group.after(group.random.randrange(200), lambda node=node: node.stall(500))
    group.after(800, lambda: pausing_machines(group))


def one_pause_of_all(group):
    for node in group.nodes.values():
        node.stall(3000)


def two_sick_followers(group):
    delay(group, 1)
    delay(group, 2)


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(
    "fault",
    [slow_disks, far_apart, narrow_links, pausing_machines, one_pause_of_all, two_sick_followers],
)
def test_nobody_is_deposed_or_disconnected_if_the_others_would_do_no_better(fault, seed):
    group = healthy(seed=seed)
    before = roles(group)
    fault(group)
    write_for(group, 20_000)
    assert roles(group) == before
    assert not outputs(group, o.Lateness)


def test_a_distant_leader_is_not_late():
    group = healthy()
    group.network.lag_ms |= dict.fromkeys(links_of(group, 1), 150)
    group.nodes[3].feed(i.HandOver(1))
    write_for(group, 20_000)
    assert group.leader().sid == 1


def test_a_leader_that_computes_is_loaded_and_not_sick():
    group = healthy()

    def compute():
        group.nodes[3].stall(700)
        group.nodes[3].feed(i.Tick(worked_ms=700))
        group.after(750, compute)

    before = roles(group)
    compute()
    write_for(group, 20_000)
    assert roles(group) == before


@pytest.mark.parametrize("lag_ms", [600, 900, 2000])
def test_a_leader_is_replaced_although_each_answer_comes_after_its_next_question(lag_ms):
    group = healthy()
    for grown_ms in range(100, lag_ms + 1, 100):  # a queue that grows lets no heartbeat time out
        group.network.lag_ms |= dict.fromkeys(links_of(group, 3), grown_ms)
        write_for(group, 100)
    write_for(group, 10_000)
    assert group.leader().sid != 3


@pytest.mark.parametrize("throttled", [(1, 2, 3), (3,), (1, 2)])
@pytest.mark.parametrize(("lag_ms", "stays"), [(200, True), (600, False)])
def test_a_cpu_quota_excuses_a_leader_s_short_waits_only(throttled, lag_ms, stays):
    group = healthy()
    for sid in throttled:
        use_up_quota(group, sid)
    group.network.lag_ms |= dict.fromkeys(links_of(group, 3), lag_ms)
    write_for(group, 10_000)
    assert (group.leader().sid == 3) is stays


def test_a_cpu_quota_excuses_nothing_when_it_suffices_again():
    group = healthy()
    use_up_quota(group, 3, times=50)
    group.network.lag_ms |= dict.fromkeys(links_of(group, 3), 200)
    write_for(group, 5000)
    assert group.leader().sid == 3
    write_for(group, 6000)
    assert group.leader().sid != 3


@pytest.mark.parametrize("measuring", [(3,), (1, 3)])
def test_a_leader_stays_if_too_few_followers_can_say_what_they_achieve(measuring):
    group = started(measuring=measuring)
    delay(group, 3)
    write_for(group, 10_000)
    assert group.leader().sid == 3
    assert not outputs(group, o.SendTrip)


def test_a_healthy_ensemble_times_no_trip():
    group = healthy(5, 1)
    write_for(group, 10_000)
    assert not outputs(group, o.SendTrip)


# ---- a late learner


def cut_from_leader(group, sid):
    sever(group, (sid, 3))


def is_late(group, sid):
    return not group.nodes[sid].front.may_serve()


@pytest.mark.parametrize(
    "fault", [cut_from_leader, lose_large_packets, narrow_link, delay, pause_ever_longer]
)
def test_a_late_follower_sends_its_clients_away_and_keeps_its_vote(fault):
    group = healthy()
    before = roles(group)
    fault(group, 1)
    write_for(group, 3000, at=2)
    assert not outputs(group, o.Lateness)
    write_for(group, CLIENTS_LEAVE_MS - 3000 + 1500 * (fault is pause_ever_longer), at=2)
    assert [one.late for one in outputs(group, o.Lateness)] == [True]
    assert is_late(group, 1)
    assert roles(group) == before


@pytest.mark.parametrize("fails", [False, True])
def test_a_follower_that_pauses_before_its_heartbeats_begin_sends_its_clients_away(fails):
    group = healthy()
    node, connect = group.nodes[1], group.network.connect
    group.network.connect = lambda *ends, side=False: side or connect(*ends)
    node.crash()
    node.start()
    assert group.run(5000, group.all_serve)
    if fails:
        node.feed(i.ConnectFailed("the connection attempt timed out"))
    for _ in range(7):
        node.stall(900)
        write_for(group, 1000, at=2)
    assert (node.peer.role.heartbeats, is_late(group, 1)) == (None, True)
    write_for(group, 5000, at=2)
    assert not is_late(group, 1)


def test_a_follower_admits_clients_when_it_keeps_up_again():
    group = healthy()
    delay(group, 1)
    write_for(group, 20_000)
    assert [one.late for one in outputs(group, o.Lateness)] == [True]
    group.network.lag_ms.clear()
    write_for(group, 5000)
    assert not is_late(group, 1)


@pytest.mark.parametrize(("lag_ms", "is_sent_away"), [(300, False), (600, True)])
def test_a_cpu_quota_excuses_a_follower_s_short_waits_only(lag_ms, is_sent_away):
    group = healthy()
    use_up_quota(group, 1)
    group.network.lag_ms |= dict.fromkeys(links_of(group, 1), lag_ms)
    write_for(group, 15_000, at=2)
    assert is_late(group, 1) is is_sent_away


def test_a_burst_on_a_narrow_link_disconnects_nobody():
    group = healthy()
    narrow_link(group, 1)
    group.write(*[b"bulk"] * 18)
    group.run(15_000)
    assert not outputs(group, o.Lateness)


def test_two_pauses_of_a_follower_disconnect_nobody():
    group = healthy()
    for pause_ms, then_ms in ((1700, 2600), (700, 5000)):
        group.nodes[1].stall(pause_ms)
        write_for(group, pause_ms + then_ms)
    assert not outputs(group, o.Lateness)


def test_an_idle_follower_with_a_shorter_tick_is_not_late():
    group = healthy()
    group.nodes[1].crash()
    group.settings = replace(group.settings, tick_ms=500, sync_limit=20)
    group.nodes[1].start()
    group.run(30_000)
    assert not outputs(group, o.Lateness)


@pytest.mark.parametrize("fault", [delay, lambda group, sid: group.nodes[3].stall(6000)])
def test_a_follower_that_the_quorum_needs_keeps_its_clients(fault):
    group = healthy()
    group.nodes[2].crash()
    group.run(1000)
    fault(group, 1)
    write_for(group, 15_000)
    assert not outputs(group, o.Lateness)


@pytest.mark.parametrize(("fault", "late"), [(narrow_link, False), (cut_from_leader, True)])
def test_an_observer_keeps_its_readers_while_data_arrives(fault, late):
    group = healthy(observers=1)
    fault(group, 4)
    write_for(group, 8000)
    assert is_late(group, 4) is late
