"""Tenants: named sets of subtrees and identities with limits, and which one a client belongs to."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from typing import Final

IP: Final = "ip"
DIGEST: Final = "digest"
NO_LIMIT: Final = 0
METADATA_BYTES: Final = 4096
"""The default limit in bytes for each path and ACL of a tenant with a znode or byte limit."""
_REMEMBERED: Final = 4096


@dataclass(frozen=True, slots=True)
class Tenant:
    """One tenant of the configuration. A limit of 0 means no limit; `requests` is per second."""

    name: str
    paths: tuple[str, ...] = ()
    identities: tuple[tuple[str, str], ...] = ()
    requests: int = NO_LIMIT
    znodes: int = NO_LIMIT
    data_bytes: int = NO_LIMIT
    watches: int = NO_LIMIT
    metadata: int | None = None

    @property
    def metadata_bytes(self) -> int:
        """The maximum length of a znode's path, and of its ACL, in this tenant's subtrees."""
        if self.metadata is not None:
            return self.metadata
        return METADATA_BYTES if self.znodes or self.data_bytes else NO_LIMIT

    @property
    def confines(self) -> bool:
        """Whether the tenant's clients may add znodes and data only in the tenant's subtrees."""
        return bool(self.identities and (self.znodes or self.data_bytes))

    def key(self, setting: str) -> str:
        """Return the configuration key of a setting of this tenant, such as `tenant.shop.bytes`."""
        return f"tenant.{self.name}.{setting}"


def is_unproved(scheme: str, id_: str) -> bool:
    """Return whether a tenant's identity needs no password: a digest user name without a hash."""
    return scheme == DIGEST and ":" not in id_


class TenantIdentities:
    """Finds the tenant of a client by its identities.

    A login takes precedence over an address, an earlier login over a later one, and a smaller
    network over a larger one. Anybody can match a tenant's `digest:alice` without a password hash,
    so such a match only adds that tenant's limits to the client's other limits.
    """

    def __init__(self, tenants: Iterable[Tenant]) -> None:
        self._logins: dict[tuple[str, str], Tenant] = {}
        self._names: dict[str, Tenant] = {}
        self._networks: list[tuple[IPv4Network | IPv6Network, Tenant]] = []
        self._by_address: dict[str, Tenant | None] = {}
        for tenant in tenants:
            for scheme, id_ in tenant.identities:
                if scheme == IP:
                    self._networks.append((ip_network(id_), tenant))
                elif is_unproved(scheme, id_):
                    self._names[id_] = tenant
                else:
                    self._logins[scheme, id_] = tenant
        self._networks.sort(key=lambda entry: -entry[0].prefixlen)

    def tenant_of(self, identities: Iterable[tuple[str, str]]) -> Tenant | None:
        """Return the tenant of a client with these authenticated (scheme, ID) pairs, or None."""
        by_address: Tenant | None = None
        for scheme, id_ in identities:
            if scheme == IP:
                by_address = by_address or self._of_address(id_)
                continue
            tenant = self._logins.get((scheme, id_))
            if tenant is not None:
                return tenant
        return by_address

    def claimed_by(self, identities: Iterable[tuple[str, str]]) -> list[Tenant]:
        """Return the tenants that list one of the client's digest user names without a password
        hash. The tenant with the strictest limit on requests per second comes first."""
        if not self._names:
            return []
        names = (id_.partition(":")[0] for scheme, id_ in identities if scheme == DIGEST)
        claimed = {name: self._names[name] for name in names if name in self._names}
        return sorted(
            claimed.values(), key=lambda tenant: (not tenant.requests, tenant.requests, tenant.name)
        )

    def _of_address(self, text: str) -> Tenant | None:
        if not self._networks:
            return None
        if text not in self._by_address:
            if len(self._by_address) >= _REMEMBERED:
                self._by_address.clear()
            self._by_address[text] = self._search(text)
        return self._by_address[text]

    def _search(self, text: str) -> Tenant | None:
        try:
            address = ip_address(text.partition("%")[0])
        except ValueError:
            return None
        for network, tenant in self._networks:
            if address in network:
                return tenant
        return None
