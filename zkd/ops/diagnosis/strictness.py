"""Finds what Apache ZooKeeper accepts and zkd refuses on purpose, for `zkd config check`.

These are the faults with which a server starts and then refuses its peers. What ends the start,
such as a weak key of its own or a JAAS file that everyone can read, is left to the loaders.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from zkd.base.addresses import parse_ip
from zkd.base.errors import OperatorError
from zkd.config import Config, Finding, Level
from zkd.config.tls.sets import Set, sets_of


def findings(config: Config) -> Iterator[Finding]:
    """The findings about host names in certificates, and about weak or expired CAs."""
    for one in sets_of(config):
        with suppress(OperatorError, ValueError):
            yield from _names(config, one)
        with suppress(OperatorError, ValueError):
            yield from _anchors(one)


def _names(config: Config, one: Set) -> Iterator[Finding]:
    """Apache ZooKeeper 3.9 compares no host names between servers unless `fips-mode` is false."""
    from zkd.config.tls import examine, stores  # cryptography is slow to import

    store = stores.key_store(one.settings, one.prefix)
    if store is None or not one.hosts or len(config.servers) < 2:
        return
    lines = (line for sid, line in config.servers.items() if sid != config.my_id)
    others = [address.host for line in lines for address in line.addresses]
    # Behind NAT, only a member's own file has its private address.
    may_be_private = all(map(parse_ip, one.hosts)) and not any(map(parse_ip, others))
    level = Level.ERROR if config.ssl_quorum and not may_be_private else Level.WARNING
    for own in examine.certificates(stores.read_identity(store)[0])[:1]:
        for found in examine.misnamed(own, store.path, one):
            what = f"other members cannot connect to server.{config.my_id} with TLS: {found.what}"
            yield Finding(level, f"{store.key}.location", what, found.where, found.mend)


def _anchors(one: Set) -> Iterator[Finding]:
    """Java ignores the dates of a trusted certificate, and accepts RSA 1024 and SHA-1."""
    from zkd.config.tls import authority, examine

    path, key = one.settings.trust_store_location, f"{one.prefix}trustStore.location"
    if path is None:
        return
    trusted = examine.anchors(one.settings, one.prefix)
    for found in examine.weak_anchors(trusted, path):
        yield Finding(Level.WARNING, key, found.what, found.where, found.mend)
    now = authority.now()
    if expired := [ca for ca in trusted if ca.not_valid_after_utc <= now]:
        what = f"zkd refuses the peers of an expired CA: {examine.subjects(expired)}"
        mend = "renew or remove the certificate; no setting relaxes this"
        yield Finding(Level.WARNING, key, what, str(path), mend)
