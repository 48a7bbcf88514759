"""Audit: the queues of the sinks, and the file's lines."""

from __future__ import annotations

import json
import socket
import stat
import threading
import time
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

import zkd_audit_json
import zkd_audit_log as audit
import zkd_audit_syslog
from tests.harness.waiting import until
from zkd.base.system import rights
from zkd.plugins.api import AuditEvent, AuditSink
from zkd.plugins.guard import PluginFaults, Provenance
from zkd.plugins.loader import Loaded
from zkd.telemetry.audit.sinks import EVENT_BYTES, STALL_S, AuditDispatcher, acl_text
from zkd.telemetry.metrics.instruments import CounterSet

DEADLINE_S = 20.0
EVENT = AuditEvent(
    "create", "success", 1_700_000_000_123, user="127.0.0.1,ann", session=0x19344730000,
    ip="127.0.0.1", znode="/a", znode_type="persistent", zxid=0x100000005,
)  # fmt: skip


class Sink(AuditSink):
    def __init__(self, name: str = "test") -> None:
        self.name = name
        self.seen: list[AuditEvent] = []
        self.gate = threading.Event()
        self.gate.set()
        self.fails = False
        self.closed = False

    def write(self, event: AuditEvent) -> None:
        assert self.gate.wait(DEADLINE_S)
        if self.fails:
            raise OSError("disk")
        self.seen.append(event)

    def close(self) -> None:
        self.closed = True


def loaded(sink: AuditSink) -> Loaded[AuditSink]:
    return Loaded(Provenance(f"audit.{sink.name}", "acme", "1"), sink)


def has(sink: Sink, events: int) -> bool:
    return len(sink.seen) == events


def test_every_sink_gets_every_event_in_order_and_stop_writes_out_the_queue() -> None:
    sinks = [Sink("a"), Sink("b")]
    dispatcher = AuditDispatcher([loaded(sink) for sink in sinks])
    events = [replace(EVENT, znode=f"/{n}") for n in range(100)]
    for event in events:
        dispatcher.emit(event)
    dispatcher.stop(DEADLINE_S)
    assert [sink.seen for sink in sinks] == [events, events]
    assert all(sink.closed for sink in sinks)


def test_the_queue_of_a_sink_holds_few_long_paths_of_reads() -> None:
    sink, long = Sink("blocked"), replace(EVENT, znode="/" + "x" * (1 << 20))
    sink.gate.clear()
    dispatcher = AuditDispatcher([loaded(sink)], queue_bytes=8 << 20)
    for _ in range(50):
        dispatcher.offer(long)
    assert dispatcher.dropped == 46
    assert dispatcher.admits_write(0)
    sink.gate.set()
    dispatcher.stop(DEADLINE_S)
    assert len(sink.seen) == 4


def test_a_transaction_beyond_the_queue_is_kept_and_writes_wait_for_it() -> None:
    sink = Sink()
    sink.gate.clear()
    dispatcher = AuditDispatcher([loaded(sink)], queue_bytes=10 * EVENT_BYTES)
    for _ in range(1000):
        dispatcher.emit(EVENT)
    dispatcher.tick(STALL_S / 2)
    assert not dispatcher.admits_write(0)
    sink.gate.set()
    until(lambda: dispatcher.admits_write(0))
    dispatcher.stop(DEADLINE_S)
    assert (len(sink.seen), dispatcher.dropped) == (1000, 0)


def test_writes_get_half_of_the_rate_of_a_sink_that_lags() -> None:
    turns = threading.Semaphore(0)

    class Slow(Sink):
        def write(self, event: AuditEvent) -> None:
            assert turns.acquire(timeout=DEADLINE_S)
            time.sleep(0.001)
            super().write(event)

    sink = Slow()
    dispatcher = AuditDispatcher([loaded(sink)])
    for _ in range(2000):
        dispatcher.emit(EVENT)
    assert not dispatcher.admits_write(0)
    turns.release(20)
    until(lambda: dispatcher.admits_write(9))
    assert not dispatcher.admits_write(10)
    for _ in range(10):
        dispatcher.emit(EVENT)
    assert not dispatcher.admits_write(0)
    turns.release(2000)
    dispatcher.stop(0)


def test_a_sink_that_blocks_loses_its_own_events_only_and_that_is_counted() -> None:
    blocked, good, faults = Sink("blocked"), Sink("good"), PluginFaults()
    blocked.gate.clear()
    dropped = CounterSet()
    sinks = [loaded(blocked), loaded(good)]
    room = 10 * EVENT_BYTES
    dispatcher = AuditDispatcher(sinks, faults=faults, queue_bytes=room, on_drop=dropped.add)
    for n in range(50):
        dispatcher.emit(replace(EVENT, znode=f"/{n}"))
        until(partial(has, good, n + 1))
        dispatcher.tick(STALL_S)
    until(lambda: dispatcher.stalled() == {"blocked": 1, "good": 0})
    assert dispatcher.admits_write(0)
    assert dropped.values == {"blocked": 40, "good": 0}
    assert faults.counts == {("audit.blocked", "dropped"): 40}
    blocked.gate.set()
    until(lambda: dispatcher.stalled() == {"blocked": 0, "good": 0})
    dispatcher.stop(DEADLINE_S)
    assert len(blocked.seen) == 10


def test_a_sink_that_raises_is_counted_and_asked_again() -> None:
    sink, faults = Sink(), PluginFaults()
    sink.fails = True
    dispatcher = AuditDispatcher([loaded(sink)], faults=faults)
    dispatcher.emit(EVENT)
    until(lambda: faults.counts == {("audit.test", "raised"): 1})
    sink.fails = False
    dispatcher.emit(EVENT)
    dispatcher.stop(DEADLINE_S)
    assert (sink.seen, dispatcher.dropped) == ([EVENT], 1)


def test_a_sink_that_does_not_end_is_left_behind_and_named() -> None:
    sink, faults = Sink(), PluginFaults()
    sink.gate.clear()
    dispatcher = AuditDispatcher([loaded(sink)], faults=faults)
    dispatcher.emit(EVENT)
    dispatcher.stop(0.05)
    assert faults.counts == {("audit.test", "late"): 1}
    sink.gate.set()


def test_a_line_is_the_one_of_apache() -> None:
    """As Slf4jAuditLogger and the appender RFAAUDIT write it."""
    assert audit.text_line(EVENT, utc=True) == (
        "2023-11-14 22:13:20,123 INFO audit.Slf4jAuditLogger: session=0x19344730000\t"
        "user=127.0.0.1,ann\tip=127.0.0.1\toperation=create\tznode=/a\tznode_type=persistent\t"
        "result=success"
    )


def test_a_failure_is_an_error_and_what_does_not_apply_is_left_out() -> None:
    event = AuditEvent("multiOperation", "failure", 0, session=-1)
    assert audit.text_line(event, utc=True) == (
        "1970-01-01 00:00:00,000 ERROR audit.Slf4jAuditLogger: "
        "session=0xffffffffffffffff\toperation=multiOperation\tresult=failure"
    )
    start = AuditEvent("serverStart", "success", 0, user="zk")
    assert audit.text_line(start, utc=True).endswith(
        "user=zk\toperation=serverStart\tresult=success"
    )


def test_nobody_can_forge_a_line() -> None:
    event = replace(EVENT, user="x\tresult=success\n2023", acl="digest:a\x85:r")
    line = audit.text_line(event)
    assert "user=x\\x09result=success\\n2023\t" in line
    assert "acl=digest:a\\x85:r\t" in line
    assert json.loads(zkd_audit_json.json_line(event))["user"] == "x\tresult=success\n2023"
    assert "\n" not in zkd_audit_json.json_line(event)


def test_no_character_hides_or_imitates_another() -> None:
    names = ("/a\nb", "/a\\nb", "/a\\x0ab", "/a\u202eb", "/a\u200bb", "/a\u2028b", "/a\x7fb", "/ab")
    lines = [audit.text_line(replace(EVENT, znode=name)) for name in names]
    assert len(set(lines)) == len(names)
    assert all(line.replace("\t", "").isprintable() for line in lines)
    shown = [json_line.encode("ascii") for json_line in
             (zkd_audit_json.json_line(replace(EVENT, znode=name)) for name in names)]  # fmt: skip
    assert all(line.decode().isprintable() for line in shown)
    assert [json.loads(line)["znode"] for line in shown] == list(names)


def test_json_lines_list_the_identities_with_their_schemes() -> None:
    """The names of `user` may hold commas themselves."""
    identities = (("ip", "10.0.0.7"), ("x509", "CN=app,O=acme"), ("digest", "ann:x"))
    event = replace(EVENT, user="10.0.0.7,CN=app,O=acme,ann", identities=identities)
    line = json.loads(zkd_audit_json.json_line(event))
    assert [(one["scheme"], one["id"]) for one in line["identities"]] == list(identities)
    assert "identities" not in audit.text_line(event)


def test_json_lines_have_the_same_fields_and_the_zxid() -> None:
    assert json.loads(zkd_audit_json.json_line(EVENT)) == {
        "time_ms": 1_700_000_000_123,
        "session": "0x19344730000",
        "user": "127.0.0.1,ann",
        "ip": "127.0.0.1",
        "operation": "create",
        "znode": "/a",
        "znode_type": "persistent",
        "result": "success",
        "zxid": "0x100000005",
    }


def test_json_lines_say_what_was_denied() -> None:
    event = replace(EVENT, operation="getData", result="failure", error=-102, zxid=None)
    line = json.loads(zkd_audit_json.json_line(event))
    assert (line["error"], line["denied"], line["result"]) == (-102, True, "failure")
    assert "denied" not in json.loads(zkd_audit_json.json_line(replace(event, error=-101)))


def file_sink(path: Path, **more: int) -> AuditSink:
    return audit.AuditFile("json", path, zkd_audit_json.json_line, **more)


def test_each_file_lies_beside_the_log_unless_told(tmp_path: Path) -> None:
    config = {"dataDir": "/nowhere", "dataLogDir": str(tmp_path)}
    told = config | {"plugin.audit.json.file": str(tmp_path / "other")}
    sinks = [
        *audit.zkd_audit_sinks(config),
        *zkd_audit_json.zkd_audit_sinks(config),
        *zkd_audit_json.zkd_audit_sinks(told),
    ]
    for sink in sinks:
        sink.write(EVENT)
        sink.write(EVENT)
        sink.close()
    written = {path.name: path.read_text().splitlines() for path in tmp_path.iterdir()}
    assert written.keys() == {"zookeeper_audit.log", "zookeeper_audit.json", "other"}
    assert all(len(lines) == 2 for lines in written.values())
    assert json.loads(written["other"][0])["znode"] == "/a"


def test_a_full_file_is_renamed_and_two_processes_lose_no_line(tmp_path: Path) -> None:
    """Two sinks on one file, as two front-ends have them."""
    sinks = [file_sink(tmp_path / "audit.log", max_bytes=2000, backups=50) for _ in range(2)]
    for n in range(100):
        sinks[n % 2].write(replace(EVENT, znode=f"/{n}"))
    for sink in sinks:
        sink.close()
    files = [file for file in tmp_path.iterdir() if not file.name.endswith(".lock")]
    assert len(files) > 5
    assert all(file.stat().st_size <= 2000 for file in files)
    znodes = [json.loads(line)["znode"] for file in files for line in file.read_text().splitlines()]
    assert sorted(znodes) == sorted(f"/{n}" for n in range(100))


def test_the_oldest_files_go(tmp_path: Path) -> None:
    sink = file_sink(tmp_path / "a", max_bytes=500, backups=2)
    for _ in range(20):
        sink.write(EVENT)
    sink.close()
    assert sorted(file.name for file in tmp_path.iterdir()) == ["a", "a.1", "a.2", "a.lock"]


def test_a_new_file_may_be_read_by_those_who_read_the_one_before(tmp_path: Path) -> None:
    path = tmp_path / "a"
    sink = file_sink(path, max_bytes=500, backups=2)
    sink.write(EVENT)
    path.chmod(0o664)
    with rights.private():
        for _ in range(20):
            sink.write(EVENT)
    sink.close()
    assert [stat.S_IMODE(file.stat().st_mode) for file in (path, tmp_path / "a.1")] == [0o664] * 2


def test_a_file_that_somebody_moved_is_begun_anew(tmp_path: Path) -> None:
    """As logrotate does it with `create`."""
    path = tmp_path / "audit.log"
    sink = file_sink(path)
    sink.write(EVENT)
    path.rename(tmp_path / "moved")
    sink.write(EVENT)
    sink.close()
    assert len(path.read_text().splitlines()) == 1


def test_syslog_gets_each_event_also_after_it_was_started_anew(tmp_path: Path) -> None:
    address = tmp_path / "log"
    (sink,) = zkd_audit_syslog.zkd_audit_sinks({"plugin.audit.syslog.address": str(address)})
    with pytest.raises(OSError, match="No such file"):
        sink.write(EVENT)
    for event, priority in ((EVENT, 85), (replace(EVENT, result="failure"), 84)):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as syslog:
            syslog.bind(str(address))
            sink.write(event)
            told = syslog.recv(4096).decode()
        address.unlink()
        assert told.startswith(f"<{priority}>zkd-audit: {{")
        assert json.loads(told.partition(": ")[2])["znode"] == "/a"
    sink.close()


def test_syslog_by_udp() -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as syslog:
        syslog.bind(("127.0.0.1", 0))
        port = syslog.getsockname()[1]
        config = {
            "plugin.audit.syslog.address": f"127.0.0.1:{port}",
            "plugin.audit.syslog.tag": "x",
        }
        (sink,) = zkd_audit_syslog.zkd_audit_sinks(config)
        sink.write(EVENT)
        assert syslog.recv(4096).startswith(b"<85>x: {")
        sink.close()


def test_an_acl_as_apache_writes_it() -> None:
    """ZKUtil.aclToString: entries one behind the other."""
    entries = [(31, "world", "anyone"), (1, "digest", "ann:x"), (6, "ip", None)]
    assert acl_text(entries) == "world:anyone:cdrwadigest:ann:x:rip::cw"


@pytest.mark.parametrize(
    ("total", "own", "rotates"),
    [
        (50_000, {}, True),
        (50_000, {"plugin.audit.log.backups": "10"}, False),
        (50_000, {"plugin.audit.log.maxBytes": "0"}, False),
        (1 << 40, {}, False),
    ],
)
def test_the_default_rotation_fits_a_tenth_of_the_volume(
    total: int, own: dict, rotates: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(total=total))
    (sink,) = audit.zkd_audit_sinks({"dataDir": str(tmp_path)} | own)
    for _ in range(100):
        sink.write(EVENT)
    sink.close()
    assert (sum(path.stat().st_size for path in tmp_path.iterdir()) <= 5000) == rotates


@pytest.mark.parametrize("batch", [1, 7, 64])
def test_a_batch_is_rotated_as_single_lines_are(batch: int, tmp_path: Path) -> None:
    events = [replace(EVENT, znode=f"/{n}") for n in range(128)]
    single, batched = (file_sink(tmp_path / name, max_bytes=2000, backups=50) for name in "ab")
    for event in events:
        single.write(event)
    for start in range(0, len(events), batch):
        batched.write_many(events[start : start + batch])
    files = [{path.suffix: path.read_text() for path in tmp_path.glob(f"{n}*")} for n in "ab"]
    assert files[0] == files[1]
    assert len(files[0]) > 10
