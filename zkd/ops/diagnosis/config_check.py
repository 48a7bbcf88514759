"""Checks a configuration against this host: its plugins, data, memory, users and network."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from statistics import median

from zkd.base.addresses import is_loopback, parse_ip
from zkd.base.errors import OperatorError
from zkd.base.system import network
from zkd.config import Config, Examination, Finding, Level, differences, examine, memory, running
from zkd.config.advice import Measured, advise
from zkd.config.risks import Risk, risks
from zkd.config.servers import ServerLine
from zkd.config.tls.contexts import Set, sets_of
from zkd.ops.local.service_files import closed_files
from zkd.plugins.checking import check_plugins, with_contradictions
from zkd.plugins.configuration import plugin_config
from zkd.plugins.loader import check_required
from zkd.storage.files import TREES

_CONNECTS = 3
_TIMEOUT_S = 3.0


def examine_here(
    file: Path, overrides: Mapping[str, str], *, strict: bool, measured: bool
) -> Examination:
    """Examine a file, and add the findings that depend on this machine.

    `measured`: also connect to the other members, and recommend the ensemble's timeouts."""
    examined = examine(file, overrides, strict=strict)
    if (config := examined.config) is None:
        return examined
    try:
        check_required(examined.raw)
    except OperatorError as error:  # a plugin that the file names is missing
        finding = Finding(Level.ERROR, error.where, error.what, error.where, error.mend, error.code)
        return replace(examined, config=None, findings=(*examined.findings, finding))
    plugins = check_plugins(plugin_config(config))
    placed = (
        replace(finding, where=finding.where or examined.where.get(finding.key, ""))
        for finding in with_contradictions(config, plugins)
    )
    findings = [*examined.findings, *placed, *memory.findings(config)]
    for shut in closed_files(config, plugins.files):
        fields = shut.what, str(shut.path), shut.command, shut.code
        findings.append(Finding(Level.ERROR, "permissions", *fields))
    findings += [*loopback_findings(config), *strictness_findings(config)]
    if measured and config.distributed:
        findings += advise(config, _measure(config))
    return replace(examined, findings=tuple(findings), plugin_keys=plugins.keys)


def running_findings(
    file: Path, examined: Examination, overrides: Mapping[str, str]
) -> Iterator[Finding]:
    """Yield a note if the file's server is running with other settings, or a warning if commands
    cannot use those settings."""
    stated = running.settings_of(file, examined)
    if examined.config is None or stated is None:
        return
    if (in_force := stated.in_force(overrides)) is None:
        what = "the running server's settings do not fit this file, so commands use only the file"
        mend = "add the server's further options to the file, undo the edits, or restart the server"
        yield Finding(Level.WARNING, "", what, str(file), mend, "running_unusable")
    else:
        reloadable, fixed = differences(examined.config, in_force)
        if names := (*reloadable.keys, *fixed):
            what = f"the running server has other values, which commands use: {', '.join(names)}"
            mend = "it was started with further options, or has not read this version of the file"
            yield Finding(Level.NOTE, names[0], what, str(file), mend, "running_differs")


def risks_here(file: Path, examined: Examination, overrides: Mapping[str, str]) -> list[Risk]:
    """Return the risks of a valid file, the worst first. If its server is running, they are the
    risks that the server has now or will have after a restart."""
    from zkd.config.tls.examine import share_a_ca  # cryptography is slow to import

    written = examined.valid_config(file)
    of_file = risks(written, share_a_ca)
    if (stated := running.settings_of(file, examined)) is None:
        return of_file
    configs = stated.in_force(overrides, with_files=True), stated.after_restart(overrides)
    found = dict.fromkeys(
        risk for config in configs for risk in risks(config or written, share_a_ca)
    )
    origin = " (from the running server's settings)"
    return [
        risk if risk in of_file else replace(risk, what=risk.what + origin)
        for risk in sorted(found, key=lambda risk: risk.grade, reverse=True)
    ]


def _measure(config: Config) -> Measured:
    """Measure the size of the tree, and the round trip to each other server's election port."""
    others = {sid: line for sid, line in config.servers.items() if sid != config.my_id}
    trees = config.data_dir.glob(TREES)
    size = max((path.stat().st_size for path in trees), default=0)
    return Measured({sid: _round_trip_ms(line) for sid, line in others.items()}, size)


def _round_trip_ms(line: ServerLine) -> float | None:
    """The round trip to the first of a server's addresses that answers; None if none does."""
    for address in line.addresses:
        with suppress(OSError):
            port = address.election_port
            with network.connect(address.host, port, _TIMEOUT_S) as first:
                host = first.getpeername()[0]  # the lookup is no part of the round trip
            return median(_connect_ms(host, port) for _ in range(_CONNECTS))
    return None


def _connect_ms(host: str, port: int) -> float:
    began = time.perf_counter()
    with network.connect(host, port, _TIMEOUT_S):
        return (time.perf_counter() - began) * 1000


# -- a member that the others cannot reach ---------------------------------------------------------


def addresses_of(host: str) -> list[str]:
    """The IP addresses of a host on this machine; none if the name is unknown."""
    try:
        return [place.host for place in network.resolve(host)]
    except OSError:
        return []


def loopback_findings(
    config: Config, look_up: Callable[[str], list[str]] = addresses_of
) -> Iterator[Finding]:
    """A warning if the own server line resolves to loopback, and another line does not."""
    own = None if config.my_id is None else config.servers.get(config.my_id)
    if own is None or not config.distributed or config.quorum_listen_on_all_ips:
        return
    addresses = [address for place in own.addresses for address in look_up(place.host)]
    if not addresses or not all(map(is_loopback, addresses)):
        return
    hosts = (place.host for line in config.servers.values() for place in line.addresses)
    if any(not is_loopback(address) for host in hosts for address in look_up(host)):
        key, host = f"server.{own.id}", own.addresses[0].host
        what = (
            f"{key}: {host} resolves to the loopback address {addresses[0]} on this machine, so "
            "the other members cannot connect to this server"
        )
        mend = "set quorumListenOnAllIPs=true, or correct the address in this line or /etc/hosts"
        yield Finding(Level.WARNING, key, what, str(config.source or ""), mend, "loopback_address")


# -- what Apache ZooKeeper accepts and zkd refuses on purpose --------------------------------------
# These are the faults with which a server starts and then refuses its peers. What ends the start,
# such as a weak key of its own or a JAAS file that everyone can read, is left to the loaders.


def strictness_findings(config: Config) -> Iterator[Finding]:
    """The findings about host names in certificates, weak or expired CAs, and revocation lists."""
    for tls_set in sets_of(config):
        found: list[Finding] = []
        for findings in (_names(config, tls_set), _anchors(tls_set), _lists(tls_set)):
            with suppress(OperatorError, ValueError):
                found += findings
        if not found and tls_set.mutual and len(config.servers) > 1:
            with suppress(OperatorError, ValueError):
                found += _rejections(tls_set)
        yield from found


def _rejections(tls_set: Set) -> Iterator[Finding]:
    """Yield the reason why members with these stores would refuse each other. It is only a warning,
    because the other members' trust stores may differ."""
    from zkd.config.tls import examine

    for fault in examine.rejected(tls_set):
        key = f"{tls_set.prefix}keyStore.location"
        yield Finding(Level.WARNING, key, fault.what, fault.where, fault.mend, fault.code)


def _lists(tls_set: Set) -> Iterator[Finding]:
    """Yield the findings about revocation lists. Java downloads these lists from the addresses in
    the certificates, but zkd needs them as files."""
    from zkd.config.tls import authority, coverage

    for fault in coverage.Coverage(tls_set).findings(authority.now()):
        level = Level.ERROR if fault.wrong else Level.WARNING
        yield Finding(
            level, f"{tls_set.prefix}crl", fault.what, fault.where, fault.mend, fault.code
        )


def _names(config: Config, tls_set: Set) -> Iterator[Finding]:
    """Yield the findings about the host names in this member's certificate. Apache ZooKeeper 3.9
    before 3.9.6 compares no host names between servers by default."""
    from zkd.config.tls import examine, stores  # cryptography is slow to import

    store = stores.key_store(tls_set.settings, tls_set.prefix)
    if store is None or not tls_set.hosts or len(config.servers) < 2:
        return
    lines = (line for sid, line in config.servers.items() if sid != config.my_id)
    others = [address.host for line in lines for address in line.addresses]
    # Behind NAT, only a member's own file has its private address.
    may_be_private = all(map(parse_ip, tls_set.hosts)) and not any(map(parse_ip, others))
    level = Level.ERROR if config.ssl_quorum and not may_be_private else Level.WARNING
    for own in examine.certificates(stores.read_identity(store)[0])[:1]:
        for fault in examine.misnamed(own, store.path, tls_set):
            what = f"other members cannot connect to server.{config.my_id} with TLS: {fault.what}"
            yield Finding(level, f"{store.key}.location", what, fault.where, fault.mend, fault.code)


def _anchors(tls_set: Set) -> Iterator[Finding]:
    """Yield the findings about weak or expired CAs in the trust store. Java ignores the dates of a
    trusted certificate, and accepts RSA 1024 and SHA-1."""
    from zkd.config.tls import authority, examine

    path, key = tls_set.settings.trust_store_location, f"{tls_set.prefix}trustStore.location"
    if path is None:
        return
    trusted = examine.anchors(tls_set.settings, tls_set.prefix)
    for fault in (*examine.weak_anchors(trusted, path), *examine.confused_anchors(trusted, path)):
        yield Finding(Level.WARNING, key, fault.what, fault.where, fault.mend, fault.code)
    now = authority.now()
    if expired := [ca for ca in trusted if ca.not_valid_after_utc <= now]:
        what = f"zkd refuses the peers of an expired CA: {examine.subjects(expired)}"
        mend = "renew or remove the certificate; no setting relaxes this"
        yield Finding(Level.WARNING, key, what, str(path), mend, "expired")
