"""An answer of another shape counts as a silence, and every other answer can be read."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.harness.errors import assert_facts
from tests.harness.waiting import WITHIN_S, until
from zkd import testing
from zkd.config import load
from zkd.config.servers import parse_membership
from zkd.ops.archive.callers import Caller
from zkd.ops.ensemble.reports import QUESTION, of_replies
from zkd.ops.ensemble.verdict import judge
from zkd.ops.local import authors, callers, views
from zkd.ops.local.member_shapes import BY_ARGUMENTS, SHAPES
from zkd.ops.local.members import Replies, Silence, ask, checked
from zkd.ops.local.processes import folder_of_server
from zkd.server.admin.console import ensemble_routes
from zkd.server.admin.member_answers import TOPICS
from zkd.server.admin.standing import samples_of
from zkd.telemetry.status.connections import ORDERS, Paging
from zkd.telemetry.status.contacts import Contacts, absent_since_ms
from zkd.telemetry.status.events import text_for

OTHER_VALUES = (None, True, -1, 1 << 70, 1.5, float("inf"), "x", [], [1], {}, {"later": 1})
TWO = "server.1=a:1:2\nserver.2=b:1:2"
SETTINGS = {"tenant.shop.paths": "/shop", "tenant.shop.bytes": 1000, "slow.request.ms": 0}


@pytest.fixture(scope="module")
def served() -> Iterator[tuple[Path, int, int]]:
    """The sockets of a server, and the zxid and the session of a write."""
    with testing.server(SETTINGS) as server:
        client = server.client()
        client.add_auth("digest", "ops:secret")
        client.create("/shop", bytes(950))
        zxid = client.get("/shop", watch=lambda _: None)[1].czxid
        sockets = folder_of_server(load(None, {"dataDir": str(server.data_dir)}))
        asked = {"minutes": 10, "since_ms": 0}
        until(lambda: ask(sockets, "series", asked).answers.get(0, {}).get("samples"))
        yield sockets, zxid, client.client_id[0]


def variants(value: Any) -> Iterator[Any]:
    """The value with one part replaced or removed. Of a list only the first items are varied."""
    yield from OTHER_VALUES
    if isinstance(value, dict):
        for name, part in value.items():
            yield {other: value[other] for other in value if other != name}
            yield from (value | {name: one} for one in variants(part))
    elif isinstance(value, list) and value:
        yield value[1:]
        for at in range(1 if isinstance(value[0], dict) else len(value)):
            yield from ([*value[:at], one, *value[at + 1 :]] for one in variants(value[at]))


def read_authors(asker: views.Ask, zxid: int, session: int) -> None:
    replies = asker("authors", {"transactions": [[zxid, session]]})
    for answer in replies.answers.values():
        list(map(Caller.of, answer["callers"]))
    authors.why_unknown(session, zxid, replies)


def read_callers(asker: views.Ask, zxid: int, _: int) -> None:
    replies = asker("callers", authors.range_question({}, 0, zxid))
    authors.callers_of(replies)
    for ranges in authors.ranges_of(replies).values():
        sorted(ranges)


def read_caller_table(asker: views.Ask, *_: int) -> None:
    known = callers.callers_by(asker, 1)
    json.dumps([*map(callers.caller_json, known.rows), known.warnings()])


def read_facts(asker: views.Ask, *_: int) -> None:
    replies = asker(*QUESTION)
    ensemble_routes.with_own_report({}, 2, replies)
    for answer in replies.answers.values():
        set(answer["client_addresses"])
    verdict = judge(list(of_replies(replies).values()), parse_membership(TWO))
    samples_of(verdict, 1)
    json.dumps([one.as_object() for one in verdict.problems()], allow_nan=False)


def read_contacts(asker: views.Ask, *_: int) -> None:
    answers = asker("contacts", {}).answers
    absent_since_ms(3, {sid: Contacts.of_object(one) for sid, one in answers.items()})


def read_backups(asker: views.Ask, *_: int) -> None:
    for answer in asker("backups", {}).answers.values():
        ensemble_routes.shown_backups(answer, shows_errors=False)


def read_page(asker: views.Ask, *_: int) -> None:
    rows = views.session_page(asker, Paging(10)).rows
    for order in ORDERS:
        Paging(10, order=order).cut(rows)


def read_events(asker: views.Ask, *_: int) -> None:
    for _, event in views.timeline(asker, 0, None).events:
        text_for(event, with_paths=False, with_sessions=False)


def read_series(asker: views.Ask, *_: int) -> None:
    json.dumps(views.series(asker, 10, 0)[0], allow_nan=False)


READERS: dict[str, Callable[[views.Ask, int, int], object]] = {
    "authors": read_authors,
    "callers": read_callers,
    "caller_table": read_caller_table,
    "facts": read_facts,
    "contacts": read_contacts,
    "backups": read_backups,
    "session_page": read_page,
    "series": read_series,
    "events": read_events,
    "credentials": lambda asker, *_: [
        ", ".join(one["stores"]) for one in asker("credentials", {"cas": ""}).answers.values()
    ],
    "id": lambda asker, *_: asker("id", {}),
    "tenants": lambda asker, *_: ensemble_routes.joined_tenants(asker("tenants", {}).answers),
    "connections": lambda asker, _, session: views.connections(
        asker, [session], watch_paths=9, requests=True, departed=True
    ),
    "top": lambda asker, *_: views.load(asker, 20, with_events=True),
    "slow_requests": lambda asker, *_: views.slow_requests(asker, 20),
}


def test_every_topic_has_a_shape_and_a_reader() -> None:
    assert TOPICS.keys() == SHAPES.keys() | BY_ARGUMENTS.keys() == READERS.keys()


@pytest.mark.parametrize("topic", READERS)
def test_no_answer_breaks_its_reader(served: tuple[Path, int, int], topic: str) -> None:
    sockets, *write = served
    real: list[Any] = []

    def ask_server(_: str, arguments: Any) -> Replies:
        def replies() -> Replies:
            return ask(sockets, topic, arguments, timeout_s=WITHIN_S)

        real.append(until(lambda: replies().answers, why=replies)[0])
        return Replies()

    READERS[topic](ask_server, *write)
    (answer,) = real
    silent = []
    for variant in variants(answer):

        def ask_both(_: str, arguments: Any, variant: Any = variant) -> Replies:
            replies = checked(Replies(1, {1: answer, 2: variant}), topic, arguments)
            assert 1 in replies.answers
            silent.extend(one.reason for one in replies.silent.values())
            return replies

        READERS[topic](ask_both, *write)
    assert set(silent) == {"error"}


def test_the_silence_says_what_is_wrong_and_new_fields_are_not() -> None:
    fine = {"callers": [], "applied": 1, "records": True, "of a later release": {}}
    replies = checked(Replies(1, {1: fine, 2: fine | {"callers": [[1]]}}), "authors", {})
    text = replies.silent[2].text
    assert_facts(text, "authors.callers[0]", 6)
    assert replies == Replies(1, {1: fine}, {2: Silence("error", text)})
