"""Lookups for event loops, with a resolver that the test controls, and known names."""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import Iterator
from queue import SimpleQueue
from typing import Any

import pytest

from tests.harness.waiting import until
from zkd.base.system import lookups
from zkd.base.system.known_names import Known

REAL = socket.getaddrinfo


class Dns:
    """Knows `names`, and fails with `error` for others. A name in `silent` waits for `back`."""

    def __init__(self) -> None:
        self.names = {"zk1": ["2001:db8::1", "192.0.2.1"]}
        self.error = socket.EAI_NONAME
        self.silent: set[str] = set()
        self.back = threading.Event()
        self.asked: list[str] = []

    def __call__(self, host: str, port: int, **more: Any) -> Any:
        if more["flags"] & socket.AI_NUMERICHOST:
            return REAL(host, port, **more)
        self.asked.append(host)
        if host in self.silent:
            self.back.wait()
        if host not in self.names:
            raise socket.gaierror(self.error, "no address")
        return [row for address in self.names[host] for row in REAL(address, port, **more)]


@pytest.fixture
def dns(monkeypatch: pytest.MonkeyPatch) -> Iterator[Dns]:
    made = Dns()
    monkeypatch.setattr(socket, "getaddrinfo", made)
    monkeypatch.setattr(lookups, "_last", {})
    yield made
    made.back.set()
    for thread in threading.enumerate():
        if thread.name == "lookup" and made.asked:
            thread.join(30)


def hosts(name: str, *, fresh: bool = False) -> list[str]:
    found = asyncio.run(asyncio.wait_for(lookups.resolve(name, 1, fresh=fresh), 30))
    return [place.host for place in found]


def test_literals_and_wildcards_are_not_looked_up(dns: Dns) -> None:
    assert hosts("[2001:db8::7]") == ["2001:db8::7"]
    assert hosts("::ffff:192.0.2.7") == ["192.0.2.7"]
    for wildcard in ("", "0", "0.0.0.0", "::", "[::]", "0:0:0:0:0:0:0:0"):
        assert hosts(wildcard) == ["0.0.0.0", "::"]
    assert dns.asked == []


def test_a_name_has_ipv4_first_and_follows_its_records(dns: Dns) -> None:
    assert hosts("zk1") == ["192.0.2.1", "2001:db8::1"]
    dns.names["zk1"] = ["192.0.2.2"]
    assert hosts("zk1", fresh=True) == ["192.0.2.2"]


def test_names_that_wait_for_dns_hold_up_no_other_and_are_asked_once(dns: Dns) -> None:
    dns.silent = {f"other{n}" for n in range(50)}

    async def work() -> None:
        waiting = [asyncio.create_task(lookups.resolve(name)) for name in [*dns.silent] * 2]
        await asyncio.sleep(0)
        assert await asyncio.wait_for(lookups.resolve("zk1"), 30)
        assert not any(task.done() for task in waiting)
        dns.back.set()
        errors = await asyncio.gather(*waiting, return_exceptions=True)
        assert {type(error) for error in errors} == {socket.gaierror}

    asyncio.run(work())
    assert len(dns.asked) == 51


@pytest.mark.parametrize("silent", [True, False])
def test_a_name_keeps_its_addresses_while_dns_is_down(dns: Dns, silent: bool) -> None:
    before = hosts("zk1")
    dns.names, dns.error, dns.silent = {}, socket.EAI_AGAIN, {"zk1"} if silent else set()
    assert hosts("zk1") == hosts("zk1") == before
    dns.back.set()
    with pytest.raises(socket.gaierror):
        hosts("zk1", fresh=True)


def test_a_deleted_name_keeps_its_addresses_until_it_has_new_ones(dns: Dns) -> None:
    before = hosts("zk1")
    dns.names = {}
    assert hosts("zk1") == hosts("zk1") == before
    with pytest.raises(socket.gaierror):
        hosts("zk1", fresh=True)
    dns.names = {"zk1": ["192.0.2.2"]}
    assert hosts("zk1", fresh=True) == ["192.0.2.2"]
    dns.names = {}
    assert hosts("zk1") == ["192.0.2.2"]


def test_a_name_in_use_outlasts_other_names(dns: Dns, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lookups, "NAMES_MAX", 2)
    before = hosts("zk1", fresh=True)
    for other in "abc":
        dns.names = {other: ["192.0.2.9"]}
        hosts(other)
        with pytest.raises(socket.gaierror):
            hosts("zk1", fresh=True)
        assert hosts("zk1") == before


def test_the_number_of_lookups_is_limited(dns: Dns, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lookups, "NAMES_MAX", 1)
    dns.silent = {"other"}
    with pytest.raises(TimeoutError):
        asyncio.run(asyncio.wait_for(lookups.resolve("other"), 0.01))
    with pytest.raises(socket.gaierror, match=f"Errno {socket.EAI_AGAIN}"):
        hosts("zk1")


def test_the_last_answer_is_used_while_one_lookup_hangs_or_fails() -> None:
    answers: SimpleQueue[str | None] = SimpleQueue()
    began = []

    def look_up() -> str:
        began.append(1)
        if (answer := answers.get(timeout=30)) is None:
            raise OSError("no answer")
        return answer

    known = Known(look_up, fresh_s=0)
    assert known.get() is None
    assert known.get(0.01) is None
    answers.put("first")
    assert known.get(30) == "first"
    until(lambda: known.get(30) == "first" and len(began) == 2)
    answers.put(None)
    until(lambda: known.get(30) == "first" and len(began) == 3)
    answers.put("second")
    until(lambda: known.get() == "second")
    answers.put(None)


def test_a_fresh_answer_needs_no_lookup() -> None:
    answers = ["second", "first"]
    known = Known(answers.pop)
    assert [known.get(30) for _ in range(3)] == ["first"] * 3
    assert answers == ["second"]
