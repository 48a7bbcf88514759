"""The expiry of a member's sessions, where it meets stalls, moves and local sessions."""

from __future__ import annotations

from pathlib import Path
from time import monotonic

import pytest
from member_support import EPHEMERAL, NODE, Member
from peer_support import FRONT_END

from tests.harness import wire
from zkd.base.bus import messages as bus
from zkd.base.bus.txns import ERR, RESULTS
from zkd.base.jute import quorum
from zkd.base.jute.protocol import Err, Op
from zkd.base.jute.quorum import Kind
from zkd.server.peer.member.process import Upkeep
from zkd.server.peer.primary import EXPIRED_AT_ONCE


@pytest.fixture(name="member")
def _member(tmp_path: Path) -> Member:
    return Member(tmp_path, localSessionsEnabled="true")


def test_an_expired_session_that_is_taken_for_a_local_one_gets_no_ephemeral(member: Member) -> None:
    """No closeSession would ever delete it."""
    member.lead()
    in_multi = wire.multi([(wire.CREATE, EPHEMERAL)])
    for op, body in ((Op.CREATE, EPHEMERAL), (Op.MULTI, in_multi), (Op.CREATE, NODE)):
        member.packets((Kind.REQUEST, -1, quorum.request(3 << 56 | 5, 1, op, body), ()))
    single, multi, persistent = member.stores() + member.stores()
    assert (single[ERR], *multi[RESULTS]) == (Err.SESSION_EXPIRED, Err.SESSION_EXPIRED)
    assert persistent[ERR] == 0


def test_a_session_that_is_revalidated_during_a_mass_expiry_lives_on(member: Member) -> None:
    sessions = member.sessions
    sessions.lead({5: 4000, 6: 4000, 7: 4000}, 100.0)
    expired = sessions.expired(200.0, [])
    assert next(expired) == 5
    assert sessions.revalidate(6, 4000, 1, 200.0) == (True, None)
    assert list(expired) == [7]
    assert list(sessions.expired(300.0, [])) == [6]


@pytest.mark.parametrize("leads", [True, False])
@pytest.mark.parametrize("fault", ["peer stalls", "front-end stalls", "front-end dies"])
def test_a_local_session_expires_only_by_the_silence_of_its_client(
    member: Member, leads: bool, fault: str
) -> None:
    (member.lead if leads else member.learn)()
    sessions, expire = member.sessions, member.roles.local_clients.expire
    link = member.parts.frontends.links[FRONT_END]
    member.asks((5, 0, bus.NEW_SESSION, (10000, [])))
    now = monotonic() + 60
    if fault == "peer stalls":
        member.asks((5, 0, bus.GONE, None))
        sessions.stalled(60)
    elif fault == "front-end dies":
        sessions.frontend_died(link, now)
    else:
        expire(now - 30)
        sessions.touched(link, int(now * 1000), [])
    for step in range(75):
        sessions.touched(link, int((now + step / 5) * 1000), [])
        expire(now + step / 5)
        assert len(sessions.local) == 1 or step >= 25
    assert not sessions.local
    assert not sessions.owners


@pytest.fixture(name="plain")
def _plain(tmp_path: Path) -> Member:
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


def test_a_leader_ends_many_expired_sessions_in_steps(plain: Member) -> None:
    leader = plain.lead()
    number = 2 * EXPIRED_AT_ONCE + 1
    plain.asks(*((conn, 0, bus.NEW_SESSION, (10000, [])) for conn in range(number)))
    (link,) = plain.parts.frontends.links.values()
    link.heard_ms = (monotonic() + 60) * 1000
    upkeep = upkeep_of(plain)
    leader.expire(monotonic() + 60)
    assert len(plain.sessions.owners) == number - EXPIRED_AT_ONCE
    upkeep.schedule()
    upkeep.schedule()
    assert steps(plain) == 2
    assert not plain.sessions.owners


def test_front_ends_hear_at_once_that_writes_need_not_be_held_any_longer(plain: Member) -> None:
    plain.lead()
    plain.parts.frontends.grant(monotonic() + 10, bus.HOLD)
    plain.bus.take("frontend 1")
    plain.parts.validator.backlog = True
    upkeep_of(plain).schedule()
    assert steps(plain) == 1
    (grant,) = plain.bus.take("frontend 1")
    assert (type(grant), grant.writes) == (bus.GrantMessage, bus.ACCEPT)
