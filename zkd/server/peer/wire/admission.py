"""Decides which TLS certificates from the trusted CA may connect to the quorum and election ports.

A certificate must be valid for TLS servers, and must name a member's host. A new server is not a
member yet, so it may instead name the source address, or a DNS name that resolves to that address.
Apache ZooKeeper (ZKTrustManager) uses a reverse lookup instead, which needs a PTR record.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Any, Final

from zkd.base.addresses import parse_ip
from zkd.base.system import lookups

REFUSAL: Final = b"zkd refuses: "
"""The prefix of the text that a refused server receives on the election port."""
LOOKUPS_MAX: Final = 8
"""The maximum number of DNS names of one certificate that are looked up."""
_CLOSE_WITHIN_S: Final = 1.0

Allows = Callable[[Mapping[str, Any], str], bool]
"""Returns whether a certificate names a member's host, or else the given source IP address."""


class Gate(asyncio.Protocol):
    """Checks an accepted TLS connection's certificate, then hands the connection to `protocol`."""

    def __init__(self, protocol: asyncio.Protocol, allows: Allows) -> None:
        self._protocol = protocol
        self._allows = allows
        self._held: Any = None
        """The transport, paused until `decide`; None if the certificate was admitted at once."""
        self._address = ""
        self._names: list[tuple[str, str]] = []
        self._serves = False

    def connection_made(self, transport: Any) -> None:
        certificate = transport.get_extra_info("peercert")
        self._address, *_ = transport.get_extra_info("peername") or ("gone",)
        if certificate:
            self._names = list(certificate.get("subjectAltName", ()))
            self._serves = _is_for_servers(transport)
            if not (self._serves and self._allows(certificate, self._address)):
                self._held = transport
                transport.pause_reading()
                return
        self._open(transport)

    async def decide(self, timeout_s: float, *, explain: bool) -> None:
        """Finish checking the certificate, with DNS lookups of at most `timeout_s`. Admit the
        connection, or raise ConnectionRefusedError; with `explain`, first send the reason."""
        transport = self._held
        if transport is None:
            return
        try:
            reason = await self._refusal(timeout_s)
        except BaseException:
            transport.abort()
            raise
        if transport.is_closing():
            raise ConnectionRefusedError(reason or "it closed the connection")
        if not reason:
            self._open(transport)
            transport.resume_reading()
            return
        if explain:
            transport.write(REFUSAL + reason.encode())
            transport.resume_reading()  # unread bytes would reset the connection, and lose the text
            asyncio.get_running_loop().call_later(_CLOSE_WITHIN_S, transport.abort)
        else:
            transport.abort()
        raise ConnectionRefusedError(reason)

    def _open(self, transport: Any) -> None:
        transport.set_protocol(self._protocol)
        self._protocol.connection_made(transport)

    async def _refusal(self, timeout_s: float) -> str:
        if not self._serves:
            return (
                "its certificate is a client certificate: the extended key usage lacks serverAuth"
            )
        valid_for = ", ".join(str(name) for _, name in self._names) or "no host"
        reason = (
            f"its certificate is valid for {valid_for}, which matches neither {self._address} nor "
            "a configured server"
        )
        hosts = [name for kind, name in self._names if kind == "DNS" and "*" not in name]
        addresses = [name for kind, name in self._names if kind == "IP Address"]
        queries = (_resolve(host, timeout_s) for host in hosts[:LOOKUPS_MAX])
        resolved = await asyncio.gather(*queries)
        if any(is_same_machine(ip, self._address) for ips in (addresses, *resolved) for ip in ips):
            return ""
        for host, ips in zip(hosts, resolved, strict=False):
            reason += f"; {host} resolves to {', '.join(ips) or 'no address'}"
        return reason


def is_same_machine(address: str, other: str) -> bool:
    """Return whether two IP addresses are equal, or are both loopback addresses."""
    first, second = parse_ip(address.strip()), parse_ip(other.strip())
    if first is None or second is None:
        return False
    return first == second or (first.is_loopback and second.is_loopback)


async def _resolve(host: str, timeout_s: float) -> list[str]:
    try:
        places = await asyncio.wait_for(lookups.resolve(host, fresh=True), timeout_s)
    except OSError:
        return []
    return [place.host for place in places]


def _is_for_servers(transport: Any) -> bool:
    from cryptography import x509

    from zkd.config.tls.authority import is_for_servers

    try:
        der = transport.get_extra_info("ssl_object").getpeercert(binary_form=True)
        return is_for_servers(x509.load_der_x509_certificate(der))
    except AttributeError, ValueError:  # the connection is gone, or an extension is malformed
        return False
