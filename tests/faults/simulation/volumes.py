"""What operators do with the servers' volumes: wipe them, mix them up, recover and restore.

    one volume at a time is wiped or foreign: the next one waits until every voter has data again
    or a majority at once, of which one may be foreign; a voter with the best log is spared
    an old volume counts as a wiped one, or ends the rules of `ONE_HISTORY` if it lacks witnesses
    a recovery or a restore begins a timeline; the volumes of the timeline before are strangers

The configuration files are not on the volume.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from tests.faults.simulation.clients import Client
from tests.faults.zab import ledger
from tests.faults.zab.checks import Checks, is_quorum
from tests.faults.zab.disk import UNNAMED, Disk
from tests.faults.zab.group import Group, membership_of
from tests.faults.zab.guarantees import FOREIGN
from tests.faults.zab.node import Node
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.config.servers import Membership
from zkd.zab.electing.lists import Served
from zkd.zab.electing.votes import ServerState
from zkd.zab.inputs import Txn
from zkd.zab.zxid import epoch_of

ONE_HISTORY = frozenset(
    {
        *("history", "leaders", "future", "promises", "sessions", "syncs", "configurations"),
        *("acknowledged", "locks", "accused", "rejoins", "confirmations"),
        *ledger.RULES,
    }
)
"""The rules that need voters to remember what they have promised and acknowledged."""


class Volumes:
    def __init__(self, group: Group, clients: Sequence[Client]) -> None:
        self.group = group
        self.dice = group.random
        self.clients = clients
        self.rolled_back: set[int] = set()
        """The server that has got an old volume of the present timeline, which may go unnoticed."""
        self.before_recovery: Membership | None = None
        """The members to which the ensemble is to grow again."""
        self._without = group.without
        self._files = group.membership
        """The list with which the present timeline began."""
        self._copy: tuple[Node, Disk] | None = None
        self._apache: set[int] = set()
        """The servers that came back as Apache ZooKeeper, whose leaders count empty voters."""

    # ---- what an operator knows

    def _is_stranger(self, node: Node) -> bool:
        return node.disk.timeline != self.group.timeline

    def without_history(self) -> set[int]:
        """The servers that have taken part in no epoch of the present timeline, or are known to
        have forgotten a part of it."""
        nodes = self.group.nodes.values()
        old = {node.sid for node in nodes if node.disk.is_old}
        return old | {one.sid for one in nodes if self._is_stranger(one) or not one.disk.current}

    def _lists(self) -> list[Membership]:
        """Each list by which a server counts, now or after its next start."""
        lists = [*self.group.files.values()]
        for node in self.group.nodes.values():
            disk = node.disk
            lists += [node.members, *(one.membership for one in disk.lists)]
            lists += [one for one in (disk.committed, disk.seen) if one is not None]
        return lists

    def _voters(self) -> list[set[int]]:
        return [{line.id for line in one.voters()} for one in self._lists()]

    def _is_detectable(self, node: Node, old: Disk) -> bool:
        """Whether every quorum has a server that has seen `node` get further than `old`. If `node`
        does not detect old disks, its leader must, so every server must be such a witness."""
        group, reached = self.group, max(old.current << 32, old.end())
        if not group.marking >= group.nodes.keys() - {node.sid}:
            return False
        unaware = {node.sid} | {
            sid
            for sid, other in group.nodes.items()
            if other.disk.progress.marks.get(node.sid, 0) <= reached
            or other.disk.progress.ensemble != other.disk.identity.id
            or self._is_stranger(other)
        }
        if node.sid not in group.marking:
            others = [other.disk for other in group.nodes.values() if other is not node]
            return unaware == {node.sid} and all(disk.end() > reached for disk in others)
        lists = [*self._lists(), *(one.membership for one in old.lists)]
        return not any(is_quorum(members, unaware) for members in lists)

    def at_risk(self) -> bool:
        """Whether a loss of data would be one too many. A voter that has never served counts as
        one, because it cannot be told from a wiped voter."""
        return self.group.guarantees.checked and not self._can_bear_a_loss()

    def _can_bear_a_loss(self) -> bool:
        disks = [node.disk for node in self.group.nodes.values()]
        if self.rolled_back or self._apache:
            return False
        if any(not one.trusted or not one.sound or one.doubts for one in disks):
            return False
        empty = self.without_history()
        return all(len(voters) >= 3 and not voters & empty for voters in self._voters())

    def rollback_has_cost_the_quorum(self) -> bool:
        """Whether an old volume that was noticed too late has left most voters without a vote, or
        has revived the member list from before a reconfiguration beside the present one."""
        group, voters = self.group, self.group.checks.voters
        states = [node.peer.state for node in group.nodes.values() if node.peer is not None]
        unfit = group.guarantees.servers_with_data_aside()
        unfit |= group.guarantees.accused & self.rolled_back
        unfit |= {state.sid for state in states if state.rolled_back or not state.trusted}
        leaders = [n for n in group.nodes.values() if n.serving and n.role is ServerState.LEADING]
        is_stalled = 2 * len(unfit.intersection(voters)) > len(voters)
        return bool(self.rolled_back) and (is_stalled or len(leaders) > 1)

    def empty_observers_that_are_ahead(self) -> None:
        """After an old volume a leader may use an epoch again. An observer that has more of that
        epoch takes its source for slow, and stays out until the operator empties it."""
        group, leader = self.group, self.group.leader()
        if not self.rolled_back or leader is None:
            return
        for node in group.nodes.values():
            is_same_epoch = node.disk.current == leader.disk.current
            is_ahead = (
                is_same_epoch and max(node.delivered, node.disk.last() or 0) > leader.delivered
            )
            if is_ahead and node.sid not in group.checks.voters:
                self._exchange(node, self._empty(node), (), "emptied observers")

    def _all_know_their_id(self) -> bool:
        """Whether each server that has data and knows identities has a settled ID."""
        disks = [self.group.nodes[sid].disk for sid in self.group.identifying]
        return all(disk.identity.settled for disk in disks if disk.current)

    # ---- one volume

    def _empty(self, node: Node) -> Disk:
        disk = Disk(self.group.timeline)
        disk.committed = node.disk.committed
        return disk

    def _victim(self) -> Node:
        """Any server, most often a voter."""
        group = self.group
        sids = group.checks.voters if self.dice.random() < 0.7 else group.nodes
        return group.nodes[self.dice.choice(sorted(sids))]

    def _leave_some_behind(self, but: Node) -> list[Node]:
        """Often a minority of the voters goes down first, and misses some writes."""
        group, dice = self.group, self.dice
        if dice.random() < 0.3:
            return []
        group.heal()
        voters = group.checks.voters
        sids = dice.sample(sorted(voters - {but.sid}), (len(voters) - 1) // 2)
        behind = [group.nodes[sid] for sid in sids]
        for node in group.nodes.values():
            if node in behind:
                node.crash()
            elif node.sid in voters:
                group.restart(node)
        known = len(group.history)
        for _ in range(8):
            group.write(b"missed")
            group.run(dice.randint(100, 400))
            if len(group.history) > known + 1:
                break
        return behind

    def _exchange(self, node: Node, disk: Disk, behind: Sequence[Node], what: str) -> None:
        """If some are `behind`, all servers stop, and those with the most data come back last."""
        group, dice = self.group, self.dice
        group.count(what)
        group.log(node.sid, "gets one of the", what)
        group.mount(node, disk)
        ahead = [one for one in group.nodes.values() if behind and one.peer is not None]
        for one in ahead:
            if not one.writing and dice.random() < 0.8:
                one.disk.flush(one.delivered)  # an orderly stop
            one.crash()
        for one in (node, *behind):
            group.after(dice.randint(10, 300), partial(group.restart, one))
        if ahead and group.run(dice.randint(500, 2000), lambda: group.leader() is not None):
            group.write(*[b"meanwhile"] * dice.randint(1, 3))
        for one in ahead:
            group.after(dice.randint(10, 500), partial(group.restart, one))

    def wipe(self) -> None:
        if self._can_bear_a_loss():
            node = self._victim()
            behind = self._leave_some_behind(node)
            self._exchange(node, self._empty(node), behind, "wiped volumes")

    def wipe_at_once(self, node: Node) -> None:
        self._exchange(node, self._empty(node), (), "wiped volumes")

    def mount_foreign(self) -> None:
        """Later the operator notices the mistake, and mounts the right volume or an empty one. Only
        a server with a settled ID can tell that a volume is foreign."""
        if not self._can_bear_a_loss() or not self._all_know_their_id():
            return
        node = self._victim()
        behind = self._leave_some_behind(node)
        own, foreign = node.disk, self._foreign(node)
        self._exchange(node, foreign, behind, "foreign volumes")
        right = own if self.dice.random() < 0.5 else None
        self.group.after(self.dice.randint(1000, 8000), partial(self._mend, node, foreign, right))

    def _is_unanimous(self) -> bool:
        """Whether all servers agree on the voters, and know that each voter has their ID."""
        disks = [node.disk for node in self.group.nodes.values()]
        voters = {frozenset(one) for one in self._voters()}
        return len(voters) == 1 and all(disk.identity.unanimous for disk in disks if disk.current)

    def mount_unnamed(self) -> None:
        """A server comes back with another ensemble's volume that has no ID."""
        if not (self._can_bear_a_loss() and self._is_unanimous()):
            return
        node = self._victim()
        behind = self._leave_some_behind(node)
        self._exchange(node, self._unnamed(node), behind, "foreign volumes without an ID")

    def _unnamed(self, node: Node) -> Disk:
        """A volume as `zkd import` leaves it, or Apache ZooKeeper with its own. The operator mends
        it later, unless a leader has."""
        group, dice, disk = self.group, self.dice, self._foreign(node)
        disk.timeline, disk.identity, disk.lists = UNNAMED, EnsembleIdentity(), ()
        group.count("upgrades")  # its data, once replaced, may lack the ID
        if node.sid in group.checks.voters and dice.random() < 0.5:
            group.count("strangers that run Apache ZooKeeper")
            group.identifying = group.identifying - {node.sid}
            self._apache.add(node.sid)
        group.after(dice.randint(3000, 8000), partial(self._mend, node, disk))
        return disk

    def _return_to_zkd(self, node: Node) -> None:
        if node.sid in self._apache:
            self._apache.remove(node.sid)
            node.crash()
            self.group.identifying = self.group.identifying | {node.sid}
            self.group.after(10, partial(self.group.restart, node))

    def wipe_majority(self) -> None:
        """All servers stop, and most voters lose their volumes. One of those may get a foreign
        volume. They start long before the others."""
        if not (self._can_bear_a_loss() and self._is_unanimous()):
            return
        group, dice = self.group, self.dice
        self._stop_all()
        voters = [group.nodes[sid] for sid in sorted(group.checks.voters)]
        best = max(voters, key=lambda node: (node.disk.current, node.disk.end()))
        others = [node for node in voters if node is not best]
        victims = dice.sample(others, dice.randint(len(voters) // 2 + 1, len(others)))
        disks = [self._empty(node) for node in victims]
        stranger = dice.choice(("", "", "with an ID", "without an ID"))
        if stranger == "with an ID":
            disks[0] = self._foreign(victims[0])
            group.after(dice.randint(3000, 8000), partial(self._mend, victims[0], disks[0]))
        elif stranger:
            disks[0] = self._unnamed(victims[0])
        group.count(
            f"wiped majorities beside a stranger {stranger}" if stranger else "wiped majorities"
        )
        for node, disk in zip(victims, disks, strict=True):
            group.log(node.sid, "loses its volume, as most voters do", None)
            group.mount(node, disk)
            group.after(dice.randint(10, 300), partial(group.restart, node))
        if group.run(dice.choice((0, 1000, 3000)), lambda: group.leader() is not None):
            group.write(b"meanwhile")
        for node in group.nodes.values():
            group.after(dice.randint(10, 500), partial(group.restart, node))

    def _foreign(self, node: Node) -> Disk:
        """The volume of another ensemble with the same list, and a lower epoch or a higher one."""
        dice = self.dice
        disk = self._empty(node)
        disk.timeline = -1
        disk.identity = EnsembleIdentity(f"{dice.getrandbits(64):016x}", settled=True)
        disk.accepted = disk.current = max(1, node.disk.accepted + dice.choice((-2, 0, 1, 50)))
        disk.rows = [(disk.current << 32 | n, FOREIGN) for n in range(1, dice.randint(2, 30))]
        disk.flush(dice.choice(disk.rows)[0])
        disk.lists = (Served(node.members, disk.current),)
        return disk

    def _mend(self, node: Node, wrong: Disk, right: Disk | None = None) -> None:
        group = self.group
        self._return_to_zkd(node)
        if node.disk is not wrong or not self._is_stranger(node):
            return
        if right is None or right.timeline != group.timeline:
            right = Disk(group.timeline)
        right.committed = right.committed if right.current else wrong.committed
        if wrong.timeline >= 0:
            right.committed = None  # it gets the files of the present timeline
            group.files[node.sid] = self._files
        group.log(node.sid, "gets", "its own volume" if right.current else "an empty volume")
        group.mount(node, right)
        group.after(self.dice.randint(10, 500), partial(group.restart, node))

    def remove_strangers(self) -> None:
        for node in self.group.nodes.values():
            self._mend(node, node.disk)

    def copy_or_mount_old(self) -> None:
        """An operator takes a snapshot of a volume, or goes back to that snapshot, or both."""
        group = self.group
        if self._copy is None or self._copy[1].timeline != group.timeline:
            node = self._victim()
            if node.disk.current and node.disk.trusted and not self._is_stranger(node):
                self._copy = (node, node.disk.copy())
            if group.marking and group.write(b"witnessed"):
                group.run(self.dice.randint(100, 800))
            elif self.dice.random() < 0.5:
                return
        if self._copy and not self._copy[1].identity.id and self._copy[1].identity.floor:
            self._copy = None  # from before the timeline had an ID: it could found a second one
        if self._copy and self._copy[1].timeline == group.timeline and self._can_bear_a_loss():
            (node, disk), self._copy = self._copy, None
            behind = self._leave_some_behind(node)
            disk.is_old = self._is_detectable(node, disk)
            if disk.is_old:
                group.count("old volumes with witnesses")
            else:
                self.rolled_back = {node.sid}
                group.without |= ONE_HISTORY
            disk.committed = node.disk.committed
            self._exchange(node, disk, behind, "old volumes")

    # ---- timelines

    def _sources(self) -> list[Node]:
        """The servers from whose data an operator can begin."""
        empty, nodes = self.without_history(), self.group.nodes.values()
        return [n for n in nodes if n.sid not in empty and n.disk.trusted and n.disk.sound]

    def _stop_all(self) -> None:
        for node in self.group.nodes.values():
            self._return_to_zkd(node)
            node.crash()

    def _latecomer(self, but: Node | None = None) -> Node | None:
        """A machine that comes back with its data and its files, and is no majority by itself. Only
        a timeline that has settled its ID can be told from the next one."""
        if self.dice.random() < 0.5 or not (self._can_bear_a_loss() and self._all_know_their_id()):
            return None
        return self.dice.choice([node for node in self._sources() if node is not but])

    def _versioned(self, members: Membership, zxid: int) -> Membership:
        """With a version above all that the transactions up to `zxid` name."""
        enabled = self.group.settings.reconfig_enabled
        return replace(members, version=max(zxid, members.version + 1) if enabled else 0)

    def recover(self) -> None:
        """`zkd ensemble recover` on any server, however far it is behind. The others come back
        empty, and follow without a vote until the ensemble grows again."""
        group, sources = self.group, self._sources()
        if not sources:
            return
        self._stop_all()
        survivor = self.dice.choice(sources)
        group.count("recoveries")
        group.log(survivor.sid, "is recovered as the only member", None)
        disk = survivor.disk.copy()
        disk.identity = disk.identity.renewed(max(disk.end(), disk.accepted << 32))
        alone = replace(membership_of([survivor.sid]), version=survivor.members.version)
        members = self._versioned(alone, disk.end())
        disk.lists, disk.seen, disk.doubts = (Served(members, disk.current),), None, None
        self.before_recovery = self.before_recovery or replace(group.checks.membership, version=0)
        self._begin(disk.everything(), members, {survivor.sid: disk}, self._latecomer(survivor))

    def restore(self) -> None:
        """`zkd restore` to one moment on every member, but for one that may be forgotten."""
        group, dice, sources = self.group, self.dice, self._sources()
        source = max(sources, key=lambda node: node.delivered, default=None)
        if source is None:
            return
        moment = source.applied[: dice.randint(0, len(source.applied))]
        if not moment:
            return
        self._stop_all()
        zxid = moment[-1][0]
        group.count("restores")
        group.log(0, "all are restored to", f"{zxid:#x}")
        members = self._versioned(group.checks.membership, zxid)
        disks = {}
        for sid in members.servers:
            old = group.nodes[sid].disk
            own = [old] if old.timeline == group.timeline else []
            highest = max(source.delivered, *(one.end() for one in own), 0)
            disk = disks[sid] = Disk()
            disk.identity = source.disk.identity.renewed(highest, [one.identity for one in own])
            disk.tree, disk.tree_zxid = list(moment), zxid
            disk.accepted = disk.current = epoch_of(zxid)
            disk.lists = (Served(members, disk.current),)
        self._begin(moment, members, disks, self._latecomer())

    def _begin(
        self, history: list[Txn], members: Membership, disks: dict[int, Disk], late: Node | None
    ) -> None:
        """The next timeline. A server that has none of the `disks` is empty."""
        group, dice = self.group, self.dice
        guarantees = group.guarantees
        guarantees.seen_before = max(guarantees.seen_before, group.checks.told)
        group.timeline += 1
        group.checks = Checks(group)
        group.checks.begin_with(history, members)
        self.rolled_back, group.without = set(), self._without
        self._files = members
        for client in self.clients:
            client.restart()
        for node in group.nodes.values():
            if node is late:
                group.count("volumes of an ended timeline")
                group.files.setdefault(node.sid, group.membership)
                group.after(dice.randint(1000, 8000), partial(self._mend, node, node.disk))
            else:
                disk = disks.get(node.sid) or Disk()
                disk.timeline, disk.committed = group.timeline, None
                group.mount(node, disk)
                node.members = group.files[node.sid] = members
            group.after(dice.randint(10, dice.choice((100, 1500))), partial(group.restart, node))
