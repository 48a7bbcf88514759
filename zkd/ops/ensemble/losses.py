"""Decides whether an ensemble that has lost its majority may be recovered from one server. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass
from typing import Any

from zkd.config.servers import Membership
from zkd.zab.quorum import verifier_of


@dataclass(frozen=True, slots=True)
class Held:
    """The last transaction that a server has on its disk. `time_s`: when it was made, if that is
    known. `place`: the server's dataDir or address."""

    place: str
    epoch: int
    zxid: int
    time_s: float | None = None

    def as_object(self) -> dict[str, Any]:
        return {
            "place": self.place,
            "epoch": self.epoch,
            "zxid": f"0x{self.zxid:x}",
            "time": self.time_s,
        }


@dataclass(frozen=True, slots=True)
class Losses:
    """What a recovery on `server` gives up. `others`: the other old members. `held`: the data that
    are left, the server's own first. `refused`: the reasons against the recovery."""

    server: int
    others: list[int]
    running: list[int]
    held: list[Held]
    refused: list[str]

    def as_object(self) -> dict[str, Any]:
        return {
            "server": self.server,
            "members": sorted([self.server, *self.others]),
            "running": self.running,
            "held": [one.as_object() for one in self.held],
            "refused": self.refused,
        }


def refusals(
    old: Membership, sid: int, running: Collection[int], own: Held, others: Collection[Held]
) -> Iterator[str]:
    """Why server `sid` must not begin a new ensemble, each reason a sentence with the way out.
    `running`: the other members that run."""
    together = {sid, *running}
    if verifier_of(old).contains_quorum(together):
        names = ", ".join(map(str, sorted(together)))
        yield (
            f"servers {names} are a majority of the old ensemble, so no recovery is needed. Start "
            "this server, and run `zkd ensemble` if they do not start serving. If one of them is "
            "empty, stop it and run this command again"
        )
    for one in others:
        if (one.epoch, one.zxid) > (own.epoch, own.zxid):  # an election would prefer it
            yield (
                f"{one.place} has newer transactions, up to 0x{one.zxid:x} in epoch {one.epoch}: "
                "run this command on that server instead"
            )
