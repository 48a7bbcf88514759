"""The kinds of faults: whom each one strikes, and with which others it can overlap.

Processes:

- kill-process, freeze-process: SIGKILL or SIGSTOP to one process of a member. kill, kill-some,
  kill-all, freeze and freeze-all strike all processes of one, several or all members.
- vanish: a machine stops. No peer or client gets a reset until it is back.
- pauses: a member runs for 100 ms at a time, between pauses that grow.
- clock: a wall clock is set up to two days ahead or behind, and stays so.

The network:

- isolate, halves, bridge, hub: packets between members are dropped without an error. A bridge
  reaches two sides that do not reach each other. A hub is the only member that the others reach.
- one-way, random-links: the same in one direction, for one member or for random pairs.
- flapping: a member is cut off briefly, again and again.
- cut-clients: a member loses the link to its clients.
- long-cut, cut-observers: one member, or all observers, are cut off for longer than the short
  sessions.
- strand: a member is cut off for as long, and its connections are reset. It is frozen while it
  waits for a leader.
- delay, loss, narrow, large-loss: a member's link is slow (ms), loses packets (%), carries little
  (kbit/s), or loses all frames above a size.
- block-quorum, block-election: the packets to one port of a member are dropped.
- reset, reset-clients: a member's connections to the other members, or to its clients, are reset
  every 0.7 s. No link is cut.
- bypass: a relay or an observer master is frozen with an observer's writes in its socket, and the
  observer's connections are reset. The old writes arrive after the observer has rejoined.

Disks and data:

- disk-full, disk-slow, disk-fails: no space; stalls; EIO until the member is restarted.
- power, power-all: one or all members are killed, and lose what they had not synced.
- power-slow: one voter is down and another voter's disk stalls when the power fails everywhere.
  These two start first, so a write that was acknowledged without a quorum's disks is lost.
- roll-back: one voter misses writes, and all members are killed. That voter then starts first,
  together with a voter whose volume is older than their last contact.
- wipe: a member starts without its data.
- foreign: a member runs on the data of another ensemble, and then on its own again.

Operations:

- change-role, remove: a reconfiguration changes or removes a member. A second one undoes that.
- move-leader: `zkd leader move`.
- rolling-restart, change-release: SIGTERM and a start, for each member in turn, or for one member
  with the other release of zkd.
- backup: `zkd backup` to a destination that all share, and `zkd restore` to a scratch directory.
- restore: a subtree outside the load is damaged, and restored from the backup with `--path`.

Three rules keep a run within what the protocol promises:

- At most one member at a time lacks its data, and no reconfiguration happens meanwhile.
- An empty member of Apache ZooKeeper votes like any other. In an ensemble with such members, a wipe
  is therefore the only fault of its episode, and the empty member starts only when the others have
  a leader.
- Apache ZooKeeper ignores ensemble IDs, and has neither zkd's handover nor its restore. Ensembles
  with such members get no foreign, move-leader or restore.
"""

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
    """A kind of fault. A seed chooses one of `amounts`; `weight` is the relative frequency."""

    name: str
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


def _of_modes(name: str, aim: Aim, *claims: str, lasts_s: tuple[float, float] = (0.2, 3.2)) -> Kind:
    return Kind(name, aim, claims, Needs.MODES, weight=5, lasts_s=lasts_s)


def _lasting(name: str, claim: str, *amounts: int) -> Kind:
    return Kind(name, Aim.ONE, (claim,), Needs.MODES, amounts or (0,), weight=3, lasts_s=_LONG_S)


_ALL = (
    Kind("kill-process", Aim.ONE, (PROCESSES,), Needs.ZKD, weight=4),
    Kind("kill", Aim.ONE, (PROCESSES,), weight=2),
    Kind("kill-some", Aim.SOME, (PROCESSES,)),
    Kind("kill-all", Aim.ALL, (PROCESSES,)),
    Kind("freeze-process", Aim.ONE, (PROCESSES,), Needs.ZKD, weight=3),
    Kind("freeze", Aim.ONE, (PROCESSES,), weight=2),
    Kind("freeze-all", Aim.ALL, (PROCESSES,)),
    Kind("isolate", Aim.ONE, (LINKS,), weight=2),
    Kind("halves", Aim.ALL, (LINKS,)),
    Kind("bridge", Aim.ALL, (LINKS,)),
    Kind("hub", Aim.ALL, (LINKS,)),
    Kind("one-way", Aim.ONE, (LINKS,)),
    Kind("random-links", Aim.ALL, (LINKS,)),
    Kind("flapping", Aim.ONE, (LINKS,), amounts=(150, 400, 1100)),
    Kind("cut-clients", Aim.ONE, (CLIENTS,)),
    Kind("delay", Aim.ONE, (LINE,), amounts=(10, 50, 200, 600)),
    Kind("loss", Aim.ONE, (LINE,), amounts=(2, 10, 30)),
    Kind("disk-full", Aim.ONE, (DISK,), weight=2),
    Kind("disk-slow", Aim.ONE, (DISK,), amounts=(20, 200, 2500)),
    Kind("disk-fails", Aim.ONE, _VOLUME),
    Kind("power", Aim.ONE, _VOLUME, weight=2),
    Kind("power-all", Aim.ALL, _VOLUME, weight=2),
    Kind("clock", Aim.ONE, (CLOCK,), Needs.CLOCKS, _JUMPS_S, weight=2),
    Kind("wipe", Aim.ONE, (*_VOLUME, MEMBERSHIP)),
    Kind("foreign", Aim.ONE, (*_VOLUME, MEMBERSHIP), Needs.ONLY_ZKD),
    Kind("change-role", Aim.ONE, (MEMBERSHIP,), Needs.NO_GROUPS),
    Kind("remove", Aim.ONE, (MEMBERSHIP,), Needs.NO_GROUPS),
    Kind("move-leader", Aim.FOLLOWER, (MEMBERSHIP,), Needs.ONLY_ZKD),
    Kind("rolling-restart", Aim.ALL, (PROCESSES,)),
    Kind("change-release", Aim.ONE, (PROCESSES,), Needs.TWO_RELEASES),
    Kind("backup", Aim.ONE, (FILES, BACKUP), Needs.ZKD),
    Kind("restore", Aim.ONE, (FILES, SUBTREE), Needs.ONLY_ZKD),
    _of_modes("long-cut", Aim.ONE, LINKS, lasts_s=_LONG_S),
    _of_modes("cut-observers", Aim.OBSERVERS, LINKS, lasts_s=_LONG_S),
    _of_modes("strand", Aim.ONE, LINKS, PROCESSES, lasts_s=_LONG_S),
    _of_modes("vanish", Aim.ONE, PROCESSES, lasts_s=(0.2, 6.0)),
    _of_modes("reset", Aim.ONE),
    _of_modes("reset-clients", Aim.ONE),
    Kind("roll-back", Aim.ALL, (*_VOLUME, MEMBERSHIP), Needs.MODES, weight=30),
    Kind("power-slow", Aim.ALL, (*_VOLUME, MEMBERSHIP), Needs.MODES, weight=15, lasts_s=(1.0, 3.2)),
    Kind("bypass", Aim.ALL, (PROCESSES,), Needs.RELAYED, weight=8, lasts_s=(1.2, 2.2)),
    _lasting("block-quorum", LINE),
    _lasting("block-election", LINE),
    _lasting("narrow", LINE, 100, 1000),
    _lasting("large-loss", LINE, 1400),
    _lasting("pauses", PROCESSES, 400, 2000),
)
KINDS = {kind.name: kind for kind in _ALL}
ON_DISKS = frozenset({"disk-full", "disk-slow", "disk-fails", "power", "power-all", "power-slow"})
"""The kinds that need tests/harness/disks.py."""
LASTING = frozenset({"block-quorum", "block-election", "narrow", "large-loss", "pauses"})
"""The kinds that leave a member sick for long enough to be late."""
PLANNED = frozenset({"move-leader", "rolling-restart", "change-release", "backup", "restore"})
"""Routine work. An episode that has only these kinds is quiet, and must raise no alarm."""
NOT_FOR_APACHE = frozenset(
    kind.name for kind in _ALL if kind.needs not in (Needs.NOTHING, Needs.CLOCKS, Needs.NO_GROUPS)
)
