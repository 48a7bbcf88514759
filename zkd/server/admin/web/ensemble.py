"""The fields of the commands about an ensemble, as Apache ZooKeeper 3.9 names them. Pure.

A standalone server answers them, too: with an error, or with nothing in them, as Apache's does.
(`Commands.java`: LeaderCommand, SyncedObserverConsCommand, VotingViewCommand, ZabStateCommand)
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from zkd.base.units import hexadecimal
from zkd.config.derived import own_line
from zkd.config.servers import Membership, PeerAddress, ServerLine, parse_membership
from zkd.server.admin.web.fields import CommandInput, Fields, Refused
from zkd.telemetry.status.four_letter_words import socket_address as address

EVERYWHERE: Final = {False: "0.0.0.0", True: "::"}
COUNTER: Final = 0xFFFF_FFFF
PHASES: Final = ("discovery", "synchronization", "broadcast")


def _membership(seen: CommandInput) -> Membership:
    """In force, if the peer has answered."""
    peer = seen.gathered.peer
    text = peer.get("membership") if peer is not None else None
    return parse_membership(text) if text is not None else seen.config.membership


def leader(seen: CommandInput) -> Fields:
    if not seen.config.distributed:
        raise Refused("server is not initialized")
    peer = seen.peer
    return {
        "is_leader": peer["mode"] == "leader",
        "leader_id": peer.get("leader_id", -1),
        "leader_ip": peer.get("leader_address", ""),
    }


def observers(seen: CommandInput) -> Fields:
    found = seen.peer.get("observers", [])
    return {"synced_observers": len(found), "observers": found}


def _client(seen: CommandInput, line: ServerLine) -> str:
    """The client port of a server; of one whose line names none it is known to itself alone."""
    if line.client is not None:
        return address(line.client.host, line.client.port)
    if line.id == seen.config.my_id and seen.config.listen_port != -1:
        return address(seen.config.listen_address or EVERYWHERE[False], seen.config.listen_port)
    return ""


def voting_view(seen: CommandInput) -> Fields:
    if not seen.config.distributed:
        return {"current_config": {}}
    return {
        "current_config": {
            str(line.id): {
                "server_addresses": [address(a.host, a.quorum_port) for a in line.addresses],
                "election_addresses": [address(a.host, a.election_port) for a in line.addresses],
                "client_address": _client(seen, line),
                "learner_type": line.role,
            }
            for line in _membership(seen).voters()
        }
    }


def _addresses(pairs: Sequence[tuple[str, int]]) -> Fields:
    """What Jackson makes of a MultipleAddresses. zkd does not look which of them can be reached:
    `reachable` is the first."""
    every = [address(host, port) for host, port in pairs]
    return {
        "empty": not pairs,
        "all_addresses": every,
        "wildcard_addresses": [address(EVERYWHERE[":" in host], port) for host, port in pairs],
        "all_ports": [port for _, port in pairs],
        "all_host_strings": [host for host, _ in pairs],
        "reachable_address": every[0] if every else None,
        "all_reachable_addresses": every,
        "all_reachable_addresses_or_all": every,
        "reachable_or_one": every[0] if every else None,
        "one": every[0] if every else None,
    }


def zabstate(seen: CommandInput) -> Fields:
    """Needs no serving server: while one looks for a leader the phase is `election`."""
    peer, config = seen.gathered.peer, seen.config
    if not config.distributed or peer is None or config.my_id is None:
        return {"voting": False, "zabstate": ""}
    line = _membership(seen).servers.get(config.my_id) or own_line(config)
    addresses: tuple[PeerAddress, ...] = line.addresses
    words = peer.get("state", "").split(" - ")
    return {
        "myid": config.my_id,
        "is_leader": peer["mode"] == "leader",
        "quorum_address": _addresses([(a.host, a.quorum_port) for a in addresses]),
        "election_address": _addresses([(a.host, a.election_port) for a in addresses]),
        "client_address": _client(seen, line),
        "voting": line in _membership(seen).voters(),
        "last_zxid": hexadecimal(peer["zxid"]),
        "zab_epoch": peer["zxid"] >> 32,
        "zab_counter": peer["zxid"] & COUNTER,
        "zabstate": next((word for word in words if word in PHASES), "election"),
    }
