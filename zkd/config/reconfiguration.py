"""Computes the configuration that results from a `reconfig` request.

The request has the forms of Apache ZooKeeper (`PrepRequestProcessor`, `QuorumPeer.QuorumServer`,
`QuorumPeerConfig.parseDynamicConfig`). The result must be one with which every member can start:

    it has none of the `faults` for which a server refuses its files
    its text is read back as the same configuration, by zkd and by Apache ZooKeeper

Everything here is pure and raises ValueError with a sentence that names the mistake. Clients
without any right get this far, so the time is linear in the request, whose size is limited.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from ipaddress import ip_address
from typing import Final

from zkd.base.addresses import WILDCARDS
from zkd.config.servers import (
    Membership,
    ServerLine,
    faults,
    line_faults,
    parse_membership,
    parse_server,
)

TEXT_MAX: Final = 60_000
"""The characters of a request, and of a configuration: the supervisor sends a configuration to its
processes in one message of at most 64 KiB."""
_LONG_MAX: Final = (1 << 63) - 1
_NUMBER: Final = re.compile(r"[+-]?[0-9]{1,19}")
_HOST: Final = re.compile(r"(?:[\w%:-]{1,63}\.)*[\w%:-]{1,63}\.?", re.ASCII)
"""A name or an address. None of these characters has a meaning in a properties file's value."""
_HOST_MAX: Final = 254


def next_configuration(
    present: Membership,
    joining: str | None,
    leaving: str | None,
    members: str | None,
    version: int,
    *,
    standalone_enabled: bool,
    multi_address: bool = True,
) -> Membership:
    """The next configuration, with this version.

    `members`: all its lines, divided by commas or line ends; the other two do not count then.
    Otherwise servers are taken out of and put into the present one: `leaving` has their numbers,
    `joining` their lines (`server.4=...;2181` or `4=...;2181`), divided by commas.
    """
    if members is not None:
        after = parse_membership(_limited(members).replace(",", "\n"))
        groups = {gid: tuple(sorted(sids)) for gid, sids in after.groups.items()}
        after = replace(after, groups=groups, version=version)
        given = list(after.servers.values())
    else:
        if present.groups or present.weights:
            raise ValueError(
                "the ensemble uses groups or weights: specify the complete new configuration, not "
                "only the joining and leaving servers"
            )
        servers = dict(present.servers)
        known = {str(sid): sid for sid in servers}  # release 0.2 has accepted numbers of any size
        for part in _parts(leaving):
            mistake = f"'{part}' is not the ID of a leaving server"
            servers.pop(known.get(part) or _number(part, mistake), None)
        given = [_joiner(part) for part in _parts(joining)]
        _join(servers, given)
        after = Membership(dict(sorted(servers.items())), version=version)
    _check_voters(after, standalone_enabled=standalone_enabled)
    for _, fault in faults(
        after, standalone_enabled=standalone_enabled, multi_address=multi_address
    ):
        raise ValueError(fault)
    tls_is_read = any(line.secure_client for line in present.servers.values())
    for line in given:
        if line != present.servers.get(line.id):  # an invalid one must not prevent other changes
            _check_line(line, multi_address=multi_address, tls_is_read=tls_is_read)
    _check_sizes(after)
    return after


def _limited(text: str) -> str:
    if len(text) > TEXT_MAX:
        raise ValueError(
            f"the configuration is {len(text)} characters long; the limit is {TEXT_MAX}"
        )
    return text


def _parts(text: str | None) -> list[str]:
    return [part.strip() for part in _limited(text or "").split(",") if part.strip()]


def _number(text: str, mistake: str) -> int:
    """A number as Java's `Long.parseLong` reads it."""
    if not _NUMBER.fullmatch(text) or abs(int(text)) > _LONG_MAX:
        raise ValueError(mistake)
    return int(text)


def _joiner(part: str) -> ServerLine:
    """As in Apache ZooKeeper, whatever precedes the last dot of the key is not read."""
    mistake = f"'{part}' does not have the form server.N=host:port:port[:role];clientPort"
    key, equals, value = part.partition("=")
    sid = _number(key.strip().rpartition(".")[2], mistake)
    if not equals or sid < 0:
        raise ValueError(mistake)
    line = parse_server(sid, value.strip())
    if line.client is None:
        raise ValueError(
            f"server.{sid} has no client port without TLS: add ;PORT to its line; for a server "
            "that accepts only TLS, use `zkd ensemble`, or send the whole member list"
        )
    return line


def _join(servers: dict[int, ServerLine], joiners: Iterable[ServerLine]) -> None:
    """Put lines into `servers`. A joiner cannot have a port of a host that another server has."""
    owners: dict[tuple[str, int], set[int]] = {}
    for line in servers.values():
        for place in _places(line):
            owners.setdefault(place, set()).add(line.id)
    for line in joiners:
        for place in _places(servers[line.id]) if line.id in servers else ():
            owners[place].discard(line.id)
        for host, port in _places(line):
            having = owners.setdefault((host, port), set())
            if others := having - {line.id}:
                what = f"server.{line.id} and server.{min(others)} both use {host}:{port}"
                raise ValueError(what)
            having.add(line.id)
        servers[line.id] = line


def _places(line: ServerLine) -> Iterator[tuple[str, int]]:
    """The hosts and ports of a line, without loopback and wildcard addresses: these are other
    addresses on each host."""
    for host, port in (*_peer_ports(line), *_client_ports(line)):
        try:
            address = ip_address(host)
        except ValueError:
            if host.lower() != "localhost":
                yield host.lower(), port
        else:
            if not (address.is_loopback or address.is_unspecified):
                yield str(address), port


def _peer_ports(line: ServerLine) -> list[tuple[str, int]]:
    return [(a.host, port) for a in line.addresses for port in (a.quorum_port, a.election_port)]


def _client_ports(line: ServerLine) -> list[tuple[str, int]]:
    return [(one.host, one.port) for one in (line.client, line.secure_client) if one is not None]


def _check_voters(after: Membership, *, standalone_enabled: bool) -> None:
    voters = len(after.voters())
    least = 2 if standalone_enabled else 1
    if voters < least:
        way_out = " (one is enough with standaloneEnabled=false)" if standalone_enabled else ""
        raise ValueError(f"{voters} participants would remain, but the minimum is {least}{way_out}")


def _check_sizes(after: Membership) -> None:
    """Refuse a text that is too long, and numbers that Apache ZooKeeper cannot read."""
    _limited(after.text())
    grouped = (sid for sids in after.groups.values() for sid in sids)
    for number in (*after.groups, *grouped, *after.weights, sum(after.weights.values())):
        if number > _LONG_MAX:
            raise ValueError(f"{number} is too large for a group or weight line")


def _check_line(line: ServerLine, *, multi_address: bool, tls_is_read: bool) -> None:
    """Refuse a new line that a member could not read or listen on. `tls_is_read`: a present line
    has a TLS port, so all members can read such lines."""
    for fault in line_faults(line, multi_address=multi_address):
        raise ValueError(fault)
    if line.id > _LONG_MAX:
        raise ValueError(f"{line.id} is too large for a server ID")
    if line.secure_client is not None and not tls_is_read:
        raise ValueError(
            f"server.{line.id} has a TLS port, which Apache ZooKeeper before 3.10 cannot parse: "
            "remove it, and set secureClientPort in that server's zoo.cfg"
        )
    taken = _peer_ports(line)
    for host, _ in (*taken, *_client_ports(line)):
        if len(host) > _HOST_MAX or not _HOST.fullmatch(host):
            raise ValueError(f"server.{line.id}: '{host}' is neither a host name nor an address")
    for host, port in _client_ports(line):
        for other, same in taken:
            if port == same and (host.lower() == other.lower() or WILDCARDS & {host, other}):
                raise ValueError(f"server.{line.id} uses port {port} twice")
        taken.append((host, port))
