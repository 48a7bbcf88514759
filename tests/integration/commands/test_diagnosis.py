"""`zkd top`, `zkd locks`, `zkd timeline` and `zkd doctor --bundle` with real servers."""

from __future__ import annotations

import contextlib
import json
import os
import pty
import re
import select
import stat
import subprocess
import sys
import tarfile
import termios
from collections.abc import Iterator
from pathlib import Path
from threading import Event, Thread
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_digest_acl

from tests.harness.admin import MONITORED, Api, port_of
from tests.harness.commands import on_terminal
from tests.harness.disks import fill, mounted
from tests.harness.errors import assert_facts
from tests.harness.process_tree import still
from tests.harness.servers import Server
from tests.harness.waiting import until
from tests.integration.conftest import RunZkd
from zkd import testing
from zkd.config.keys import TABLE
from zkd.telemetry.logs.event_file import FILE_NAME
from zkd.telemetry.status.events import read_events

PLANTED = "hunter2"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[testing.Server]:
    """A server that logs nearly nothing and allows no word but srvr."""
    quiet = tmp_path_factory.mktemp("log") / "log.yaml"
    quiet.write_text("level: critical\n")
    with testing.server({"log.config": quiet, "4lw.commands.whitelist": "srvr"}) as running:
        yield running


def answer(run_zkd: RunZkd, *arguments: object) -> Any:
    return json.loads(run_zkd(*arguments, "--json")[1].splitlines()[0])


def unpacked(file: Path) -> dict[str, str]:
    with tarfile.open(file) as archive:
        return {
            one.name.partition("/")[2]: archive.extractfile(one).read().decode() for one in archive
        }


def test_locks_of_kazoo(server: testing.Server, run_zkd: RunZkd) -> None:
    first, second = server.client(auth_data=[("digest", "billing:pw")]), server.client()
    first.create("/k/pg/leader", b"pg-1", ephemeral=True, makepath=True)
    first.create("/k/pg/members/pg-1", ephemeral=True, makepath=True)
    held = [first.Lock("/k/job", "a"), first.ReadLock("/k/rw", "a"), first.Semaphore("/k/sem", "a")]
    wanted = [
        second.Lock("/k/job", "\x1b[2J"),
        second.WriteLock("/k/rw"),
        second.Semaphore("/k/sem"),
    ]
    assert all(lock.acquire() for lock in held)
    waiters = [Thread(target=lock.acquire, daemon=True) for lock in wanted]
    for thread in waiters:
        thread.start()

    def found() -> list[Any]:
        locks = answer(run_zkd, "locks", "-R", "/k", server.hosts)["locks"]
        return locks if sum(len(lock["waiters"]) for lock in locks) == len(wanted) else []

    locks = until(found)
    assert [lock["path"] for lock in locks] == ["/k/job", "/k/pg/leader", "/k/rw", "/k/sem"]
    for lock in locks:
        (holder,) = lock["holders"]
        assert (int(holder["session"], 16), holder["user"]) == (first.client_id[0], "billing")
        assert holder["client"].startswith("127.0.0.1:")
        assert {int(one["session"], 16) for one in lock["waiters"]} <= {second.client_id[0]}
    assert answer(run_zkd, "locks", "/k/sem", server.hosts)["locks"] == locks[-1:]
    status, text = run_zkd("locks", "/k/job", server.hosts)
    assert (status, r"\x1b[2J" in text, "\x1b" in text) == (0, True, False)
    for words in (("locks", "-R", "/k"), ("top", "--once", "-i", "0.2"), ("timeline",)):
        status, lines = on_terminal(*words, server.hosts)
        assert (status, max(map(len, lines)) <= 80) == (0, True), lines
    for lock, thread in zip(held, waiters, strict=True):
        lock.release()
        thread.join()
    assert run_zkd("locks", "/k/none", server.hosts)[0] == 1
    acl = [make_digest_acl("billing", "pw", all=True)]
    first.create("/k/closed/lock-", acl=acl, ephemeral=True, sequence=True, makepath=True)
    assert run_zkd("locks", "/k/closed", server.hosts)[0] == 2


def test_a_semaphore_at_the_top_of_a_search_has_its_waiters(
    server: testing.Server, run_zkd: RunZkd
) -> None:
    client = server.client()
    assert client.Semaphore("/pool").acquire()
    client.create("/pool-__lock__/0__lock__", ephemeral=True, sequence=True)
    (lock,) = answer(run_zkd, "locks", "-R", "/pool", server.hosts)["locks"]
    assert (len(lock["holders"]), len(lock["waiters"])) == (1, 1)


def test_top_shows_what_is_busy_now(server: testing.Server, run_zkd: RunZkd) -> None:
    client, stop = server.client(auth_data=[("digest", "reader:pw")]), Event()
    client.create("/hot")

    def load() -> None:
        while not stop.wait(0.005):
            client.get("/hot", watch=print)

    def busy() -> Any:
        found = answer(run_zkd, "top", server.hosts, "-i", "0.3")
        rows = found["top"]["reads"]
        is_hot = rows and rows[0]["name"] == "/hot" and rows[0]["per_second"]
        return found if is_hot and found["reads"]["per_second"] else None

    thread = Thread(target=load)
    thread.start()
    try:
        found = until(busy)
    finally:
        stop.set()
        thread.join()
    assert (found["role"], found["members"]) == ("standalone", [])
    assert 0 < found["reads"]["p50_ms"] <= found["reads"]["p99_ms"]
    assert "reader" in [row["name"] for row in found["top"]["users"]]
    assert "/hot" in [row["name"] for row in found["top"]["watches"]]
    assert found["clients"][hex(client.client_id[0])].startswith("127.0.0.1:")


def test_status_top_doctor_and_the_console_report_the_same_problems(run_zkd: RunZkd) -> None:
    """Of these problems, four-letter words show only the tenant's, and not with this whitelist."""
    settings = {"tenant.my-shop.paths": "/shop", "tenant.my-shop.bytes": 1000}
    with testing.server(MONITORED | settings | {"4lw.commands.whitelist": "srvr"}) as one:
        one.client().create("/shop", bytes(950))
        one.kill("storage")
        api = Api(port_of(one))

        def agreed() -> list[Any]:
            console = api.get("/overview")["problems"]
            top = answer(run_zkd, "top", one.hosts, "-i", "200ms")["problems"]
            texts = [f"{problem['text']} {problem['action']}" for problem in console]
            others = [answer(run_zkd, name, one.hosts)["servers"] for name in ("status", "doctor")]
            same = top == console and all(found[0].get("problems") == texts for found in others)
            codes = {problem["code"] for problem in console}
            return texts if same and codes >= {"tenant_near_limit", "process_died"} else []

        assert_facts(" ".join(until(agreed, 60)), "my-shop", 950, "1,000")
        for command in ("status", "doctor"):
            status, lines = on_terminal(command, one.data_dir)
            assert (status, "my-shop" in "".join(lines)) == (0, True), lines
            assert max(map(len, lines)) <= 80, lines


def test_a_bundle_of_a_server_that_half_answers(
    server: testing.Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    file = tmp_path / "half.tar.gz"
    with still(server, "storage"):
        status, text = run_zkd("doctor", "--bundle", file, "--data", server.data_dir, "-t", "1")
    assert (status, bool(re.search("missing: .*statistics .*storage", text))) == (0, True)
    files = unpacked(file)
    assert "storage" in files["README.txt"].partition("Missing:")[2]
    assert {"metrics.txt", "timeline.jsonl", "files.txt"} <= files.keys()
    assert run_zkd("doctor", f"--bundle={file}", "--data", server.data_dir)[0] == 2
    assert unpacked(file) == files


def test_the_timeline_has_a_crash_whatever_the_level_of_the_log(
    server: testing.Server, run_zkd: RunZkd
) -> None:
    server.kill("peer")
    until(lambda: "process.restarted" in [one.event for one in read_events(server.data_dir)])
    text = run_zkd("timeline", server.data_dir, "--since", "2h", "--markdown")[1]
    assert re.search(r"\| process \| error \| .*peer .*status -9\b", text)
    assert f"started on port {server.port}" in text
    assert "process.died" not in server.log.read_text()
    assert answer(run_zkd, "timeline", server.data_dir, "--until", "2020-01-01") == {"events": []}
    assert run_zkd("timeline", server.folder)[0] == 2


def test_the_timeline_marks_an_event_in_the_future(
    server: testing.Server, run_zkd: RunZkd, tmp_path: Path
) -> None:
    first = json.loads((server.data_dir / FILE_NAME).read_text().splitlines()[0])
    later = first | {"time_ms": first["time_ms"] + 5 * 3_600_000}
    lines = (json.dumps(one, separators=(",", ":")) + "\n" for one in (first, later))
    (tmp_path / FILE_NAME).write_text("".join(lines))
    shown = run_zkd("timeline", tmp_path, "--markdown")[1].splitlines()[2:]
    assert ["future" in line for line in shown] == [True, False]


def test_top_in_a_terminal_survives_a_restart(server: testing.Server) -> None:
    ours, theirs = pty.openpty()
    termios.tcsetwinsize(ours, (48, 80))  # room for the three events of a restart
    before = termios.tcgetattr(theirs)
    command = [sys.executable, "-m", "zkd", "top", server.hosts, "-i", "0.2"]
    environment = os.environ | {"TERM": "xterm", "COLUMNS": "80", "LINES": "48"}
    top = subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs, env=environment)

    def wait_for(text: bytes) -> None:
        seen = bytearray()

        def shown() -> bool:
            while select.select([ours], [], [], 0)[0]:
                seen.extend(os.read(ours, 65536))
            return text in seen

        until(shown, why=lambda: repr(seen[-2000:]))

    try:
        wait_for(b"Paths read")
        server.stop()
        wait_for(b"Connection refused")
        server.start()
        wait_for(b"received a shutdown request")
        os.write(ours, b"q")
        wait_for(b"\x1b[?1049l")
        assert top.wait(20) == 0
        assert termios.tcgetattr(theirs) == before
    finally:
        top.kill()
        top.wait()
        os.close(ours)
        os.close(theirs)


def test_a_bundle_has_no_secrets(run_zkd: RunZkd, tmp_path: Path) -> None:
    jaas, log = tmp_path / "jaas.conf", tmp_path / "zkd.log"
    module = "org.apache.zookeeper.server.auth.DigestLoginModule"
    jaas.write_text(f'testing.Server {{ {module} required user_bob="{PLANTED} jaas"; }};\n')
    jaas.chmod(0o600)
    (tmp_path / "log.yaml").write_text(f"level: debug\noutputs: [{{to: file, path: {log}}}]\n")
    secrets = {key.name: f"{PLANTED}-{key.name}" for key in TABLE if key.secret} | {
        "DigestAuthenticationProvider.superDigest": f"super:{PLANTED}=",
        "plugin.audit.x.url": f"https://user:{PLANTED}url@localhost/?sig={PLANTED}query",
        "plugin.audit.x.harmless": f"{PLANTED}plugin",
        "backup.put": f"sshpass -p {PLANTED}put store {{name}}",
        "history.ask": f"TOKEN={PLANTED}ask ask {{host}}",
        "SERVER_JVMFLAGS": f"-Dx={PLANTED}jvm",
        "mistyped.key": f"{PLANTED}unknown",
    }
    files = {"log.config": tmp_path / "log.yaml", "java.security.auth.login.config": jaas}
    zkd = Server(
        secrets | {key: str(path) for key, path in files.items()}, folder=tmp_path / "server"
    )
    zkd.start()
    client = KazooClient(zkd.hosts, auth_data=[("digest", f"bob:{PLANTED}login")])
    try:
        client.start()
        client.create("/planted", f"{PLANTED} data".encode(), ephemeral=True)
        password = client.client_id[1]
        with zkd.config.open("a") as file:
            file.write(f'# old: {PLANTED}comment\n{PLANTED}stray\nuser_eve="{PLANTED}line";\n')
        Path(f"{zkd.config}.dynamic.1").write_text(f"# {PLANTED}\nssl.keyStore.password={PLANTED}d")
        with log.open("a") as file:
            file.write(f"a plugin failed: {' '.join(secrets.values())} {PLANTED} jaas\n")
        running = answer(run_zkd, "doctor", "--bundle", tmp_path / "up.tar.gz", zkd.config)
    finally:
        client.stop()
        client.close()
        zkd.stop()
    with zkd.config.open("a") as file:
        file.write(f"tickTime=never # password {PLANTED}broken\n")
    stopped = answer(run_zkd, "doctor", "--bundle", tmp_path / "down.tgz", zkd.config)
    assert running["missing"] == []
    assert "metrics" in stopped["missing"][0]
    key = (zkd.folder / "data" / "session.key").read_text().strip()
    for made in (running, stopped):
        assert stat.S_IMODE(Path(made["file"]).stat().st_mode) == 0o600
        found = unpacked(Path(made["file"]))
        for secret in (PLANTED, password.hex(), key):
            assert [
                line for one in found.values() for line in one.splitlines() if secret in line
            ] == []
        assert "a plugin failed: ***" in found["logs/1-zkd.log"]
        assert "backup.put=***\n" in found[f"config/{zkd.config.name}"]
        assert f"clientPort={zkd.port}\n" in found[f"config/{zkd.config.name}"]
    found = unpacked(tmp_path / "up.tar.gz")
    assert "/planted" in found["requests.json"]
    assert "/planted" in found["words/dump.txt"]
    events = answer(run_zkd, "timeline", running["file"], stopped["file"], "--kind", "server")
    names = [one["event"] for one in events["events"]]
    assert names == ["server.ready", "server.stopping", "server.stopped"]


def test_the_timelines_of_members_show_an_election(run_zkd: RunZkd) -> None:
    with testing.ensemble(3) as ensemble:
        members = list(ensemble.members.values())
        folders = [one.data_dir for one in members]

        def events() -> list[Any]:
            return answer(run_zkd, "timeline", *folders)["events"]

        def leaders() -> list[Any]:
            finished = [one["fields"] for one in events() if one["event"] == "election.finished"]
            return [one for one in finished if one["role"] == "leading"]

        old = until(leaders)[-1]

        def leading_in_top() -> list[int]:
            """A member that answers late has no role there."""
            shown = answer(run_zkd, "top", ensemble.hosts)["members"]
            return [one["id"] for one in shown if one["role"] == "leader"]

        assert until(leading_in_top) == [old["leader"]]
        ensemble.members[old["leader"]].stop()
        new = until(lambda: [one for one in leaders() if one["epoch"] > old["epoch"]])[0]
        assert new["leader"] != old["leader"]
        assert new["reason"] in [one["fields"].get("reason") for one in events()[:-1]]
        assert {"role.ended", "member.joined"} <= {one["event"] for one in events()}
        seen = len(events())
        ensemble.members[new["leader"]].kill("peer")
        until(lambda: "connection_lost" in [one["fields"].get("code") for one in events()[seen:]])


@pytest.mark.needs("root")
def test_the_timeline_has_a_full_disk_and_its_end(tmp_path: Path) -> None:
    with mounted(tmp_path, 24), testing.server(dataDir=tmp_path / "data") as server:
        client, filler = server.client(), fill(tmp_path)

        def refused() -> bool:
            with contextlib.suppress(Exception):
                client.create_async("/n", bytes(500_000), sequence=True).get(timeout=1)
            return "log.full" in server.log.read_text()

        until(refused)
        filler.unlink()

        def names() -> list[str]:
            return [one.event for one in read_events(tmp_path / "data") if one.kind == "disk"]

        until(lambda: "log.accepting" in names())
        assert names().index("log.full") < names().index("log.accepting")
