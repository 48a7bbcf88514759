"""Acts on what the Zab core finds about this member's health (zkd/zab/health.py)."""

from __future__ import annotations

from collections.abc import Callable

from zkd.config import Config
from zkd.config.derived import staleness_s
from zkd.server.peer.member.clients.service import ClientService
from zkd.server.peer.member.driver import Driver
from zkd.telemetry.logs import Log
from zkd.telemetry.metrics.registry import Metrics
from zkd.zab import outputs as o
from zkd.zab.electing.votes import ServerState
from zkd.zab.peer import QuorumPeer


class LateMember:
    """Sends the clients of a late member away, and gives its waits to the log and the metrics."""

    def __init__(self, config: Config, log: Log, driver: Driver, service: ClientService) -> None:
        self._config = config
        self._log = log
        self._driver = driver
        self._service = service

    def tick(self) -> None:
        """Give the Zab core the time for which a late member keeps its clients, which a reload can
        change. An observer that may serve old data keeps them until that limit."""
        core = self._driver.core
        if core is not None:
            stays = core.server_state is ServerState.OBSERVING and staleness_s(self._config)
            core.waits.keep_clients_ms = None if stays else self._config.election_wait

    def stood_aside(self, output: o.StoodAside) -> None:
        self._warn("leader.stood_aside", output.wait_ms, output.others_ms)

    def changed(self, output: o.Lateness) -> None:
        if output.late:
            self._warn("member.late", output.wait_ms, output.others_ms)
        else:
            self._log.info("member.keeps_up")
        self._service.grant()

    def _warn(self, event: str, wait_ms: int, others_ms: int) -> None:
        mend = "`zkd doctor` names the likely cause: the network, the disk or the CPU"
        self._log.warning(event, wait_ms=wait_ms, others_ms=others_ms, mend=mend)

    def register(self, metrics: Metrics) -> None:
        driver = self._driver

        def seconds(name: str, read_ms: Callable[[QuorumPeer], int]) -> None:
            metrics.gauge(name, lambda: read_ms(driver.core) / 1000 if driver.core else None)

        seconds("zkd_write_wait_seconds", self._write_ms)
        seconds("zkd_disk_wait_seconds", lambda core: core.waits.disk.figure_ms)
        seconds("zkd_cpu_wait_seconds", lambda core: core.waits.cpu.figure_ms)
        metrics.gauge_set("zkd_learner_wait_seconds", self._links_s)
        metrics.gauge("zkd_standing_aside", lambda: int(self._stands_aside()))

    def _stands_aside(self) -> bool:
        return self._driver.core is not None and self._driver.core.aside.lasts

    def _write_ms(self, core: QuorumPeer) -> int:
        leader = self._driver.leader()
        return core.waits.write.figure_ms if leader is None else core.waits.leader_ms(leader)

    def _links_s(self) -> dict[str, float]:
        core, leader = self._driver.core, self._driver.leader()
        if core is None or leader is None:
            return {}
        return {
            str(leader.handlers[conn].sid): wait.figure_ms / 1000
            for conn, wait in core.waits.links.items()
            if conn in leader.handlers
        }
