"""HBase takes rows while ZooKeeper's servers, its active master and a region server fail."""

from __future__ import annotations

import re
from functools import partial

from kazoo.client import KazooClient

from tests.compatibility.applications.hbase.cluster import (
    REGION_SERVERS,
    SESSION_S,
    VERSION,
    Cluster,
    classpath,
)
from tests.compatibility.applications.stage import Run, Stage, shows_leader

LOADED = ("orders", "visits")
REGIONS = 4
SESSION = f"(session timeout: {SESSION_S} s)"


def _children(client: KazooClient, name: str) -> list[str]:
    path = f"/hbase/{name}"
    exists = client.retry(client.exists, path)
    return sorted(client.retry(client.get_children, path)) if exists else []


def _check_dump(stage: Stage, cluster: Cluster, servers: list[str]) -> None:
    """The text of the shell's zk_dump names all servers, and has each member's answer to stat."""
    file = cluster.driver.directory / "dump"
    cluster.driver.ask("dump", file)
    dump = file.read_text()
    assert all(name in dump for name in servers), dump
    assert sorted(re.findall(r"Mode: (\w+)", dump)) == ["follower", "follower", "leader"], dump
    assert dump.count("Clients:") == dump.count("Node count:") == len(stage.members.voters), dump


def play(stage: Stage) -> None:
    stage.warm_up()
    cluster = Cluster(stage)
    driver, children = cluster.driver, partial(_children, stage.client())
    tables: list[str] = []

    def create(name: str, regions: int) -> None:
        driver.ask("create", name, regions)
        tables.append(name)

    for server in cluster.servers.values():
        server.until(lambda: len(children("rs")) == REGION_SERVERS, "the region servers register")
        server.until(lambda: len(children("backup-masters")) == 1, "one master is the backup")
    driver.ask("connect")
    master = driver.ask("master")
    (backup,), region_servers = children("backup-masters"), children("rs")
    for name in LOADED:
        create(name, REGIONS)
        driver.ask("load", name)

    def shows(name: str, waiting: int) -> None:
        address = ":".join(name.split(",")[:2])
        shows_leader(stage, "/hbase", "HBase active master", address, waiting)

    def progress() -> None:
        create(f"table{len(tables)}", 2)
        assert set(tables) <= set(children("table")), "the master has not written to ZooKeeper"
        driver.ask("advance", 20)

    progress()
    with stage.timed(f"creating a table with {REGIONS} regions"):
        create("timed", REGIONS)
    stage.kill_leader(progress)
    stage.restart_members(progress)
    now = driver.ask("master"), children("backup-masters"), children("rs")
    assert now == (master, [backup], region_servers), "a server has lost its session"
    _check_dump(stage, cluster, [master, backup, *region_servers])
    shows(master, waiting=1)

    with stage.timed(f"master failover {SESSION}"):
        cluster.server(master).kill()
        cluster.server(backup).until(lambda: not children("backup-masters"), "the backup is active")
        assert driver.ask("master") == backup
    shows(backup, waiting=0)
    progress()

    victim = driver.ask("servers", "hbase:meta")
    assert all(victim in driver.ask("servers", name) for name in LOADED), "no rows are at stake"
    with stage.timed(f"region server failover {SESSION}"):
        cluster.server(victim).kill()
        cluster.server(backup).until(lambda: victim not in children("rs"), "the session expires")
        driver.ask("reach")
    progress()

    assert int(driver.ask("reach")) == len(tables)
    stage.checked.update(rows=int(driver.ask("verify")), tables=len(tables))


RUNS = [
    Run(
        name="hbase",
        application="HBase",
        version=VERSION,
        work="two masters, two region servers; new tables, puts, `zk_dump`",
        faults="leader killed, members restarted, active master killed, region server killed",
        play=play,
        install=classpath,
    )
]
