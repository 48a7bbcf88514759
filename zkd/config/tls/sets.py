"""The sets of key and trust stores that a server uses."""

from __future__ import annotations

from dataclasses import dataclass

from zkd.base.addresses import parse_ip
from zkd.config import Config
from zkd.config.derived import serves_tls
from zkd.config.sections.security import StoreSettings


@dataclass(frozen=True)
class Set:
    """One set of stores, and what its own certificate must stand for. `prefix`: what its keys in
    the configuration begin with."""

    prefix: str
    settings: StoreSettings
    hosts: tuple[str, ...] = ()
    mutual: bool = False
    """Whether those of the set connect to each other."""


def sets_of(config: Config) -> list[Set]:
    """The sets that a server uses: none without TLS."""
    found = []
    if serves_tls(config):
        found.append(Set("ssl.", config.client_tls))
    between = config.ssl_quorum or config.port_unification
    admin = config.admin_force_https or config.admin_port_unification
    if between or (admin and config.admin_enable_server):
        line = config.membership.servers.get(config.my_id or 0)
        is_verified = between and config.quorum_tls.hostname_verification
        places = line.addresses if line and is_verified else ()
        hosts = tuple(place.host for place in places if not _is_wildcard(place.host))
        found.append(Set("ssl.quorum.", config.quorum_tls, hosts, mutual=between))
    if config.metrics_https_port > 0:
        found.append(Set("metricsProvider.ssl.", config.metrics_tls))
    return found


def _is_wildcard(host: str) -> bool:
    address = parse_ip(host)
    return address is not None and address.is_unspecified
