"""The change stream of running servers, read by real HTTP clients."""

from __future__ import annotations

import re
import socket
import threading
import time

from kazoo.security import make_digest_acl

from tests.harness.admin import STREAM, Listener, ask, began
from tests.harness.servers import free_port
from tests.harness.waiting import until
from zkd.testing import ensemble, server
from zkd.testing.throwaway import Server

WRITERS = 4
EACH = 400


def write(one: Server, top: str) -> list[threading.Thread]:
    """Several clients that write at once."""

    def work(number: int) -> None:
        client = one.client()
        for n in range(EACH):
            client.create(f"{top}/{number}-{n}", b"x" * 50)

    threads = [threading.Thread(target=work, args=(number,)) for number in range(WRITERS)]
    for thread in threads:
        thread.start()
    return threads


def test_nothing_is_lost_when_the_admin_process_is_killed_under_load() -> None:
    port = free_port()
    with server(STREAM | {"admin.serverPort": port}) as one:
        began(one)
        client = one.client()
        client.create("/app")
        client.create("/other")
        listener = Listener(port, "/changes?path=/app&after=0")
        found: list[str] = []
        reading = threading.Thread(target=lambda: found.extend(listener.paths("/app/end")))
        reading.start()
        writers = write(one, "/app") + write(one, "/other")
        for _ in range(3):
            time.sleep(0.3)  # somewhere in the middle of it
            one.kill("admin")
            until(lambda: "admin" in one.pids())
        for writer in writers:
            writer.join()
        client.create("/app/end")
        reading.join(100)
        assert not re.search("WARNING .*zkd_change_stream", one.log.read_text())
    wanted = {f"/app/{n}-{m}" for n in range(WRITERS) for m in range(EACH)}
    assert set(found) == wanted | {"/app", "/app/end"}
    assert len(found) == len(set(found)), "each transaction once: its id is remembered"
    for n in range(WRITERS):
        mine = [path for path in found if path.startswith(f"/app/{n}-")]
        assert mine == [f"/app/{n}-{m}" for m in range(EACH)]


def test_who_may_not_read_is_not_told() -> None:
    with server(STREAM) as one:
        port = began(one)
        client = one.client()
        client.add_auth("digest", "ann:secret")
        client.create("/a", acl=[make_digest_acl("ann", "secret", all=True)])
        client.create("/b")
        client.set("/a", b"hidden")
        client.delete("/a")
        client.create("/end")
        everyone = Listener(port, "/changes?after=0")
        assert everyone.paths("/end") == ["/b", "/end"]
        ann = Listener(port, "/changes?after=0", Authorization="digest ann:secret")
        assert ann.paths("/end") == ["/a", "/b", "/a", "/a", "/end"]
        client.create("/late", b"secret")
        client.set_acls("/late", [make_digest_acl("ann", "secret", all=True)])
        client.delete("/late")
        client.create("/late", b"public")
        client.create("/last")
        assert ann.paths("/last") == ["/late"] * 4 + ["/last"]  # the stream has the new ACL now
        assert everyone.paths("/last") == ["/late", "/last"], "only the second znode"
        wrong = ask(port, "/changes", authorization="nonsense")
        assert wrong.status == 401
        assert ask(port, "/changes?path=x").status == 400
        assert ask(port, "/changes?data=no").status == 400


def test_a_slow_reader_is_closed_and_holds_up_nobody() -> None:
    with server(STREAM) as one:
        port = began(one)
        client = one.client()
        client.create("/big")
        with socket.socket() as slow:
            slow.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            slow.connect(("127.0.0.1", port))
            slow.sendall(b"GET /changes?after=0 HTTP/1.1\r\nHost: x\r\n\r\n")
            for _ in range(60):
                client.set("/big", b"x" * 200_000)
            client.create("/end")
            assert Listener(port, "/changes?after=0&data=false").paths("/end")[-1] == "/end"
            until(lambda: "web.too_slow" in one.log.read_text())
        assert ask(port, "/livez").status == 200


def test_a_reader_goes_on_at_another_member() -> None:
    with ensemble(3, settings=STREAM) as three:
        ports = {sid: began(member) for sid, member in three.members.items()}
        client = three.client()
        client.create("/a")
        listener = Listener(ports[1], "/changes?after=0")
        assert listener.paths("/a") == ["/a"]
        three.members[1].stop()
        client.retry(client.ensure_path, "/b")
        listener.port = ports[2]
        assert listener.paths("/b") == ["/b"]


def test_a_restore_is_a_gap() -> None:
    """The old history's events are nobody's any more."""
    with server(STREAM | {"admin.rateLimiterIntervalInMS": 0}) as one:
        port = began(one)
        client = one.client()
        client.create("/a")
        taken = ask(port, "/commands/snapshot", authorization="ip").body
        for n in range(20):
            client.create(f"/b{n}")
        client.stop()
        restored = ask(port, "/commands/restore", method="POST", authorization="ip", body=taken)
        assert restored.status == 200
        until(lambda: re.search("WARNING .*history", one.log.read_text()))
        one.client().create("/c")
        listener = Listener(port, "/changes?after=0")
        name, data = next(iter(listener.events()))
        assert (name, int(data["upto"], 16)) == ("gap", restored.json["last_zxid"])
        assert listener.paths("/c") == ["/c"]
