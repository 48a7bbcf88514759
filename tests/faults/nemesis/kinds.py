"""The kinds of faults: whom each one strikes, and with which others it can overlap."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto

from tests.faults.nemesis.topology import APACHE, PREVIOUS, Layout, Topology


class Aim(Enum):
    """The members that a fault strikes."""

    ONE = auto()
    FOLLOWER = auto()
    OBSERVERS = auto()
    SOME = auto()
    """At least two members, but not all."""
    ALL = auto()


class Needs(Enum):
    """What an ensemble must have for a fault to make sense."""

    NOTHING = auto()
    CLOCKS = auto()
    ZKD = auto()
    """The member that is struck runs zkd."""
    ONLY_ZKD = auto()
    TWO_RELEASES = auto()
    NO_GROUPS = auto()
    """An incremental reconfiguration is refused where there are groups."""
    MODES = auto()
    RELAYED = auto()

    def met_by(self, topology: Topology) -> bool:
        return {
            Needs.NOTHING: True,
            Needs.CLOCKS: topology.clocks,
            Needs.ZKD: set(topology.releases) != {APACHE},
            Needs.ONLY_ZKD: APACHE not in topology.releases,
            Needs.TWO_RELEASES: PREVIOUS in topology.releases,
            Needs.NO_GROUPS: topology.modes.layout is not Layout.GROUPS,
            Needs.MODES: topology.has_modes,
            Needs.RELAYED: topology.modes.is_relayed,
        }[self]


# Two faults do not overlap if they claim the same thing. These belong to the member that is struck:
PROCESSES, DISK, FILES, LINE, CLIENTS = "processes", "disk", "files", "line", "clients"
CLOCK = "clock"
# These belong to the ensemble:
LINKS, MEMBERSHIP, BACKUP, SUBTREE = "links", "membership", "backup", "subtree"
SHARED = frozenset({LINKS, MEMBERSHIP, BACKUP, SUBTREE})


@dataclass(frozen=True, slots=True)
class Kind:
    """`title` is its row in the table. A seed chooses one of `amounts`; `weight` is the relative
    frequency."""

    name: str
    title: str
    aim: Aim
    claims: tuple[str, ...]
    needs: Needs = Needs.NOTHING
    amounts: tuple[int, ...] = (0,)
    weight: int = 1
    lasts_s: tuple[float, float] = (0.2, 3.2)


_VOLUME = (PROCESSES, DISK, FILES)
_JUMPS_S = (-172_800, -3600, -20, 20, 3600, 172_800)
_LONG_S = (4.0, 11.0)
"""Longer than the short sessions, and often longer than `election.wait` after `syncLimit`."""


def _of_modes(
    name: str, title: str, aim: Aim, *claims: str, lasts_s: tuple[float, float] = (0.2, 3.2)
) -> Kind:
    return Kind(name, title, aim, claims, Needs.MODES, weight=5, lasts_s=lasts_s)


_ALL = (
    Kind(
        "kill-process",
        "One process of a member is killed",
        Aim.ONE,
        (PROCESSES,),
        Needs.ZKD,
        weight=4,
    ),
    Kind("kill", "A member is killed", Aim.ONE, (PROCESSES,), weight=2),
    Kind("kill-some", "Several members are killed", Aim.SOME, (PROCESSES,)),
    Kind("kill-all", "All members are killed", Aim.ALL, (PROCESSES,)),
    Kind(
        "freeze-process",
        "One process of a member is frozen",
        Aim.ONE,
        (PROCESSES,),
        Needs.ZKD,
        weight=3,
    ),
    Kind("freeze", "A member is frozen", Aim.ONE, (PROCESSES,), weight=2),
    Kind("freeze-all", "All members are frozen", Aim.ALL, (PROCESSES,)),
    Kind("isolate", "Partition: a member is cut off", Aim.ONE, (LINKS,), weight=2),
    Kind("halves", "Partition: two halves", Aim.ALL, (LINKS,)),
    Kind("bridge", "Partition: one member bridges two sides", Aim.ALL, (LINKS,)),
    Kind("hub", "Partition: all links fail except those to one member", Aim.ALL, (LINKS,)),
    Kind("one-way", "Partition: a member only sends or only receives", Aim.ONE, (LINKS,)),
    Kind("random-links", "Partition: random links fail in one direction", Aim.ALL, (LINKS,)),
    Kind("flapping", "Partition: a link flaps", Aim.ONE, (LINKS,), amounts=(150, 400, 1100)),
    Kind("cut-clients", "Clients are cut off from a member", Aim.ONE, (CLIENTS,)),
    Kind("delay", "Packets are delayed", Aim.ONE, (LINE,), amounts=(10, 50, 200, 600)),
    Kind("loss", "Packets are lost", Aim.ONE, (LINE,), amounts=(2, 10, 30)),
    Kind("disk-full", "A disk is full", Aim.ONE, (DISK,), weight=2),
    Kind("disk-slow", "A disk is slow", Aim.ONE, (DISK,), amounts=(20, 200, 2500)),
    Kind("disk-fails", "A disk fails", Aim.ONE, _VOLUME),
    Kind("power", "A member loses power", Aim.ONE, _VOLUME, weight=2),
    Kind("power-all", "All members lose power", Aim.ALL, _VOLUME, weight=2),
    Kind("clock", "A wall clock jumps", Aim.ONE, (CLOCK,), Needs.CLOCKS, _JUMPS_S, weight=2),
    Kind("wipe", "A volume is wiped", Aim.ONE, (*_VOLUME, MEMBERSHIP)),
    Kind("foreign", "The wrong volume is mounted", Aim.ONE, (*_VOLUME, MEMBERSHIP), Needs.ONLY_ZKD),
    Kind("change-role", "Reconfiguration: a role changes", Aim.ONE, (MEMBERSHIP,), Needs.NO_GROUPS),
    Kind(
        "remove",
        "Reconfiguration: a member leaves and returns",
        Aim.ONE,
        (MEMBERSHIP,),
        Needs.NO_GROUPS,
    ),
    Kind("move-leader", "The leader is moved", Aim.FOLLOWER, (MEMBERSHIP,), Needs.ONLY_ZKD),
    Kind("rolling-restart", "Rolling restart", Aim.ALL, (PROCESSES,)),
    Kind("change-release", "Upgrade or downgrade", Aim.ONE, (PROCESSES,), Needs.TWO_RELEASES),
    Kind("backup", "A backup is taken and restored", Aim.ONE, (FILES, BACKUP), Needs.ZKD),
    Kind("restore", "A subtree is restored", Aim.ONE, (FILES, SUBTREE), Needs.ONLY_ZKD),
    _of_modes("long-cut", "Long partition: a member is cut off", Aim.ONE, LINKS, lasts_s=_LONG_S),
    _of_modes(
        "cut-observers",
        "Long partition: all observers are cut off",
        Aim.OBSERVERS,
        LINKS,
        lasts_s=_LONG_S,
    ),
    _of_modes(
        "strand", "A member is cut off, then frozen", Aim.ONE, LINKS, PROCESSES, lasts_s=_LONG_S
    ),
    _of_modes("vanish", "A machine vanishes", Aim.ONE, PROCESSES, lasts_s=(0.2, 6.0)),
    _of_modes("reset", "Connections between members are reset", Aim.ONE),
    _of_modes("reset-clients", "Connections of clients are reset", Aim.ONE),
    Kind(
        "roll-back",
        "A volume is rolled back",
        Aim.ALL,
        (*_VOLUME, MEMBERSHIP),
        Needs.MODES,
        weight=30,
    ),
    Kind(
        "bypass",
        "An observer's upstream member is frozen",
        Aim.ALL,
        (PROCESSES,),
        Needs.RELAYED,
        weight=8,
        lasts_s=(1.2, 2.2),
    ),
)
KINDS = {kind.name: kind for kind in _ALL}
ON_DISKS = frozenset({"disk-full", "disk-slow", "disk-fails", "power", "power-all"})
"""The kinds that need tests/harness/disks.py."""
PLANNED = frozenset({"move-leader", "rolling-restart", "change-release", "backup", "restore"})
"""Routine work. An episode that has only these kinds is quiet, and must raise no alarm."""
NOT_FOR_APACHE = frozenset(
    kind.name for kind in _ALL if kind.needs not in (Needs.NOTHING, Needs.CLOCKS, Needs.NO_GROUPS)
)
