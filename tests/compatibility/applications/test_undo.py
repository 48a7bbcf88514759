"""An operator follows docs/runbooks/data-deleted.md after a deleteall under running programs."""

from __future__ import annotations

import re
import shlex
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest
from kazoo.security import make_acl

from tests.compatibility.applications import kafka
from tests.compatibility.applications.kafka.cluster import Cluster
from tests.compatibility.applications.programs import COMMANDS, java
from tests.compatibility.applications.stage import Stage, perform
from tests.compatibility.clients.builds import CURATOR
from tests.harness import apache
from tests.harness.commands import zkd_process
from tests.harness.ensemble import ZKD
from tests.harness.servers import folder_for

pytestmark = pytest.mark.suite("applications")


def deleteall(hosts: str, path: str) -> None:
    """Make the mistake with Apache ZooKeeper's shell."""
    shell = "org.apache.zookeeper.ZooKeeperMain"
    command = java(apache.JARS.classpath(), shell, "-server", hosts, "deleteall", path)
    subprocess.run(command, check=True, capture_output=True)


def recover(path: str, hosts: str) -> str:
    """Run the runbook's command, and after a refusal the advised one. Return the output."""
    done = zkd_process("undo", path, hosts, "--yes", status=None)
    if done.returncode:
        advised = re.findall(r"`zkd (undo .*?)`", done.stderr)[-1]
        done = zkd_process(*shlex.split(advised), "--yes")
    print(done.stdout, done.stderr)
    return done.stdout


def perform_on_zkd(play) -> None:
    with folder_for("undo") as directory:
        perform(replace(kafka.RUNS[0], play=play), ZKD, directory)


def test_kafka_keeps_its_records_after_its_topics_and_settings_were_deleted() -> None:
    def play(stage: Stage) -> None:
        cluster = Cluster(stage, {"zookeeper.session.timeout.ms": 6000}, chroot="/kafka")
        hosts, settings = f"{stage.hosts}/kafka", cluster.read("/config/topics/load-0")
        for path in ("/config", "/brokers/topics"):
            deleteall(hosts, path)
        for path in ("/config", "/brokers/topics"):
            assert "restart the clients that watch" in recover(path, hosts)
        assert cluster.read("/config/topics/load-0") == settings
        cluster.load.ask("write")
        cluster.restart_brokers()
        cluster.load.ask("start-quotas")
        cluster.progress()
        cluster.verify()

    perform_on_zkd(play)


def test_the_providers_of_a_deleted_registry_are_named_and_register_again() -> None:
    def play(stage: Stage) -> None:
        client, acl = stage.client(), [make_acl("ip", "127.0.0.1", all=True)]
        client.create("/services", b"settings", acl)
        classes = CURATOR.compiled(COMMANDS, Path(__file__).with_name("Registry.java"))
        command = java(classes, "Registry", stage.hosts)
        providers = [stage.start(f"provider-{n}", command, answers=True) for n in range(2)]
        sessions = [provider.ask("session") for provider in providers]
        deleteall(stage.hosts, "/services")
        late = stage.start("late", command, answers=True)
        assert late.ask("providers") == "1"

        output = recover("/services", stage.hosts)
        assert (client.get("/services")[0], client.get_acls("/services")[0]) == (b"settings", acl)
        named = re.findall(r"session (\w+) \(127\.0\.0\.1:\d+\) has lost", output)
        assert sorted(named) == sorted(sessions)
        for provider in providers:
            provider.kill()
            provider.start()
        late.until(lambda: late.ask("providers") == "3", "all providers are registered")
        stage.checked["providers"] = 3

    perform_on_zkd(play)
