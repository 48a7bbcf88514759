"""One fault in an ensemble that is otherwise healthy, so that a bound in time can be demanded.

    stalled disk  a server whose disk hangs stops serving within `STEP_BACK_MS`, and the others
                  commit a write without it
    slow disk     a server delivers a write long before its slow disk has it, and keeps its role
    heartbeats    the session of a living client does not expire because a link is saturated;
                  at an observer with a side connection the client also keeps its connection
    silence       with heartbeats, the voters leave a frozen leader well before syncLimit, and a
                  learner that alone does not hear the leader stays
    late leader   a leader with slow links or a blocked quorum port is replaced, and stays replaced
    syncs, confirmations
                  a leader that has been replaced answers no sync, and confirms no session

`cut_off` demands nothing itself: it leads to the moment at which the rule `locks` is checked.
"""

from __future__ import annotations

from collections.abc import Sequence

from tests.faults.simulation.clients import Client, Holder
from tests.faults.simulation.plan import TIMEOUTS_MS
from tests.faults.zab.bodies import Kind, read_body
from tests.faults.zab.checks import is_quorum
from tests.faults.zab.group import Group, membership_of
from tests.faults.zab.network import Conn
from tests.faults.zab.node import Node
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.electing.votes import ServerState
from zkd.zab.learning.learner import Learner

STEP_BACK_MS = 3000
"""Three times syncLimit."""
GO_ON_MS = 10_000
SLOW_DISK_MS = 400
"""Less than half of syncLimit, and more than a write takes through an observer master."""
SATURATED_MS = 3000
TXN_MS = 200
EARLY_MS = 700
"""More than twice the least heartbeat timeout, and less than syncLimit."""
ANSWER_MS = 60
"""More than three round trips of 8 ms, from an observer behind a follower with a quorum check."""
NO_LEASE = -1
"""The tag of a report whose confirmation renews no lease, because it precedes every role."""


def saturate(group: Group, conn: Conn, ms: int) -> None:
    """The link of a connection is too slow for a while: in one direction, or in both."""
    learner, leader = conn.ends
    down, up = (leader, learner), (learner, leader)
    links = group.random.choice(([down], [down], [up], [down, up]))
    group.count("saturated links")
    group.log(0, f"saturated for {ms} ms:", links)
    group.network.saturated.update(dict.fromkeys(links, (TXN_MS, group.now + ms)))


def _dispensable(group: Group) -> list[Node]:
    """The servers without which the others are a quorum."""
    leader = group.leader()
    if leader is None:
        return []
    sids = set(group.nodes)
    return [n for n in group.nodes.values() if is_quorum(leader.members, sids - {n.sid})]


def _victim(group: Group) -> Node | None:
    """A dispensable server; half of the time the leader."""
    nodes, leader = _dispensable(group), group.leader()
    if leader in nodes and group.random.random() < 0.5:
        return leader
    return group.random.choice(nodes) if nodes else None


def _some_timeouts(group: Group) -> list[int]:
    return group.random.sample(TIMEOUTS_MS[:-1], 2)


def _holders(group: Group, node: Node, timeouts_ms: Sequence[int]) -> list[Holder]:
    """Holders of locks with a session at this server, or at the next one if that is refused."""
    holders = [Holder(group, 100 + n, ms, node.sid) for n, ms in enumerate(timeouts_ms)]
    for holder in holders:
        holder.begin()
    group.run(2000, lambda: all(holder.attached for holder in holders))
    group.run(group.random.randint(0, 400))
    return holders


def _release(group: Group, holders: Sequence[Holder]) -> None:
    for holder in holders:
        holder.active = False
        holder.restart()


def slow_disk(group: Group) -> None:
    group.run(STEP_BACK_MS)  # a broken connection, or a late leader, may be found only now
    group.run(GO_ON_MS, group.all_serve)
    node = _victim(group)
    if node is None or group.leader().peer.role.retires:  # that leader is about to hand over
        return
    role, peer = node.role.name, node.peer
    assert peer is not None
    before = peer.role
    group.count(f"trials:slow disk, {role}")
    group.log(node.sid, "has a slow disk", None)
    node.slow_ms = SLOW_DISK_MS
    for number in range(4):
        body = b"slow %d" % number

        def delivered(body: bytes = body) -> bool:
            return any(one == body for _, one in node.applied[-20:])

        group.write(body)
        what = f"server {node.sid} ({role}) has waited for its disk"
        group.checks.demand(group.run(SLOW_DISK_MS - 1, delivered), "slow disk", what)
    node.slow_ms = 0
    group.checks.demand(peer.role is before, "slow disk", f"server {node.sid} ({role}) has left")


def stalled_disk(group: Group) -> None:
    node = _victim(group)
    if node is None:
        return
    role = node.role.name
    group.count(f"trials:stalled disk, {role}")
    group.log(node.sid, "has a stalled disk", None)
    node.disk_stalled_until_ms = group.now + STEP_BACK_MS + GO_ON_MS
    group.write(b"stalled")
    group.run(STEP_BACK_MS)
    group.checks.demand(
        not node.front.may_serve(),
        "stalled disk",
        f"server {node.sid} ({role}) still serves after {STEP_BACK_MS} ms without its disk",
    )
    voters = [n for n in group.nodes.values() if n is not node and n.sid in group.checks.voters]

    def done() -> bool:
        have = {n.sid for n in voters if any(body == b"without it" for _, body in n.applied[-20:])}
        return is_quorum(group.checks.membership, have)

    for _ in range(GO_ON_MS // 1000):
        group.write(b"without it")
        if group.run(1000, done):
            break
    what = f"no write is committed while the disk of server {node.sid} ({role}) hangs"
    group.checks.demand(done(), "stalled disk", what)
    node.disk_stalled_until_ms = 0


def _has_late_packet(group: Group) -> bool:
    """Whether a side connection still waits for a packet that was delayed before the healing."""
    sides = [conn for node in group.nodes.values() for conn in node.conns.values() if conn.side]
    return any(
        group.network.is_intact(conn, to) and at_ms > group.now + ANSWER_MS
        for conn in sides
        for to, at_ms in conn.arrival.items()
    )


def saturated_link(group: Group) -> None:
    learners = {node.sid for node in _dispensable(group) if node is not group.leader()}
    conns = [c for sid in sorted(learners) for c in group.nodes[sid].conns.values()]
    conns = [conn for conn in conns if conn.open and conn.ends[0] in learners]
    if not conns:
        return
    observed = [c for c in conns if group.nodes[c.ends[0]].role is ServerState.OBSERVING]
    conn = group.random.choice(observed if observed and group.random.random() < 0.5 else conns)
    node = group.nodes[conn.ends[0]]
    group.count(f"trials:saturated link, {node.role.name}")
    group.network.delay_ms = (1, 4)  # a round trip is short against the shortest timeout
    writer, *holders = _holders(group, node, (TIMEOUTS_MS[-1], *_some_timeouts(group)))
    sessions = {holder.session: holder.timeout_ms for holder in holders if holder.attached}
    before, observes = len(node.applied), node.role is ServerState.OBSERVING
    connected = {holder: holder.since_ms for holder in holders if holder.node is node}
    is_blocked = _has_late_packet(group)
    saturate(group, conn, SATURATED_MS)
    writer.write(SATURATED_MS // TXN_MS)
    group.run(SATURATED_MS + 500)
    for _, raw in max((one.applied for one in group.nodes.values()), key=len)[before:]:
        body = read_body(raw)
        if body is not None and body.kind is Kind.CLOSE and body.session in sessions:
            what = f"a session of {sessions[body.session]} ms expires at server {node.sid}"
            group.checks.demand(False, "heartbeats", f"{what} behind a saturated link")
    if group.settings.side_connections and observes and not is_blocked:
        kept = all(holder.attached and holder.since_ms == ms for holder, ms in connected.items())
        what = f"observer {node.sid} closes connections behind a saturated link"
        group.checks.demand(kept, "heartbeats", what)
    _release(group, (writer, *holders))


def cut_off(group: Group) -> None:
    """A server with holders of locks is cut off from the others, alone or with its observers."""
    node = _victim(group)
    if node is None:
        return
    group.count(f"trials:cut off, {node.role.name}")
    side = [node.sid]
    if group.random.random() < 0.5:
        learners = {conn.ends[0] for conn in node.conns.values()}
        side = sorted({node.sid} | learners - group.checks.voters)
    holders = _holders(group, group.nodes[group.random.choice(side)], _some_timeouts(group))
    group.log(0, "partition", side)
    group.partition(*side)
    if group.random.random() < 0.5:
        _reset_the_others(group, side)
    group.run(3500)
    group.heal()
    _release(group, holders)


def _reset_the_others(group: Group, side: Sequence[int]) -> None:
    """Only the servers outside `side` get a reset, and so notice a partition at once."""
    for other in group.nodes.values():
        for conn in list(other.conns.values()):
            if other.sid not in side and conn.other(other.sid) in side:
                other.ended(conn)


def _minority(group: Group, leader: Node) -> list[int]:
    """The leader and as many other servers as a quorum can do without, chosen by chance."""
    rest = set(group.nodes) - {leader.sid}
    for sid in group.random.sample(sorted(rest), len(rest)):
        if is_quorum(leader.members, rest - {sid}):
            rest.remove(sid)
    return sorted(set(group.nodes) - rest)


def deposed_leader(group: Group) -> None:
    """A leader is cut off with a minority, and may propose to make that minority the ensemble.
    When its successor has committed a write, each server of the minority asks for a sync and for a
    confirmation. The network is not healed, so nothing can follow this trial."""
    old = group.leader()
    if old is None or old not in _dispensable(group):
        return
    side = _minority(group, old)
    group.network.delay_ms = (1, 4)  # the election must end before the minority gives up
    group.log(0, "the leader is cut off with", side)
    group.partition(*side)
    if group.settings.reconfig_enabled and group.random.random() < 0.5:
        voters = [sid for sid in side if sid in group.checks.voters]
        if voters and group.reconfigure(membership_of(voters)):
            group.count("deposed leaders with a pending reconfiguration")
    _reset_the_others(group, side)
    group.run(EARLY_MS, lambda: group.leader() is not old)
    new = group.leader()
    if new is None or new.sid in side or not group.write(b"deposed"):
        return
    zxid = new.peer.next_zxid - 1
    if not group.run(EARLY_MS, lambda: new.delivered >= zxid) or not old.serving:
        return
    group.count("deposed leaders")
    asking = [group.nodes[sid] for sid in side if group.nodes[sid].serving]
    asking = [node for node in asking if node.epoch == old.epoch]
    for node in asking:
        group.count(f"asked under a deposed leader:{node.role.name}")
        node.front.sync(Client(group, 0), zxid)
        if node.serving:
            node.feed(i.ReportSessions(NO_LEASE))
    group.run(ANSWER_MS)
    for node in asking:
        confirmed = any(
            isinstance(one, o.Confirmed) and one.tag == NO_LEASE for one in node.outputs
        )
        what = f"{node.sid} has a confirmation of epoch {old.epoch}, although {new.epoch} had begun"
        group.checks.demand(not confirmed, "confirmations", what)


def _calm_leader(group: Group) -> Node | None:
    """A dispensable leader whose learners have measured no fault, and with whom all agree on the
    members. Each server has heard the others since its start."""
    group.network.delay_ms = (1, 10)
    for node in group.nodes.values():
        node.crash()
    group.start()
    group.run(GO_ON_MS, group.all_serve)
    group.run(500)
    if group.regions:
        one_stream(group)
    leader = group.leader()
    if not group.all_serve() or leader not in _dispensable(group):
        return None
    return leader


def _roles(group: Group) -> dict[int, object]:
    return {sid: node.peer and node.peer.role for sid, node in group.nodes.items()}


def frozen_leader(group: Group) -> None:
    leader = _calm_leader(group)
    if leader is None:
        return
    group.count("trials:frozen leader")
    group.log(leader.sid, "is frozen", None)
    before = _roles(group)
    leader.stall(STEP_BACK_MS)
    group.run(EARLY_MS)
    stay = [sid for sid, role in _roles(group).items() if role is before[sid]]
    # A voter answers only the servers in its own list, and edited lists may differ.
    lists = [group.nodes[line.id].members for line in leader.members.voters()]
    stay = [sid for sid in stay if sid != leader.sid and all(sid in one.servers for one in lists)]
    what = f"servers {stay} follow a leader that has been frozen for {EARLY_MS} ms"
    group.checks.demand(not stay, "silence", what)
    group.run(STEP_BACK_MS)


def bad_link(group: Group) -> None:
    leader = _calm_leader(group)
    learners = [node.sid for node in _dispensable(group) if node is not leader]
    if leader is None or not learners:
        return
    sid = group.random.choice(learners)
    group.count("trials:bad link")
    group.log(sid, "does not hear the leader", None)
    before = _roles(group)
    group.network.cut_links |= {(sid, leader.sid), (leader.sid, sid)}
    group.run(EARLY_MS)
    left = [one for one, role in _roles(group).items() if role is not before[one]]
    what = f"servers {left} leave their roles because server {sid} does not hear the leader"
    group.checks.demand(not left, "silence", what)
    group.heal()
    group.run(STEP_BACK_MS)


def slow_links(group: Group, node: Node, lag_ms: int) -> None:
    group.count("slow links")
    group.log(node.sid, f"has links that take {lag_ms} ms more", None)
    links = [link for sid in group.nodes for link in ((sid, node.sid), (node.sid, sid))]
    group.network.lag_ms = dict.fromkeys(links, lag_ms)


def sick_leader(group: Group) -> None:
    leader = _calm_leader(group)
    if leader is None or group.settings.reconfig_enabled or group.files:
        return
    group.count("trials:sick leader")
    if group.random.random() < 0.7:
        slow_links(group, leader, 130)
    else:
        group.log(leader.sid, "has a blocked quorum port", None)
        group.network.dropping.add(leader.sid)
        for conn in list(leader.conns.values()):
            group.cut(conn)
    for _ in range(GO_ON_MS // 100):
        group.write(b"beside a sick leader")
        group.run(100)
    what = f"no other server has taken over from the sick leader {leader.sid}"
    group.checks.demand(group.leader() not in (None, leader), "late leader", what)
    group.network.lag_ms.clear()
    group.network.dropping.clear()


def split_region(group: Group) -> None:
    """An observer starts without reaching its neighbours. When the region has one stream again, it
    is cut off with holders of locks behind its relay."""
    fed = fed_observers(group)
    if not fed:
        return
    group.count("trials:split region")
    sid = group.random.choice(fed)
    region = next(one for one in group.regions if sid in one)
    group.network.cut_links |= {link for one in region for link in ((sid, one), (one, sid))}
    group.nodes[sid].crash()
    group.nodes[sid].start()
    group.run(GO_ON_MS, group.all_serve)
    group.heal()
    one_stream(group)
    fed = [one for one in fed_observers(group) if one in region]
    holders = _holders(group, group.nodes[fed[0]], TIMEOUTS_MS[:2]) if fed else []
    group.log(0, "partition", sorted(region))
    group.partition(*region)
    group.run(3500)
    group.heal()
    _release(group, holders)


# ---- regions
#
# at most one observer has a stream from the leader, and none if a follower is a relay
# from then on no observer leaves its role

RETURN_MS = 80_000
"""Longer than an observer avoids a relay that has failed it."""
STEADY_MS = 2500


def _learners(group: Group, region: frozenset[int]) -> dict[int, Learner]:
    """The members of a region that share a stream, and that all of them know."""
    nodes = [group.nodes[sid] for sid in sorted(region)]
    return {
        node.sid: node.peer.role
        for node in nodes
        if node.peer is not None
        and isinstance(node.peer.role, Learner)
        and node.peer.role.neighbors is not None
        and all(node.sid in other.members.servers for other in nodes)
    }


def _has_one_stream(group: Group, region: frozenset[int]) -> bool:
    direct = [role for role in _learners(group, region).values() if role.relay is None]
    return len(direct) <= 1 or not any(role.observer for role in direct)


def one_stream(group: Group) -> None:
    def shared() -> bool:
        return group.all_serve() and all(_has_one_stream(group, one) for one in group.regions)

    def is_steady() -> bool:
        before = [_learners(group, region) for region in group.regions]
        group.run(STEADY_MS)
        return before == [_learners(group, region) for region in group.regions]

    for _ in range(3):  # a connection that was cut may be found dead only now
        what = "a region keeps several streams"
        group.checks.demand(group.run(RETURN_MS, shared), "one stream", what)
        if is_steady():
            return
    group.checks.demand(False, "one stream", "the observers of a region keep switching")


def fed_observers(group: Group) -> list[int]:
    """The observers that a relay feeds."""
    roles = (one for region in group.regions for one in _learners(group, region).items())
    return [sid for sid, role in roles if role.relay is not None]
