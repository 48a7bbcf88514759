"""One lasting fault on three voters with default settings: what do the clients notice?

Exit status 1 if zkd misses a scene's bound or breaks a promise: docs/development/tests.md.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import math
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial

from tests.faults.chaos.history import Note
from tests.faults.nemesis import verdict
from tests.faults.nemesis.faults import FOREVER
from tests.faults.nemesis.load import WRITES_PER_S, SteadyLoad
from tests.faults.nemesis.plan import Episode, Fault, Plan
from tests.faults.nemesis.results import EpisodeResult, Result
from tests.faults.nemesis.run import TOP, Options, Run, run
from tests.faults.nemesis.site import Site
from tests.faults.nemesis.topology import APACHE, ZKD, Topology
from tests.harness import disks, network
from tests.harness.waiting import until_async
from tests.runner import CommandLine, markdown, progress, run_program, write_report

LEADER, LOWER, HIGHER = ALL = (0, 1, 2)
"""The ranks of a plan. Of two followers with equal logs, the higher one wins an election."""
RATE_OVER_S = 10.0
"""The rate is measured at the end of a scene."""
_CALM_S = 2.0
"""Of load before the fault, in which the members learn what is normal."""
_SERVERS = {"zkd": ZKD, "apache": APACHE}


@dataclass(frozen=True, slots=True)
class Bounds:
    """What zkd must achieve; `Figures` explains the fields."""

    stall_s: float = math.inf
    wait_s: float = math.inf
    rate: float = 0.0
    elections: float = math.inf


@dataclass(frozen=True, slots=True)
class Scene:
    """The first fault strikes the sick member. A control has no sick member, and no election."""

    text: str
    faults: Sequence[Fault]
    must: Bounds
    lasts_s: float = 15 + RATE_OVER_S
    crash_after_s: float = 0.0
    """The leader is killed after this time, and stays down. The measurement begins then."""
    value_bytes: int = 200
    timeouts_ms: tuple[int, ...] = (10_000, 30_000)
    cause: str = ""
    """The code by which the verdict must name the sick member; any code if empty."""

    @property
    def is_control(self) -> bool:
        return self.must.elections == 0


def _on(ranks: int | Sequence[int], kind: str, amount: int = 0) -> list[Fault]:
    struck = [ranks] if isinstance(ranks, int) else ranks
    return [Fault(kind, (rank,), lasts_s=FOREVER, amount=amount) for rank in struck]


_RESUMES, _KEEPS_RATE = Bounds(stall_s=5.0), Bounds(rate=0.85)
_MOVES, _NO_ELECTION = Bounds(wait_s=7.0), Bounds(elections=0)
_DISK, _CPU, _NETWORK = "member_disk_slow", "member_cpu_slow", "member_network_slow"
_PORT = "port_unreachable"
_STALLED_MS = 3_600_000
_FOUND_WITHIN_S = 15
"""zkd reports a latent fault within this time."""
_NO_LINK = Fault("isolate", (LOWER,), lasts_s=FOREVER, cuts=((LEADER, LOWER), (LOWER, LEADER)))
SCENES = {
    "leader-port": Scene(
        "the leader's quorum port is blocked", _on(LEADER, "block-quorum"), _RESUMES, cause=_PORT
    ),
    "leader-mtu": Scene(
        "the leader's large packets are lost",
        _on(LEADER, "large-loss", 1400),
        _RESUMES,
        value_bytes=4000,
    ),
    "quorum-port": Scene(
        "a follower's quorum port is blocked; the leader crashes",
        _on(HIGHER, "block-quorum"),
        _RESUMES,
        cause=_PORT,
        crash_after_s=_FOUND_WITHIN_S,
    ),
    "election-port": Scene(
        "a follower's election port is blocked; the leader crashes",
        _on(LOWER, "block-election"),
        _RESUMES,
        cause=_PORT,
        crash_after_s=_FOUND_WITHIN_S,
    ),
    "names": Scene(
        "no name resolves; the leader crashes",
        _on(LEADER, "lose-names"),
        _RESUMES,
        cause="name_lost",
        crash_after_s=35,  # Java keeps an address for 30 s
    ),
    "leader-loss": Scene(
        "the leader loses 30% of its packets", _on(LEADER, "loss", 30), _KEEPS_RATE, cause=_NETWORK
    ),
    "leader-narrow": Scene(
        "the leader has 1 Mbit/s; writes have 10 kB",
        _on(LEADER, "narrow", 1000),
        _KEEPS_RATE,
        value_bytes=10_000,
    ),
    "leader-pauses": Scene(
        "the leader's pauses grow from 0.3 to 7 s",
        _on(LEADER, "pauses", 7000),
        _KEEPS_RATE,
        cause=_CPU,
    ),
    "leader-disk": Scene(
        "the leader's disk takes 500 ms", _on(LEADER, "disk-slow", 500), _KEEPS_RATE, cause=_DISK
    ),
    "follower-disk": Scene(
        "a follower's disk takes 500 ms", _on(LOWER, "disk-slow", 500), _KEEPS_RATE, cause=_DISK
    ),
    "leader-stall": Scene(
        "the leader's disk stalls", _on(LEADER, "disk-slow", _STALLED_MS), _MOVES, cause=_DISK
    ),
    "follower-stall": Scene(
        "a follower's disk stalls", _on(LOWER, "disk-slow", _STALLED_MS), _MOVES, cause=_DISK
    ),
    "follower-link": Scene("a follower has no link to the leader", [_NO_LINK], _MOVES),
    "all-disks": Scene("all disks take 500 ms", _on(ALL, "disk-slow", 500), _NO_ELECTION, 40),
    # A round trip passes each of two delayed lines twice.
    "regions": Scene("all round trips take 150 ms", _on(ALL, "delay", 38), _NO_ELECTION, 40),
    "quarter-core": Scene(
        "each member has a quarter of a core", _on(ALL, "cpu-limit", 25), _NO_ELECTION, 40
    ),
    "overload": Scene("five minutes of overload", [Fault("overload", ALL)], _NO_ELECTION, 300),
}


@dataclass(slots=True)
class Figures:
    """What the clients have noticed while the fault lasted, and what zkd has said about it."""

    stall_s: float = math.nan
    """The longest time without a write of any client."""
    wait_s: float = math.nan
    """The longest time without a write of one client."""
    rate: float = math.nan
    """The share of the offered writes that were acknowledged in the last RATE_OVER_S."""
    elections: int = 0
    """The epochs that have begun."""
    disconnects: int = 0
    named: list[str] = field(default_factory=list)
    """The codes of the sick member's problems, in the verdict of a healthy member."""

    def misses(self, must: Bounds) -> Iterator[str]:
        if self.stall_s > must.stall_s:
            yield f"no write for {self.stall_s:.1f} s, more than {must.stall_s:g} s"
        if self.wait_s > must.wait_s:
            yield f"a client has waited {self.wait_s:.1f} s, more than {must.wait_s:g} s"
        if self.rate < must.rate:
            yield f"the rate is {self.rate:.2f}, less than {must.rate:g}"
        if self.elections > must.elections:
            yield f"{self.elections} elections, more than {must.elections:g}"

    def cells(self) -> list[str]:
        times = f"{self.stall_s:.1f} s", f"{self.wait_s:.1f} s", f"{self.rate:.2f}"
        return [" ".join(self.named), *times, str(self.elections), str(self.disconnects)]


class SceneRun(Run):
    """A run of one episode, whose faults last until the figures have been taken."""

    def __init__(
        self, scene: Scene, figures: Figures, plan: Plan, options: Options, site: Site
    ) -> None:
        self.scene = scene
        self.figures = figures
        super().__init__(plan, options, site)

    def _load(self) -> SteadyLoad:
        return SteadyLoad(
            self.site.load_addresses(),
            self.history,
            self.plan.seed,
            top=TOP,
            timeouts_ms=self.scene.timeouts_ms,
            value_bytes=self.scene.value_bytes,
        )

    async def _strike_all(self, planned: Sequence[Fault], result: EpisodeResult) -> None:
        scene, site = self.scene, self.site
        more_s = scene.crash_after_s + scene.lasts_s + self.options.heals_within_s
        async with self._limited("the scene is over", more_s), asyncio.TaskGroup() as group:
            await asyncio.sleep(_CALM_S)
            leader, sick = await site.leader(), planned[0].members[0]
            lasting = [group.create_task(self._strike(fault, result)) for fault in planned]
            if scene.crash_after_s:
                await asyncio.sleep(scene.crash_after_s)
                await self._ask_about(sick)
                self.played[-1].faults = [*planned, Fault("kill", (leader,))]
                async with site.held(leader):
                    await self._measure(leader)
                    await _end(lasting)  # the leader cannot start without its name
            else:
                await self._measure()
                await self._ask_about(sick)
                await _end(lasting)

    async def _measure(self, *crashing: int) -> None:
        figures, history = self.figures, self.history
        begin_s, epoch = time.monotonic(), self._epoch()
        await self.site.crash(*crashing)
        await self.wait()
        end_s = time.monotonic()
        longest = partial(verdict.longest_without_writes, begin_s=begin_s, end_s=end_s)
        figures.stall_s = longest(history.ops)
        figures.wait_s = max(
            longest(op for op in history.ops if op.client == client.number)
            for client in self.load.clients
        )
        figures.rate = self.rate(RATE_OVER_S)
        figures.elections = self._epoch() - epoch
        lost = (mark for mark in history.marks if mark.note is Note.LOST)
        figures.disconnects = sum(mark.seconds > begin_s for mark in lost)

    async def wait(self) -> None:
        """Return when the figures are due."""
        await asyncio.sleep(self.scene.lasts_s)

    def rate(self, last_s: float) -> float:
        """The share of the offered writes that were acknowledged in the last seconds."""
        since_s = time.monotonic() - last_s
        done = sum(op.answered and op.returned_s > since_s for op in self.history.ops)
        return done / (last_s * WRITES_PER_S * len(self.load.clients))

    def _epoch(self) -> int:
        return max(op.zxid for op in self.history.ops if op.answered) >> 32

    async def _ask_about(self, sick: int) -> None:
        """Repeat `zkd status` on a healthy member until its verdict names the sick member and the
        scene's cause."""
        if self.scene.is_control or not self.zkd:
            return
        struck = {sid for fault in self.played[-1].faults for link in fault.cuts for sid in link}
        healthy = min(self.site.places.keys() - struck - {sick})

        async def is_named() -> bool:
            config = self.site.servers[healthy].config
            printed = (await self.site.command(healthy, "status", config, "--json")).stdout
            with self.operator.journal.open("a") as journal:
                journal.write(f"member {healthy}: zkd status\n{printed}\n")
            answer = json.JSONDecoder().raw_decode(printed, printed.index("{"))[0]
            codes = {one["code"] for one in answer["problems"] if one["member"] == sick}
            self.figures.named = sorted(codes)
            return self._is_named()

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self.options.heals_within_s):
                await until_async(is_named, FOREVER)

    def _is_named(self) -> bool:
        cause, named = self.scene.cause, self.figures.named
        return cause in named if cause else bool(named)

    def judge(self) -> Result:
        result = super().judge()
        expired = (mark for mark in self.history.marks if mark.note is Note.EXPIRED)
        result.violations += (f"sessions: client {mark.client}'s has expired" for mark in expired)
        if self.zkd:
            result.violations += (f"bound: {text}" for text in self.figures.misses(self.scene.must))
            if not (self._is_named() or self.scene.is_control):
                wanted = self.scene.cause or "problem"
                result.violations.append(f"verdict: no {wanted} names the sick member")
        return result


async def _end(tasks: Sequence[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)


def play(
    scene: Scene, options: Options, player: Callable[..., Run] = SceneRun
) -> tuple[Figures, Result]:
    """Play a scene on `options.server`. A missed bound is a violation like any other."""
    has_names = any(fault.kind == "lose-names" for fault in scene.faults)
    topology = Topology(3 * _SERVERS[options.server], 3, defaults=True, names=has_names)
    plan, figures = Plan(1, topology, (Episode(1, tuple(scene.faults)),)), Figures()
    return figures, run(plan, options, partial(player, scene, figures))


def main(command: CommandLine) -> bool:
    command.add_argument("names", nargs="*", help=f"default: all of {', '.join(SCENES)}")
    command.option("--server", [], "default: zkd", choices=_SERVERS)
    command.out("scenes", "the directory of the table and of failed runs")
    given = command.parse_args()
    command.check_names(given.names, SCENES)
    command.require(network.missing() or disks.missing())
    rows, failed = [], []
    for name in given.names or SCENES:
        for server in given.server or ["zkd"]:
            options = Options(given.out / name, server)
            figures, result = play(SCENES[name], options)
            rows.append([SCENES[name].text, server, *figures.cells()])
            progress(f"{'FAIL' if result.violations else 'ok':4} {name} on {server}: {figures}")
            for violation in result.violations[:10]:
                progress(f"     {violation}")
            if result.violations:
                progress(f"     kept in {options.kept(result.seed)}")
                failed += [name] * (server == "zkd")
    head = ("Scene", "Server", "Named by", "Stall", "Wait", "Rate", "Elections", "Disconnects")
    write_report(given.out / "scenes.md", markdown(head, rows, text_columns=3) + "\n")
    progress(f"failed on zkd: {', '.join(failed) or 'none'}")
    return not failed


if __name__ == "__main__":
    run_program(main)
