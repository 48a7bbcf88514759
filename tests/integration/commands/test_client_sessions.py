"""The commands' client at lost connections, expired sessions and servers in read-only mode."""

from __future__ import annotations

import socketserver
import threading

import pytest

from tests.harness.proxy import Proxy
from tests.harness.waiting import until
from tests.integration.commands.shells import WITHIN_S, connected
from zkd import testing
from zkd.base.jute.codec import buffer
from zkd.base.jute.protocol import CreateMode, Err, Op
from zkd.base.jute.records import WORLD_ALL, ConnectResponse, ReplyHeader
from zkd.ops.client import requests as rq
from zkd.ops.client.session import ZkError


@pytest.fixture(scope="module")
def server():
    sessions = {"tickTime": 250, "minSessionTimeout": 3000, "maxSessionTimeout": 60_000}
    with testing.server(sessions) as running:
        yield running


@pytest.fixture
def line(server):
    with Proxy(server.hosts) as proxy:
        yield proxy


def states(events):
    return [event.state for event in events if event.type == "None"]


def code_of(action, *arguments):
    with pytest.raises(ZkError) as raised:
        action(*arguments)
    return raised.value.code


def test_a_lost_connection_fails_its_requests_and_keeps_session_and_logins(line):
    with connected(line.hosts, auth=[("digest", "ann:a")]) as (client, events):
        session = client.session_id
        client.add_auth("digest", "bob:b")
        line.answers = False
        sent = client.send(rq.read(Op.GET_DATA, "/"))
        line.accepts = False
        line.disconnect()
        assert code_of(client.receive, sent, "/") == Err.CONNECTION_LOSS
        until(lambda: "Disconnected" in states(events))
        waiting = client.send(rq.read(Op.GET_CHILDREN2, "/"))
        line.accepts = line.answers = True
        assert "zookeeper" in client.receive(waiting, "/").children
        assert {("digest", "ann"), ("digest", "bob")} <= set(client.who_am_i())
        assert client.session_id == session


def test_a_request_that_has_timed_out_is_not_sent_later(line):
    with connected(line.hosts) as (client, events):
        line.accepts = False
        line.disconnect()
        until(lambda: "Disconnected" in states(events))
        client.timeout_s = 0.05
        assert code_of(client.create, "/late", b"", WORLD_ALL, 0) == Err.CONNECTION_LOSS
        client.timeout_s, line.accepts = WITHIN_S, True
        assert client.exists("/late") is None


def test_a_silent_server_is_left_and_an_expired_session_replaced(server, line):
    with (
        connected(server.hosts, timeout_s=3.0) as (idle, idle_events),
        connected(line.hosts, timeout_s=3.0, auth=[("digest", "ann:a")]) as (client, events),
        connected(server.hosts) as (other, _),
    ):
        session = client.session_id
        client.create("/mine", b"", WORLD_ALL, CreateMode.EPHEMERAL)
        client.get("/mine", watch=True)
        line.accepts = line.answers = False
        until(lambda: other.exists("/mine") is None)
        line.accepts = line.answers = True
        until(lambda: len(states(events)) == 4)
        assert states(events) == ["SyncConnected", "Disconnected", "Expired", "SyncConnected"]
        assert ("digest", "ann") in client.who_am_i()
        assert client.session_id not in (0, session)
        assert code_of(client.remove_watches, "/mine", 3, False) == Err.NO_WATCHER
        assert idle.exists("/") is not None
        assert "Expired" not in states(idle_events), "pings have kept it alive"


def test_more_watches_than_fit_into_one_request_are_set_again(server, line):
    paths = [f"/{n:03}{'x' * 4000}" for n in range(300)]
    with connected(line.hosts) as (client, events), connected(server.hosts) as (other, _):
        for path in paths:
            client.exists(path, watch=True)
        line.disconnect()
        until(lambda: len(states(events)) == 3)
        other.create(paths[-1], b"", WORLD_ALL, CreateMode.EPHEMERAL)
        until(lambda: events[-1].path == paths[-1])
        assert len(states(events)) == 3


def test_a_refused_login_ends_the_client(server):
    with connected(server.hosts) as (client, events):
        assert code_of(client.add_auth, "unknown", "x") == Err.AUTH_FAILED
        assert code_of(client.get, "/") == Err.AUTH_FAILED
        assert (client.alive, states(events)) == (False, ["SyncConnected", "AuthFailed"])


def test_paths_are_relative_to_the_chroot(server):
    with connected(server.hosts) as (other, _), connected(f"{server.hosts}/app/") as (client, _):
        other.create("/app", b"", WORLD_ALL, CreateMode.PERSISTENT)
        assert client.create("/a", b"x", WORLD_ALL, CreateMode.EPHEMERAL) == "/a"
        assert other.get("/app/a")[0] == b"x"
        assert (client.ephemerals(), client.user("/apple")) == (["/a"], "/apple")


class ReadOnlyServer(socketserver.StreamRequestHandler):
    """Grants a session in read-only mode, and answers every request like a ping."""

    def handle(self):
        reply = ConnectResponse(0, 3000, 77, bytes(16), True)
        while (head := self.rfile.read(4)) not in (b"", b"isro"):
            self.rfile.read(int.from_bytes(head))
            self.wfile.write(buffer(reply.encode()))
            reply = ReplyHeader(-2, 0, 0)


def test_a_client_leaves_read_only_mode_for_a_server_that_accepts_writes(line):
    line.accepts = False
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), ReadOnlyServer) as lonely:
        threading.Thread(target=lonely.serve_forever, args=(0.05,), daemon=True).start()
        hosts = f"127.0.0.1:{lonely.server_address[1]},{line.hosts}"
        try:
            with connected(hosts, read_only=True) as (client, _):
                assert client.state == "CONNECTEDREADONLY"
                line.accepts = True
                until(lambda: client.state == "CONNECTED")
                assert client.create("/new", b"", WORLD_ALL, CreateMode.EPHEMERAL) == "/new"
        finally:
            lonely.shutdown()
