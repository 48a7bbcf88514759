"""A member whose link is slow gives way to the others, and returns when the link is mended."""

from __future__ import annotations

from tests.harness import wire
from tests.harness.ensemble import Writer, wired
from tests.harness.waiting import until
from tests.harness.words import four_letters
from zkd.telemetry.status.reasons import LATE, REASON, reasons_in

LIMITS = {"tickTime": 2000, "initLimit": 20, "syncLimit": 20}
"""So long that no older limit ends a role."""
NARROW = 125_000
"""The bytes per second of 1 Mbit/s."""
VALUE = bytes(100_000)


def reasons(server) -> list[str]:
    return [reason.code for reason in reasons_in(four_letters(server.port, "srvr"), REASON)]


def write_until(client, condition) -> None:
    client.ensure_path("/large")
    until(lambda: client.retry(client.set, "/large", VALUE) and condition())


def test_a_leader_on_a_narrow_link_gives_way() -> None:
    with wired(far=(1, 2), **LIMITS) as (ensemble, proxies):
        client = ensemble.client(1, 2, timeout_s=30)
        writer = Writer(client)
        writer.more()
        proxies[3].bytes_per_s = NARROW
        write_until(client, lambda: "leader" in (ensemble.role(1), ensemble.role(2)))
        assert "leader.stood_aside" in ensemble.servers[3].log.read_text()
        writer.more()
        proxies[3].bytes_per_s = 0
        ensemble.alike(writer.stop())


def test_a_follower_on_a_narrow_link_refuses_clients_until_it_keeps_up() -> None:
    with wired(far=(1,), **LIMITS) as (ensemble, proxies):
        server = ensemble.servers[1]
        with wire.Client(server.port, timeout_ms=40_000) as reader:
            proxies[3].bytes_per_s = NARROW
            write_until(ensemble.client(2, 3), lambda: reasons(server) == [LATE.code])
            assert reader.wait_closed() == b""
            reader.drop()
        proxies[3].bytes_per_s = 0
        until(lambda: "member.keeps_up" in server.log.read_text())
        ensemble.all_serve()
        assert ensemble.client(1).create("/again") == "/again"
