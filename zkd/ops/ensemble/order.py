"""The order of a rolling restart, and the conditions for restarting each member.

Observers are first: nothing is lost if one does not return. The leader is last, so that there is
one change of leaders and not several. For the same reason a member that feeds others comes after
those that do not. Pure.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from zkd.base.units import plural
from zkd.ops.ensemble.member import Ensemble, Member
from zkd.ops.ensemble.strength import needed


def order(ensemble: Ensemble, done: Collection[int] = ()) -> list[Member]:
    """The members that are still to restart, the next one first."""
    rest = [one for one in ensemble.members if one.line is not None and one.line.id not in done]
    feeding = {one.status.facts.get("fed_by") for one in ensemble.members}
    return sorted(rest, key=lambda one: (one.votes, one.mode == "leader", one.id in feeding))


def hindrances(ensemble: Ensemble) -> Iterator[str]:
    """Why no member may be stopped now, each reason a sentence that names the server."""
    if len(ensemble.leaders) > 1:
        names = " and ".join(one.name for one in ensemble.leaders)
        yield f"{names} are leaders at the same time"
    for one in ensemble.members:
        if one.status.other_id is not None:
            yield f"{one.name} was not queried: {one.status.error}"
        elif not one.status.usable:
            yield f"{one.name} is not serving: {one.status.error}"
        elif one.lag is None:
            yield f"{one.name} is not following a reachable leader"
        elif one.lag:
            yield f"{one.name} is {plural(one.lag, 'transaction')} behind the leader"


def irreplaceable(ensemble: Ensemble, members: Collection[Member]) -> list[Member]:
    """Return the members without each of which the serving voters are not a quorum."""
    alone = needed(ensemble.membership, ensemble.usable())
    return [one for one in members if one.line is not None and one.line.id in alone]
