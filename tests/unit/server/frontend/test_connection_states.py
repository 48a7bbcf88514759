"""A connection's legal states. one_process.py checks them after every step of every test."""

from __future__ import annotations

import ast
from pathlib import Path

import pytest
from one_process import PASSWORD, Client, InOneProcess

from tests.harness import connection_states, wire
from zkd.base.bus.queries import CloseSession
from zkd.server import frontend
from zkd.server.frontend.connections import states

FLAGS = {"drains", "yielded", "muted", "write_paused", "withheld"}
GUARDED = {*connection_states.MACHINES, "_pause_reasons", *FLAGS}


def login(client: Client) -> None:
    client.request(wire.AUTH, wire.auth("digest", b"ann:one"))


def close_session(client: Client) -> None:
    client.request(wire.CLOSE_SESSION)


def be_slow(client: Client) -> None:
    client.protocol.pause_writing()


def take(client: Client) -> None:
    client.protocol.resume_writing()


def leave(client: Client) -> None:
    client.protocol.connection_lost(None)


def hello(client: Client) -> None:
    client.send(wire.frame(wire.connect_request()))


def come_back(client: Client) -> None:
    client.send(wire.frame(wire.connect_request(session=7, password=PASSWORD)))


def intrude(client: Client) -> None:
    client.send(wire.frame(wire.connect_request(session=7, password=bytes(16))))


def peer_works(client: Client) -> None:
    client.front.peer.work()


def ask(client: Client) -> None:
    client.request(wire.EXISTS, wire.watched("/"))


def word(client: Client) -> None:
    client.send(b"ruok")


@pytest.mark.parametrize(
    ("steps", "end"),
    [
        ([hello, peer_works, ask], states.OPEN),
        ([come_back, peer_works], states.OPEN),
        ([intrude, peer_works], states.CLOSED),
        ([hello, be_slow, peer_works, take, ask], states.OPEN),
        ([hello, peer_works, be_slow, ask, take], states.OPEN),
        ([hello, peer_works, login], states.OPEN),
        ([hello, peer_works, close_session], states.CLOSING),
        ([hello, peer_works, close_session, peer_works], states.CLOSED),
        ([hello, leave], states.CLOSED),
        ([word], states.CLOSED),
        ([leave], states.CLOSED),
    ],
)
def test_steps_lead_to_a_state(front: InOneProcess, steps, end: int) -> None:
    client = front.connect()
    for step in steps:
        step(client)
        front.check()
    assert client.state == end


def test_a_client_that_has_to_log_in_is_served_after_it(begin) -> None:
    front = begin(**{"enforce.auth.enabled": "true", "enforce.auth.schemes": "digest"})
    client = front.client()
    assert client.state == states.UNPROVEN
    login(client)
    assert client.state == states.OPEN
    stranger = front.client()
    ask(stranger)
    assert stranger.replies() == [(1, 0, -124, b"")]
    assert stranger.state == states.CLOSED


def test_a_deferred_login_does_not_reopen_a_session_that_the_console_closes(
    front: InOneProcess,
) -> None:
    client = front.client()
    client.request(wire.SYNC, wire.text("/"))
    sync = front.peer.requests()
    login(client)
    client.request(wire.DELETE, wire.versioned("/a", -1))
    front.frontend.queries.reply(CloseSession(client.connection.session))
    front.peer.work(sync)
    front.iterate()
    assert client.state == states.CLOSING
    assert wire.DELETE not in [op for _, _, op, _ in front.peer.requests()]


def test_every_state_leads_to_the_end() -> None:
    assert all(states.CLOSED in after for after in connection_states.TRANSITIONS.values() if after)
    assert not connection_states.TRANSITIONS[states.CLOSED]


def test_only_the_connection_changes_its_state() -> None:
    assigned = set()
    for path in Path(frontend.__path__[0]).rglob("*.py"):
        for definition in ast.parse(path.read_text()).body:
            for node in ast.walk(definition):
                if isinstance(node, ast.Attribute) and not isinstance(node.ctx, ast.Load):
                    owner = getattr(definition, "name", path.name)
                    assigned.add((owner, ast.unparse(node.value), node.attr))
    found = {assignment for assignment in assigned if assignment[2] in GUARDED}
    assert found == {("ClientConnection", "self", name) for name in GUARDED}


@pytest.mark.parametrize("flag", sorted(FLAGS - {"yielded"}))
def test_the_check_notices_an_illegal_flag(front: InOneProcess, flag: str) -> None:
    connection = front.client().connection
    setattr(connection, flag, True)
    with pytest.raises(AssertionError, match=flag):
        front.iterate()
    setattr(connection, flag, False)


@pytest.mark.parametrize(
    ("state", "holding"),
    [
        (states.CLOSING, {"session"}),
        (states.HELD, {"session", "running"}),
        (states.OPEN, {"session", "forwarded", "CUT_OFF"}),
    ],
)
def test_each_kind_of_rule_is_checked(state: int, holding: set[str]) -> None:
    assert len(connection_states.violations(state, holding)) == 1


def test_the_check_notices_an_illegal_change(front: InOneProcess) -> None:
    connection = front.client().connection
    connection.require_login()
    if not connection_states.IS_COMPILED:
        with pytest.raises(AssertionError, match=f"{states.OPEN} -> {states.UNPROVEN}"):
            front.check()
    assert connection.state == states.UNPROVEN


def test_each_condition_has_a_row() -> None:
    named = {
        *connection_states.REQUIRED_IN,
        *connection_states.IMPLIES,
        *connection_states.EXCLUDES,
    }
    assert named | FLAGS <= connection_states.POSSIBLE_IN.keys()
    assert {
        *connection_states.IMPLIES.values(),
        *connection_states.EXCLUDES.values(),
    } <= connection_states.POSSIBLE_IN.keys()
