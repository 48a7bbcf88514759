"""The expiry of a member's sessions, where it meets stalls, moves and local sessions."""

from __future__ import annotations

from pathlib import Path
from time import monotonic

import pytest
from member_support import Member
from peer_support import FRONT_END
from test_member_roles import EPHEMERAL, NODE

from tests.harness import wire
from zkd.base.bus import messages as bus
from zkd.base.bus.txns import ERR, RESULTS
from zkd.base.jute import quorum
from zkd.base.jute.protocol import Err, Op
from zkd.base.jute.quorum import Kind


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
