"""Which connection has a session, here and at other servers; passwords."""

from __future__ import annotations

from pathlib import Path
from time import monotonic

import pytest
from peer_support import Bus, configured

from zkd.base.errors import OperatorError
from zkd.base.jute.protocol import Err
from zkd.server.peer.frontend_link import Conn, FrontEndLink
from zkd.server.peer.member.sessions import MemberSessions
from zkd.server.peer.session_passwords import KEY_BYTES_MIN, session_key
from zkd.server.peer.sessions import HAND_OVER_LIMIT_S, VACATED, Sessions


def link(name: str, launch: int) -> FrontEndLink:
    return FrontEndLink(name, launch, Bus().connect(name, launch))


def test_a_waiting_connection_is_let_in_when_the_old_one_is_closed_dead_or_late(
    tmp_path: Path,
) -> None:
    sessions = Sessions(configured(tmp_path))
    one, other = link("frontend 1", 1), link("frontend 2", 2)
    new = Conn(other, 9, 77, ())
    for number in (1, 2, 3):
        sessions.wait(Conn(one, number, 77, ()), other, new, None, 100.0)
    assert not sessions.closed(2, 1)
    assert sessions.closed(1, 1) == [(other, new, None)]
    assert not sessions.overdue(100.0)
    assert len(sessions.overdue(100.0 + HAND_OVER_LIMIT_S)) == 2
    sessions.wait(Conn(one, 4, 77, ()), other, new, None, 100.0)
    assert sessions.waited_for(one) == [(other, new, None)]


def test_a_session_has_one_connection_or_none(tmp_path: Path) -> None:
    sessions = Sessions(configured(tmp_path))
    where = link("frontend 1", 1)
    session, timeout_ms, password = sessions.new(1)
    first, second = Conn(where, 1, session, ()), Conn(where, 2, session, ())
    sessions.create(session, timeout_ms, first, 1.0)
    assert sessions.reattach(second, session, password, 10000, 1.0) == (session, 10000, password)
    sessions.gone(first)
    assert sessions.owners[session] is second
    assert not sessions.password_fits(session, b"")
    assert sessions.reattach(first, session, bytes(16), 10000, 1.0) is None
    assert sessions.owners[session] is VACATED, "the old connection is closed in any case"


def of_a_member(tmp_path: Path) -> MemberSessions:
    servers = {f"server.{n}": f"10.0.0.{n}:2888:3888" for n in (1, 2, 3)}
    return MemberSessions(configured(tmp_path, **servers, initLimit="10", syncLimit="5"))


@pytest.mark.parametrize("end", ["closed", "front-end died", "wrong password", "elsewhere"])
def test_a_learner_gets_a_session_back_only_by_a_revalidation(tmp_path: Path, end: str) -> None:
    sessions, where = of_a_member(tmp_path), link("frontend 1", 1)
    sessions.lead({5: 4000}, 1.0)
    conn = where.conns[1] = Conn(where, 1, 5, ())
    sessions.reattach(conn, 5, sessions.password(5), 4000, 1.0)
    if end == "closed":
        sessions.gone(conn)
    elif end == "front-end died":
        sessions.frontend_died(where, 1.0)
    else:
        if end == "elsewhere":
            sessions.revalidate(5, 4000, 2, 1.0)
        sessions.reattach(Conn(where, 2, 5, ()), 5, bytes(16), 4000, 1.0)
    assert sessions.check(5, 1) == Err.SESSION_MOVED
    sessions.revalidate(5, 4000, 1, 1.0)
    assert sessions.check(5, 1) == 0


def test_a_session_is_spared_for_one_timeout_or_until_it_returns(tmp_path: Path) -> None:
    sessions = of_a_member(tmp_path)
    for session in (5, 6):
        sessions.spare(session, 5.0, 1.0)
    sessions.own(6, 4000, Conn(link("frontend 1", 1), 1, 6, ()))
    assert [sessions.is_spared(*one) for one in ((5, 4.9), (5, 5.0), (6, 2.0))] == [1, 0, 0]


def test_a_local_session_with_a_write_in_doubt_needs_an_owner_in_the_same_epoch(
    tmp_path: Path,
) -> None:
    sessions = of_a_member(tmp_path)
    sessions.serves(1)
    for session in (5, 6, 7):
        sessions.local.create(session, 4000, 1000)
    sessions.unfenced |= {5, 6}
    sessions.serves(1)
    assert (sessions.fence(5, 1.0), sessions.fence(7, 1.0)) == (True, False)
    assert 5 not in sessions.local
    assert sessions.is_spared(5, 2.0)
    sessions.serves(2)
    assert not sessions.fence(6, 1.0)


def test_requests_come_from_the_server_that_has_the_session(tmp_path: Path) -> None:
    sessions = of_a_member(tmp_path)
    sessions.lead({5: 4000}, monotonic())
    assert sessions.check(5, 1) == 0, "the first one that speaks for it"
    assert sessions.check(5, 2) == Err.SESSION_MOVED
    assert sessions.revalidate(5, 4000, 2, monotonic()) == (True, None)
    assert sessions.check(5, 2) == 0
    assert sessions.check(6, 2) == Err.SESSION_EXPIRED
    sessions.rest()
    assert (len(sessions), sessions.take_table()) == (0, {})


def test_a_server_alone_makes_its_key_once(tmp_path: Path) -> None:
    config = configured(tmp_path)
    key = session_key(config)
    assert key is not None
    assert session_key(config) == key
    assert config.session_key.stat().st_mode & 0o777 == 0o600
    config.session_key.write_bytes(b"x" * (KEY_BYTES_MIN - 1))
    with pytest.raises(OperatorError, match="too short"):
        session_key(config)
