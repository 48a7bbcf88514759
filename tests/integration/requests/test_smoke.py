"""The test of `make quick` with a real server: a client, a crash, and the command line."""

from __future__ import annotations

from tests.harness.waiting import until


def test_a_server_serves_and_keeps_a_write_over_a_crash(zookeeper, run_zkd):
    client, events = zookeeper.client(), []
    client.exists("/smoke", watch=events.append)
    client.create("/smoke", b"kept")
    assert until(lambda: events)[0].type == "CREATED"
    client.stop()
    zookeeper.kill("supervisor")
    zookeeper.start()
    assert run_zkd("shell", "-s", zookeeper.hosts, "get", "/smoke") == (0, "kept\n")
    zookeeper.stop()
    assert run_zkd("check", "--data", zookeeper.data_dir)[0] == 0
