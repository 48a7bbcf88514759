"""Compares the trees of an ensemble's members, using the four-letter command `hash` or `info`.

Every transaction carries the digest of the leader's tree, and every member compares it with its own
digest. `info` reports the number of mismatches. Members that follow the same leader and have no
mismatches have equal trees at every zxid that all of them have reached.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Final

from zkd.base.errors import OperatorError
from zkd.ops.client.access import Access, session
from zkd.ops.client.addresses import address_of, joined
from zkd.ops.client.tls import Tls
from zkd.ops.client.words import NOT_SERVING, REFUSED, ask, knows_info, values_in
from zkd.storage.treefile.schema import unsigned

KEPT_EVERY: Final = 128
"""Every server keeps the digest of the tree at the zxids that are multiples of this."""


class PortsUnknown(OperatorError):
    """A CONFIG does not say at which client ports the other members are."""

    code = "client_ports_unknown"


@dataclass(slots=True)
class Digests:
    """The digests that one server has of its tree. `at`: the digest by zxid."""

    server: str
    at: dict[int, int] = field(default_factory=dict)
    error: str | None = None
    refused: bool = False
    """Whether the server does not allow `hash` from here."""


def digests_of(server: str, timeout_s: float, tls: Tls | None = None) -> Digests:
    """Ask one server, by the word `hash`; whatever goes wrong is in the result."""
    try:
        text = ask(*address_of(server), "hash", timeout_s, tls)
    except OSError as error:
        return Digests(server, error=str(error.strerror or error))
    if REFUSED in text:
        return Digests(server, error="`hash` is not in its 4lw.commands.whitelist", refused=True)
    if NOT_SERVING in text:
        return Digests(server, error="it is not serving clients")
    digests = values_in(text, ":").items()
    return Digests(server, {int(zxid, 16): unsigned(int(digest)) for zxid, digest in digests})


def servers_of(access: Access) -> list[str]:
    """Return the servers to compare: the given addresses, or all members that a CONFIG names.

    Raises OperatorError."""
    if access.config is None or not access.config.servers:
        return access.addresses
    own = address_of(access.hosts)[1]
    servers = []
    for line in access.config.servers.values():
        client = line.client_endpoint(secure=access.secure)
        host, port = (client.host, client.port) if client else (line.addresses[0].host, own)
        servers.append(joined(host, port))
        access.expect(servers[-1], line)
    if len(set(servers)) < len(servers):  # several on one machine, none of which says its port
        what = "the server lines do not include the client ports of all members"
        raise PortsUnknown(what, access.server, "specify the addresses: HOST:PORT,HOST:PORT")
    return servers


def newest_common(reported: list[Digests]) -> int | None:
    """Return the last zxid at which all these servers know their digest."""
    known = set.intersection(*(set(digests.at) for digests in reported)) if reported else set()
    return max(known, default=None)


@dataclass(frozen=True, slots=True)
class LeaderCheck:
    """One server's own comparison with its leader. `leader`: the ensemble ID and the leader's
    number; None for a standalone server."""

    server: str
    error: str | None = None
    zxid: int = 0
    mismatches: int = 0
    leader: tuple[str, str] | None = None


@dataclass(frozen=True, slots=True)
class Comparison:
    """The result for all servers, from their `digests` or else from their `checks`. `equal` is None
    if the result is unknown. `zxid` is None if no trees could be compared."""

    equal: bool | None
    zxid: int | None
    digests: Sequence[Digests] = ()
    checks: Sequence[LeaderCheck] = ()

    def as_object(self) -> dict[str, object]:
        """Return the object of `zkd doctor digest --json`."""
        zxid = self.zxid
        servers: list[dict[str, object]] = [
            {
                "server": check.server,
                "digest": None,
                "error": check.error,
                "mismatches": check.mismatches,
            }
            for check in self.checks
        ]
        for digests in self.digests:
            digest = None if zxid is None or digests.error else f"{digests.at[zxid]:016x}"
            servers.append({"server": digests.server, "digest": digest, "error": digests.error})
        alike = zxid is not None and self.equal is not False
        return {"zxid": None if zxid is None else hex(zxid), "alike": alike, "servers": servers}


def compare_trees(access: Access, servers: Sequence[str], *, advance: bool = False) -> Comparison:
    """Ask the servers and compare their trees. With `advance`, make transactions if the servers
    have no digest at a common zxid."""
    timeout_s, tls = access.timeout_s, access.context()
    with ThreadPoolExecutor(len(servers)) as pool:

        def look() -> list[Digests]:
            return list(pool.map(lambda server: digests_of(server, timeout_s, tls), servers))

        reported = look()
        if any(digests.refused for digests in reported):
            checks = list(pool.map(lambda server: _check(server, timeout_s, tls), servers))
            if zxids := [check.zxid for check in checks if not check.error]:
                equal = verdict(checks)
                return Comparison(equal, None if equal is None else min(zxids), checks=checks)
        all_answered = not any(digests.error for digests in reported)
        if advance and all_answered and newest_common(reported) is None:
            for _ in range(KEPT_EVERY // 2 + 1):
                with session(servers[0], access):  # two transactions that change no znode
                    pass
            end = time.monotonic() + timeout_s
            while newest_common(reported := look()) is None and time.monotonic() < end:
                time.sleep(0.1)
    answered = [digests for digests in reported if not digests.error]
    zxid = newest_common(answered)
    if zxid is not None and len({digests.at[zxid] for digests in answered}) > 1:
        return Comparison(False, zxid, reported)
    return Comparison(True if zxid is not None and answered == reported else None, zxid, reported)


def verdict(checks: Sequence[LeaderCheck]) -> bool | None:
    """Whether the trees are equal; None if that is unknown."""
    if any(check.mismatches for check in checks):
        return False
    if any(check.error for check in checks):
        return None
    leaders = {check.leader for check in checks}
    return True if len(checks) == 1 or (len(leaders) == 1 and None not in leaders) else None


def _check(server: str, timeout_s: float, tls: Tls | None) -> LeaderCheck:
    try:
        srvr = ask(*address_of(server), "srvr", timeout_s, tls)
        info = ask(*address_of(server), "info", timeout_s, tls) if knows_info(srvr) else ""
    except OSError as error:
        return LeaderCheck(server, str(error.strerror or error))
    if NOT_SERVING in srvr + info:
        return LeaderCheck(server, "it is not serving clients")
    values = values_in(info)
    if "zk_zkd_zxid" not in values:
        return LeaderCheck(
            server,
            "4lw.commands.whitelist must allow `hash` on all servers, or `info` on all servers",
        )
    if "zk_zkd_tree_mismatches" not in values:
        return LeaderCheck(server, "it keeps no digest (digest.enabled)")
    leader = values.get("zk_zkd_ensemble_id", ""), values.get("zk_zkd_leader_id", "")
    zxid, mismatches = int(values["zk_zkd_zxid"], 16), int(values["zk_zkd_tree_mismatches"])
    return LeaderCheck(server, None, zxid, mismatches, leader if all(leader) else None)
