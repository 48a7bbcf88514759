"""Kafka in ZooKeeper mode: with many partitions, with SASL, and while its ensemble moves."""

from __future__ import annotations

import time

from tests.compatibility.applications.kafka import sasl
from tests.compatibility.applications.kafka.cluster import VERSION, Cluster, install
from tests.compatibility.applications.stage import Run, Stage
from tests.harness.ensemble import APACHE, ZKD

TOPICS, PARTITIONS = 50, 100
REPLICAS = 2
"""Of these partitions; the other topics have three. A third replica is too much for two cores."""
FAULTS = "leader killed, members restarted, controller killed"


def disturb_ensemble(cluster: Cluster, *, restarts: bool = True) -> None:
    """The ensemble's faults, while the brokers also write quotas to it."""
    cluster.load.ask("start-quotas")
    cluster.stage.kill_leader(cluster.progress)
    if restarts:
        cluster.stage.restart_members(cluster.progress)
    cluster.delete_a_topic()
    cluster.load.ask("stop-quotas")


def many_partitions(stage: Stage) -> None:
    """Each wait is measured twice: until ZooKeeper has the controller's last write, and until the
    brokers have done their part, too. The failover's times exclude the session timeout."""
    stage.warm_up()
    cluster = Cluster(stage, {"zookeeper.session.timeout.ms": 30_000})

    def record(what: str, began: float) -> None:
        ended = time.time()
        stored = max(one.stat.last_modified for one in cluster.partitions("bulk"))
        stage.times[f"{what}: leaders stored"] = stored - began
        stage.times[f"{what}: all accept writes"] = ended - began

    began = time.time()
    cluster.create("bulk", TOPICS, PARTITIONS, REPLICAS)
    record(f"creating {TOPICS * PARTITIONS:,} partitions", began)
    disturb_ensemble(cluster)
    stage.warm_up()  # every server has restarted
    record(f"new controller with {TOPICS * PARTITIONS:,} partitions", cluster.kill_controller())
    cluster.verify()


def with_sasl(stage: Stage) -> None:
    flags = sasl.broker_flags(stage.directory)
    cluster = Cluster(stage, {"zookeeper.set.acl": "true"}, chroot=sasl.CHROOT, flags=flags)
    cluster.create("bulk", 5, 20)
    disturb_ensemble(cluster)
    cluster.kill_controller()
    cluster.restart_broker()
    sasl.check_acls(stage)
    cluster.verify()


def move(stage: Stage) -> None:
    """Two brokers keep a session that Apache ZooKeeper has begun. The third opens one while every
    member runs zkd. Apache ZooKeeper does not know its secret password, so it registers again."""
    cluster = Cluster(stage, {})
    cluster.create("bulk", 5, 20)
    cluster.load.ask("start-quotas")
    stage.move_to(ZKD, cluster.progress)
    cluster.kill_controller()
    restarted = cluster.restart_broker()
    stage.move_to(APACHE, cluster.progress)
    cluster.await_new_session(restarted)
    cluster.delete_a_topic()
    cluster.verify()


RUNS = [
    Run(
        "kafka", "Kafka", VERSION,
        f"3 brokers, {TOPICS * PARTITIONS:,} partitions with {REPLICAS} replicas, `acks=all`",
        FAULTS, many_partitions, install,
    ),
    Run(
        "kafka-sasl", "Kafka", VERSION,
        "100 partitions, SASL, `zookeeper.set.acl`",
        FAULTS, with_sasl, install, settings=sasl.server_settings,
    ),
    Run(
        "kafka-move", "Kafka", VERSION,
        "100 partitions, `acks=all`",
        "ensemble moved to zkd, controller killed, ensemble moved back", move, install,
        kinds=(APACHE,),
    ),
]  # fmt: skip
