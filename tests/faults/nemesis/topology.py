"""The ensemble of a run of the nemesis: its members, their releases, modes and security.

A seed chooses 3 or 5 voters with up to 2 observers, TLS, logins, the number of front-ends, and
whether each member has its own clock. Below seed 100, half of the runs mix this checkout (Z) with
the last release (P), Apache ZooKeeper (A), or both. An observer's letter is in lower case.

From seed 100 on, all members run this checkout. The ensembles have relays, observer masters or
groups, and vary `observer.maxStaleness`, local sessions, `leader.preferred` and `bus.transport`.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, replace
from enum import StrEnum

ZKD, PREVIOUS, APACHE = "Z", "P", "A"
"""This checkout, the last release of zkd, and Apache ZooKeeper 3.9."""
_MIXTURES = ("", "", "", PREVIOUS, APACHE, APACHE + PREVIOUS)


class Layout(StrEnum):
    """How the members are connected."""

    PLAIN = ""
    RELAY = "an observer as relay"
    MASTERS = "observer masters"
    FOLLOWER_RELAY = "a follower as relay"
    GROUPS = "groups"


_MEMBERS = {
    Layout.RELAY: (3, 2),
    Layout.MASTERS: (3, 2),
    Layout.FOLLOWER_RELAY: (3, 1),
    Layout.GROUPS: (4, 1),
}
"""The numbers of voters and of observers."""
_STALENESS_S = (60, 8, 0)


@dataclass(frozen=True, slots=True)
class Modes:
    """The settings that are off by default."""

    layout: Layout = Layout.PLAIN
    max_staleness_s: int = 0
    local_sessions: bool = False
    preferred_leader: bool = False
    zeromq: bool = False

    @property
    def is_relayed(self) -> bool:
        """Whether observers reach the leader through other members."""
        return self.layout not in (Layout.PLAIN, Layout.GROUPS)


@dataclass(frozen=True, slots=True)
class Topology:
    """`releases` has a letter for each member, from server 1 on. The voters come first."""

    releases: str
    voters: int
    frontends: int = 1
    quorum_tls: bool = False
    client_tls: bool = False
    logins: bool = False
    """Members log in to each other by SASL, and clients by the digest scheme."""
    clocks: bool = False
    """The members' wall clocks can be set."""
    modes: Modes = Modes()
    small: bool = False
    """The members have little memory and small volumes, and get large values."""
    cold: bool = False
    """Most reads of this checkout's members miss the caches."""
    defaults: bool = False
    """The members have the ticks of conf/three-voters.cfg, and do not run as root."""
    names: bool = False
    """The server lines have host names, which can be lost."""

    @property
    def size(self) -> int:
        return len(self.releases)

    @property
    def has_modes(self) -> bool:
        return self.modes != Modes()

    @property
    def is_current(self) -> bool:
        """Whether all members run this checkout."""
        return set(self.releases) == {ZKD}

    def all_apache(self) -> Topology:
        return replace(self, releases=APACHE * self.size, modes=Modes())

    def __str__(self) -> str:
        members = self.releases[: self.voters] + self.releases[self.voters :].lower()
        modes = self.modes
        features = {
            modes.layout: bool(modes.layout),
            f"maxStaleness {modes.max_staleness_s} s": bool(modes.max_staleness_s),
            "local sessions": modes.local_sessions,
            "a preferred leader": modes.preferred_leader,
            "ZeroMQ": modes.zeromq,
            "two front-ends": self.frontends == 2,
            "quorum TLS": self.quorum_tls,
            "client TLS": self.client_tls,
            "logins": self.logins,
            "clocks": self.clocks,
            "small machines": self.small,
            "cold caches": self.cold,
        }
        return ", ".join([members, *(name for name, there in features.items() if there)])


def choose(rng: random.Random) -> Topology:
    """A random ensemble. At least one of its voters runs this checkout."""
    voters = rng.choice((3, 3, 5))
    size = voters + rng.choice((0, 1, 2) if voters == 3 else (0, 1))
    releases = [ZKD] * size
    others = rng.choice(_MIXTURES)
    others += "".join(rng.choices(others, k=rng.randrange(size - len(others)))) if others else ""
    kept = rng.randrange(voters)
    places = rng.sample([place for place in range(size) if place != kept], len(others))
    for place, release in zip(places, others, strict=True):
        releases[place] = release
    return Topology(
        "".join(releases),
        voters,
        frontends=rng.choice((1, 2)) if size <= 4 else 1,
        quorum_tls=rng.random() < 0.5,
        client_tls=rng.random() < 0.5,
        logins=rng.random() < 0.5,
        clocks=rng.random() < 0.5,
    )


def choose_with_modes(rng: random.Random, turn: int) -> Topology:
    """A random ensemble of this checkout alone. Layouts and `maxStaleness` take turns."""
    layout = list(_MEMBERS)[turn % len(_MEMBERS)]
    voters, observers = _MEMBERS[layout]
    modes = Modes(
        layout,
        max_staleness_s=_STALENESS_S[turn % len(_STALENESS_S)],
        local_sessions=rng.random() < 0.6,
        preferred_leader=rng.random() < 0.4,
        zeromq=rng.random() < 0.4,
    )
    return Topology(
        ZKD * (voters + observers),
        voters,
        frontends=rng.choice((1, 2)) if voters + observers <= 4 else 1,
        quorum_tls=rng.random() < 0.25,
        client_tls=rng.random() < 0.25,
        logins=rng.random() < 0.25,
        clocks=rng.random() < 0.25,
        modes=modes,
    )
