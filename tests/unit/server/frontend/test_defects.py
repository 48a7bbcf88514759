"""A mistake in zkd that one client's request brings out closes that connection and no other."""

from __future__ import annotations

from typing import Any

import pytest
from one_process import Client, InOneProcess

from tests.harness import wire
from zkd.base.bus import messages as bus
from zkd.server.frontend.connections import states
from zkd.server.frontend.reading import long_reads

NODE = wire.create("/a", b"x", wire.OPEN, 0)


def mistake(*_: Any) -> Any:
    raise KeyError("a mistake")


def only_it_pays(front: InOneProcess, client: Client, other: Client) -> None:
    front.until(lambda: client.state == states.CLOSED)
    assert other.ask(wire.CREATE, wire.create("/other", b"", wire.OPEN, 0))[0] == 0
    assert other.ask(wire.EXISTS, wire.watched("/other"))[0] == 0
    assert front.frontend.to_peer.outstanding() == 0


def test_a_read_that_has_waited_for_a_write(front: InOneProcess) -> None:
    client, other = front.client(), front.client()
    front.frontend.reads.handlers[wire.GET_ACL].answer = mistake
    write = client.request(wire.CREATE, NODE)
    client.request(wire.GET_ACL, wire.text("/a"))
    client.request(wire.EXISTS, wire.watched("/a"))
    front.peer.work()
    assert [(xid, err) for xid, _, err, _ in client.replies()] == [(write, 0)]
    only_it_pays(front, client, other)


def test_a_later_slice_of_a_long_read(front: InOneProcess) -> None:
    client, other = front.client(), front.client()
    steps = (1 // number for number in (1, 0))
    read = long_reads.LongRead(client.connection, 1, wire.GET_CHILDREN, "/", steps, print, bytes)
    front.frontend.long_reads.start(read)
    only_it_pays(front, client, other)
    assert front.frontend.replica.view.holds == []


def test_the_reply_to_a_write_which_is_applied_all_the_same(front: InOneProcess) -> None:
    client, other = front.client(), front.client()
    client.request(wire.CREATE, NODE)
    ((number, xid, op, payload),) = front.peer.requests()
    front.peer.work([(number, xid + 1, op, payload)])
    only_it_pays(front, client, other)
    assert other.ask(wire.EXISTS, wire.watched("/a"))[0] == 0


def test_an_answer_without_a_transaction(front: InOneProcess) -> None:
    client, other = front.client(), front.client()
    client.request(wire.SYNC, wire.text("/"))
    ((number, xid, _, _),) = front.peer.requests()
    front.peer.tell(bus.AnswersMessage, front.peer.seq, [(number, xid + 1, 0, bus.SYNCED, None)])
    only_it_pays(front, client, other)


def test_a_login(front: InOneProcess, monkeypatch: pytest.MonkeyPatch) -> None:
    client, other = front.client(), front.client()
    monkeypatch.setattr(front.frontend.auth, "login", mistake)
    client.request(wire.AUTH, wire.auth("digest", b"ann:one"))
    only_it_pays(front, client, other)
