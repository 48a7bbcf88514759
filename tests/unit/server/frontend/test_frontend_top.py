"""The top lists of a front-end, and the users that they name."""

from __future__ import annotations

import random
from collections.abc import Iterable, Iterator
from time import monotonic
from typing import Any

import pytest
from one_process import Client, InOneProcess

from tests.harness import wire
from zkd.base.bus.queries import Statistics
from zkd.plugins.api import Identity
from zkd.server.frontend.reporting.request_metrics import user_of
from zkd.server.frontend.serving import pipeline
from zkd.telemetry.status.top import TopLists, top_lists

TICKS = 8
FILES = [f"/queue/processed/f{n:03}" for n in range(300)]


@pytest.fixture(autouse=True)
def _seeded(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(pipeline, "TURN_S", 60.0)  # on a busy machine, turns would split a buffer
    state = random.getstate()
    random.seed(1)
    yield
    random.setstate(state)


def read(client: Client, paths: Iterable[str]) -> None:
    """Send reads in one buffer, and let the front-end answer all."""
    frames = [wire.frame(wire.request(1, wire.EXISTS, wire.watched(path))) for path in paths]
    counters = client.front.frontend.reporters.counters
    answered = counters.packets_received + len(frames)
    client.send(b"".join(frames))
    client.front.until(lambda: counters.packets_received >= answered)


def tick(front: InOneProcess) -> None:
    front.frontend.reporters.request_metrics.tick(0.0)


def lists(front: InOneProcess) -> TopLists:
    """The lists in the order of their counts. Rates depend on where a second happens to end."""
    dump: dict[str, Any] = front.frontend.queries.reply(Statistics(["metrics"]))["metrics"]
    return top_lists([{name: dump[name] for name in dump if not name.endswith("_rate")}])


@pytest.mark.parametrize("together", [300, 1], ids=["pipelined", "one by one"])
def test_a_scan_is_counted_for_its_parent(front: InOneProcess, together: int) -> None:
    client = front.client()
    for _ in range(TICKS):
        for at in range(0, len(FILES), together):
            read(client, FILES[at : at + together])
        tick(front)
    parent, *files = lists(front).reads
    assert (parent.name, parent.subtree) == ("/queue/processed", True)
    assert parent.count > 0.25 * TICKS * len(FILES)
    assert max(row.count for row in files) <= 5 * TICKS


def test_a_hot_znode_in_a_scan_is_named(front: InOneProcess) -> None:
    client = front.client()
    for _ in range(TICKS):
        read(client, [*FILES, *["/config"] * 150])
        tick(front)
    counts = {row.name: row.count for row in lists(front).reads}
    assert 0.6 < counts["/config"] / (150 * TICKS) < 1.4


def test_an_early_client_is_not_charged_with_a_later_one(front: InOneProcess) -> None:
    early, late = front.client(), front.client("127.0.0.2")
    for _ in range(TICKS):
        for _ in range(30):
            read(early, ["/quiet"])
        read(late, ["/loud"] * 500)
        tick(front)
    found = lists(front)
    for loud, quiet in (found.reads, found.sessions, found.users):
        assert 0.9 < loud.count / (500 * TICKS) < 1.1
        assert quiet.count < 2 * 30 * TICKS
    assert (found.reads[0].name, found.users[0].name) == ("/loud", "127.0.0.2")


def test_the_top_sessions_of_an_even_load_have_at_least_the_mean(front: InOneProcess) -> None:
    clients = [front.client() for _ in range(50)]
    for _ in range(4):
        for client in clients * 6:
            read(client, ["/a"])
        tick(front)
    sessions = front.frontend.reporters.request_metrics.sessions
    top = sessions.top(monotonic())
    assert sum(top.values()) >= len(top) * 4 * 6


def test_a_few_reads_are_counted_exactly(front: InOneProcess) -> None:
    client = front.client()
    read(client, ["/a", "/b", "/a"])
    read(client, ["/b/c"])
    found = [(row.name, row.count, row.subtree) for row in lists(front).reads]
    assert found == [("/a", 2, False), ("/b", 1, False), ("/b/c", 1, False)]


ADDRESS = ("ip", "10.0.0.7")
APP = ("x509", "CN=app,O=acme")


@pytest.mark.parametrize(
    ("identities", "user"),
    [
        ([ADDRESS], "10.0.0.7"),
        ([ADDRESS, ("digest", "ann:h")], "ann"),
        ([ADDRESS, ("digest", "ann:h"), ("digest", "bob:h")], "bob"),
        ([ADDRESS, APP], "CN=app,O=acme"),
        ([ADDRESS, APP, ("digest", "CN=boss:h")], "CN=app,O=acme"),
        ([("digest", "x:h"), ("sasl", "ann@ACME"), ADDRESS], "ann@ACME"),
        ([ADDRESS, ("digest", "CN=boss:h")], "digest:CN=boss"),
        ([("super", ""), ("digest", "super:h")], "super"),
        ([("super", "")], None),
    ],
)
def test_requests_count_for_the_identity_that_was_proved(
    identities: list[Identity], user: str | None
) -> None:
    def name(scheme: str, own_id: str) -> str | None:
        if scheme == "super":
            return None
        return own_id.partition(":")[0] if scheme == "digest" else own_id

    assert user_of(identities, name) == user


def test_clients_without_a_user_are_not_named_after_the_first_of_them(front: InOneProcess) -> None:
    first, second = front.client("10.0.0.1").connection, front.client("10.0.0.2").connection
    first.identities = second.identities = ()
    owners = front.frontend.reporters.request_metrics.owners([first.session, second.session])
    assert [user for _, user in owners.values()] == ["", ""]
