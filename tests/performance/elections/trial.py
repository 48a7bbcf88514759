"""An ensemble with its clients, the rounds that are played on it, and their table.

Three voters run with `tickTime=2000` and `syncLimit=5`, and zkd has one front-end. Each kind of
fault gets 13 rounds. Apache ZooKeeper gets only 3 with a leader that is frozen or cut off, because
each takes `syncLimit`. Only the kind `cut` needs root.

A third of the clients each use kazoo, the Java client, and Curator with a LeaderLatch. They have a
session timeout of 30 s, write twice a second, and watch each other's znodes. Every tenth pipelines
its writes. The Java client's pause after its last server is turned off. No write may be executed
twice, lost or reordered.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from statistics import median

from tests.compatibility.applications import stage
from tests.harness import apache, wire
from tests.harness.ensemble import APACHE, ZKD
from tests.harness.network import Network
from tests.harness.waiting import until
from tests.performance.elections import faults, judge
from tests.performance.elections.crowd import TOP, Crowd, Shape, crowd, install
from tests.performance.elections.faults import KINDS, Kind, Scene
from tests.performance.elections.judge import FAULTS, Plan, Tree, Znode
from tests.runner import markdown

ENSEMBLES = {"zkd": "ZZZ", "apache": "AAA", "mixed": "ZAA"}
SETTINGS = stage.SETTINGS | faults.SETTINGS | {"maxClientCnxns": "0"}


def is_possible(kind: Kind, ensemble: str) -> bool:
    """In the mixed ensemble, Apache ZooKeeper leads at the start of each round."""
    if ensemble == "zkd" or not kind.target_survives:
        return True
    return ensemble == "mixed" and not kind.of_leader


@dataclass
class Round:
    faults: Counter[str] = field(default_factory=Counter)
    details: list[str] = field(default_factory=list)
    """One line for each client with a fault."""
    wait_s: float = 0.0
    elections: int = 0
    connections: int = 0
    """This and the next field count what the clients of surviving servers had to lose."""
    leaderships: int = 0
    writes: int = 0
    writing_s: float = 0.0


@contextmanager
def members_of(
    directory: Path, ensemble: str, settings: Mapping[str, str], *, namespaces: bool = False
) -> Iterator[stage.Members]:
    """Three voters that serve. With `namespaces`, the caller is in the clients' namespace."""
    if APACHE in ENSEMBLES[ensemble]:
        apache.JARS.directory()  # a namespace has no route to Maven Central
    with ExitStack() as stack:
        network = stack.enter_context(Network(3)) if namespaces else None
        if network is not None:
            stack.enter_context(network.inside())
        lines = SETTINGS | dict(settings)
        members = stage.Members(
            ENSEMBLES[ensemble], folder=directory, settings=lines, hosts=network
        )
        members.frontends = int(settings.get("frontends", 1))
        stack.callback(lambda: asyncio.run(members.close()))
        asyncio.run(members.start())
        yield members


def connect(members: stage.Members, sid: int) -> wire.Client:
    host, port = members.address(sid)
    return wire.Client(port, 60.0, host)


def epoch(members: stage.Members) -> int:
    """The epoch of the zxid that a new session's `sync` gets."""
    with connect(members, 1) as client:
        client.begin(wire.SYNC, wire.text("/"))
        return client.next().zxid >> 32


class Trial:
    def __init__(self, members: stage.Members, clients: Crowd, plans: list[Plan], seed: int):
        self.members = members
        self.crowd = clients
        self.plans = plans
        self.chance = random.Random(seed)
        until(self._have_latches_leaders, why="a leader for each latch")

    def play(self, kind: Kind) -> Round:
        """Let the clients write through one fault and the recovery, and judge their reports."""
        members = self.members
        leader = self._leader()
        followers = [sid for sid in members.voters if sid != leader and members.kinds[sid] == ZKD]
        target = leader if kind.of_leader else self.chance.choice(followers)
        first_epoch, began = epoch(members), time.monotonic()
        self.crowd.tell("write")
        time.sleep(self.chance.uniform(0.3, 0.6))
        asyncio.run(kind.play(Scene(members, self.crowd, self.chance, target)))
        self._served()
        done = Round(writing_s=time.monotonic() - began)
        reports, tree = self.crowd.reports(), self._take_tree()
        done.elections = epoch(members) - first_epoch
        for plan in self.plans:
            report = reports[plan.path]
            found = judge.wrong_writes(report, self._tree[plan.path], tree[plan.path])
            done.writes += len(report.writes)
            if kind.target_survives or plan.server != members.servers[target].hosts:
                found += judge.disturbances(plan, report, self._tree, tree)
                done.wait_s = max(done.wait_s, judge.longest_wait_s(report))
                done.connections += 1
                done.leaderships += self._reports[plan.path].leads
            if found := +found:
                done.faults += found
                done.details.append(f"target {target}, {plan}: {dict(found)}, {report}")
        self._reports, self._tree = reports, tree
        return done

    def _served(self) -> None:
        asyncio.run(self.members.serving())
        self.crowd.tell("served", *(server.hosts for server in self.members.servers.values()))

    def _begin_anew(self) -> None:
        """Forget what has happened since the last round."""
        self.crowd.tell("write")
        self._served()
        self._reports, self._tree = self.crowd.reports(), self._take_tree()

    def _have_latches_leaders(self) -> bool:
        """Curator takes a latch some time after its client has connected."""
        self._begin_anew()
        led = {plan.latch for plan in self.plans if self._reports[plan.path].leads}
        return led >= {plan.latch for plan in self.plans if plan.library == "curator"}

    def _leader(self) -> int:
        """The leader. If zkd leads a mixed ensemble, it is first replaced."""
        leader = asyncio.run(self.members.leader())
        if self.members.kinds[leader] == ZKD and APACHE in self.members.kinds.values():
            asyncio.run(faults.stop(Scene(self.members, self.crowd, self.chance, leader)))
            self._begin_anew()
            return self._leader()
        return leader

    def _take_tree(self) -> Tree:
        """Read the clients' znodes from all members, and delete their children."""
        tree, *others = [self._read(sid) for sid in self.members.voters]
        differing = [path for other in others for path in tree if other[path] != tree[path]]
        assert not differing, f"the members differ in {differing}"
        paths = [f"{path}/{name}" for path, znode in tree.items() for name in znode.children]
        with connect(self.members, 1) as client:
            for at in range(0, len(paths), 500):
                deletes = [(wire.DELETE, wire.versioned(path, -1)) for path in paths[at : at + 500]]
                client.ask(wire.MULTI, wire.multi(deletes))
        return tree

    def _read(self, sid: int) -> Tree:
        tree = {}
        with connect(self.members, sid) as client:
            client.ask(wire.SYNC, wire.text("/"))
            for plan in self.plans:
                client.begin(wire.GET_CHILDREN2, wire.watched(plan.path))
            for plan in self.plans:
                body = wire.Body(client.next().body)
                children = frozenset(body.strings())
                tree[plan.path] = Znode(body.stat().version, children)
        return tree


@contextmanager
def trial(
    directory: Path,
    ensemble: str,
    shape: Shape,
    settings: Mapping[str, str],
    *,
    seed: int = 1,
    namespaces: bool = False,
) -> Iterator[Trial]:
    """In the mixed ensemble, all clients are on the zkd member."""
    install()
    with members_of(directory, ensemble, settings, namespaces=namespaces) as members:
        sids = [1] if ensemble == "mixed" else members.voters
        plans = shape.plans([members.servers[sid].hosts for sid in sids])
        with connect(members, 1) as client:
            paths = ["/latches", TOP, *(plan.path for plan in plans)]
            creates = [(wire.CREATE, wire.create(path, b"", wire.OPEN, 0)) for path in paths]
            client.ask(wire.MULTI, wire.multi(creates))
        with crowd(directory, plans, shape) as clients:
            yield Trial(members, clients, plans, seed)


# ---- The results as Markdown

NAMES = {"zkd": "zkd", "apache": "Apache ZooKeeper", "mixed": "zkd under Apache ZooKeeper"}


def _count(fault: str, rounds: Sequence[Round]) -> str:
    return f"{sum(one.faults[fault] for one in rounds):,}"


COLUMNS: dict[str, Callable[[Sequence[Round]], str]] = {
    "Rounds": lambda rounds: str(len(rounds)),
    "Elections": lambda rounds: str(sum(one.elections for one in rounds)),
    **{fault: partial(_count, fault) for fault in FAULTS},
    "Longest wait (s)": lambda rounds: f"{max(one.wait_s for one in rounds):.2f}",
    "Median of longest (s)": lambda rounds: f"{median(one.wait_s for one in rounds):.2f}",
}


def table(results: Mapping[str, Sequence[tuple[str, Round]]]) -> str:
    """`results` has the rounds of each ensemble, each with the name of its kind."""
    played = {name for rounds in results.values() for name, _ in rounds}
    rows = {kind.title: {name} for name, kind in KINDS.items() if name in played} | {"all": played}
    lines = []
    for title, names in rows.items():
        each = [[one for name, one in rounds if name in names] for rounds in results.values()]
        cells = [[show(some) if some else "–" for some in each] for show in COLUMNS.values()]
        lines.append([title, *map(" / ".join, cells)])
    text = markdown(["Fault", *COLUMNS], lines)
    text += f"\n\nEach cell: {' / '.join(NAMES[name] for name in results)}."
    text += " A dash marks a fault that does not exist there.\n\n" if "–" in text else "\n\n"
    for name, pairs in results.items():
        if rounds := [one for _, one in pairs]:
            writes = sum(one.writes for one in rounds)
            text += (
                f"- {NAMES[name]}: {writes:,} writes, "
                f"{writes / sum(one.writing_s for one in rounds):,.0f} a second. Over all rounds, "
                f"{sum(one.connections for one in rounds):,} connections and "
                f"{sum(one.leaderships for one in rounds):,} leaderships could have been lost.\n"
            )
    return text
