"""The load of the nemesis: the load on ensembles, with many more writes."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

from tests.chaos.client import Client
from tests.chaos.load import Shape, Worker
from tests.ensembles.load import EnsembleLoad

SHAPE = Shape(clients=5, timeout_ms=10_000, pace_s=0.1, crowd=100)
BURST = 16
"""Writes that a client sends together. Servers commit them together, which costs far less."""


@dataclass
class NemesisLoad(EnsembleLoad):
    """Each client writes about BURST times in `shape.pace_s`."""

    shape: Shape = SHAPE

    def workers(self) -> list[Worker]:
        return [
            self._burster, self._reader, self._creator, self._multi_setter, self._lister,
        ]  # fmt: skip

    async def _burster(self, client: Client) -> None:
        while not self.stopping:
            paths = self.random.choices(self.registers, k=BURST)
            await asyncio.gather(*(client.set(path, self.value(client)) for path in paths))
            self.latest = paths[-1]
            await self._pause()
