"""What a front-end audits, with a sink that only remembers."""

from __future__ import annotations

import threading
from collections.abc import Callable

import pytest
from one_process import InOneProcess

from tests.harness import wire
from zkd.config import load
from zkd.plugins import loader
from zkd.plugins.api import AuditEvent, AuditSink
from zkd.plugins.guard import Provenance
from zkd.server.frontend.reporting import audit
from zkd.server.frontend.reporting.audit import Audit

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
