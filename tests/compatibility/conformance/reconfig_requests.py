"""Random `reconfig` requests in all forms of Apache ZooKeeper's manual and shell, right and wrong.

Servers 1 to `running` exist; the last of them leads. The others up to 9 are only lines. All hosts
are loopback addresses and all ports are the caller's, because servers connect to new members.

The leader's line never changes, because its successor depends on timing. A request that may show
one of the following differences is sent without rights, so it changes neither ensemble.

zkd returns -8 where Apache ZooKeeper returns -5: for an unparsable number, a port above 65535, a
group with an unweighted non-voter, or a list without a voter. zkd also returns -8 for input that
Apache ZooKeeper does not check, but that a member could not read or start with:

- a negative server ID or weight (with negative weights, two quorums need not overlap);
- a key that merely starts with `group` or `weight`, such as `weights.1`;
- a port with `+`, or a joining server that ends with `=`;
- a client port that equals the same line's quorum or election port;
- an empty host, or a host with characters other than letters, digits and `. - _ : %`;
- more than 60,000 characters in total.

Unlike Apache ZooKeeper, zkd:

- accepts and removes a space before a port;
- accepts a TLS port if an existing line has one, which proves that all members can read it;
- stores IPv6 addresses as given instead of expanding them;
- compares addresses as written to find duplicates, so that the leader never waits for DNS.
"""

from __future__ import annotations

import random
from collections.abc import Mapping
from dataclasses import dataclass

Ports = Mapping[int, tuple[int, int, int]]
"""Quorum port, election port and client port of each server."""

SIDS = range(1, 10)
HOSTS = ("127.0.0.1", "localhost", "[::1]")
ANY, PRESENT, STALE = "any", "present", "stale"
STRICTER, LENIENT = "zkd refuses it", "zkd accepts it"

_PEER = "{host}:{quorum}:{election}"
WRONG_LINES: Mapping[str, str] = {
    "": "",
    "{host}": "",
    "{host}:{quorum};{client}": "",
    "{host}:{quorum}:{quorum};{client}": "",
    "{host}:x:{election};{client}": "",
    "{host}:{quorum}:70000;{client}": "",
    "{host}:-1:{election};{client}": "",
    "::1:{quorum}:{election};{client}": "",
    "[::1:{quorum}:{election};{client}": "",
    "[::1]:;{client}": "",
    _PEER + ":leader;{client}": "",
    _PEER + ":{client}": "",
    _PEER + ":observer:x;{client}": "",
    _PEER + ";": "",
    _PEER + ";x": "",
    _PEER + ";70000": "",
    _PEER + ";{host}:{client}:{client}": "",
    _PEER + ";{client};{election};{quorum}": "",
    _PEER + ";{client};1": "",
    _PEER + ";;{client}": "",
    _PEER + ";{client};": "",
    _PEER + ";{client}=": STRICTER,
    "127.0.0.1:{quorum}:{election}:observer|[::1]:{quorum}:{election}:participant;{client}": "",
    _PEER + ";{quorum}": STRICTER,
    _PEER + ";:{client}": STRICTER,
    ":{quorum}:{election};{client}": STRICTER,
    "{host}:+{quorum}:{election};{client}": STRICTER,
    _PEER + "; {client}": LENIENT,
}
"""Values of a server's line, each with the difference that it may cause."""
WRONG_KEYS: Mapping[str, str] = {
    "server.x": "",
    "server.": "",
    "server": "",
    f"server.{2**63}": "",
    "clientPort": "",
    "server.-9": STRICTER,
}
WRONG_EXTRAS: Mapping[str, str] = {
    "clientPort=1": "",
    "version=xyz": "",
    "group.7=x": "",
    "group.7=": "",
    "group.x=77": "",
    "group.7=77": "",
    "group.7=1": "",
    "weight.1=x": "",
    f"weight.1={2**63}": "",
    "weight.77=2": "",
    "\\u12": "",
    "weight.1=-1": STRICTER,
    "weights.1=2": STRICTER,
}
"""Further lines of a whole list."""


@dataclass(frozen=True, slots=True)
class Request:
    """`differs`: why the servers may disagree. Such a request is sent without rights, so that it
    changes neither of them."""

    form: str
    joining: str | None
    leaving: str | None
    members: str | None
    version: str
    rights: bool
    differs: str


class Generator:
    """The same seed gives the same requests, apart from the ports."""

    def __init__(self, seed: int, ports: Ports, running: int) -> None:
        self._rng = random.Random(seed)
        self._ports = ports
        self._running = running
        self._differs = ""

    def request(self) -> Request:
        rng = self._rng
        self._differs = ""
        form = rng.choices(("incremental", "-members", "-file"), (5, 3, 1))[0]
        joining = leaving = members = None
        if form == "incremental" or self._chance(0.03):
            joining, leaving = self._joining(), self._leaving()
        if form != "incremental":
            members = self._members(as_file=form == "-file")
        version = rng.choices((ANY, PRESENT, STALE), (12, 6, 1))[0]
        rights = self._chance(0.85) and not self._differs
        return Request(form, joining, leaving, members, version, rights, self._differs)

    def _chance(self, share: float) -> bool:
        return self._rng.random() < share

    def _wrong(self, table: Mapping[str, str]) -> str:
        """One entry. A request gets no second one that may cause a difference."""
        text = self._rng.choice([one for one in table if not (table[one] and self._differs)])
        self._differs = self._differs or table[text]
        return text

    def _changeable(self) -> list[int]:
        """A leader with followers stays as it is: who succeeds it depends on timing."""
        return [sid for sid in SIDS if sid != self._running or sid == 1]

    def _value(self, sid: int, role: str) -> str:
        rng = self._rng
        quorum, election, client = self._ports[sid]
        named = rng.choice(("", ":participant", ":PARTICIPANT")) if not role else f":{role}"
        if sid <= self._running:
            return f"127.0.0.1:{quorum}:{election}{named};127.0.0.1:{client}"
        if self._chance(0.12):
            wrong = self._wrong(WRONG_LINES)
            return wrong.format(host=HOSTS[0], quorum=quorum, election=election, client=client)
        hosts = [HOSTS[2], HOSTS[0]] if self._chance(0.1) else [rng.choice(HOSTS)]
        between = named + "|" if self._chance(0.5) else "|"
        text = between.join(f"{host}:{quorum}:{election}" for host in hosts) + named
        if self._chance(0.07):
            return text
        return f"{text};{rng.choice(('', '', '0.0.0.0:', '[::]:', f'{hosts[0]}:'))}{client}"

    def _line(self, sid: int, role: str, keys: tuple[str, ...]) -> str:
        wrong = sid > self._running and self._chance(0.03)
        key = self._wrong(WRONG_KEYS) if wrong else self._rng.choice(keys).format(sid)
        return key + self._rng.choice(("=", "=", "=", " = ")) + self._value(sid, role)

    def _role(self, sid: int) -> str:
        if sid not in self._changeable():
            return ""
        return "observer" if self._chance(0.15 if sid <= self._running else 0.65) else ""

    def _joining(self) -> str | None:
        rng = self._rng
        sids = rng.choices(self._changeable(), k=rng.choice((0, 1, 1, 1, 2, 3)))
        lines = [self._line(sid, self._role(sid), ("server.{}", "{}", "Server.{}")) for sid in sids]
        return self._listed(lines)

    def _leaving(self) -> str | None:
        rng = self._rng
        parts = [str(sid) for sid in rng.sample(self._changeable(), rng.choice((0, 0, 1, 1, 2, 4)))]
        if self._chance(0.1):
            parts.append(rng.choice(("77", "-1", "+9", "x", "server.9", "9.0", str(2**63))))
        return self._listed(parts)

    def _listed(self, parts: list[str]) -> str | None:
        if not parts:
            return self._rng.choice((None, None, "", ","))
        return self._rng.choice((",", ",", ", ", ",,")).join(parts)

    def _members(self, *, as_file: bool) -> str:
        """`as_file`: as the shells send a file, with line ends and a version."""
        rng = self._rng
        there = [
            sid
            for sid in SIDS
            if sid not in self._changeable() or self._chance(0.9 if sid <= self._running else 0.2)
        ]
        roles = {sid: self._role(sid) for sid in there}
        keys = ("server.{}",) * 60 + ("{}",)
        lines = [self._line(sid, role, keys) for sid, role in roles.items()]
        if self._chance(0.35):
            lines += self._groups(roles)
        if self._chance(0.1):
            lines.append(self._wrong(WRONG_EXTRAS))
        if self._chance(0.1):
            lines.append(rng.choice(("# a comment", "! another", "", "version=1c00000002")))
        rng.shuffle(lines)
        return "\n".join([*lines, "version=0"]) if as_file else rng.choice((",", ", ")).join(lines)

    def _groups(self, roles: Mapping[int, str]) -> list[str]:
        """Mostly all voters and no observer are in a group."""
        rng = self._rng
        count = rng.randint(1, 3)
        groups: dict[int, list[str]] = {}
        for sid, role in roles.items():
            if self._chance(0.1 if role else 0.97):
                groups.setdefault(rng.randint(1, count), []).insert(0, str(sid))
        lines = [f"group.{gid}={':'.join(sids)}" for gid, sids in groups.items()]
        weighed = [sid for sid in roles if self._chance(0.4)]
        return lines + [f"weight.{sid}={rng.choice((0, 1, 2, 5))}" for sid in weighed]
