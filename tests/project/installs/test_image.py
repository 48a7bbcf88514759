"""The image of conf/container: alone, as three containers, and as the pods of conf/kubernetes."""

from __future__ import annotations

import contextlib
import json
import os
import re
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.harness.network import Network
from tests.harness.waiting import until
from tests.project.installs.containers import WITHIN_S, Container, Image
from tests.project.installs.kubelet import Kubelet

pytestmark = pytest.mark.needs("image", "namespaces")
Run = Callable[..., Container]


@pytest.fixture(name="docker_run")
def _docker_run(image: Image, network: Network, tmp_path: Path) -> Iterator[Run]:
    """Starts container zkN on host N. Its volumes begin as copies of the image's folders."""
    hosts = tmp_path / "hosts"
    hosts.write_text("127.0.0.1 localhost\n" + "".join(f"198.18.0.{n} zk{n}\n" for n in (1, 2, 3)))

    def docker_run(n: int, env: dict[str, str], conf: Path | None = None, **more: Any) -> Container:
        mounts = {"/etc/hosts": hosts} | ({"/conf": conf} if conf else {})
        for path in image.config["Volumes"]:
            mounts[path] = tmp_path / f"{path[1:]}-{n}"
            if not mounts[path].exists():
                subprocess.run(["cp", "-a", f"{image.root}{path}", mounts[path]], check=True)
        log = tmp_path / f"{n}.log"
        container = Container(image, network.members[n], log, mounts=mounts, env=env, **more)
        stack.callback(container.kill)
        return container

    with contextlib.ExitStack() as stack:
        yield docker_run


def healthy(image: Image, container: Container) -> None:
    form, *command = image.config["Healthcheck"]["Test"]
    assert form == "CMD"
    until(lambda: container.run(*command).returncode == 0, WITHIN_S, container.log.read_text)


def shell(container: Container, *words: str, server: str = "localhost:2181") -> str:
    done = container.run("zkd", "shell", "-s", server, *words)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def test_a_container_without_variables_serves_and_keeps_its_data(
    image: Image, docker_run: Run
) -> None:
    container = docker_run(1, {})
    healthy(image, container)
    assert container.run("id", "-un").stdout == "zkd\n"
    assert "Read-only file system" in container.run("touch", "/tmp/file").stderr
    assert container.run("sh", "-c", "command -v gcc").returncode != 0
    assert container.run("rclone", "version").returncode == 0
    version = json.loads(container.run("zkd", "version", "--json").stdout)
    assert version["compiled"] is (os.environ.get("ZKD_COMPILE") != "0")

    client = docker_run(2, {}, command=["sleep", "infinity"])
    shell(client, "create", "/kept", "yes", server="zk1:2181")
    assert "refused" in client.run("bash", "-c", ": < /dev/tcp/zk1/8080").stderr
    assert container.run("zkd", "snapshot", "/data/zoo.cfg").returncode == 0
    assert container.stop(10) == 0

    container = docker_run(1, {"ZOO_CFG_EXTRA": "admin.serverAddress=0.0.0.0"})
    healthy(image, container)
    assert shell(client, "get", "/kept", server="zk1:2181") == "yes"
    assert client.run("bash", "-c", ": < /dev/tcp/zk1/8080").returncode == 0


@pytest.mark.parametrize("variables", [{}, {"ZOO_SERVERS": "server.1=0.0.0.0:2888:3888;2181"}])
def test_the_health_checks_of_compose_files_work(
    image: Image, docker_run: Run, variables: dict[str, str]
) -> None:
    checks = (
        "zkServer.sh status",
        "./bin/zkServer.sh status | grep 'Mode: standalone'",
        "zkCli.sh -server localhost:2181 ls /",
        "echo ruok | nc localhost 2181 | grep imok",
        "echo srvr | nc -w 2 -q 2 localhost 2181 | grep Mode",
        "nc -z localhost 2181",
        "curl -f http://localhost:8080/commands/ruok",
        "wget -qO- http://localhost:8080/commands/ruok",
    )
    idle = docker_run(2, variables, command=["sleep", "infinity"])
    assert [check for check in checks if idle.run("sh", "-c", check).returncode == 0] == []
    container = docker_run(1, variables)
    until(lambda: re.search("binding to port.*2181", container.log.read_text()), WITHIN_S)
    healthy(image, container)
    for check in checks:
        done = container.run("sh", "-c", check)
        assert done.returncode == 0, (check, done.stdout, done.stderr)


def test_a_mounted_file_is_served_by_any_user_of_group_0(
    image: Image, docker_run: Run, tmp_path: Path
) -> None:
    (tmp_path / "conf").mkdir()
    (tmp_path / "conf/zoo.cfg").write_text("dataDir=/data\nclientPort=2182\n")
    flags = "-Xmx1g -Dzookeeper.extendedTypesEnabled=true -Dzookeeper.admin.enableServer=false"
    container = docker_run(1, {"JVMFLAGS": flags}, tmp_path / "conf", user="123456:0")
    healthy(image, container)
    shell(container, "create", "-t", "60000", "/with-ttl", server="localhost:2182")


@pytest.mark.parametrize("own", ["zk{}", "0.0.0.0"])
def test_three_containers_form_an_ensemble(image: Image, docker_run: Run, own: str) -> None:
    """Many compose files give each server 0.0.0.0 as its own address."""

    def variables(me: int) -> dict[str, str]:
        names = {n: (own if n == me else "zk{}").format(n) for n in (1, 2, 3)}
        servers = " ".join(f"server.{n}={name}:2888:3888;2181" for n, name in names.items())
        return {"ZOO_MY_ID": str(me), "ZOO_SERVERS": servers}

    containers = [docker_run(n, variables(n)) for n in (1, 2, 3)]
    for container in containers:
        healthy(image, container)
    shell(containers[0], "create", "/shared", "by all")
    shell(containers[2], "sync", "/")
    assert shell(containers[2], "get", "/shared") == "by all"


def test_the_pods_find_each_other_late_and_at_new_addresses(
    image: Image, network: Network, tmp_path: Path
) -> None:
    with contextlib.closing(Kubelet(image, network, tmp_path)) as kubelet:

        def passes(ordinal: int, kind: str) -> None:
            until(lambda: kubelet.probe(ordinal, kind), WITHIN_S, kubelet.logs)

        for ordinal in kubelet.ordinals:
            kubelet.start(ordinal)
        for ordinal in (1, 2):
            passes(ordinal, "startup")
        assert not kubelet.probe(0, "startup")  # it waits for their answers
        for ordinal in kubelet.ordinals:
            kubelet.publish(ordinal)
        for ordinal in kubelet.ordinals:
            passes(ordinal, "readiness")

        kubelet.delete_all()
        for ordinal in kubelet.ordinals:
            kubelet.start(ordinal)
        for ordinal in kubelet.ordinals:  # no name resolves, not even a pod's own
            passes(ordinal, "startup")
            passes(ordinal, "liveness")
            assert not kubelet.probe(ordinal, "readiness")
            assert kubelet.pods[ordinal].run("cat", "/data/myid").stdout == f"{ordinal + 1}\n"
        for ordinal in kubelet.ordinals:
            kubelet.publish(ordinal)
        for ordinal in kubelet.ordinals:
            passes(ordinal, "readiness")

        for ordinal in reversed(kubelet.ordinals):  # a rolling update: one of them is the leader
            assert kubelet.delete(ordinal) == 0
            for other in kubelet.pods:
                passes(other, "readiness")
            shell(kubelet.pods[(ordinal + 1) % 3], "create", f"/without-{ordinal}", "written")
            kubelet.start(ordinal)
            passes(ordinal, "startup")
            kubelet.publish(ordinal)
            passes(ordinal, "readiness")
            assert shell(kubelet.pods[ordinal], "get", f"/without-{ordinal}") == "written"

        for ordinal in (1, 2):  # their nodes fail
            kubelet.pods[ordinal].kill()
        until(lambda: not kubelet.probe(0, "readiness"), WITHIN_S, kubelet.logs)
        passes(0, "liveness")
        for ordinal in (1, 2):
            kubelet.start(ordinal)
            kubelet.publish(ordinal)
        for ordinal in kubelet.ordinals:
            passes(ordinal, "readiness")
        listed = shell(kubelet.pods[1], "ls", "/", server=f"{kubelet.dns_name(2)}:2181")
        assert all(f"without-{ordinal}" in listed for ordinal in kubelet.ordinals)
        url = f"http://{kubelet.dns_name(2)}:7000/metrics"
        scrape = f"from urllib.request import urlopen; print(urlopen({url!r}).read())"
        run = kubelet.pods[0].run  # exporters start after the probes succeed
        until(lambda: "znode_count" in run("python3", "-c", scrape).stdout, WITHIN_S, kubelet.logs)
