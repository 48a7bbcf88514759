"""Readings that take a while, while others write: each answer is the state at its own zxid.

One client makes children without a pause, another reads, and all that the second one receives lies
on one line: replies and events in the order of their zxids.
"""

from __future__ import annotations

import struct
from bisect import bisect_right
from collections.abc import Iterator
from dataclasses import dataclass, field

import pytest

from tests.harness import wire
from tests.integration.directories import GET_PAGE, create_all, names
from zkd import testing

DIRECTORY = "/directory"
BEFORE = names(9_000)
"""Enough for a listing that takes several turns of the front-end's loop."""
WRITES = 3_000
COUNT = wire.GET_ALL_CHILDREN_NUMBER
READINGS = 8


@dataclass
class Told:
    """What a client received, in order."""

    replies: list[wire.Reply] = field(default_factory=list)
    events: list[int] = field(default_factory=list)
    """Zxids of the events."""
    zxids: list[int] = field(default_factory=list)
    """Of both, in the order in which they came."""

    def take(self, frame: bytes) -> None:
        reply = wire.reply(frame)
        self.zxids.append(reply.zxid)
        if reply.xid == wire.EVENT_XID:
            assert wire.event(reply.body) == (wire.CHILDREN_CHANGED, 3, DIRECTORY)
            self.events.append(reply.zxid)
        else:
            assert reply.err == 0
            self.replies.append(reply)


def frame(client: wire.Client) -> bytes:
    """The next reply or event."""
    payload = client.receive()
    assert payload is not None, "the server has closed the connection"
    return payload


@pytest.fixture(scope="module")
def server() -> Iterator[testing.Server]:
    with testing.server({"frontends": "2", "tickTime": "5000"}) as server:
        with wire.Client(server.port, 60) as client:
            client.ask(wire.CREATE, wire.create(DIRECTORY, b"", wire.OPEN, 0))
            create_all(client, DIRECTORY, BEFORE)
        yield server


def read_while_others_write(
    server: testing.Server, op: int, body: bytes, title: str
) -> tuple[Told, dict[str, int]]:
    """What a reader received; the children made meanwhile, with the zxids of their creates."""
    told = Told()
    with wire.Client(server.port, 60) as writer, wire.Client(server.port, 60) as reader:
        made = [f"{title}-{i:05d}" for i in range(WRITES)]
        requests = [
            wire.request(i, wire.CREATE, wire.create(f"{DIRECTORY}/{name}", b"", wire.OPEN, 0))
            for i, name in enumerate(made)
        ]
        written = []
        for number in range(READINGS):  # so that no reading can outlast all writes
            writer.send(*requests[number::READINGS])
            if not written:  # so that the readings cannot all precede the first write
                written.append(writer.next())
            reader.begin(op, body)
            while len(told.replies) < reader.xid:
                told.take(frame(reader))
        written += [writer.next() for _ in made[1:]]
        zxids = {made[reply.xid]: reply.zxid for reply in written}
        reader.begin(wire.GET_DATA, wire.watched("/"))  # behind the last event
        while wire.reply(payload := frame(reader)).xid != reader.xid:
            told.take(payload)
    return told, zxids


def assert_in_step(told: Told, zxids: dict[str, int]) -> None:
    """Zxids never went back, and the writes did happen while the reader read."""
    assert told.zxids == sorted(told.zxids)
    first, last = min(zxids.values()), max(zxids.values())
    assert any(first <= reply.zxid < last for reply in told.replies), (
        "nothing was written meanwhile"
    )


def listed(reply: wire.Reply, op: int) -> list[str]:
    body = wire.Body(reply.body)
    if op == wire.MULTI_READ:
        body.at = 9
    return body.strings()


MULTI_READ_BODY = wire.multi([(wire.GET_CHILDREN, wire.watched(DIRECTORY))])
LISTINGS = {
    "getChildren": (wire.GET_CHILDREN, wire.watched(DIRECTORY)),
    "getChildren-watched": (wire.GET_CHILDREN, wire.watched(DIRECTORY, 1)),
    "getChildren2": (wire.GET_CHILDREN2, wire.watched(DIRECTORY, 1)),
    "page": (GET_PAGE, wire.text(DIRECTORY) + wire.text("page") + struct.pack(">i", 10_000)),
    "multiRead": (wire.MULTI_READ, MULTI_READ_BODY),
}


@pytest.mark.parametrize("title", LISTINGS)
def test_a_listing_is_the_directory_at_the_reply_s_zxid(server: testing.Server, title: str) -> None:
    """With a watch: the next change after the listing brings one event, behind the reply."""
    op, body = LISTINGS[title]
    told, zxids = read_while_others_write(server, op, body, title)
    assert_in_step(told, zxids)
    for reply in told.replies:
        found = listed(reply, op)
        mine = {name for name in found if name.startswith(title + "-")}
        assert mine == {name for name, zxid in zxids.items() if zxid <= reply.zxid}
        if op == wire.GET_CHILDREN2:
            stat = reply.body[-68:]
            assert struct.unpack(">iq", stat[-12:]) == (
                len(found),
                max(
                    (zxid for zxid in zxids.values() if zxid <= reply.zxid),
                    default=struct.unpack(">q", stat[-8:])[0],
                ),
            )
    if body[-1:] == b"\1" and op != wire.MULTI_READ:
        changes = sorted(zxids.values())
        due = {
            changes[bisect_right(changes, reply.zxid)]
            for reply in told.replies
            if reply.zxid < changes[-1]
        }
        assert told.events == sorted(due)


def test_a_count_is_that_of_the_reply_s_zxid(server: testing.Server) -> None:
    with wire.Client(server.port, 60) as client:
        before = client.ask(COUNT, wire.text(DIRECTORY)).int_()
    told, zxids = read_while_others_write(server, COUNT, wire.text(DIRECTORY), "count")
    assert_in_step(told, zxids)
    for reply in told.replies:
        made = sum(zxid <= reply.zxid for zxid in zxids.values())
        assert wire.Body(reply.body).int_() == before + made


def test_a_listing_is_answered_before_a_later_write_takes_effect(server: testing.Server) -> None:
    """When the requests arrive the directory is small, so the last write is sent on before the
    listing begins."""
    top, size = "/grows", 1_900
    with wire.Client(server.port, 60) as client:
        client.ask(wire.CREATE, wire.create(top, b"", wire.OPEN, 0))
        create_all(client, top, names(size))
        more = [wire.create(f"{top}/more-{i}", b"", wire.OPEN, 0) for i in range(600)]
        requests = (
            (wire.MULTI, wire.multi((wire.CREATE, one) for one in more)),
            (wire.GET_CHILDREN, wire.watched(top, 1)),
            (wire.CREATE, wire.create(f"{top}/last", b"", wire.OPEN, 0)),
            (wire.GET_DATA, wire.watched(top)),
        )
        xid = client.xid
        client.send(*(wire.request(xid + i, op, body) for i, (op, body) in enumerate(requests)))
        made, listing, event, last, got = (wire.reply(frame(client)) for _ in range(5))
    xids = [reply.xid for reply in (made, listing, event, last, got)]
    assert xids == [xid, xid + 1, wire.EVENT_XID, xid + 2, xid + 3]
    assert len(wire.Body(listing.body).strings()) == size + 600
    assert made.zxid == listing.zxid < event.zxid == last.zxid == got.zxid
