"""All views of a member give the same verdict on the others. No server line has a client port."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import threading
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from tests.harness import admin
from tests.harness.certificates import Authority
from tests.harness.ensemble import ZKD, Ensemble, Writer
from tests.harness.errors import assert_facts
from tests.harness.monitoring import Scraped, exporting
from tests.harness.process_tree import still
from tests.harness.servers import free_port
from tests.harness.waiting import until
from tests.integration.conftest import RunZkd
from zkd.base.sasl import users
from zkd.testing import Server

SAMPLE = re.compile(r'(?m)^zkd_problem\{code="(\w+)",member="(\d*)",.*\} 1')


@dataclass(frozen=True)
class Scene:
    """The follower `own` shows the views. The other follower gets the fault."""

    ensemble: Ensemble
    own: Server
    metrics_port: int
    sick_id: int

    @property
    def sick(self) -> Server:
        return self.ensemble.servers[self.sick_id]

    def overview(self) -> Any:
        return admin.Api(admin.port_of(self.own)).get("/overview")

    def all_name(self, run_zkd: RunZkd, code: str) -> None:
        """Wait until each view in turn has this problem of the sick member."""

        def printed(*words: str) -> list[Any]:
            text = run_zkd(*words, self.own.hosts, "--json")[1]
            return json.JSONDecoder().raw_decode(text[text.index("{") :])[0]["problems"]

        def exported() -> list[Any]:
            samples = SAMPLE.findall(Scraped(self.own, self.metrics_port).once())
            return [{"code": code, "member": sid and int(sid)} for code, sid in samples]

        def wait_for(view: Any, *words: str) -> None:
            until(
                lambda: (code, self.sick_id) in [(p["code"], p["member"]) for p in view(*words)],
                why=lambda: (words, view(*words)),
            )

        wait_for(lambda: self.overview()["problems"])
        wait_for(exported)
        for words in (["status"], ["doctor"], ["ensemble", "status"], ["top", "-i", "200ms"]):
            wait_for(printed, *words, "-t", "1")


@pytest.fixture
def scene(request: pytest.FixtureRequest) -> Iterator[Scene]:
    kind = getattr(request, "param", "")
    settings = admin.MONITORED | {"frontends": 1, "watchdog.timeout": "1h"}
    with Ensemble(3, started=False, **settings) as ensemble:
        ports = {sid: free_port() for sid in ensemble.servers}
        for sid, port in ports.items():
            ensemble.put(sid, kind, **exporting(port))
        ensemble.start()
        ensemble.all_serve()
        own, sick = sorted(ensemble.servers.keys() - {ensemble.leader()})
        until(Scraped(ensemble.servers[own], ports[own]).up)
        yield Scene(ensemble, ensemble.servers[own], ports[own], sick)


def test_every_view_has_the_problems_of_another_member(scene: Scene, run_zkd: RunZkd) -> None:
    failing = "echo hunter2 >&2; exit 1 # {name}"
    assert run_zkd("backup", "--data", scene.sick.data_dir, "--put", failing)[0] != 0
    scene.all_name(run_zkd, "backup_failed")
    until(lambda: "hunter2" in run_zkd("status", scene.sick.hosts)[1])
    assert "hunter2" not in json.dumps(scene.overview()) + run_zkd("status", scene.own.hosts)[1]

    with still(scene.sick, "frontend 1"):
        scene.all_name(run_zkd, "process_silent")

    def overview_leads_with_the_risk() -> bool:
        found = scene.overview()
        first = [one["code"] for one in found["problems"][:1]]
        return (first, found["members"][scene.sick_id - 1]["role"]) == (["quorum_at_risk"], "down")

    def succeeds_and_names_it(command: str) -> bool:
        status, text = run_zkd(command, scene.own.hosts)
        return status == 0 and f"Server {scene.sick_id}" in text

    with still(scene.sick):
        scene.all_name(run_zkd, "member_down")
        until(overview_leads_with_the_risk, why=scene.overview)
        for command in ("status", "doctor"):
            until(
                lambda c=command: succeeds_and_names_it(c),
                why=lambda c=command: run_zkd(c, scene.own.hosts),
            )


def test_a_hung_admin_process_is_not_a_dead_member_if_the_leader_gives_no_report(
    scene: Scene, run_zkd: RunZkd
) -> None:
    leader = scene.ensemble.servers[scene.ensemble.leader()]
    with still(leader, "admin"), still(scene.sick, "admin"):
        scene.all_name(run_zkd, "member_silent")
        assert "quorum_at_risk" not in {one["code"] for one in scene.overview()["problems"]}


def test_every_view_names_a_slow_disk(
    scene: Scene, run_zkd: RunZkd, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ZKD_FAILPOINTS", "log.before-commit=sleep:1")
    scene.sick.restart()
    monkeypatch.delenv("ZKD_FAILPOINTS")
    scene.ensemble.all_serve()
    writer = Writer(scene.ensemble.client(scene.ensemble.leader()), pause_s=0.1)
    try:
        scene.all_name(run_zkd, "member_disk_slow")
    finally:
        writer.stop()


def test_every_view_names_a_stalled_disk_on_which_the_admin_process_hangs_too(
    scene: Scene, run_zkd: RunZkd
) -> None:
    client = scene.ensemble.client(scene.ensemble.leader())
    with still(scene.sick, "admin"):
        with still(scene.sick, "storage"):
            client.create("/waits")
            until(lambda: "member.disk_stalled" in scene.sick.log.read_text())
            scene.all_name(run_zkd, "member_disk_slow")
        until(lambda: "member_disk_slow" not in json.dumps(scene.overview()["problems"]))


def test_every_view_names_a_member_that_pauses(scene: Scene, run_zkd: RunZkd) -> None:
    ended = threading.Event()

    def pause() -> None:
        while not ended.wait(0.05):
            with still(scene.sick, "peer"):
                ended.wait(0.5)

    thread = threading.Thread(target=pause)
    thread.start()
    try:
        scene.all_name(run_zkd, "member_cpu_slow")
    finally:
        ended.set()
        thread.join()


@pytest.mark.parametrize("scene", [ZKD], indirect=True)
def test_every_view_names_the_member_whose_settings_differ(scene: Scene, run_zkd: RunZkd) -> None:
    def differing(server: Server) -> list[str]:
        problems = json.loads(run_zkd("status", server.hosts, "--json")[1])["problems"]
        return [one["text"] for one in problems if one["code"] == "settings_differ"]

    def reload(server: Any) -> None:
        server.configure(default)
        os.kill(server.pid, signal.SIGHUP)

    assert differing(scene.own) == []
    default = {"acl.default.pay.path": "/pay", "acl.default.pay.acl": "ip:10.9.8.7:cdrwa"}
    reload(scene.sick)
    scene.all_name(run_zkd, "settings_differ")
    for server in scene.ensemble.servers.values():
        until(lambda s=server: differing(s))
        assert_facts(differing(server)[0], f"server {scene.sick_id}", "acl.default.pay.*")
        assert "10.9.8.7" not in run_zkd("status", server.hosts)[1]
    [own_id] = (sid for sid, server in scene.ensemble.servers.items() if server is scene.own)
    reload(scene.ensemble.servers[scene.ensemble.leader()])
    replace(scene, sick_id=own_id).all_name(run_zkd, "settings_differ")  # now the minority
    reload(scene.own)
    until(lambda: not differing(scene.own))


def test_users_keys_and_login_plugins_are_compared_by_content(
    run_zkd: RunZkd, tmp_path: Path
) -> None:
    def differing() -> dict[int, str]:
        problems = json.loads(run_zkd("status", ensemble.servers[1].hosts, "--json")[1])["problems"]
        found = (one for one in problems if one["code"] == "settings_differ")
        return {one["member"]: one["text"].partition(": ")[2] for one in found}

    def set_password(sid: int, password: str) -> None:
        users.write(tmp_path / f"users{sid}.yaml", {"clients": {"ann": {"password": password}}})

    with Ensemble(3, started=False, frontends=1) as ensemble:
        for sid in ensemble.servers:
            set_password(sid, "first")
            key = tmp_path / f"key{sid}"
            key.write_text("ab"[sid == 2] * 64)
            key.chmod(0o600)
            files = {"sasl.users": tmp_path / f"users{sid}.yaml", "session.key": key}
            ensemble.put(sid, **files | ({"plugins.disabled": "auth.ip"} if sid == 2 else {}))
        ensemble.start()
        ensemble.all_serve()
        second = {2: "session.key, the plugin auth.ip."}
        until(lambda: differing() == second, why=differing)
        set_password(3, "second")
        until(lambda: differing() == second | {3: "sasl.users."}, why=differing)


def test_trusted_cas_and_acls_on_trial_are_compared_by_content(
    run_zkd: RunZkd, tmp_path: Path
) -> None:
    def differing() -> dict[int, str]:
        problems = json.loads(run_zkd("status", first.hosts, "--json")[1])["problems"]
        found = (one for one in problems if one["code"] == "settings_differ")
        return {one["member"]: one["text"].partition(": ")[2] for one in found}

    def declare(sid: int, acl: str) -> None:
        (tmp_path / f"{sid}.yaml").write_text(f'znodes: {{/pay: {{acl: "{acl}"}}}}')

    ca, new = Authority(tmp_path), Authority(tmp_path, "New CA")
    tls = {"sslQuorum": True, "ssl.quorum.keyStore.location": ca.issue("member")}
    with Ensemble("ZZZ", started=False, **tls) as ensemble:
        for sid, server in ensemble.servers.items():
            declare(sid, "ip:10.0.0.1:r")
            store = shutil.copy(ca.trusted, tmp_path / f"{sid}.pem")
            trial = tmp_path / f"{sid}.yaml"
            server.configure({"acl.trial": trial, "ssl.quorum.trustStore.location": store})
        ensemble.start()
        ensemble.all_serve()
        first = ensemble.servers[1]
        refused = ("sessions", "--callers", "--refused", "-s", first.config)
        until(lambda: "warning" not in run_zkd(*refused)[1], why=lambda: run_zkd(*refused))
        assert differing() == {}
        for sid in (1, 2):
            (tmp_path / f"{sid}.pem").write_text(ca.trusted.read_text() + new.trusted.read_text())
        declare(1, "ip:10.0.0.2:r")
        os.kill(first.pid, signal.SIGHUP)
        wanted = {1: "acl.trial.", 3: "ssl.quorum.trustStore.location."}
        until(lambda: differing() == wanted, why=differing)
        assert "different rules on trial" in run_zkd(*refused)[1]
