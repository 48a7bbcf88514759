"""What a front-end audits, with a sink that only remembers."""

from __future__ import annotations

import threading
from collections.abc import Callable

import pytest
from one_process import InOneProcess

from tests.harness import wire
from zkd.base.jute.protocol import Op
from zkd.config import load
from zkd.plugins import loader
from zkd.plugins.api import AuditEvent, AuditSink
from zkd.plugins.guard import Provenance
from zkd.server.frontend.reading import reads
from zkd.server.frontend.writing import audit
from zkd.server.frontend.writing.audit import Audit

Begin = Callable[..., InOneProcess]
MINE: tuple[wire.Acl, ...] = ((31, "digest", "ann:nobody"),)
SMALL = {"audit.enable": "true", "memory.budget": "256MB", "frontends": "64"}


class Memory(AuditSink):
    name = "memory"

    def __init__(self) -> None:
        self.seen: list[AuditEvent] = []
        self.busy = threading.Lock()

    def write(self, event: AuditEvent) -> None:
        with self.busy:
            self.seen.append(event)

    def close(self) -> None:
        pass


@pytest.fixture(name="sink")
def _sink(monkeypatch: pytest.MonkeyPatch) -> Memory:
    sink, load = Memory(), loader.load

    def with_sink(*arguments: object, **options: object) -> loader.PluginSet:
        plugins = load(*arguments, **options)  # type: ignore[arg-type]
        plugins.sinks = [loader.Loaded(Provenance("audit.memory", "acme", "1"), sink)]
        return plugins

    monkeypatch.setattr(loader, "load", with_sink)
    return sink


def events(front: InOneProcess, sink: Memory) -> list[tuple[str, str, str | None]]:
    """Operation, result and path of all that was audited; ends the audit."""
    audited = front.frontend.reporters.audit
    assert isinstance(audited, Audit)
    audited.stop()
    return [(one.operation, one.result, one.znode) for one in sink.seen]


def test_a_write_is_audited_once_also_if_its_client_has_gone(begin: Begin, sink: Memory) -> None:
    front = begin(**{"audit.enable": "true"})
    staying, leaving = front.client(), front.client()
    staying.request(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))
    leaving.request(wire.CREATE, wire.create("/b", b"", wire.OPEN, 0))
    requests = front.peer.requests()
    leaving.protocol.connection_lost(None)
    front.peer.work(requests)
    assert events(front, sink) == [
        ("serverStart", "success", None),
        ("create", "success", "/a"),
        ("create", "success", "/b"),
    ]


def test_the_events_for_a_blocked_sink_are_bounded_in_bytes(begin: Begin, sink: Memory) -> None:
    front = begin(**SMALL, **{"audit.reads": "true"})
    client = front.client()
    with sink.busy:
        for _ in range(20):
            client.ask(wire.EXISTS, wire.watched("/" + "x" * 10_000))
    assert 4 <= len(events(front, sink)) <= 6


def test_only_audited_writes_wait_for_a_sink(begin: Begin, sink: Memory) -> None:
    front = begin(**SMALL)
    writer, other = front.client(), front.client()
    creates = [(wire.CREATE, wire.create(f"/{n}", b"", wire.OPEN, 0)) for n in range(300)]
    with sink.busy:
        assert writer.ask(wire.MULTI, wire.multi(creates))[0] == 0
        writer.request(wire.DELETE, wire.versioned("/0", -1))
        assert front.peer.requests() == []
        assert other.ask(wire.SYNC, wire.text("/"))[0] == 0
        assert other.ask(wire.EXISTS, wire.watched("/0"))[0] == 0
        assert other.ask(wire.CLOSE_SESSION)[0] == 0
        assert writer.replies() == []
    front.until(lambda: front.peer.work() or writer.transport.written)
    assert events(front, sink)[301:] == [("delete", "success", "/0")]


def test_the_writes_of_closed_connections_are_bounded_in_bytes(begin: Begin, sink: Memory) -> None:
    front = begin(**SMALL)
    for client in [front.client() for _ in range(20)]:
        client.request(wire.SET_DATA, wire.set_data("/", bytes(6000), -1))
        client.protocol.connection_lost(None)
    front.peer.work()
    assert events(front, sink).count(("setData", "success", "/")) == 10


def test_reads_are_audited_on_demand(begin: Begin, sink: Memory) -> None:
    front = begin(**{"audit.enable": "true", "audit.reads": "true"})
    client = front.client()
    client.ask(wire.CREATE, wire.create("/secret", b"", MINE, 0))
    client.ask(wire.GET_DATA, wire.watched("/secret"))
    client.ask(wire.EXISTS, wire.watched("/none"))
    client.ask(wire.EXISTS, wire.watched("/"))
    client.ask(wire.EXISTS, wire.watched("/"))
    assert events(front, sink)[2:] == [
        ("getData", "failure", "/secret"),
        ("exists", "failure", "/none"),
        ("exists", "success", "/"),
        ("exists", "success", "/"),
    ]


def test_without_a_sink_there_is_no_audit(front: InOneProcess) -> None:
    frontend = front.frontend
    frontend.child.config = load(None, {"dataDir": "/tmp", "audit.enable": "true"})
    registry = frontend.metrics.registry
    nothing = loader.PluginSet()
    assert audit.open_audit(frontend.child, frontend.log, registry, frontend.auth, nothing) is None


@pytest.mark.parametrize("all_reads", [False, True])
def test_each_read_of_a_multi_read_is_audited(begin: Begin, sink: Memory, all_reads: bool) -> None:
    front = begin(**{"audit.enable": "true", "audit.reads": str(all_reads).lower()})
    client = front.client()
    client.ask(wire.CREATE, wire.create("/secret", b"", MINE, 0))
    parts = [(wire.GET_DATA, wire.watched(path)) for path in ("/", "/none", "/secret")]
    client.ask(wire.MULTI_READ, wire.multi(parts))
    client.ask(wire.GET_ACL, wire.text("/none"))
    client.ask(wire.GET_CHILDREN, wire.watched(""))
    client.ask(wire.GET_CHILDREN, wire.watched("/secret"))
    client.ask(wire.GET_EPHEMERALS, wire.text("/"))
    events(front, sink)
    expected = [
        ("getData", "/", 0),
        ("getData", "/none", -101),
        ("getData", "/secret", -102),
        ("getAcl", "/none", -101),
        ("getChildren", "", 0),
        ("getChildren", "/secret", -102),
    ]
    found = [(event.operation, event.znode, event.error) for event in sink.seen[2:]]
    assert found == [event for event in expected if all_reads or event[2] == -102]


def test_the_ephemerals_of_an_ended_session_are_audited(begin: Begin, sink: Memory) -> None:
    front = begin(**{"audit.enable": "true"})
    client = front.client()
    client.ask(wire.CREATE, wire.create("/a", b"", wire.OPEN, wire.EPHEMERAL))
    client.ask(wire.CLOSE_SESSION)
    assert [path for _, _, path in events(front, sink)] == [None, "/a", "/a"]
    assert sink.seen[-1].session == client.connection.session


def test_a_long_filtered_listing_that_is_denied_is_audited(begin: Begin, sink: Memory, monkeypatch):
    monkeypatch.setattr(reads, "SLICE_NAMES", 1)
    front = begin(**{"audit.enable": "true", "clickhouse.extensions": "true"})
    client = front.client()
    client.ask(wire.CREATE, wire.create("/secret", b"", MINE, 0))
    client.request(Op.FILTERED_LIST, wire.watched("/") + b"\1")
    front.until(lambda: client.transport.written)
    assert events(front, sink)[2:] == [("getChildren", "failure", "/")]


def test_the_reads_of_a_stream_are_audited_once(begin: Begin, sink: Memory, monkeypatch) -> None:
    monkeypatch.setattr(reads, "STREAMED_REQUEST", 0)
    front = begin(**dict.fromkeys(("audit.enable", "audit.reads", "clickhouse.extensions"), "true"))
    client = front.client()
    client.ask(wire.GET_DATA, wire.watched("/keeper/api_version"))
    client.request(wire.MULTI_READ, wire.multi([(wire.EXISTS, wire.watched("/"))]))
    front.until(lambda: client.transport.written)
    front.frontend.reads.clickhouse.change(False)
    front.client().ask(Op.FILTERED_LIST, wire.text(None))
    assert events(front, sink)[2:] == [("exists", "success", "/"), ("getChildren", "failure", "")]
