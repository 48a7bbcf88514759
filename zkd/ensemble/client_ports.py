"""Whether the members of an ensemble have a client port without TLS, and which."""

from __future__ import annotations

from zkd.client.access import Access
from zkd.client.addresses import address_of, joined
from zkd.client.server_status import inquire
from zkd.ensemble.member import Ensemble, Member

ALLOW_PLAIN = "--allow-plain-port"


def plain_port(ensemble: Ensemble, access: Access) -> int | None:
    """The port without TLS that a new line gets; None if no member is known to have one."""
    if not access.secure:
        return address_of(ensemble.members[0].status.server)[1]
    ports = [plain_port_of(member) for member in ensemble.members]
    if access.config is not None:
        ports.append(access.config.listen_port)
    return next((port for port in ports if port > 0), None)


def plain_port_of(member: Member) -> int:
    """The port without TLS in a server's line or in its answer to `conf`; otherwise -1."""
    if member.line is not None and member.line.client is not None:
        return member.line.client.port
    return int(member.status.facts.get("client_port", -1))


def is_tls_only(ensemble: Ensemble, access: Access, port: int) -> bool:
    """Whether no member serves without TLS. Members that do not say so are tried at `port`."""
    if plain_port(ensemble, access) is not None:
        return False
    silent = (one for one in ensemble.members if one.mode and "client_port" not in one.status.facts)
    return not any(inquire(joined(one.host, port), access.timeout_s).serving for one in silent)
