"""The callers that a front-end reports, as the admin process's table then has them."""

from __future__ import annotations

import time
from pathlib import Path
from unittest.mock import Mock

import pytest
from one_process import Client, InOneProcess

from tests.harness import wire
from zkd.base.bus.messages import SightingsMessage, decode
from zkd.base.bus.sockets import QueueOutbox
from zkd.config import load
from zkd.server.admin.known_callers import KnownCallers
from zkd.server.frontend.reporting.sightings import EARLY_ROWS, LEFT_MAX, LOGINS_MAX, TEXT_CHARS
from zkd.telemetry.status.caller_table import CallerRow


class Member:
    """A front-end whose reports reach a table."""

    def __init__(self, front: InOneProcess, folder: Path) -> None:
        self.front, self.sightings = front, front.frontend.reporters.sightings
        self.table = KnownCallers(load(None, {"dataDir": str(folder / "admin")}), Mock())
        self.messages = 0
        context = Mock()  # compiled code accepts only a real outbox, so its socket is replaced
        context.socket.return_value.send = self.receive
        front.frontend.reporters.callers.admin = QueueOutbox(context, folder, "admin", 1)

    def receive(self, frame: bytes, _flags: int) -> None:
        self.messages += 1
        self.table.take(decode(frame))

    def client(self, *users: str, address: str = "10.0.0.1") -> Client:
        client = self.front.client(address)
        self.sightings.report()  # a tick between the handshake and the login
        for user in users:
            client.send(wire.frame(wire.request(-4, wire.AUTH, credential(user))))
        client.replies()
        return client

    def rows(self) -> dict[str, CallerRow]:
        answer = self.table.answer(self.sightings.connected())
        return {row["user"]: CallerRow(**row) for row in answer["rows"]}

    def is_complete(self) -> bool:
        return not self.table.answer(self.sightings.connected())["dropped_until_ms"]


def credential(user: str) -> bytes:
    return wire.auth("digest", f"{user}:secret".encode())


@pytest.fixture(name="member")
def _member(front: InOneProcess, tmp_path: Path) -> Member:
    return Member(front, tmp_path)


def test_a_client_that_logs_in_has_no_row_without_a_login(member: Member) -> None:
    member.client("ann").protocol.connection_lost(None)
    present = member.client("ann")
    (row,) = member.rows().values()
    assert row[:5] == ("10.0.0.1", "digest", "ann", "", "")
    assert (row.connections, row.connected, row.session) == (2, 1, present.connection.session)


def test_a_client_without_a_login_is_listed_once_it_works_waits_or_leaves(member: Member) -> None:
    working, waiting, leaving = (member.client() for _ in range(3))
    assert not member.rows()
    working.ask(wire.EXISTS, wire.watched("/"))
    assert member.rows()[""].connected == 1
    waiting.connection.established -= 3
    assert member.rows()[""].connected == 2
    leaving.protocol.connection_lost(None)
    assert (member.rows()[""].connections, member.rows()[""].connected) == (3, 2)


def test_reads_and_idle_connections_cause_no_reports(member: Member) -> None:
    client = member.client("ann")
    member.sightings.report()
    sent = member.messages
    client.ask(wire.EXISTS, wire.watched("/"))
    member.sightings.report()
    assert member.messages == sent


def test_frequent_changes_cause_one_report_a_second(member: Member) -> None:
    client, began = member.client("ann"), time.monotonic() + 3600
    member.sightings.tick(began)
    sent = member.messages
    for quarter in range(1, 9):
        member.sightings.would_refuse(client.connection, "login")
        member.sightings.tick(began + quarter / 4 + quarter / 1000)
    assert member.messages == sent + 2


def test_a_flood_is_reported_at_each_tick(member: Member) -> None:
    client, now = member.client(), time.monotonic() + 3600
    member.sightings.tick(now)
    sent = member.messages
    for number in range(EARLY_ROWS):
        client.connection.identities = (("digest", f"user-{number}:hash"),)
        member.front.frontend.clients.identified.add(client.connection)
        member.sightings.disconnected(client.connection)
    member.sightings.tick(now + 0.25)
    assert member.messages == sent + 1


def test_a_refusal_outlasts_its_connection_until_it_is_forgotten(member: Member) -> None:
    gone, present = member.client("cron"), member.client("ann")
    member.sightings.would_refuse(gone.connection, "login")
    member.sightings.would_refuse(present.connection, "getData /" + "x" * 1000)
    gone.protocol.connection_lost(None)
    assert member.rows()["cron"].refusal == "login"
    assert len(member.rows()["ann"].refusal) == TEXT_CHARS
    member.sightings.forget_refusals()
    assert [row.refusal for row in member.rows().values()] == ["", ""]


def test_a_slower_front_end_does_not_forget_a_connected_callers_new_refusal(member: Member) -> None:
    client = member.client("ann")
    member.sightings.would_refuse(client.connection, "login")
    member.sightings.report()
    member.table.take(SightingsMessage(999, 1, 1 << 50, []))
    assert member.rows()["ann"].refusal == "login"
    client.protocol.connection_lost(None)
    assert member.rows()["ann"].refusal == "login"


def test_long_names_are_cut_and_surplus_logins_make_the_table_incomplete(member: Member) -> None:
    member.client("n" * 5000)
    assert list(member.rows()) == ["n" * TEXT_CHARS]
    assert member.is_complete()
    member.client(*map(str, range(LOGINS_MAX + 1)))
    assert len(member.rows()) == 1 + LOGINS_MAX
    assert not member.is_complete()


def test_a_connected_caller_is_listed_although_the_table_has_lost_it(member: Member) -> None:
    member.client("ann")
    member.sightings.report()
    member.table._table.rows.clear()
    assert member.rows()["ann"].connected == 1


def test_a_flood_of_short_sessions_does_not_displace_a_crashed_client(member: Member) -> None:
    crashed, short = member.client("holder"), member.client("cron")
    crashed.protocol.connection_lost(None)
    short.ask(wire.CLOSE_SESSION)
    for session in range(1, LEFT_MAX + 2):
        short.connection.session = session
        member.sightings.disconnected(short.connection)
    assert [row["user"] for row in member.sightings.departed(None)] == ["holder"]
    assert [row["session"] for row in member.sightings.departed([1, 2])] == [2]
