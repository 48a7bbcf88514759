"""Finds a member that would listen for the other members only on a loopback address."""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Iterator

from zkd.base.system import network
from zkd.config import Config
from zkd.config.findings import Finding, Level


def addresses_of(host: str) -> list[str]:
    """The IP addresses of a host on this machine; none if the name is unknown."""
    try:
        return [place.host for place in network.resolve(host)]
    except OSError:
        return []


def findings(
    config: Config, look_up: Callable[[str], list[str]] = addresses_of
) -> Iterator[Finding]:
    """A warning if the own server line resolves to loopback, and another line does not."""
    own = None if config.my_id is None else config.servers.get(config.my_id)
    if own is None or not config.distributed or config.quorum_listen_on_all_ips:
        return
    found = [address for place in own.addresses for address in look_up(place.host)]
    if not found or not all(map(_is_loopback, found)):
        return
    hosts = (place.host for line in config.servers.values() for place in line.addresses)
    if any(not _is_loopback(address) for host in hosts for address in look_up(host)):
        key, host = f"server.{own.id}", own.addresses[0].host
        what = (
            f"{key}: {host} resolves to the loopback address {found[0]} on this machine, so the "
            "other members cannot connect to this server"
        )
        mend = "set quorumListenOnAllIPs=true, or correct the address in this line or /etc/hosts"
        yield Finding(Level.WARNING, key, what, str(config.source or ""), mend)


def _is_loopback(address: str) -> bool:
    return ipaddress.ip_address(address).is_loopback
