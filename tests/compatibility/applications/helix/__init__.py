"""Helix with two controllers and three participants: docs/applications.md."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

from tests.compatibility.applications.programs import COMMANDS, Program, java
from tests.compatibility.applications.stage import Run, Stage, shows_leader
from tests.harness.maven import Jars

VERSION = "2.0.1"
JARS = Jars("helix", (f"org.apache.helix:helix-core:{VERSION}",))
CLUSTER = "demo"
PARTITIONS = 300
SESSION_S = 20
STATES = ("LEADER", "STANDBY")
FLAGS = (f"-Dzk.session.timeout={SESSION_S * 1000}", "-Dlog4j2.level=WARN")


def install() -> str:
    """The class path of the participants and of the administrator."""
    return JARS.compiled(COMMANDS, *sorted(Path(__file__).parent.glob("*.java")))


class Cluster:
    """The live participants, and the resources that the administrator has added."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self.participants: list[Program] = []
        self.resources: dict[str, int] = {}
        self.driver = self._start("driver", "Administrator")
        self.driver.ask("create")

    def _start(self, name: str, main: str) -> Program:
        command = java(install(), main, self._stage.hosts, CLUSTER, name, heap="256m", flags=FLAGS)
        return self._stage.start(name, command, answers=True)

    def start_controller(self, name: str) -> Program:
        main = "org.apache.helix.controller.HelixControllerMain"
        options = ("--zkSvr", self._stage.hosts, "--cluster", CLUSTER, "--controllerName", name)
        return self._stage.start(name, java(JARS.classpath(), main, *options, flags=FLAGS))

    def start_participant(self, name: str) -> Program:
        """A process that has not joined yet."""
        return self._start(name, "Participant")

    def join(self, participant: Program) -> None:
        self.driver.ask("add-instance", participant.name)
        participant.ask("join")
        self.participants.append(participant)

    def add_resource(self, name: str, partitions: int) -> None:
        self.driver.ask("add-resource", name, partitions)
        self.resources[name] = partitions
        self.settle()

    def progress(self) -> None:
        """Wait until a new resource is assigned and a further property is stored."""
        before = self.driver.ask("acknowledged")
        self.add_resource(f"small{len(self.resources)}", 3)
        self.driver.until(lambda: self.driver.ask("acknowledged") != before, "a new property")

    def settle(self) -> None:
        self.driver.until(self._settled, "every partition has a leader and a standby")

    def _settled(self) -> bool:
        """Whether the participants hold each replica once, each of them leads at least half of its
        share, the external view agrees with them, and no transition is pending."""
        held = [replica for one in self.participants for replica in one.ask("held").split()]
        replicas = [replica.split("/") for replica in held]
        expected = Counter(
            (f"{name}_{number}", state)
            for name, partitions in self.resources.items()
            for number in range(partitions)
            for state in STATES
        )
        led = Counter(instance for _, instance, state in replicas if state == "LEADER")
        share = led.total() / len(self.participants)
        return (
            Counter((partition, state) for partition, _, state in replicas) == expected
            and all(led[one.name] >= share / 2 for one in self.participants)
            and sorted(self.driver.ask("view").split()) == sorted(held)
            and self.driver.ask("messages") == "0"
        )


def play(stage: Stage) -> None:
    stage.warm_up()
    cluster = Cluster(stage)
    driver, client = cluster.driver, stage.client()
    controllers = {name: cluster.start_controller(name) for name in ("controller1", "controller2")}
    *first, spare = [cluster.start_participant(f"participant_{number}") for number in (1, 2, 3, 4)]
    for participant in first:
        cluster.join(participant)
    driver.ask("load")
    cluster.progress()
    with stage.timed(f"assigning {PARTITIONS} partitions"):
        cluster.add_resource("large", PARTITIONS)

    def sessions() -> list[int]:
        paths = ["CONTROLLER/LEADER", *(f"LIVEINSTANCES/{one.name}" for one in first)]
        return [client.retry(client.get, f"/{CLUSTER}/{path}")[1].ephemeralOwner for path in paths]

    before = sessions()
    stage.kill_leader(cluster.progress)
    stage.restart_members(cluster.progress)
    assert sessions() == before, "the controller or a participant has lost its session"

    with stage.timed(f"controller failover (session timeout: {SESSION_S} s)"):
        controllers.pop(driver.ask("controller")).kill()
        cluster.progress()
    (successor,) = controllers
    assert driver.ask("controller") == successor
    shows_leader(stage, f"/{CLUSTER}/CONTROLLER", "Helix controller", successor)

    lost = cluster.participants.pop()
    lost.kill()
    live = f"/{CLUSTER}/LIVEINSTANCES/{lost.name}"
    driver.until(lambda: not client.retry(client.exists, live), "the participant's session expires")
    with stage.timed("rebalancing after a participant's session has expired"):
        cluster.settle()
    with stage.timed("rebalancing onto a new participant"):
        cluster.join(spare)
        cluster.settle()

    driver.ask("stop")
    assert sorted(driver.ask("resources").split()) == sorted(cluster.resources)
    properties, found = driver.ask("acknowledged"), driver.ask("found")
    assert found == properties, f"{found} of {properties} acknowledged properties are stored"
    stage.checked["resources"] = len(cluster.resources)
    stage.checked["partitions"] = sum(cluster.resources.values())
    stage.checked["properties"] = int(found)


RUNS = [
    Run(
        "helix",
        "Helix",
        VERSION,
        f"two controllers, three participants; {PARTITIONS} partitions rebalanced; property store",
        "leader killed, members restarted, controller and a participant killed",
        play,
        install,
    )
]
