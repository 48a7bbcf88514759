"""The members of an ensemble: `server.N`, `group.G` and `weight.N` lines.

Forms as in Apache ZooKeeper (quorum/QuorumPeer.java, class QuorumServer; util/ConfigUtils.java;
quorum/flexible/QuorumHierarchical.java):

    host:quorum:election[:role][|host:quorum:election[:role]...][;[host:]port][;[host:]tlsPort]

IPv6 addresses stand in brackets. Everything here is pure and raises ValueError with a sentence.
The text of a whole configuration, as servers send it to each other and as /zookeeper/config holds
it, is written by `Membership.text` and read by `parse_membership`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from string import hexdigits
from types import MappingProxyType

from zkd.base.addresses import WILDCARDS
from zkd.config import properties

PARTICIPANT = "participant"
OBSERVER = "observer"
_FORM = "host:port:port[:role][|...][;[host:]clientPort][;[host:]secureClientPort]"


@dataclass(frozen=True, slots=True)
class Endpoint:
    """An address of the client port; host `0.0.0.0` if the line names a port alone."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"{_bracketed(self.host)}:{self.port}"


@dataclass(frozen=True, slots=True)
class PeerAddress:
    """One address of a server with its quorum and its election port."""

    host: str
    quorum_port: int
    election_port: int

    def __str__(self) -> str:
        return f"{_bracketed(self.host)}:{self.quorum_port}:{self.election_port}"


@dataclass(frozen=True, slots=True)
class ServerLine:
    """One `server.N` line. `str()` gives the value in Apache ZooKeeper's canonical form."""

    id: int
    addresses: tuple[PeerAddress, ...]
    role: str = PARTICIPANT
    client: Endpoint | None = None
    secure_client: Endpoint | None = None

    @property
    def serves_clients(self) -> bool:
        """Whether the line names a client port, with or without TLS."""
        return self.client is not None or self.secure_client is not None

    def client_endpoint(self, *, secure: bool = False) -> Endpoint | None:
        """Return the address at which other machines reach the client port (with TLS if `secure`),
        or None if the line does not name that port."""
        client = self.secure_client if secure else self.client
        if client is None or (client.host and client.host not in WILDCARDS):
            return client
        return Endpoint(self.addresses[0].host, client.port)

    def __str__(self) -> str:
        hosts = sorted(self.addresses, key=lambda address: address.host)
        text = "|".join(map(str, hosts)) + ":" + self.role
        if self.serves_clients:
            text += f";{self.client or ''}"
        if self.secure_client:
            text += f";{self.secure_client}"
        return text


@dataclass(frozen=True)
class Membership:
    """All lines of a configuration. `version` is 0 unless a dynamic file or line names it.

    `groups` maps a group to its servers' ids, `weights` a server's id to its weight; both are
    empty for a plain majority. Otherwise every voter has a weight, by default 1.
    """

    servers: Mapping[int, ServerLine] = field(default_factory=lambda: MappingProxyType({}))
    groups: Mapping[int, tuple[int, ...]] = field(default_factory=lambda: MappingProxyType({}))
    weights: Mapping[int, int] = field(default_factory=lambda: MappingProxyType({}))
    version: int = 0

    def __post_init__(self) -> None:
        if self.groups or self.weights:
            weights = dict.fromkeys((line.id for line in self.voters()), 1) | dict(self.weights)
            object.__setattr__(self, "weights", dict(sorted(weights.items())))

    def voters(self) -> list[ServerLine]:
        return [line for line in self.servers.values() if line.role == PARTICIPANT]

    def observers(self) -> list[ServerLine]:
        return [line for line in self.servers.values() if line.role == OBSERVER]

    def text(self) -> str:
        """The text of /zookeeper/config: sorted lines as Apache ZooKeeper writes them."""
        lines = [f"server.{sid}={line}" for sid, line in sorted(self.servers.items())]
        lines += [f"group.{gid}={':'.join(map(str, ids))}" for gid, ids in self.groups.items()]
        lines += [f"weight.{sid}={weight}" for sid, weight in self.weights.items()]
        return "\n".join([*lines, f"version={self.version:x}"])


def _bracketed(host: str) -> str:
    return f"[{host}]" if ":" in host else host


def split_host(text: str) -> list[str]:
    """`a:1:2` -> [a, 1, 2]; `[::1]:1` -> [::1, 1]; a host without port -> [host]."""
    if not text.startswith("["):
        return text.split(":")
    end = text.find("]")
    if end < 0:
        raise ValueError(f"'{text}' starts with [ but has no closing ]")
    rest = text[end + 1 :]
    if rest and not rest.startswith(":"):
        raise ValueError(f"'{text}' has text after ] that does not start with a colon")
    if rest == ":":
        raise ValueError(f"'{text}' has no port after the colon")
    return [text[1:end], *(rest[1:].split(":") if rest else [])]


def parse_server(sid: int, text: str) -> ServerLine:
    """Read the value of `server.<sid>`."""
    parts = text.split(";")
    if len(parts) > 3 or not parts[0].strip():
        raise ValueError(f"'{text}' does not have the form {_FORM}")
    parsed = [_peer_address(part.strip()) for part in parts[0].split("|")]
    roles = {role for _, role in parsed if role}
    if len(roles) > 1:
        raise ValueError("the addresses of one server have different roles")
    return ServerLine(
        sid,
        tuple(address for address, _ in parsed),
        roles.pop() if roles else PARTICIPANT,
        _endpoint(parts[1]) if len(parts) > 1 else None,
        _endpoint(parts[2]) if len(parts) > 2 else None,
    )


def _peer_address(text: str) -> tuple[PeerAddress, str]:
    parts = split_host(text)
    if len(parts) not in (3, 4) or not parts[0]:
        raise ValueError(f"'{text}' does not have the form {_FORM}")
    quorum, election = _port(parts[1]), _port(parts[2])
    if quorum == election:
        raise ValueError(f"quorum port and election port are both {quorum}")
    role = parts[3].strip().lower() if len(parts) == 4 else ""
    if role not in ("", PARTICIPANT, OBSERVER):
        raise ValueError(f"'{parts[3]}' is neither participant nor observer")
    return PeerAddress(parts[0], quorum, election), role


def _endpoint(text: str) -> Endpoint | None:
    if not text.strip():
        return None
    parts = split_host(text.strip())
    if len(parts) > 2:
        raise ValueError(f"'{text}' is neither port nor host:port")
    return Endpoint(parts[0] if len(parts) == 2 else "0.0.0.0", _port(parts[-1]))


def _port(text: str) -> int:
    if not text.isascii() or not text.strip().isdigit() or int(text) > 65535:
        raise ValueError(f"'{text}' is not a valid port")
    return int(text)


def parse_group(text: str) -> tuple[int, ...]:
    """`1:2:3` -> (1, 2, 3)."""
    try:
        return tuple(int(part) for part in text.split(":"))
    except ValueError:
        raise ValueError(f"'{text}' is not a list of server IDs such as 1:2:3") from None


def parse_weight(text: str) -> int:
    """A whole number from 0."""
    if not _is_number(text):
        raise ValueError(f"'{text}' is not a valid weight: use an integer, 0 or greater")
    return int(text)


def parse_version(text: str) -> int:
    """A version: hexadecimal, without 0x."""
    if not text or any(digit not in hexdigits for digit in text):
        raise ValueError(f"'{text}' is not a hexadecimal version")
    return int(text, 16)


def parse_membership(text: str) -> Membership:
    """Read the text of a configuration: server, group, weight and version lines, nothing else.

    Of a key that comes twice the last one counts, as in Java.
    """
    servers: dict[int, ServerLine] = {}
    groups: dict[int, tuple[int, ...]] = {}
    weights: dict[int, int] = {}
    version = 0
    entries, bad = properties.parse(text)
    if bad:
        raise ValueError(f"line {bad[0].line}: {bad[0].what}")
    for entry in {entry.key: entry for entry in entries}.values():
        head, _, number = entry.key.partition(".")
        value = entry.value.strip()
        if entry.key == "version":
            version = parse_version(value)
        elif head not in ("server", "group", "weight") or not _is_number(number):
            raise ValueError(f"'{entry.key}' is not a server, group, weight or version line")
        elif head == "server":
            servers[int(number)] = parse_server(int(number), value)
        elif head == "group":
            groups[int(number)] = parse_group(value)
        else:
            weights[int(number)] = parse_weight(value)
    return Membership(by_number(servers), by_number(groups), by_number(weights), version)


def by_number[T](lines: Mapping[int, T]) -> dict[int, T]:
    """Return the lines of one kind in the order of their numbers."""
    return dict(sorted(lines.items()))


def _is_number(text: str) -> bool:
    return text.isascii() and text.isdigit()


def faults(
    membership: Membership, *, standalone_enabled: bool, multi_address: bool = True
) -> Iterable[tuple[str, str]]:
    """Yield why a server with these settings cannot use a configuration: a key and a sentence each.

    The start of a server and `reconfig` both ask here, so a leader commits no configuration that
    it would refuse in its files.
    """
    voters, observers = membership.voters(), membership.observers()
    if not voters and not standalone_enabled:
        yield (
            "server",
            "standaloneEnabled=false requires a server line for at least one participant",
        )
    elif not voters and observers:
        yield "server", "there are observers but no participants"
    elif len(voters) == 1 and standalone_enabled and observers:
        needed = "standaloneEnabled=false"
        yield "server", f"there are observers but only one participant, which requires {needed}"
    for line in membership.servers.values():
        for fault in line_faults(line, multi_address=multi_address):
            yield f"server.{line.id}", fault
    for fault in group_faults(membership):
        yield "server", fault


def line_faults(line: ServerLine, *, multi_address: bool) -> Iterable[str]:
    """Why a server with this setting cannot use a line; each sentence begins with its key."""
    if len(line.addresses) > 1 and not multi_address:
        yield f"server.{line.id}: multiple addresses require multiAddress.enabled=true"


def group_faults(membership: Membership) -> list[str]:
    """Why the group and weight lines define no quorum, each error as a sentence.

    These are Apache ZooKeeper's checks, and one more: with negative weights, two quorums need not
    have a server in common.
    """
    found: list[str] = []
    group_of: dict[int, int] = {}
    for group, sids in membership.groups.items():
        for sid in sids:
            if sid in group_of:
                found.append(f"server {sid} is in group {group_of[sid]} and in group {group}")
            group_of[sid] = group
    for sid, weight in membership.weights.items():
        if weight < 0:
            found.append(f"server {sid} has a negative weight: {weight}")
    if not membership.groups and not membership.weights:
        return found
    voters = {line.id for line in membership.voters()}
    for sid in sorted(voters - group_of.keys()):
        found.append(f"server {sid} is not in any group, although there are group or weight lines")
    for sid in sorted(group_of.keys() - voters - membership.weights.keys()):
        found.append(
            f"server {sid} in group {group_of[sid]} is not a participant and has no weight line"
        )
    return found
