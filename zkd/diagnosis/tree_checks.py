"""Compares the trees of members that do not show their digests.

Every transaction carries the digest of the leader's tree, and every member compares it with its own
digest. The word `info` has the number of mismatches. Members without a mismatch that follow one
leader have equal trees at every zxid that all of them have reached.
"""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from zkd.client.addresses import address_of
from zkd.client.server_status import ask, knows_info
from zkd.client.tls import Tls


@dataclass(frozen=True, slots=True)
class Check:
    """What one server reports. `leader`: the ensemble ID and the leader's number; None for a
    standalone server."""

    server: str
    error: str | None = None
    zxid: int = 0
    mismatches: int = 0
    leader: tuple[str, str] | None = None


def checks_of(servers: Sequence[str], timeout_s: float, tls: Tls | None) -> list[Check]:
    """The reports of all servers; an empty list if none of them has one."""
    with ThreadPoolExecutor(len(servers)) as pool:
        found = list(pool.map(lambda server: _check(server, timeout_s, tls), servers))
    return [] if all(one.error for one in found) else found


def verdict(checks: Sequence[Check]) -> bool | None:
    """Whether the trees are equal; None if that is unknown."""
    if any(one.mismatches for one in checks):
        return False
    if any(one.error for one in checks):
        return None
    leaders = {one.leader for one in checks}
    return True if len(checks) == 1 or (len(leaders) == 1 and None not in leaders) else None


def _check(server: str, timeout_s: float, tls: Tls | None) -> Check:
    try:
        srvr = ask(*address_of(server), "srvr", timeout_s, tls)
        info = ask(*address_of(server), "info", timeout_s, tls) if knows_info(srvr) else ""
    except OSError as error:
        return Check(server, str(error.strerror or error))
    if "not currently serving" in srvr + info:
        return Check(server, "it does not serve clients")
    values = dict(line.split("\t", 1) for line in info.splitlines() if "\t" in line)
    if "zk_zkd_zxid" not in values:
        return Check(
            server, "all servers have to allow `hash`, or all `info`: 4lw.commands.whitelist"
        )
    if "zk_zkd_tree_mismatches" not in values:
        return Check(server, "it keeps no digest (digest.enabled)")
    leader = values.get("zk_zkd_ensemble_id", ""), values.get("zk_zkd_leader_id", "")
    return Check(
        server,
        None,
        int(values["zk_zkd_zxid"], 16),
        int(values["zk_zkd_tree_mismatches"]),
        leader if all(leader) else None,
    )
