"""What a member does between requests goes on while no message arrives."""

from __future__ import annotations

from pathlib import Path
from time import monotonic

import pytest
from member_support import Member

from zkd.base.bus import messages as bus
from zkd.server.peer.member.process import Upkeep
from zkd.server.peer.primary import EXPIRED_AT_ONCE


@pytest.fixture(name="member")
def _member(tmp_path: Path) -> Member:
    return Member(tmp_path)


def upkeep_of(member: Member) -> Upkeep:
    return Upkeep(member.loop, member.parts.validator, member.service)  # type: ignore[arg-type]


def steps(member: Member) -> int:
    """Let the loop do all that is due later; how many steps that were."""
    count = 0
    while due := [one for one in member.loop.later if one.__name__ == "_step"]:
        member.loop.later.clear()
        due[0]()
        count += 1
    return count


def test_a_leader_ends_many_expired_sessions_in_steps(member: Member) -> None:
    leader = member.lead()
    number = 2 * EXPIRED_AT_ONCE + 1
    member.asks(*((conn, 0, bus.NEW_SESSION, (10000, [])) for conn in range(number)))
    (link,) = member.parts.frontends.links.values()
    link.heard_ms = (monotonic() + 60) * 1000
    upkeep = upkeep_of(member)
    leader.expire(monotonic() + 60)
    assert len(member.sessions.owners) == number - EXPIRED_AT_ONCE
    upkeep.schedule()
    upkeep.schedule()
    assert steps(member) == 2
    assert not member.sessions.owners


def test_front_ends_hear_at_once_that_writes_need_not_be_held_any_longer(member: Member) -> None:
    member.lead()
    member.parts.frontends.grant(monotonic() + 10, bus.HOLD)
    member.bus.take("frontend 1")
    member.parts.validator.backlog = True
    upkeep_of(member).schedule()
    assert steps(member) == 1
    (grant,) = member.bus.take("frontend 1")
    assert (type(grant), grant.writes) == (bus.GrantMessage, bus.ACCEPT)
