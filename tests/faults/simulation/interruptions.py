"""Deeds that end a role under lasting connections, and trials for the healed ensemble.

    kept   in a plain election, handover, break of a link or restart of a peer, the clients of the
           surviving servers keep their connections and get all replies
    spared a client of an observer keeps its session through a cut, although it writes
    age    an observer on a slow line answers no read with data older than `observer.maxStaleness`

The exceptions are the rules' own: a snapshot, and a write in flight without a fence. The other
trials demand nothing themselves: they lead to rare moments at which `ledger.py` is checked.
"""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Callable, Iterator, Sequence
from functools import partial

from tests.faults.simulation.lasting_clients import LastingClient
from tests.faults.zab.checks import is_quorum
from tests.faults.zab.group import Group
from tests.faults.zab.ledger import ZNODES
from tests.faults.zab.node import Node
from zkd.base.jute.protocol import Op
from zkd.base.jute.quorum import read_request
from zkd.zab import inputs as i
from zkd.zab.electing.votes import ServerState
from zkd.zab.leading.observer_master import HERE

TRIAL_TIMEOUT_MS = 8000
TRIAL_WAIT_MS = 5000
_BY_THE_RULES = frozenset({"snapshot", "no fence"})


def _detour(group: Group, node: Node) -> Callable[[int], None] | None:
    """From now on the other end does not read this learner's requests. The function that is
    returned breaks the link, and has the other end read them so long after the learner has a role
    again."""
    link = node.front.link()
    if link is None or not node.serving or node.front.detour is not None:
        return None
    other = group.nodes[link.ends[1]]
    roles, earlier_ms = other.front.roles, link.arrival.get(other.sid, 0)
    events = node.front.detour = []
    master = node.peer.role.master
    group.log(node.sid, "is not read by", other.sid)

    def is_overtaken(event: i.Input) -> bool:
        """The revalidations of this learner's observers take no detour, but share its link."""
        if master is None or not isinstance(event, i.Forward | i.Revalidate):
            return False
        is_write = isinstance(event, i.Forward)
        session = read_request(event.requests[0][0])[0] if is_write else event.session
        return master.owners.known.get(session, HERE) != HERE

    def arrive() -> None:
        other.catch_up()
        if other.front.roles == roles and other.serving and not other.stalled:
            group.log(other.sid, "reads the old link of", node.sid)
            for event in itertools.filterfalse(is_overtaken, events):
                other.front.arrives_late(link, event)
            other.feed(*other.front.flush())

    def await_role(late_ms: int, until_ms: int) -> None:
        if node.serving and node.front.link() is not link:
            group.after(late_ms, arrive)
        elif group.now < until_ms:
            group.after(10, partial(await_role, late_ms, until_ms))

    def end(late_ms: int) -> None:
        if earlier_ms < group.now and group.network.is_intact(link, other.sid):
            await_role(late_ms, group.now + 2000)
        group.cut(link)

    return end


def _attached(group: Group, clients: Sequence[object]) -> LastingClient | None:
    """Any client of a learner that serves."""
    able = [one for one in clients if isinstance(one, LastingClient) and one.attached]
    able = [one for one in able if one.line.node.serving and one.line.node.front.link()]
    return group.random.choice(able) if able else None


def delay_link(group: Group, clients: Sequence[object]) -> None:
    """A link breaks, and its last requests are read when the learner may have a new one."""
    client, dice = _attached(group, clients), group.random
    end = _detour(group, client.line.node) if client is not None else None
    if end is not None:
        client.write(dice.randint(1, 3))
        group.after(
            dice.randint(20, 200), partial(end, dice.randint(0, dice.choice((10, 60, 300))))
        )


def strand(group: Group, clients: Sequence[object]) -> None:
    """A client's line dies with writes in flight, and the client moves. Then the role of its old
    member ends, which has not learnt that."""
    client, dice = _attached(group, clients), group.random
    if client is None or client.local:
        return
    line, timeout_ms = client.line, client.timeout_ms
    client.quiet_until_ms = group.now + timeout_ms
    group.run(dice.choice((0, max(0, line.sent_ms + timeout_ms * 3 // 10 - group.now))))
    end = _detour(group, line.node) if client.line is line else None
    if end is None:
        return
    client.write(dice.randint(1, 3))
    line.die()
    if group.run(timeout_ms, lambda: client.attached and client.line is not line):
        group.count("clients that have moved unnoticed")
    leader = group.leader()
    if leader is not None and dice.random() < 0.3:
        leader.feed(i.HandOver(None))
        group.run(50)
    end(dice.choice((0, 100, 3000)))


def fall_behind(group: Group, clients: Sequence[object]) -> None:
    """A link breaks, and the learner misses so much that it may get a snapshot."""
    client, dice = _attached(group, clients), group.random
    if client is None:
        return
    line = client.line
    line.send(Op.GET_DATA, dice.choice((None, dice.randrange(ZNODES))))
    client.write(dice.choice((0, 0, 2)))
    client.quiet_until_ms = group.now + 600
    link = line.node.front.link()
    group.run(dice.randint(1, 30))
    group.cut(link)
    group.write(*[b"missed"] * dice.choice((6, 24)))
    node, roles = line.node, line.node.front.roles
    group.run(
        1000, lambda: node.delivered < client.seen or (node.serving and node.front.roles > roles)
    )
    if node.delivered < client.seen and client.line is line:
        group.count("reads while the tree is older than the client has seen")
        line.send(Op.GET_DATA)


def restart_peer(group: Group, node: Node) -> None:
    """The peer or storage process ends, and the supervisor starts it again."""
    node.crash(machine=False)
    group.after(group.random.randint(5, 300), partial(group.restart, node))


def plain_election(group: Group) -> None:
    leader, dice = group.leader(), group.random
    if leader is None:
        return
    # The server with the best log may have an outdated list in its files, and needs its majority.
    others = set(group.nodes) - {leader.sid}
    if not all(is_quorum(node.members, others) for node in group.nodes.values()):
        return
    if leader.peer.role.retires:  # members cannot find a leader that their list does not name
        return
    group.election_wait_ms = TRIAL_WAIT_MS
    clients = []
    for node in dice.sample(list(group.nodes.values()), 3):
        client = LastingClient(group, 200 + node.sid, TRIAL_TIMEOUT_MS, local=dice.random() < 0.2)
        client.steady, client.node = True, node
        client.begin()
        clients.append(client)
    group.run(2000, lambda: all(client.attached for client in clients))
    group.run(dice.randint(0, 300))
    kept = [client for client in clients if client.attached]
    for client in kept:
        client.losses.clear()
        client.write(2)
    group.run(dice.randint(0, 40))
    what = dice.choice(("killed leader", "frozen leader", "handover", "broken link", "restart"))
    group.count(f"trials:plain election, {what}")
    group.log(0, "plain election:", what)
    _interrupt(group, what, leader, clients[0].node)
    kept = [one for one in kept if one.node is not leader or not what.endswith("leader")]
    group.run(400)
    for client in clients:
        client.quiet_until_ms = group.now + 2 * TRIAL_TIMEOUT_MS

    def done() -> bool:
        return all(
            one.losses or not (one.line.unanswered or one.line.connection.resuming) for one in kept
        )

    group.run(TRIAL_TIMEOUT_MS, done)
    for client in kept:
        lost = client.losses[:1]
        failure = f"{what}: a client of server {client.node.sid} loses its connection: {lost}"
        group.checks.demand(_BY_THE_RULES.issuperset(lost), "kept", failure)
    group.checks.demand(done(), "kept", f"{what}: a request is never answered")
    for client in clients:
        client.active = False
        client.restart()
    group.heal()
    group.restart(leader)


@contextlib.contextmanager
def _idle_client(group: Group) -> Iterator[LastingClient]:
    """A client of a learner that has written once, and only pings afterwards."""
    learners = [node for node in group.nodes.values() if node is not group.leader()]
    client = LastingClient(group, 200, 4000)
    client.steady, client.node = True, group.random.choice(learners)
    client.quiet_until_ms = group.now + 60_000
    client.begin()
    if group.run(2000, lambda: client.attached):
        client.write(1)
        group.run(group.random.randint(200, 1000))
    yield client
    client.active = False
    client.restart()


def late_member(group: Group) -> None:
    """A member hears pings without a role, while the next leader already counts the time."""
    with _idle_client(group) as client:
        client.node.crash(machine=False)
        if (leader := group.leader()) is not None:
            leader.feed(i.HandOver(None))
        group.run(group.random.randint(1400, 2000))
        group.restart(client.node)
        group.run(600)


def old_snapshot(group: Group) -> None:
    """The leader's tree on disk stays behind what a client has seen."""
    group.flush_chance = 0.0
    with _idle_client(group) as client:
        fall_behind(group, [client])
        group.run(300)


@contextlib.contextmanager
def _client_of(group: Group, role: ServerState, *, owns_lock: bool) -> Iterator[LastingClient]:
    """A client of a member in this role; it is not attached if there is no such member."""
    nodes = [node for node in group.nodes.values() if node.role is role and node.serving]
    client = LastingClient(group, 200, 2000)
    if nodes:
        client.steady, client.node, client.owns_lock = True, group.random.choice(nodes), owns_lock
        client.begin()
        group.run(2000, lambda: client.attached)
    yield client
    client.active = False
    client.restart()
    group.heal()


def cut_observer(group: Group) -> None:
    group.staleness_ms, group.election_wait_ms = 60_000, 300
    with _client_of(group, ServerState.OBSERVING, owns_lock=False) as client:
        if not client.attached:
            return
        session = client.session
        group.count("trials:cut observer")
        group.partition(client.node.sid)
        group.run(group.random.randint(3000, 4000))
        group.heal()
        answers = group.counts["answers"]
        group.run(20_000, lambda: group.counts["answers"] > answers)
        what = f"the client of observer {client.node.sid} loses its session"
        group.checks.demand(client.session == session, "spared", what)


def slow_observer(group: Group) -> None:
    group.staleness_ms = 1000
    with _client_of(group, ServerState.OBSERVING, owns_lock=False) as client:
        if not client.attached or (link := client.node.front.link()) is None:
            return
        group.count("trials:slow observer")
        client.quiet_until_ms = group.now + 60_000
        group.run(500, lambda: client.attached and not client.line.unanswered)
        group.network.saturated[link.ends[1], link.ends[0]] = (200, group.now + 3000)
        group.write(*[b"slow"] * 16)
        group.run(300)
        committed = group.history[-1][0]
        group.run(group.staleness_ms + 300)
        if client.attached and not client.line.unanswered:
            client.line.send(Op.GET_DATA)
            group.run(1)
            answered = client.attached and not client.line.unanswered
            what = f"observer {client.node.sid} answers a read without {committed:#x}"
            group.checks.demand(not answered or client.seen >= committed, "age", what)


def unheard_owner(group: Group) -> None:
    """A follower loses its role and stays cut off, while the owner of a lock reads."""
    group.election_wait_ms = TRIAL_WAIT_MS
    with _client_of(group, ServerState.FOLLOWING, owns_lock=True) as client:
        if client.attached:
            client.quiet_until_ms = group.now + 60_000
            group.run(300)
            group.cut(client.node.front.link())
            group.partition(client.node.sid)
            for _ in range(30):
                if client.attached:
                    client.line.send(Op.GET_DATA)
                group.run(100)


TRIALS = {
    trial.__name__: trial
    for trial in (
        *(plain_election, late_member, old_snapshot),
        *(cut_observer, slow_observer, unheard_owner),
    )
}


def _interrupt(group: Group, what: str, leader: Node, node: Node) -> None:
    if what == "killed leader":
        leader.crash()
    elif what == "frozen leader":
        group.partition(leader.sid)
    elif what == "handover":
        leader.feed(i.HandOver(None))
    elif what == "broken link":
        group.cut(node.front.link())
    else:
        restart_peer(group, node)
