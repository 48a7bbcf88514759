"""Two regions made of network namespaces, and an ensemble in them.

    voters 1 to 3 -- bridge1 -- home ==== relay ==== away -- bridge2 -- observers 4, 5, ...

All traffic between the regions shares the line. Clients reach every member without any delay.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Collection, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.harness.apache import Reference
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.network import Network

ROUND_TRIP_MS = 200
BITS_PER_S = 20_000_000
HOME = (1, 2, 3)
USUAL = {"tickTime": "2000", "initLimit": "10", "syncLimit": "5"}
"""The limits of Apache ZooKeeper's sample configuration."""
_ENDS = ("home", "away")


class RegionLine(Network):
    """A network in which the members `far` are behind one slow line."""

    def __init__(self, count: int, far: Collection[int], bits_per_s: int = BITS_PER_S) -> None:
        super().__init__(count)
        self.far = far
        try:
            for sid, member in self.members.items():
                member.ip("link set peer0 gso_max_segs 1")  # every segment has its own headers
                self.switch.ip(f"link set port{sid} master bridge{2 if sid in far else 1}")
            for number, end in enumerate(_ENDS, 1):
                self.switch.ip(f"link add {end} type veth peer name {end}-line")
                self.switch.ip(f"link set {end} master bridge{number} up")
                self.switch.ip(f"link set {end}-line up")
            self._relay(0, "home-line", "away-line", str(ROUND_TRIP_MS / 2), str(bits_per_s))
        except BaseException:
            self.close()
            raise

    def cut(self) -> None:
        """Drop every frame between the regions, until `heal`."""
        for end in _ENDS:
            self._drop(self.switch, end)

    def part(self, *sides: Collection[int]) -> None:
        """The regions keep their bridges, so `cut` is the only partition."""
        if sides:
            raise ValueError("a network with regions is partitioned by cut()")

    def carried(self) -> int:
        """The bytes of all Ethernet frames that have crossed the line, in both directions."""
        table = Path(f"/proc/{self.switch.holder.pid}/net/dev").read_text().splitlines()[2:]
        received = {row.split(":")[0].strip(): row.split(":")[1].split()[0] for row in table}
        return sum(int(received[end]) for end in _ENDS)


@contextlib.asynccontextmanager
async def regions(
    kind: str, *, observers: int = 1, settings: Mapping[str, str] | None = None
) -> AsyncIterator[tuple[AsyncEnsemble, RegionLine]]:
    """Three voters at home and `observers` behind the line, all of one kind. None is started."""
    far = range(len(HOME) + 1, len(HOME) + 1 + observers)
    lines = {"region.home": ",".join(map(str, HOME)), "region.away": ",".join(map(str, far))}
    lines |= USUAL | dict(settings or {})
    with RegionLine(far[-1], far) as line, line.inside():
        # A thread stays in the namespace in which it was started.
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(32))
        async with AsyncEnsemble(
            kind * far[-1], observers=far, settings=lines, hosts=line
        ) as members:
            members.apache = Reference
            yield members, line
