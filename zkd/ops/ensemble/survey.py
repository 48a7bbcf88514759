"""Discovers the members of an ensemble from one address, and queries the status of each.

The members are those that a server that serves names by `conf` or, where that word is not allowed,
in /zookeeper/config. A line need not name a client port: then it is that of the first server,
unless one of the given addresses belongs to this member. If another member answers there, the
members share a host; a zkd server on this machine then asks them for their addresses.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace

from zkd.base.errors import OperatorError
from zkd.config.servers import Membership, ServerLine, parse_membership
from zkd.ops.client.access import Access, session
from zkd.ops.client.addresses import address_of, joined, split
from zkd.ops.client.server_status import ServerStatus, inquire, inquire_all
from zkd.ops.client.words import ask, parse_srvr
from zkd.ops.ensemble.member import MemberInfo, Survey
from zkd.ops.ensemble.strength import strength_of
from zkd.ops.local import listeners
from zkd.ops.local.members import ask as ask_members
from zkd.telemetry.status.health import lag
from zkd.zab.zxid import epoch_of

CONFIG_NODE = "/zookeeper/config"
CATCH_UP_S = 1.0
_MEMBERSHIP = "membership: \n"
_LINES = ("server.", "group.", "weight.", "version=")


def survey(given: str, access: Access) -> Survey:
    """Return all members of the ensemble to which the servers in `given` belong. If neither a
    server nor a CONFIG names the members, the result has only the given servers."""
    asking = _Asking(access)
    is_target = given == access.server
    config = access.config if is_target else None
    listed = config.membership if config is not None else Membership()
    addresses = split(access.hosts if is_target else access.with_ports(given))[0]
    own = asking.all(addresses)
    membership = asking.membership(own)
    if membership is None and listed.servers:
        own += asking.all(asking.places(listed, own))
        membership = asking.membership(own)
    current = membership is not None
    if membership is None:
        membership = listed
    if not membership.servers:
        return Survey(
            membership, [MemberInfo(None, status) for status in own], current, tuple(addresses)
        )
    members = asking.members(membership, own)
    ensemble = Survey(membership, members, current, tuple(addresses))
    _compare_with_leader(ensemble, access)
    return ensemble


def members_of(given: str, access: Access) -> Survey:
    """Return the `survey` of an ensemble that serves. Raises OperatorError otherwise."""
    ensemble = survey(given, access)
    if not ensemble.current:
        said = "; ".join(f"{member.name}: {member.status.error}" for member in ensemble.members)
        raise OperatorError(
            "no server is serving, so the membership is unknown",
            said,
            "specify the address of a member that is serving; if a majority is permanently lost, "
            "see `zkd ensemble recover --help`",
            code="not_serving",
        )
    if not ensemble.membership.servers:
        raise OperatorError(
            "this server is not a member of an ensemble",
            given,
            "specify the address of an ensemble member",
            code="not_a_member",
        )
    return ensemble


def look_again(ensemble: Survey, access: Access) -> Survey:
    """Survey an ensemble again, including new members. If no server reports the membership, the
    result has the previous members with their present statuses."""
    servers = [*(member.status.server for member in ensemble.members), *ensemble.given]
    surveyed = survey(",".join(dict.fromkeys(servers)), access)
    if surveyed.current and surveyed.membership.servers:
        return surveyed
    statuses = {member.status.server: member.status for member in surveyed.members}
    members = [
        replace(member, status=statuses[member.status.server], lag=None)
        for member in ensemble.members
    ]
    return replace(ensemble, members=members)


def asked_again(ensemble: Survey, access: Access) -> Survey:
    """The state of the same members at the same addresses. It opens no session."""
    statuses = _Asking(access).all([member.status.server for member in ensemble.members])
    members = [
        MemberInfo(member.line, status if member.line is None else _checked(member.line, status))
        for member, status in zip(ensemble.members, statuses, strict=True)
    ]
    refreshed = replace(ensemble, members=members)
    _compare_with_leader(refreshed, access)
    return refreshed


def find_witness(ensemble: Survey, access: Access) -> None:
    """Set `witness` if too few voters have answered, but a member completes a `sync`.

    That a member serves proves no quorum: it keeps its clients for some seconds without a leader.
    Its status is also as old as the wait for the silent voters, so it is renewed first.
    """
    from zkd.ops.client.session import ZkError

    if not ensemble.membership.servers:
        return
    if strength_of(ensemble.membership, ensemble.working()).spare >= 0:
        return
    usable = [member for member in ensemble.members if member.status.usable]
    statuses = _Asking(access).all([member.status.server for member in usable])
    for member, status in zip(usable, statuses, strict=True):
        member.status = status
    if (asked := next((member for member in usable if member.status.usable), None)) is None:
        return
    with (
        suppress(ZkError, OperatorError),
        session(asked.status.server, access, access.timeout_s) as client,
    ):
        client.sync("/")
        ensemble.witness = asked.id


def asked_alone(line: ServerLine, ensemble: Survey, access: Access) -> MemberInfo:
    """Return the status and the lag of a server that may not be a member yet."""
    port = address_of(ensemble.members[0].status.server)[1]
    server = client_address(line, port, (), secure=access.secure)
    access.expect(server, line)
    member = MemberInfo(line, _checked(line, inquire(server, access.timeout_s, access.context())))
    _compare_with_leader(Survey(ensemble.membership, [*ensemble.leaders, member]), access)
    return member


class _Asking:
    """Asks servers for their status, each address only once."""

    def __init__(self, access: Access) -> None:
        self._access = access
        self._tls = access.context()
        self._asked: dict[str, ServerStatus] = {}

    def all(self, addresses: Sequence[str]) -> list[ServerStatus]:
        """Ask the servers at these addresses concurrently, and return their statuses."""
        new = [address for address in dict.fromkeys(addresses) if address not in self._asked]
        if new:
            answers = inquire_all(new, self._access.timeout_s, self._tls)
            self._asked.update(zip(new, answers, strict=True))
        return [self._asked[address] for address in addresses]

    def membership(self, servers: Iterable[ServerStatus]) -> Membership | None:
        """Return the members that the first serving server names; none for a standalone server."""
        for status in servers:
            if status.serving and status.facts.get("mode") == "standalone":
                return Membership()  # in a copy of a member, /zookeeper/config lists the original
            if status.serving and status.facts.get("mode") != "read-only":
                reported = membership_at(status.server, self._access)
                if reported is not None:
                    return reported
        return None

    def places(self, membership: Membership, own: Sequence[ServerStatus]) -> list[str]:
        """The address of each member's client port, in the order of `membership`."""
        port = address_of(own[0].server)[1]
        known = {
            status.facts["server_id"]: status.server
            for status in own
            if "server_id" in status.facts
        }
        others = [status.server for status in own if "server_id" not in status.facts]
        places = []
        for sid, line in membership.servers.items():
            place = known.get(sid) or client_address(line, port, others, secure=self._access.secure)
            if place in others:
                others.remove(place)
            self._access.expect(place, line)
            places.append(place)
        return places

    def members(self, membership: Membership, own: Sequence[ServerStatus]) -> list[MemberInfo]:
        lines = membership.servers.values()
        statuses = self.all(self.places(membership, own))
        members = []
        for line, status in zip(lines, statuses, strict=True):
            is_shared = status.serving and sum(server is status for server in statuses) > 1
            if is_shared and status.facts.get("server_id") != line.id:
                members.append(MemberInfo(line, self._through(status, line)))
            else:
                members.append(MemberInfo(line, _checked(line, status)))
        return members

    def _through(self, shared: ServerStatus, line: ServerLine) -> ServerStatus:
        """The status of a member whose presumed address is also another member's. If the server
        there runs on this machine, it asks the member for its address."""
        try:
            sockets = listeners.folder_of(*address_of(shared.server))
            replies = ask_members(sockets, "facts", {}, only=[line.id])
        except OperatorError, OSError:
            return _checked(line, shared)
        places = replies.answers.get(line.id, {}).get("client_addresses")
        if replies.own_id == line.id:
            return shared
        if not places:
            return _checked(line, replace(shared, facts={"server_id": replies.own_id}))
        place = places[-1 if self._access.secure else 0]
        self._access.expect(place, line)
        return _checked(line, self.all([place])[0])


def client_address(line: ServerLine, port: int, others: Sequence[str], *, secure: bool) -> str:
    """Return a member's client address.

    This is the address in its server line, or else the address in `others` that has the member's
    host, or else the member's host with `port`.
    """
    if (client := line.client_endpoint(secure=secure)) is not None:
        return joined(client.host, client.port)
    host = line.addresses[0].host
    return next((other for other in others if address_of(other)[0] == host), joined(host, port))


def _checked(line: ServerLine, status: ServerStatus) -> ServerStatus:
    """Return the status, or an error if another member than the line's has answered."""
    sid = status.facts.get("server_id", line.id)
    if sid == line.id:
        return status
    why = f"server {sid} responds at that address: also specify the address of server {line.id}"
    return ServerStatus(status.server, error=why, code="other_server", other_id=sid)


def membership_at(server: str, access: Access) -> Membership | None:
    """Return the membership that a serving server reports; None if it reports none."""
    try:
        conf = ask(*address_of(server), "conf", access.timeout_s, access.context())
    except OSError:
        return None
    _, has_membership, text = conf.partition(_MEMBERSHIP)
    if has_membership:
        return _read(text)
    if "serverId=" in conf:
        return Membership()
    from zkd.ops.client.session import ZkError

    with suppress(ZkError, OperatorError), session(server, access) as client:
        return _read((client.get(CONFIG_NODE)[0] or b"").decode("utf-8", "replace"))
    return None


def _read(text: str) -> Membership | None:
    try:
        return parse_membership("\n".join(s for s in text.splitlines() if s.startswith(_LINES)))
    except ValueError:
        return None


def _compare_with_leader(ensemble: Survey, access: Access) -> None:
    """Set each member's epoch and lag.

    While clients write, every follower is briefly behind. A member therefore lags only if it does
    not reach the leader's zxid within CATCH_UP_S.
    """
    leader = ensemble.leader
    if leader is None or leader.zxid is None:
        return
    end = time.monotonic() + CATCH_UP_S
    for member in ensemble.members:
        if member.mode and member.zxid is not None:
            member.epoch = epoch_of(leader.zxid)
            member.lag = lag(member.zxid, leader.zxid)
            while member.lag:
                member.lag = lag(_zxid_at(member.status.server, access) or member.zxid, leader.zxid)
                if not member.lag or time.monotonic() > end:
                    break
                time.sleep(CATCH_UP_S / 20)


def _zxid_at(server: str, access: Access) -> int | None:
    try:
        srvr = ask(*address_of(server), "srvr", access.timeout_s, access.context())
        return int(parse_srvr(srvr)["zxid"], 16)
    except OSError, KeyError:
        return None
