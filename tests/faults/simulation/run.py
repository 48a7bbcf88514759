"""One seed: a group of servers and clients lives through its plan, is healed, and must go on.

While it lives, `checks.py` looks at everything that is told or delivered. Then every fault ends,
every server is started, and within a bound all of them must serve one history and a write must be
delivered everywhere. Some plans have a trial of the healed ensemble, and all end with a leader that
is replaced without knowing it (`trials.py`).
"""

from __future__ import annotations

import dataclasses
import hashlib
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from functools import partial

from tests.faults.simulation import interruptions, lasting_clients, trials
from tests.faults.simulation.clients import Client, Holder
from tests.faults.simulation.oracle import Oracle
from tests.faults.simulation.plan import RESUMED, Plan, grouped, plan
from tests.faults.simulation.volumes import Volumes
from tests.faults.zab.checks import Violation, is_quorum
from tests.faults.zab.group import Group, membership_of
from tests.faults.zab.node import Node
from zkd.base.jute.quorum import Kind
from zkd.config.servers import Membership
from zkd.zab import inputs as i
from zkd.zab.electing.votes import ServerState
from zkd.zab.faults import PeerFault
from zkd.zab.peer import RETIRES_EVERY_MS

_TRAPS = [
    Kind.LEADER_INFO,
    Kind.ACK_EPOCH,
    Kind.ACK_EPOCH,
    Kind.DIFF,
    Kind.TRUNC,
    Kind.SNAP,
    Kind.NEW_LEADER,
    Kind.ACK,
    Kind.UP_TO_DATE,
    Kind.PROPOSAL,
    Kind.COMMIT,
]

HEAL_MS = 30_000
PROGRESS_MS = 5000


@dataclass
class Result:
    plan: Plan
    failure: str | None = None
    rule: str = ""
    """Which property; empty where the core or its driver failed by an assertion of their own."""
    counts: Counter[str] = field(default_factory=Counter)
    trace: list[str] = field(default_factory=list)
    digest: str = ""
    """Of everything that happened, when it was traced."""


def run(
    seed: int,
    *,
    traced: bool = False,
    without: frozenset[str] = frozenset(),
    undone: Collection[str] = (),
) -> Result:
    """`without`: rules that are not checked. `undone`: deeds of the plan that are left out."""
    the_plan = dataclasses.replace(plan(seed), **dict.fromkeys(undone, 0))
    result = Result(the_plan)
    group = the_plan.group()
    group.without = without
    if traced:
        group.events = []
    try:
        Life(group, the_plan).live()
    except Violation as violation:
        result.failure, result.rule = str(violation), violation.rule
    except (AssertionError, PeerFault, LookupError) as fault:
        result.failure = f"{type(fault).__name__}: {fault}"
    result.counts = group.counts
    result.counts["transactions"] = len(group.history)
    result.counts["steps"] = group.steps
    result.counts["simulated s"] = group.now // 1000
    if traced:
        result.trace = group.trace
        result.digest = hashlib.sha256("\n".join(result.trace).encode()).hexdigest()
    return result


class Life:
    def __init__(self, group: Group, the_plan: Plan) -> None:
        self.group = group
        self.plan = the_plan
        self.dice = group.random
        self.clients = [self._client(number) for number in range(1, the_plan.clients + 1)]
        for timeout_ms in the_plan.holders:
            first = self.dice.choice(sorted(group.nodes))
            self.clients.append(Holder(group, len(self.clients) + 1, timeout_ms, first))
        self.volumes = Volumes(group, self.clients)
        self._quiet_ms = 0
        """When the last fault that a deed has set for later is over."""
        weights = {
            name: getattr(the_plan, name)
            for name in (
                "crash",
                "crash_leader",
                "crash_twice",
                "partition",
                "one_way",
                "heal",
                "cut",
                "stall",
                "jump",
                "forget",
                "orphan",
                "ahead",
                "trap",
                "hand_over",
                "differ",
                "calm",
                "blackout",
                "reconfigure",
                "edit",
                "wipe",
                "foreign",
                "old_volume",
                "recover",
                "restore",
                "stall_disk",
                "saturate",
                "upgrade",
                "delay_link",
                "strand",
                "restart_peer",
                "fall_behind",
                "lose_ack",
                "wipe_majority",
                "unnamed",
                "limp",
            )
        }
        self._deeds = [name for name, weight in weights.items() if weight]
        self._weights = [weights[name] for name in self._deeds]

    def _client(self, number: int) -> Client | lasting_clients.LastingClient:
        if self.plan.election_wait_ms is None:
            return Client(self.group, number)
        timeout_ms = self.dice.choice(lasting_clients.TIMEOUTS_MS)
        local = number <= self.plan.local_clients
        return lasting_clients.LastingClient(self.group, number, timeout_ms, local=local)

    def live(self) -> None:
        group, dice, the_plan = self.group, self.dice, self.plan
        if the_plan.oracle:
            Oracle(group)
        for node in group.nodes.values():
            if not the_plan.edit or node.sid in group.membership.servers:
                # An operator may have restarted it by then.
                group.at(dice.choice((0, 0, dice.randint(0, 1500))), partial(group.restart, node))
        for client in self.clients:
            client.begin()
        if dice.random() < 0.7:
            group.run(3000, group.all_serve)
        group.crash_chance = the_plan.crash_at_write
        group.output_crash_chance = the_plan.crash_at_output
        for _ in range(the_plan.rounds):
            group.run(dice.randint(1, 400))
            (deed,) = dice.choices(self._deeds, self._weights)
            getattr(self, f"_{deed}")()
            self._grow()
        self._end()
        if the_plan.regions and not the_plan.staleness_ms:
            trials.one_stream(group)
        if the_plan.trial:
            self._trial()
        trials.deposed_leader(group)

    # ---- deeds

    def _lasts(self, ms: int) -> None:
        self._quiet_ms = max(self._quiet_ms, self.group.now + ms)

    def _calm(self) -> None:
        pass

    def _some(self) -> Node:
        """Any server; rather one that is writing."""
        nodes = list(self.group.nodes.values())
        writing = [node for node in nodes if node.writing]
        return self.dice.choice(writing if writing and self.dice.random() < 0.6 else nodes)

    def _down(self, node: Node, what: str) -> None:
        if node.peer is not None:
            self.group.count(what)
            self.group.crash_at_persist(node)

    def _crash(self) -> None:
        self._down(self._some(), "crashes")

    def _crash_leader(self) -> None:
        """Whoever leads, established or not."""
        leading = [n for n in self.group.nodes.values() if n.role is ServerState.LEADING]
        if leading:
            self._down(self.dice.choice(leading), "leaders crash")

    def _crash_twice(self) -> None:
        """All but a few go down and come back within moments, twice: what they promised, and to
        whom, only their disks know. No more than the log that they had is there afterwards."""
        nodes = list(self.group.nodes.values())
        for node in self.dice.sample(nodes, self.dice.randint(1, max(1, len(nodes) - 1))):
            at_ms = self.group.now
            for _ in range(2):
                at_ms += self.dice.randint(1, 300)
                self.group.at(at_ms, node.crash)
                at_ms += self.dice.randint(1, 20)
                self.group.at(at_ms, partial(self.group.restart, node))
        self._lasts(640)
        self.group.count("crashes twice")

    def _blackout(self) -> None:
        """All go down at the same moment, and come back together or one by one."""
        group, within_ms = self.group, self.dice.choice((50, 4000))
        for node in group.nodes.values():
            node.crash()
            group.after(self.dice.randint(1, within_ms), partial(group.restart, node))
        group.count("blackouts")

    def _reconfigure(self) -> None:
        members = self._any_members()
        asked = not self._loses_the_id(members) and self.group.reconfigure(members)
        self.group.count("reconfigurations proposed" if asked else "reconfigurations refused")

    def _any_members(self) -> Membership:
        """Any servers as voters, any others as observers, the rest in no list."""
        dice, sids = self.dice, sorted(self.group.nodes)
        dice.shuffle(sids)
        # One server at a time may lose its log, or find its tree to be wrong.
        the_plan = self.plan
        loses = the_plan.forget or the_plan.differ or the_plan.wipe or the_plan.foreign
        least = 3 if loses else 1
        voters = sids[: dice.randint(least, len(sids))]
        observers = sids[len(voters) :][: dice.randint(0, 2)]
        members = membership_of(voters, observers)
        return grouped(members) if len(voters) >= 5 and dice.random() < 0.3 else members

    def _edit(self) -> None:
        """An operator writes another list into the files of all servers, or forgets some, and
        restarts them in any order, or not all of them; new servers are started."""
        group, dice = self.group, self.dice
        members = self._any_members()
        if self._begins_anew(members):
            group.count("edits left out")
            return
        sids = sorted(group.nodes)
        if dice.random() < 0.4:
            sids = dice.sample(sids, dice.randint(1, len(sids)))
        group.count("edits")
        group.log(0, f"the files of {sids} say", members)
        group.edit(members, *sids)
        self._restart(dice.sample(sids, dice.randint(1, len(sids))), dice.choice((20, 1000, 5000)))

    def _begins_anew(self, members: Membership) -> bool:
        """Whether servers that have never served are a majority of this list. They would look like
        a new ensemble. From RESUMED on, a server that has lost its log counts as one of them."""
        empty = self.volumes.without_history()
        if self.plan.seed >= RESUMED:
            empty |= {sid for sid, node in self.group.nodes.items() if not node.disk.trusted}
        return is_quorum(members, empty) or self._loses_the_id(members)

    def _loses_the_id(self, members: Membership) -> bool:
        """Whether an upgrade has settled an ID that a majority of this list does not have. The
        seeds below RESUMED keep their lives."""
        identities = {sid: node.disk.identity for sid, node in self.group.nodes.items()}
        settled = any(one.settled for one in identities.values())
        if self.plan.seed < RESUMED or not self.plan.upgrade or not settled:
            return False
        return is_quorum(members, {sid for sid, one in identities.items() if not one.id})

    def _restart(self, sids: Sequence[int], within_ms: int) -> None:
        self._lasts(within_ms + 300)
        for sid in sids:
            node, at_ms = self.group.nodes[sid], self.group.now + self.dice.randint(0, within_ms)
            self.group.at(at_ms, node.crash)
            self.group.at(at_ms + self.dice.randint(1, 300), partial(self.group.restart, node))

    def _partition(self) -> None:
        nodes = sorted(self.group.nodes)
        self.group.count("partitions")
        side = self.dice.sample(nodes, self.dice.randint(1, (len(nodes) + 1) // 2))
        self.group.log(0, "partition", side)
        self.group.network.partition(side)

    def _one_way(self) -> None:
        """One server is not heard, or hears nobody."""
        nodes = sorted(self.group.nodes)
        (mute,) = self.dice.sample(nodes, 1)
        links = [(mute, other) for other in nodes if other != mute]
        if self.dice.random() < 0.5:
            links = [(b, a) for a, b in links]
        self.group.count("one-way partitions")
        self.group.log(0, "one way", links)
        self.group.network.cut_links |= set(links)

    def _heal(self) -> None:
        self.group.log(0, "heals", None)
        self.group.heal()

    def _cut(self) -> None:
        conns = [conn for node in self.group.nodes.values() for conn in node.conns.values()]
        if conns:
            self.group.count("connections cut")
            self.group.cut(self.dice.choice(conns))

    def _stall(self) -> None:
        ms = self.dice.choice((50, 300, 1000, 3000))
        node = self._some()
        self.group.count("stalls")
        self.group.log(node.sid, "stalls", ms)
        node.stall(ms)
        self._lasts(ms)

    def _jump(self) -> None:
        ms = self.dice.choice((-2000, -300, 200, 1000, 5000))
        node = self._some()
        self.group.count("clock jumps")
        self.group.log(node.sid, "clock jumps", ms)
        node.skew_ms += ms
        self.group.guarantees.clock_jumps()
        self._lasts(node.clock_ms - node.skew_ms - self.group.now)

    def _forget(self) -> None:
        """A server's log is found to be damaged at its start. One at a time: what a quorum has
        forgotten nobody can know."""
        group = self.group
        if any(not node.disk.trusted for node in group.nodes.values()) or self.volumes.at_risk():
            return
        node = self._some()
        node.crash()
        node.disk.forget()
        group.count("logs lost")
        group.log(node.sid, "loses its log", None)
        group.after(self.dice.randint(10, 1000), lambda: group.restart(node))

    def _orphan(self) -> None:
        """A leader that nobody hears goes on proposing, and crashes with what it has logged."""
        group, leader = self.group, self.group.leader()
        if leader is None:
            return
        group.count("orphans")
        group.log(leader.sid, "is not heard any more", None)
        group.network.cut_links |= {(leader.sid, other) for other in group.nodes}
        for number in range(self.dice.randint(1, 3)):
            leader_is = group.leader()
            if leader_is is leader:
                group.write(*[b"orphan %d" % number] * self.dice.randint(1, 3))
            group.run(self.dice.randint(1, 150))
        leader.crash()
        group.network.cut_links = {
            link for link in group.network.cut_links if leader.sid not in link
        }
        group.after(self.dice.choice((10, 3000, 6000)), lambda: group.restart(leader))

    def _ahead(self) -> None:
        """A follower has rows that the leader's disk does not have yet, and comes back with them;
        meanwhile another disk decides what is committed."""
        group, dice, leader = self.group, self.dice, self.group.leader()
        if leader is None:
            return
        links = [conn for conn in leader.conns.values() if conn.ends[1] == leader.sid]
        if not links:
            return
        group.count("ahead of the leader's disk")
        conn = dice.choice(links)
        for node in group.nodes.values():
            if node is not group.nodes[conn.ends[0]]:
                node.slow_ms = 1500 if node is leader else dice.randint(100, 700)
        for number in range(4):
            if group.leader() is leader:
                group.write(b"ahead %d" % number)
            group.run(dice.randint(1, 40))
        group.cut(conn)
        group.run(dice.randint(200, 1500))
        for node in group.nodes.values():
            node.slow_ms = 0

    def _lose_ack(self) -> None:
        """A follower delivers what the leader has not committed, and comes back, with or without
        its data. Often the other servers then lose power, and the leader returns last."""
        group, dice, leader = self.group, self.dice, self.group.leader()
        followers = [n for n in group.nodes.values() if n.role is ServerState.FOLLOWING]
        if leader is None or not followers:
            return
        follower = followers.pop(dice.randrange(len(followers)))
        for node in followers:
            node.disk_stalled_until_ms = group.now + dice.randint(500, 1000)
        link = (follower.sid, leader.sid)
        group.network.cut_links.add(link)
        group.write(b"early")
        if group.run(200, lambda: follower.delivered > leader.delivered):
            group.count("followers ahead of the leader")
        group.network.cut_links.discard(link)
        for conn in list(follower.conns.values()):
            group.cut(conn)
        if dice.random() < 0.5 and self.plan.wipe and not self.volumes.at_risk():
            self.volumes.wipe_at_once(follower)
        group.run(100, lambda: not follower.serving)
        if group.run(800, lambda: follower.serving) and dice.random() < 0.5:
            for node in (leader, follower, *followers):
                node.crash()
                group.after(2000 if node is leader else 10, partial(group.restart, node))
            self._lasts(2000)

    def _trap(self) -> None:
        """Whoever next sends one of these crashes right after it."""
        self.group.traps = set(self.dice.sample(_TRAPS, 2))

    def _hand_over(self) -> None:
        """An operator wants another leader, whichever server he asks."""
        nodes = self.group.nodes
        node, wanted = self._some(), self.dice.choice([None, *nodes])
        if node.serving:
            self.group.count("hand-overs asked")
            self.group.log(node.sid, "is to have lead", wanted)
            node.feed(i.HandOver(wanted, stays=self.dice.random() < 0.8))

    def _differ(self) -> None:
        """A follower finds that its tree is not its leader's, or all followers do."""
        group, leader = self.group, self.group.leader()
        disks = [node.disk for node in group.nodes.values()]
        if leader is None or any(disk.doubts or not disk.sound for disk in disks):
            return
        if self.volumes.at_risk():
            return
        learners = [node for node in group.nodes.values() if node.serving and node is not leader]
        if self.dice.random() < 0.5:
            learners = learners[:1]
        group.count("trees differ")
        for node in learners:
            node.differ(leader.disk.end() + 1, 1)

    def _wipe(self) -> None:
        self.volumes.wipe()

    def _foreign(self) -> None:
        self.volumes.mount_foreign()

    def _wipe_majority(self) -> None:
        self.volumes.wipe_majority()

    def _unnamed(self) -> None:
        self.volumes.mount_unnamed()

    def _old_volume(self) -> None:
        self.volumes.copy_or_mount_old()

    def _recover(self) -> None:
        self.volumes.recover()

    def _restore(self) -> None:
        self.volumes.restore()

    def _grow(self) -> None:
        """After a recovery the other servers get their votes back, when most have the data."""
        group, members = self.group, self.volumes.before_recovery
        if members is None or self._begins_anew(members):
            return
        if not self.plan.versions:
            group.log(0, "all files say", members)
            group.edit(members)
            self._restart(sorted(group.nodes), self.dice.choice((20, 1000)))
        elif not group.reconfigure(members):
            return
        group.count("grown after a recovery")
        self.volumes.before_recovery = None

    def _upgrade(self) -> None:
        """A server restarts with a release that knows identities, or seldom with an earlier one."""
        group, sid = self.group, self._some().sid
        upgraded = self.dice.random() < 0.85
        group.count("upgrades" if upgraded else "downgrades")
        group.log(sid, "is upgraded" if upgraded else "is downgraded", None)
        group.identifying = group.identifying | {sid} if upgraded else group.identifying - {sid}
        self._restart([sid], 20)

    def _stall_disk(self) -> None:
        """The disk of a server hangs for a while, most often the leader's."""
        group, leader = self.group, self.group.leader()
        node = leader if leader is not None and self.dice.random() < 0.6 else self._some()
        ms = self.dice.choice((500, 1500, 4000, 8000))
        group.count("stalled disks")
        group.log(node.sid, "has a stalled disk", ms)
        node.disk_stalled_until_ms = group.now + ms

    def _saturate(self) -> None:
        """More is written than the link of one quorum connection carries in seconds."""
        group, dice = self.group, self.dice
        conns = [conn for node in group.nodes.values() for conn in node.conns.values()]
        if conns:
            ms = dice.choice((1500, 3000, 6000))
            trials.saturate(group, dice.choice(conns), ms)
            self._lasts(ms)
            group.write(*[b"bulk"] * dice.choice((5, 30)))

    def _limp(self) -> None:
        """The links of one server, mostly the leader, are slow until the next such deed."""
        group, dice = self.group, self.dice
        node = (dice.random() < 0.7 and group.leader()) or self._some()
        trials.slow_links(group, node, dice.choice((100, 130, 250)))
        group.run(dice.choice((0, 2500, 5000)))

    def _delay_link(self) -> None:
        interruptions.delay_link(self.group, self.clients)
        self._lasts(900)

    def _strand(self) -> None:
        interruptions.strand(self.group, self.clients)

    def _fall_behind(self) -> None:
        interruptions.fall_behind(self.group, self.clients)

    def _restart_peer(self) -> None:
        interruptions.restart_peer(self.group, self._some())
        self._lasts(300)

    # ---- the end

    def _end(self) -> None:
        """No more faults: everything must come to rest, and a write go through."""
        group = self.group
        group.log(0, "healed for good", None)
        group.heal()
        group.crash_chance = group.output_crash_chance = 0.0
        group.traps.clear()
        network = group.network
        network.loss = network.repeats = network.late_chance = 0.0
        network.delay_ms = (1, 20)
        network.saturated.clear()
        network.lag_ms.clear()
        self.volumes.remove_strangers()
        if self.plan.upgrade:
            group.count("upgrades")
            group.identifying = set(group.nodes)
            for node in group.nodes.values():
                node.crash()
        if self.plan.edit:
            self._edit_for_good()
        for node in group.nodes.values():
            group.restart(node)
            node.slow_ms = node.disk_stalled_until_ms = 0
        group.disk_ms = dict.fromkeys(group.nodes, 15)
        for client in self.clients:
            client.active = False
        self._comes_to_rest()

    def _trial(self) -> None:
        group = self.group
        if self._quiet_ms > group.now:
            group.run(self._quiet_ms - group.now)
            self._comes_to_rest()
        group.log(0, "trial:", self.plan.trial)
        (interruptions.TRIALS.get(self.plan.trial) or getattr(trials, self.plan.trial))(group)
        self._comes_to_rest()

    def _comes_to_rest(self) -> None:
        group = self.group
        group.checks.demand(self._settles(), "progress", self._standing())
        group.checks.demand(self._goes_on(), "progress", f"no write: {self._standing()}")
        group.checks.all_activated_are_committed()
        group.guarantees.all_have_one_id()

    def _edit_for_good(self) -> None:
        """All files say the same, and all servers are restarted."""
        group = self.group
        lists = [one for one in group.files.values() if not self._begins_anew(one)]
        if lists:
            members = self.dice.choice(lists)
            group.log(0, "all files say", members)
            group.edit(members)
        self._restart(sorted(group.nodes), self.dice.choice((1, 3000)))

    def _settled(self) -> bool:
        group = self.group
        if self.volumes.rolled_back:
            return group.all_serve() and len({n.delivered for n in group.nodes.values()}) == 1
        return group.all_serve() and all(
            node.applied == group.history for node in group.nodes.values()
        )

    def _settles(self) -> bool:
        """A server that has promised a later epoch than the one that goes on without it stays out,
        as in Apache ZooKeeper, until elections have brought the epoch up to its promise. One may
        bring it one further only."""
        group = self.group
        if group.run(HEAL_MS // 2, self._settled):
            return True
        if any(node.disk.doubts for node in group.nodes.values()):
            group.write(b"disputed")  # `_differ` names a transaction that may not exist yet
        self._find_strangers()
        self.volumes.empty_observers_that_are_ahead()
        for _ in range(self._left_out_by()):
            leader = group.leader()
            if leader is None or not self._left_out_by():
                break
            group.count("left out by a promise")
            leader.crash()
            leader.start()
            if group.run(HEAL_MS, self._settled):
                return True
            self.volumes.empty_observers_that_are_ahead()  # the new epoch may be a repeated one
        if group.run(HEAL_MS + self._until_retirement_ms(), self._settled):
            return True
        if not self.volumes.rollback_has_cost_the_quorum():
            return False
        self._recover()
        return group.run(HEAL_MS, self._settled)

    def _until_retirement_ms(self) -> int:
        """A leader that its list does not name hands over once a minute at most. Until then a
        member may not find it."""
        leader = self.group.leader()
        role = leader.peer.role if leader is not None and leader.peer is not None else None
        return RETIRES_EVERY_MS if getattr(role, "retires", False) else 0

    def _find_strangers(self) -> None:
        """A removed server with old files may know none of those who can lead now, nor they it. Its
        operator gives it the present files."""
        group, leader = self.group, self.group.leader()
        for node in group.nodes.values() if leader is not None else ():
            if not (node.finds(leader.sid) or leader.finds(node.sid)):
                group.count("strangers")
                group.edit(leader.members, node.sid)
                node.crash()
                node.start()

    def _left_out_by(self) -> int:
        """By how many epochs the farthest promise is above the leader's."""
        leader = self.group.leader()
        promised = max(node.disk.accepted for node in self.group.nodes.values())
        return 0 if leader is None else max(0, promised - leader.epoch)

    def _goes_on(self) -> bool:
        """At the latest when every connection that was cut is known to be."""
        group = self.group
        for attempt in range(4):
            body = b"last %d" % attempt
            group.write(body)

            def done(body: bytes = body) -> bool:
                applied = group.nodes[1].applied
                return bool(applied) and applied[-1][1] == body and self._settled()

            if group.run(PROGRESS_MS, done):
                return True
        wait_ms = self._until_retirement_ms()  # a late restart may have followed `_settles`
        return wait_ms > 0 and group.run(wait_ms, done)

    def _standing(self) -> str:
        return ", ".join(
            f"{node.sid} {node.role.name} {'serves' if node.serving else ''}"
            f" epochs {node.disk.accepted} {node.disk.current} delivered {node.delivered:x}"
            for node in self.group.nodes.values()
        )
