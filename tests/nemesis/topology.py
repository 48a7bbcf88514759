"""The ensemble of a run of the nemesis: its members, their releases and its security."""

from __future__ import annotations

import random
from dataclasses import dataclass, replace

ZKD, PREVIOUS, APACHE = "Z", "P", "A"
"""This checkout, the last release of zkd, and Apache ZooKeeper 3.9."""
_MIXTURES = ("", "", "", PREVIOUS, APACHE, APACHE + PREVIOUS)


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

    @property
    def size(self) -> int:
        return len(self.releases)

    def all_apache(self) -> Topology:
        return replace(self, releases=APACHE * self.size)

    def __str__(self) -> str:
        members = self.releases[: self.voters] + self.releases[self.voters :].lower()
        features = {
            "two front-ends": self.frontends == 2,
            "quorum TLS": self.quorum_tls,
            "client TLS": self.client_tls,
            "logins": self.logins,
            "clocks": self.clocks,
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
