"""ClickHouse as two servers and embedded: docs/applications/clickhouse.md."""

from __future__ import annotations

from tests.compatibility.applications.clickhouse import extensions, replicas
from tests.compatibility.applications.clickhouse.programs import install_embedded, install_server
from tests.compatibility.applications.stage import Run
from tests.harness.ensemble import ZKD

VERSIONS = "18.16 and, embedded, 26.9"

RUNS = [
    Run(
        "clickhouse",
        "ClickHouse",
        VERSIONS,
        "18.16: inserts on two replicas",
        "leader killed, members restarted, leading replica killed",
        replicas.play,
        install_server,
    ),
    Run(
        "clickhouse-extensions",
        "ClickHouse",
        VERSIONS,
        "26.9: KeeperMap, S3Queue, `generateSerialID`, replicated tables created and dropped",
        "`clickhouse.extensions` set and removed, leader killed, rollback to Apache ZooKeeper",
        extensions.play,
        install_embedded,
        kinds=(ZKD,),
    ),
]
