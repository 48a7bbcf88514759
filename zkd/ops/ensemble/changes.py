"""Computes an ensemble's next configuration when servers join, leave or change role. Pure.

A mistake in the command raises OperatorError, and an invalid server line or membership raises
ValueError. `refusals` says why a change is not safe for the running servers.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, replace

from zkd.base.addresses import WILDCARDS
from zkd.base.errors import OperatorError, Reason
from zkd.config import dynamic_files, properties
from zkd.config.reconfiguration import next_configuration
from zkd.config.servers import OBSERVER, PARTICIPANT, Endpoint, Membership, ServerLine, parse_server
from zkd.ops.client.addresses import ANY_HOST
from zkd.ops.ensemble.strength import strength_of
from zkd.zab.quorum import verifier_of

_PORT_AS_ROLE = re.compile(r":\d+:\d+(:)\d+$")
"""At the end of a line: three ports with colons."""


@dataclass(frozen=True, slots=True)
class Grouping:
    """The group and the weight of a new voter, for an ensemble that has groups."""

    group: int | None = None
    weight: int | None = None


@dataclass(frozen=True, slots=True)
class MembershipChange:
    """A change of an ensemble's membership.

    `joining` has the lines of new members, and the changed lines of members that stay. `successor`
    is a server on another host that will get the ID of the leaving member, with its group and
    weight.
    """

    before: Membership
    after: Membership
    joining: tuple[ServerLine, ...] = ()
    leaving: tuple[int, ...] = ()
    successor: tuple[ServerLine, Grouping] | None = None

    def request(self) -> tuple[str | None, str | None, str | None]:
        """The arguments of `reconfig`: the servers that join, the servers that leave, or all
        lines."""
        if _needs_all_lines(self.before, self.joining):
            return None, None, _lines(self.after)
        joining = ",".join(
            f"server.{line.id}={self.after.servers[line.id]}" for line in self.joining
        )
        return joining or None, ",".join(map(str, self.leaving)) or None, None


def _needs_all_lines(before: Membership, joining: Iterable[ServerLine]) -> bool:
    """Whether `reconfig` must get the whole membership. It accepts single lines only in an ensemble
    without groups, and only if they have a client port without TLS."""
    return bool(before.groups or before.weights) or any(line.client is None for line in joining)


def as_listed(line: ServerLine, members: Membership) -> ServerLine:
    """A new line as it goes into the list: with a TLS port only if a present line has one, because
    Apache ZooKeeper before 3.10 cannot read such lines. A new server that names no client
    port gets that line's TLS port."""
    present = next(
        (member.secure_client for member in members.servers.values() if member.secure_client), None
    )
    if present is None:
        return replace(line, secure_client=None)
    if line.secure_client is not None:
        return line
    is_tls_only = line.client is None and line.id not in members.servers
    return replace(line, secure_client=Endpoint("0.0.0.0", present.port)) if is_tls_only else line


def _lines(membership: Membership) -> str:
    return ",".join(membership.text().split("\n")[:-1])


def read_line(text: str, client_port: int | None, sid: int | None = None) -> ServerLine:
    """Parse a server line of the command line: `[server.]N=host:port:port[:role][;port]`.

    N may be missing if `sid` is given. A line without a client port gets `client_port`, which is
    the other members' port without TLS.
    """
    head, equals, value = text.partition("=")
    if not equals:
        if sid is None:
            raise OperatorError(
                f"'{text}' has no server ID: use N=HOST:QUORUM_PORT:ELECTION_PORT",
                code="invalid_syntax",
            )
        head, value = str(sid), text
    number = head.strip().removeprefix("server.")
    if not (number.isascii() and number.isdigit()) or int(number) > 255:
        raise OperatorError(f"'{number}' is not a server ID (0 to 255)", code="invalid_value")
    if wrong := _PORT_AS_ROLE.search(value):
        right = f"{value[: wrong.start(1)]};{value[wrong.end(1) :]}"
        raise OperatorError(
            f"unexpected semicolon before the client port: '{right}'", code="invalid_syntax"
        )
    line = parse_server(int(number), value.strip())
    return with_client_port(line, client_port)


def with_client_port(line: ServerLine, port: int | None) -> ServerLine:
    """Return `line` with `port` as its client port without TLS, unless it names a client port."""
    if port is None or line.serves_clients:
        return line
    return replace(line, client=Endpoint("0.0.0.0", port))


def add(before: Membership, lines: Sequence[ServerLine], place: Grouping) -> MembershipChange:
    """Return the change by which new members join."""
    _once([line.id for line in lines])
    for line in lines:
        if line.id in before.servers:
            raise OperatorError(
                f"server {line.id} already exists ({before.servers[line.id]}): choose another ID, "
                f"or use `zkd ensemble replace {line.id}`",
                code="member_exists",
            )
    return _change(before, lines, (), place)


def remove(before: Membership, sids: Sequence[int]) -> MembershipChange:
    """Return the change by which members leave."""
    _once(sids)
    for sid in sids:
        _known(before, sid)
    return _change(before, (), sids, Grouping())


def substitute(before: Membership, sid: int, line: ServerLine, place: Grouping) -> MembershipChange:
    """Return the change by which the server of `line` replaces member `sid`. If `line` has the same
    ID, the change gives that member new ports."""
    old = _known(before, sid)
    if moves(before, sid, line):
        raise OperatorError(
            f"a server on another host can use the ID {sid} only after server {sid} has been "
            "removed: add --write FILE, or give the new server a different ID",
            code="member_exists",
        )
    if line.id != sid and line.id in before.servers:
        raise OperatorError(
            f"server {line.id} already exists: {before.servers[line.id]}", code="member_exists"
        )
    if str(line) == str(old):
        raise OperatorError(
            f"the server.{sid} line would not change. A new machine with the same host name and "
            "server ID needs no reconfiguration: just start it",
            code="no_change",
        )
    if line.id == sid and str(as_listed(line, before)) == str(old):
        raise OperatorError(
            "the server lines of this ensemble have no TLS ports: set secureClientPort in the "
            f"zoo.cfg of server {sid}, and restart that server",
            code="no_change",
        )
    return _change(before, [line], () if line.id == sid else (sid,), _place_of(before, sid, place))


def moves(before: Membership, sid: int, line: ServerLine) -> bool:
    """Whether this line would take the number of a member to another host."""
    return line.id == sid and _hosts(line) != _hosts(_known(before, sid))


def vacate(before: Membership, sid: int, line: ServerLine, place: Grouping) -> MembershipChange:
    """Return the change that removes a lost member, so that a server on another host can get its
    ID.

    The new server cannot start earlier, because it would take over the old line from the other
    members. While it is empty, it must also not count as the member that has acknowledged
    transactions.
    """
    left = remove(before, [sid])
    place = _place_of(before, sid, place)
    add(left.after, [line], place)  # raises for a line that could not join afterwards
    return replace(left, successor=(line, place))


def _place_of(before: Membership, sid: int, place: Grouping) -> Grouping:
    """Return the position of a member for its replacement, unless another position is given."""
    if place.group is not None:
        return place
    group = next((gid for gid, ids in before.groups.items() if sid in ids), None)
    return Grouping(group, before.weights.get(sid) if place.weight is None else place.weight)


def _hosts(line: ServerLine) -> set[str]:
    return {address.host for address in line.addresses}


def give_role(
    before: Membership, sid: int, role: str, client_port: int | None, place: Grouping = Grouping()
) -> MembershipChange:
    """Return the change by which a member gets or loses its vote."""
    line = _known(before, sid)
    if line.role == role:
        raise OperatorError(
            f"server {sid} is already {'a voter' if role == PARTICIPANT else 'an observer'}",
            code="no_change",
        )
    return _change(before, [with_client_port(replace(line, role=role), client_port)], (), place)


def _once(sids: Sequence[int]) -> None:
    for sid in sids:
        if sids.count(sid) > 1:
            raise OperatorError(f"server {sid} is specified twice", code="duplicate_name")


def _known(before: Membership, sid: int) -> ServerLine:
    if sid not in before.servers:
        known = ", ".join(map(str, sorted(before.servers)))
        raise OperatorError(
            f"there is no server {sid}: the members are {known}", code="no_such_member"
        )
    return before.servers[sid]


def _change(
    before: Membership, joining: Sequence[ServerLine], leaving: Sequence[int], place: Grouping
) -> MembershipChange:
    for line in joining:
        _check_ports(line)
    listed = [as_listed(line, before) for line in joining]
    lines = names = None
    if before.groups or before.weights:
        lines = _lines(_with_groups(before, listed, leaving, place))
    elif place != Grouping():
        raise OperatorError(
            "this ensemble has no groups: omit --group and --weight", code="conflicting_keys"
        )
    elif _needs_all_lines(before, joining):
        servers = {sid: line for sid, line in before.servers.items() if sid not in leaving}
        lines = _lines(Membership(servers | {line.id: line for line in listed}))
    else:
        names = ",".join(f"server.{line.id}={line}" for line in listed)
    gone = ",".join(map(str, leaving))
    after = next_configuration(before, names, gone, lines, 0, standalone_enabled=False)
    return MembershipChange(before, after, tuple(joining), tuple(leaving))


def _check_ports(line: ServerLine) -> None:
    clients = {
        endpoint.port for endpoint in (line.client, line.secure_client) if endpoint is not None
    }
    for address in line.addresses:
        if shared := clients & {address.quorum_port, address.election_port}:
            raise OperatorError(
                f"server {line.id} uses port {min(shared)} both for clients and for other servers",
                code="port_in_use",
            )


def _with_groups(
    before: Membership, joining: Iterable[ServerLine], leaving: Collection[int], place: Grouping
) -> Membership:
    """Return the new membership of an ensemble with groups. The groups contain all voters, and no
    other server."""
    servers = {sid: line for sid, line in before.servers.items() if sid not in leaving}
    groups = {gid: list(ids) for gid, ids in before.groups.items()}
    weights = dict(before.weights)
    for line in joining:
        servers[line.id] = line
        if line.role == PARTICIPANT and not any(line.id in ids for ids in groups.values()):
            if place.group is None:
                known = ", ".join(map(str, sorted(groups)))
                raise OperatorError(
                    f"specify --group for server {line.id}: the groups are {known}",
                    code="missing_key",
                )
            groups.setdefault(place.group, []).append(line.id)
        if place.weight is not None:
            weights[line.id] = place.weight
    voters = {sid for sid, line in servers.items() if line.role == PARTICIPANT}
    kept = {gid: tuple(sid for sid in ids if sid in voters) for gid, ids in groups.items()}
    return Membership(
        dict(sorted(servers.items())),
        {gid: ids for gid, ids in sorted(kept.items()) if ids},
        {sid: weight for sid, weight in weights.items() if sid in voters},
    )


def refusals(
    change: MembershipChange, running: AbstractSet[int], unasked: AbstractSet[int] = frozenset()
) -> Iterator[Reason]:
    """Yield the reasons why a change would lose the quorum, each with its remedy.

    `running` are the servers, including new ones, that serve and are up to date. `unasked` are the
    members whose client address is unknown.
    """
    before, after = verifier_of(change.before), verifier_of(change.after)
    gone, left = before.voters - after.voters, before.voters & after.voters
    if len(gone) > 1 and not before.contains_quorum(left):
        yield Reason(
            "quorum_removed",
            f"{len(gone)} of {len(before.voters)} voters would be removed at once, and the "
            "rest are not a quorum: change one at a time",
        )
    if after.contains_quorum(running & after.voters):
        return
    if after.contains_quorum((running | unasked) & after.voters):
        unknown = ", ".join(map(str, sorted(after.voters & unasked)))
        yield Reason(
            "client_ports_unknown",
            "cannot tell whether the new voters have a quorum, because the client ports of "
            f"these servers are unknown: {unknown}. Specify the addresses of all members with "
            "-s",
        )
    else:
        missing = ", ".join(map(str, sorted(after.voters - running - unasked)))
        yield Reason(
            "no_quorum",
            "the new voters would have no quorum, because these servers are not serving or "
            f"not up to date: {missing}. Start or remove them first",
        )


def remarks(change: MembershipChange) -> Iterator[Reason]:
    """Yield a warning for a change that is allowed but may not be intended."""
    if change.successor is not None:
        sid = change.successor[0].id
        yield Reason(
            "member_down",
            f"server {sid} is already down, so removing it does not reduce fault tolerance",
        )
        return
    before, after = strength_of(change.before), strength_of(change.after)
    if after.spare < before.spare:
        yield Reason(
            "tolerance_lower", f"fault tolerance drops from {before.spare} to {after.spare}"
        )
    elif after.voters > before.voters and after.spare == before.spare:
        yield Reason(
            "tolerance_unchanged",
            f"{after.voters} voters tolerate no more failures than {before.voters}; add one more",
        )


# -- the configuration with which a new server starts before it is a member ------------------------

_CLIENT_KEYS = ("clientport", "clientportaddress", "secureclientport", "secureclientportaddress")


def for_new_server(text: str, membership: Membership, line: ServerLine) -> str:
    """Return a new server's first zoo.cfg: a member's `text` with the lines of all members and of
    the new server.

    The new server is an observer there, so it finds the leader however many voters there are,
    receives all data, and waits for its role. Its client port is also set by a key, because its
    line applies only after it has its server ID.
    """
    listed = as_listed(line, membership)
    secure = line.secure_client or listed.secure_client or _secure_port(text, line)
    kept = [dynamic_files.without_members(text, _CLIENT_KEYS).rstrip()]
    for key, endpoint in (("clientPort", line.client), ("secureClientPort", secure)):
        if endpoint is not None:
            kept.append(f"{key}={endpoint.port}")
            if endpoint.host not in ANY_HOST:
                kept.append(f"{key}Address={endpoint.host}")
    servers = dict(membership.servers) | {line.id: replace(listed, role=OBSERVER)}
    members = replace(membership, servers=servers).text().split("\n")[:-1]
    return "\n".join([*kept, *members]) + "\n"


def _secure_port(text: str, line: ServerLine) -> Endpoint | None:
    """The TLS port of a member's zoo.cfg, for the new server. If the member listens on one address,
    the new server listens on the host of its line."""
    values = {entry.key.lower(): entry.value.strip() for entry in properties.parse(text)[0]}
    port = values.get("secureclientport", "")
    if not port.isdecimal():
        return None
    is_bound = values.get("secureclientportaddress", "0.0.0.0") not in WILDCARDS
    return Endpoint(line.addresses[0].host if is_bound else "0.0.0.0", int(port))
