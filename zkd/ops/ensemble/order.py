"""The order of a rolling restart, and the conditions for restarting each member.

Observers are first: nothing is lost if one does not return. The leader is last, so that there is
one change of leaders and not several. For the same reason a member that feeds others comes after
those that do not. Pure.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from zkd.base.errors import Reason
from zkd.base.units import plural
from zkd.ops.ensemble.member import MemberInfo, Survey
from zkd.ops.ensemble.strength import needed


def order(ensemble: Survey, done: Collection[int] = ()) -> list[MemberInfo]:
    """The members that are still to restart, the next one first."""
    rest = [member for member in ensemble.members if member.line and member.id not in done]
    feeding = {member.status.facts.get("fed_by") for member in ensemble.members}
    return sorted(
        rest, key=lambda member: (member.votes, member.mode == "leader", member.id in feeding)
    )


def blockers(ensemble: Survey) -> Iterator[Reason]:
    """Yield the reasons why no member may be stopped now. Each reason names its server."""
    if len(ensemble.leaders) > 1:
        names = " and ".join(leader.name for leader in ensemble.leaders)
        yield Reason("several_leaders", f"{names} are leaders at the same time")
    for member in ensemble.members:
        if member.status.other_id is not None:
            yield Reason("other_server", f"{member.name} was not queried: {member.status.error}")
        elif not member.status.healthy:
            yield Reason("not_serving", f"{member.name} is not serving: {member.status.error}")
        elif member.lag is None:
            yield Reason("no_leader", f"{member.name} is not following a reachable leader")
        elif member.lag:
            yield Reason(
                "member_behind",
                f"{member.name} is {plural(member.lag, 'transaction')} behind the leader",
            )


def irreplaceable(ensemble: Survey, members: Collection[MemberInfo]) -> list[MemberInfo]:
    """Return the members without each of which the serving voters are not a quorum."""
    alone = needed(ensemble.membership, ensemble.working())
    return [member for member in members if member.line is not None and member.line.id in alone]
