"""Which connection has a session, here and at other servers; passwords."""

from __future__ import annotations

from pathlib import Path
from time import monotonic

import pytest
from member_support import Member
from peer_support import Bus, configured

from tests.harness.errors import raises
from zkd.base.bus import messages as bus
from zkd.base.jute.protocol import Err
from zkd.server.peer.frontends import EVICT_LIMIT_S
from zkd.server.peer.member.clients.sessions import MemberSessions
from zkd.server.peer.session_passwords import KEY_BYTES_MIN, session_key
from zkd.server.peer.sessions import VACATED, Conn, FrontEndLink, SessionTable


def link(name: str, launch: int) -> FrontEndLink:
    return FrontEndLink(name, launch, Bus().connect(name, launch))


@pytest.mark.parametrize("end", ["closed", "dead", "late"])
def test_a_waiting_connection_is_let_in_when_the_old_one_is_closed_dead_or_late(
    tmp_path: Path, end: str
) -> None:
    frontends = Member(tmp_path).parts.frontends
    first, second = frontends.join("frontend 2", 21), frontends.join("frontend 3", 22)
    assert first is not None
    assert second is not None
    began = monotonic()
    frontends.attach(second.add(9, 77, ()), 4000, after=first.add(1, 77, ()))
    frontends.on_conn_closed(bus.ConnClosedMessage(22, 1))
    frontends.on_conn_closed(bus.ConnClosedMessage(21, 2))
    frontends.attach_overdue(began)
    assert not second.answers
    if end == "closed":
        frontends.on_conn_closed(bus.ConnClosedMessage(21, 1))
    elif end == "dead":
        frontends.forget_ended({"frontend 2": 23})
    else:
        frontends.attach_overdue(monotonic() + EVICT_LIMIT_S)
    assert [(number, kind) for number, _, _, kind, _ in second.answers] == [(9, bus.ATTACHED)]
    frontends.attach_overdue(monotonic() + EVICT_LIMIT_S)
    assert len(second.answers) == 1


def test_a_session_has_one_connection_or_none(tmp_path: Path) -> None:
    sessions = SessionTable(configured(tmp_path))
    where = link("frontend 1", 1)
    session, timeout_ms, password = sessions.new(1)
    first, second = Conn(where, 1, session, ()), Conn(where, 2, session, ())
    sessions.create(session, timeout_ms, first, 1.0)
    assert sessions.reattach(second, password, 10000, 1.0) == 10000
    sessions.gone(first)
    assert sessions.owners[session] is second
    assert not sessions.password_fits(session, b"")
    assert sessions.reattach(first, bytes(16), 10000, 1.0) is None
    assert sessions.owners[session] is VACATED, "the old connection is closed in any case"


def of_a_member(tmp_path: Path) -> MemberSessions:
    servers = {f"server.{n}": f"10.0.0.{n}:2888:3888" for n in (1, 2, 3)}
    return MemberSessions(configured(tmp_path, **servers, initLimit="10", syncLimit="5"))


@pytest.mark.parametrize("where", ["leader", "learner"])
def test_a_crowd_at_any_member_keeps_the_sessions(tmp_path: Path, where: str) -> None:
    leader = of_a_member(tmp_path)
    leader.lead({5: 4000}, 0.0)
    member = leader if where == "leader" else of_a_member(tmp_path / "learner")
    member.local.create(6, 4000, 0)
    member.crowded(10_000)
    leader.heard_by_learner(list(member.take_table().items()), 10.0)
    assert (list(leader.expired(13.9, [])), member.expired_local(13.9, [])) == ([], [])
    assert (list(leader.expired(20.0, [])), member.expired_local(20.0, [])) == ([5], [6])


@pytest.mark.parametrize("end", ["closed", "front-end died", "wrong password", "elsewhere"])
def test_a_learner_gets_a_session_back_only_by_a_revalidation(tmp_path: Path, end: str) -> None:
    sessions, where = of_a_member(tmp_path), link("frontend 1", 1)
    sessions.lead({5: 4000}, 1.0)
    conn = where.conns[1] = Conn(where, 1, 5, ())
    sessions.reattach(conn, sessions.password(5), 4000, 1.0)
    if end == "closed":
        sessions.gone(conn)
    elif end == "front-end died":
        sessions.frontend_died(where, 1.0)
    else:
        if end == "elsewhere":
            sessions.revalidate(5, 4000, 2, 1.0)
        sessions.reattach(Conn(where, 2, 5, ()), bytes(16), 4000, 1.0)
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
    sessions.reset()
    assert (len(sessions), sessions.take_table()) == (0, {})


def test_a_server_alone_makes_its_key_once(tmp_path: Path) -> None:
    config = configured(tmp_path)
    key = session_key(config)
    assert key is not None
    assert session_key(config) == key
    assert config.session_key.stat().st_mode & 0o777 == 0o600
    config.session_key.write_bytes(b"x" * (KEY_BYTES_MIN - 1))
    with raises("weak_key", KEY_BYTES_MIN):
        session_key(config)
