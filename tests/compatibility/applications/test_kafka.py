"""One short run of Kafka on zkd. The suite `applications` has the long runs."""

from dataclasses import replace

import pytest

from tests.compatibility.applications import kafka
from tests.compatibility.applications.kafka.cluster import Cluster
from tests.compatibility.applications.stage import perform
from tests.harness.ensemble import ZKD
from tests.harness.servers import folder_for


@pytest.mark.needs("java")
def test_kafka_keeps_what_it_acknowledged_when_servers_and_its_controller_fail():
    def play(stage):
        cluster = Cluster(stage, {"zookeeper.session.timeout.ms": 10_000})
        kafka.disturb_ensemble(cluster, restarts=False)
        cluster.kill_controller()
        cluster.verify()

    with folder_for("kafka") as directory:
        stage = perform(replace(kafka.RUNS[0], play=play), ZKD, directory)
    assert stage.checked["topics"] == 4  # the load's, two for the fault, one more
