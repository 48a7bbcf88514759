"""Reconfigurations: transactions that set /zookeeper/config, and their consequences.

The version of the new configuration is the zxid of its transaction. From the moment it is proposed
until it is committed both configurations need their quorum.
Source: `Leader.getDesignatedLeader` and `QuorumPeer.processReconfig` of Apache ZooKeeper;
docs/development/quorum-protocol.md 14.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.codec import Malformed
from zkd.base.jute.protocol import Op
from zkd.config.servers import OBSERVER, PARTICIPANT, Membership, ServerLine, parse_membership
from zkd.config.wildcards import named
from zkd.zab.faults import PeerFault
from zkd.zab.inputs import Txn
from zkd.zab.quorum import verifier_of

_TYPE: Final = txn.HEADER_BYTES - 4
"""The offset of the type in a serialized transaction."""
_RECONFIG: Final = Op.RECONFIG.to_bytes(4, "big")


def last_configuration(txns: Sequence[Txn]) -> Membership | None:
    """The configuration set by the last reconfig in `txns`, or None. Raises PeerFault."""
    for zxid, body in reversed(txns):
        if body.startswith(_RECONFIG, _TYPE):
            return _configuration(zxid, body)
    return None


def reconfigs_in(txns: Sequence[Txn]) -> list[Txn]:
    return [(zxid, body) for zxid, body in txns if body.startswith(_RECONFIG, _TYPE)]


def _configuration(zxid: int, body: bytes) -> Membership:
    try:
        record = txn.decode(body).record
        if not isinstance(record, rec.SetDataTxn) or record.data is None:
            raise ValueError("the transaction has no data")
        membership = parse_membership(record.data.decode())
        verifier_of(membership)
    except (ValueError, Malformed) as fault:
        raise PeerFault(f"the configuration of {zxid:x} cannot be read: {fault}") from fault
    if membership.version != zxid or not membership.voters():
        raise PeerFault(f"the configuration of {zxid:x} has the wrong version or no participant")
    return membership


def role_of(sid: int, membership: Membership) -> str:
    """The role of server `sid`: OBSERVER or PARTICIPANT. A server that the configuration does not
    name is a participant that follows without a vote."""
    line = membership.servers.get(sid)
    return OBSERVER if line is not None and line.role == OBSERVER else PARTICIPANT


def is_participant(sid: int, membership: Membership) -> bool:
    line = membership.servers.get(sid)
    return line is not None and line.role == PARTICIPANT


def stays_leader(sid: int, before: Membership, after: Membership) -> bool:
    """Whether leader `sid` can also lead under configuration `after`. It must be a participant
    whose quorum port keeps its address, or changes from a wildcard address to a host."""
    line, old = after.servers.get(sid), before.servers.get(sid)
    if line is None or line.role != PARTICIPANT:
        return False
    return old is None or _quorum_ports(line) == _quorum_ports(named(old, after))


def _quorum_ports(line: ServerLine) -> set[tuple[str, int]]:
    return {(address.host, address.quorum_port) for address in line.addresses}


def next_leader(
    sid: int, before: Membership, after: Membership, acknowledged: Mapping[int, int]
) -> int:
    """The leader under configuration `after`: the present leader `sid` if it can stay, otherwise
    the voter that has acknowledged most. `acknowledged`: the last zxid of each server."""
    if stays_leader(sid, before, after):
        return sid
    verifier = verifier_of(after)
    able = [voter for voter in verifier.voters.intersection(acknowledged) if voter != sid]
    if not able:
        return sid  # it is the only voter, at another address
    return max(able, key=lambda voter: (verifier.weight(voter) > 0, acknowledged[voter], voter))
