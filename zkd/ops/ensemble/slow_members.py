"""Finds the members that are slow while the others are not, and the likely cause. Pure.

Each member measures its own disk and its own pauses, so these cannot blame another member. The
leader measures by how much the round trip to each learner exceeds its shortest one, so distance
does not count. That time includes the pauses of both ends, and what remains without them is the
network. If it is long for all followers, the leader's link and the whole network look alike. Nobody
is blamed then: the members compare their own links, and a leader whose link is slow stands aside.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from statistics import median_low
from typing import Final

from zkd.base.units import duration
from zkd.ops.ensemble.reports import Gauges
from zkd.telemetry.status.problems import CRITICAL, WARNING, Problem
from zkd.zab.health import is_late

HARMFUL_S: Final = 1.0
"""A slow member is critical if the writes that depend on it take this long."""
STALLED_S: Final = 5.0
"""A disk that takes this long is critical, whatever the others achieve. It is half the default
syncLimit, after which the member leaves its role."""
DISK, CPU, NETWORK = "disk", "cpu", "network"
SLOW_CODES = {DISK: "member_disk_slow", CPU: "member_cpu_slow", NETWORK: "member_network_slow"}


def slow_members(
    gauges: Mapping[int, Gauges], leader: int | None, voters: Collection[int], late: Collection[int]
) -> list[Problem]:
    """Return a problem for each slow member. `gauges` has all members, by their IDs. `late` has
    the members that have sent their clients away."""
    causes = _slow_machines(gauges)
    links = {} if leader is None or leader in causes else _link_waits(gauges, leader, late)
    followers = [wait for sid, wait in links.items() if sid in voters]
    of_all = []
    if len(followers) > 1 and is_late(round(min(followers) * 1000), 0):
        text = (
            f"Writes wait {_shown(min(followers))} on the connections between the leader, server "
            f"{leader}, and all its followers."
        )
        action = "Check the leader's link, then the whole network and the load."
        of_all.append(Problem(WARNING, "network_slow", text, action, "slow-writes"))
    else:
        causes = {sid: (NETWORK, links[sid]) for sid in links if _stands_out(sid, links)} | causes
    return of_all + [_problem(sid, *causes[sid], gauges, leader) for sid in sorted(causes)]


def _stands_out(sid: int, waits: Mapping[int, float]) -> bool:
    """Whether a member is late against half of the others."""
    others = [wait for other, wait in waits.items() if other != sid]
    return bool(others) and is_late(round(waits[sid] * 1000), round(median_low(others) * 1000))


def _slow_machines(gauges: Mapping[int, Gauges]) -> dict[int, tuple[str, float]]:
    """Return the cause and the wait of each member whose disk or CPU is slow. A process that pauses
    also learns late that a write is durable, so a pause explains a disk wait of similar length."""
    waits = {
        sid: (CPU, max(one.cpu, one.disk)) if 2 * one.cpu >= one.disk else (DISK, one.disk)
        for sid, one in gauges.items()
        if one.cpu is not None and one.disk is not None
    }
    seconds = {sid: wait for sid, (_, wait) in waits.items()}
    return {
        sid: cause
        for sid, cause in waits.items()
        if _stands_out(sid, seconds) or _has_stalled(*cause)
    }


def _has_stalled(part: str, wait_s: float) -> bool:
    return part == DISK and wait_s >= STALLED_S


def _link_waits(
    gauges: Mapping[int, Gauges], leader: int, late: Collection[int]
) -> dict[int, float]:
    """Return the part of each learner's round trip that no pause explains. A loaded leader records
    no round trips, but the wait of a late learner includes its own."""
    trips, paused = dict(gauges[leader].round_trips), gauges[leader].cpu or 0
    for sid in late:
        trips[str(sid)] = max(trips.get(str(sid), 0), gauges[sid].write or 0)
    return {
        sid: max(0, trips[str(sid)] - paused - (one.cpu or 0))
        for sid, one in gauges.items()
        if str(sid) in trips
    }


def _shown(wait_s: float) -> str:
    return f"{wait_s * 1000:.0f} ms" if wait_s < 10 else duration(wait_s * 1000)


def _problem(
    sid: int, part: str, wait_s: float, gauges: Mapping[int, Gauges], leader: int | None
) -> Problem:
    wait = _shown(wait_s)
    if part == DISK:
        cause, action = f"its disk: a write waits {wait} for it", "Check its disk."
    elif part == CPU:
        cause = f"its CPU: its peer process pauses for {wait}"
        action = "Check its CPU load, its CPU limit and its swap."
    elif gauges[sid].cpu is None:
        cause = f"its network or its CPU: a round trip is delayed by {wait}"
        action = "Check its link and its load."
    else:
        cause = f"its network: a round trip is delayed by {wait}"
        action = "Check its link for loss, saturation and a wrong MTU."
    who = f"The others wait for server {sid}, the leader" if sid == leader else ""
    text = f"{who or f'Server {sid} is slower than the others'}. The likely cause is {cause}."
    affected = gauges.values() if sid == leader else [gauges[sid]]
    is_harmful = any((one.write or 0) >= HARMFUL_S for one in affected)
    severity = CRITICAL if is_harmful or _has_stalled(part, wait_s) else WARNING
    return Problem(severity, SLOW_CODES[part], text, action, "slow-writes", sid)
