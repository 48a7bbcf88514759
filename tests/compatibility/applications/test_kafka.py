"""One short run of Kafka on zkd. The suite `applications` has the long runs and their control."""

from dataclasses import replace

import pytest

from tests.compatibility.applications import kafka
from tests.compatibility.applications.kafka.cluster import Cluster
from tests.compatibility.applications.stage import perform
from tests.harness.ensemble import ZKD
from tests.harness.servers import folder_for
from tests.harness.variants import slow


@pytest.mark.slow("repetitions")
@pytest.mark.parametrize(("restarts", "faults"), [(False, 1), slow(True, 4)])
def test_kafka_keeps_what_it_acknowledged_when_servers_and_its_controller_fail(restarts, faults):
    def play(stage):
        cluster = Cluster(stage, {"zookeeper.session.timeout.ms": 10_000})
        kafka.disturb_ensemble(cluster, restarts=restarts)
        cluster.kill_controller()
        cluster.verify()

    with folder_for("kafka") as directory:
        stage = perform(replace(kafka.RUNS[0], play=play), ZKD, directory)
    assert stage.checked["topics"] == 2 + 2 * faults  # the load's, two for each fault, one more
