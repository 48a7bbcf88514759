"""All views of a member give the same verdict on the others. No server line has a client port."""

from __future__ import annotations

import json
import re
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest

from tests.harness import admin
from tests.harness.ensemble import Ensemble, Writer
from tests.harness.monitoring import Scraped, exporting
from tests.harness.process_tree import still
from tests.harness.servers import free_port
from tests.harness.waiting import until
from tests.integration.conftest import RunZkd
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
def scene() -> Iterator[Scene]:
    settings = admin.MONITORED | {"frontends": 1, "watchdog.timeout": "1h"}
    with Ensemble(3, started=False, **settings) as ensemble:
        ports = {sid: free_port() for sid in ensemble.servers}
        for sid, port in ports.items():
            ensemble.put(sid, **exporting(port))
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
