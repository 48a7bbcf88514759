"""The tree that a front-end serves from, and the events of its changes."""

from __future__ import annotations

from one_process import InOneProcess

from tests.harness import wire
from zkd.server.frontend.connections import replies
from zkd.tree import watches

MINE: tuple[wire.Acl, ...] = ((31, "digest", "ann:nobody"),)


def test_events_go_to_those_who_may_read_the_node(front: InOneProcess) -> None:
    writer, watcher = front.client(), front.client().connection
    replica = front.frontend.replica
    for path, acl in (("/open", wire.OPEN), ("/secret", MINE)):
        replica.add_watch(watcher, path, watches.DATA)
        writer.ask(wire.CREATE, wire.create(path, b"", acl, 0))
    assert replica.events == 1
    assert watcher.sent == 2  # with the answer to its ConnectRequest


def test_prepared_replies_are_forgotten_with_their_node(front: InOneProcess) -> None:
    replica = front.frontend.replica
    frames = [wire.int_(op) + wire.watched("/a") for op in (wire.GET_DATA, wire.EXISTS)]
    for frame in frames:
        replica.prepare(frame, b"body")
    assert all(replica.cache.get(frame) for frame in frames)
    replica.cache.drop_replies("/a")
    assert not any(replica.cache.get(frame) for frame in frames)


def test_who_may_do_what(front: InOneProcess) -> None:
    replica, client = front.frontend.replica, front.unconnected()
    client.identities = (("ip", "10.0.0.1"),)
    acl = wire.acls([(1, "ip", "10.0.0.0/8")])
    assert replica.may(client, acl, 1, "/a")
    assert not replica.may(client, acl, 2, "/a")
    assert replica.may(client, None, 31, "/a")


def test_the_bytes_of_a_reply_and_of_an_event() -> None:
    assert replies.header(3, 7, 9, -4) == wire.int_(19) + wire.int_(7) + wire.long(9) + wire.int_(
        -4
    )
    event = replies.event(watches.NODE_DELETED, "/a", 9)
    assert event[4:] == (
        wire.int_(-1) + wire.long(9) + wire.int_(0) + wire.int_(2) + wire.int_(3) + wire.text("/a")
    )
