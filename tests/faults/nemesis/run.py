"""One run of the nemesis: start the ensemble and the load, play the episodes, and judge.

After each episode:

- recovery: within `--heals-within`, every member has all its processes and serves in its role, and
  every client has written. A refused operation is repeated, and must succeed. A restored subtree
  has its content again. A member with foreign data does not serve.
- log: zkd has logged no error, and no member has exited, unless a fault of this or the previous
  episode explains it (errors.py). No fault explains `client.failed`.
- alarm, after an episode of only planned work: no write of zkd's own was refused. No member has
  logged a gap, unless a disk fault or a leader's snapshot came before. `--small` is exempt.

At the end, all trees are equal, a restored backup equals them, and every member obeys SIGTERM. Each
scratch directory has the registers as clients saw them at its zxid. verdict.py judges the rest.

Apache ZooKeeper gets more help than zkd. Its disks are synced after the first start, because it
does not sync its first snapshot. A member that cannot load its files is emptied. A removed member
gets its own line back, because it does not start without the line. In a mixed ensemble its exits
are no violation, and while it leads, only the leader's tree and zkd's trees are compared.

Apache ZooKeeper joins a leader only if the other voters are also a majority of its uncommitted
member list. If a later epoch has begun without that list and this majority is missing, the nemesis
applies the operator's remedy (test_lost_reconfig.py).
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from tests.faults.chaos.checker import Violation
from tests.faults.chaos.harness import Outcome
from tests.faults.chaos.history import History, Note
from tests.faults.nemesis import cold, connections, errors, faults, verdict
from tests.faults.nemesis.kinds import ON_DISKS, PLANNED
from tests.faults.nemesis.lifetimes import Promises
from tests.faults.nemesis.load import RESIDENT_SHAPE, SHAPE, NemesisLoad, ResidentLoad
from tests.faults.nemesis.operations import Operator, differences_of_copy, wrong_in_copy
from tests.faults.nemesis.plan import Episode, Fault, Plan
from tests.faults.nemesis.results import EpisodeResult, Result
from tests.faults.nemesis.site import Site
from tests.faults.nemesis.small import SmallMachines
from tests.harness import alarms
from tests.harness.network import Network
from tests.harness.servers import ROOT, folder_for
from tests.integration.ensembles.scenes import below, same_trees

TOP = "/load"
HEALS_WITHIN_S = 60.0
CALM_S = 0.3
"""Of load between two episodes."""
_ON_THE_WAY_S = 1.5
"""The age of an observer's data does not include the time that a packet spends on a slow line."""
_THREADS = 64
"""A fault must never wait for a thread."""
_NOT_KEPT = shutil.ignore_patterns("run")
Strike = Callable[[Site, Fault], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class Options:
    """`out` gets what a failed run leaves. `pace_s` is the mean pause of the load's workers;
    without it, the load chooses. `sources` has the zkd that runs in place of this checkout."""

    out: Path
    server: str = "zkd"
    heals_within_s: float = HEALS_WITHIN_S
    pace_s: float | None = None
    say: Callable[[str], object] = lambda _: None
    """Is told each step."""
    sources: Path = ROOT

    def kept(self, seed: int) -> Path:
        return self.out / f"{self.server}-{seed}"


class Stopped(Exception):
    """The run cannot go on."""


def strikes(operator: Operator) -> dict[str, Strike]:
    """How each kind of fault is done."""
    partitions: tuple[str, ...] = ("isolate", "halves", "bridge", "hub", "one-way", "random-links")
    partitions += ("long-cut", "cut-observers")
    return {
        "kill-process": faults.kill_process,
        **dict.fromkeys(("kill", "kill-some", "kill-all"), faults.kill),
        "freeze-process": faults.freeze_process,
        **dict.fromkeys(("freeze", "freeze-all"), faults.freeze),
        **dict.fromkeys(partitions, faults.partition),
        "strand": faults.strand,
        "vanish": faults.vanish,
        "bypass": faults.bypass,
        **dict.fromkeys(("reset", "reset-clients"), faults.reset),
        "flapping": faults.flapping,
        "cut-clients": faults.cut_clients,
        **dict.fromkeys(("delay", "loss", "narrow", "large-loss"), faults.bad_line),
        **dict.fromkeys(("block-quorum", "block-election"), faults.block),
        "lose-names": faults.lose_names,
        "pauses": faults.pauses,
        "cpu-limit": faults.cpu_limit,
        "overload": faults.overload,
        "disk-full": faults.disk_full,
        "disk-slow": faults.disk_slow,
        "disk-fails": faults.disk_fails,
        **dict.fromkeys(("power", "power-all"), faults.power),
        "power-slow": faults.power_during_stall,
        "clock": faults.clock,
        "wipe": faults.wipe,
        "roll-back": faults.roll_back,
        "foreign": faults.foreign,
        "change-role": operator.change_role,
        "remove": operator.remove,
        "move-leader": operator.move_leader,
        "rolling-restart": faults.rolling_restart,
        "change-release": faults.change_release,
        "backup": operator.backup,
        "restore": operator.restore,
    }


def run(
    plan: Plan, options: Options, player: Callable[[Plan, Options, Site], Run] | None = None
) -> Result:
    """Play a plan. If it fails, the directories, the logs and the history go to `options.kept`."""
    began = time.monotonic()
    with folder_for("nemesis") as folder, Network(plan.topology.size) as network, network.inside():
        own_disks = bool(plan.kinds & ON_DISKS) or plan.topology.small
        site = Site(folder, plan.topology, network, own_disks=own_disks, checkout=options.sources)
        with site.equipped():
            one = (player or Run)(plan, options, site)
            asyncio.run(one.play())
            site.end()
            result = one.judge()
            if result.violations:
                one.keep(options.kept(plan.seed))
    result.seconds = round(time.monotonic() - began, 1)
    return result


@dataclass(slots=True)
class _Played:
    """An episode that has begun, with server IDs in its faults."""

    result: EpisodeResult
    faults: Sequence[Fault]
    tick: int
    begin_s: float
    end_s: float = 0.0


class Run:
    """Plays a plan on a site, and judges it. A scene has its own load and its own timing."""

    def __init__(self, plan: Plan, options: Options, site: Site) -> None:
        self.plan = plan
        self.options = options
        self.site = site
        self.history = History()
        self.outcome = Outcome(plan.seed, self.history)
        self.operator = Operator(site)
        self.strikes = strikes(self.operator)
        self.zkd = [sid for sid in site.places if site.runs_zkd(sid)]
        self.played: list[_Played] = []
        self.is_complete = False
        self._errors_seen = dict.fromkeys(site.places, 0)
        self._periods: list[connections.Period] = []
        self._log_ends = dict.fromkeys(site.places, 0)
        self.load = self._load()
        self.small = SmallMachines(site, plan.seed) if plan.topology.small else None

    def _load(self) -> NemesisLoad:
        site, topology, options = self.site, self.plan.topology, self.options
        shape = RESIDENT_SHAPE if topology.has_modes else SHAPE
        # The sessions of the working clients outlive the longest outage that is allowed.
        timeout_ms = int(options.heals_within_s * 1000)
        shape = replace(shape, timeout_ms=timeout_ms, pace_s=options.pace_s or shape.pace_s)
        addresses = site.load_addresses()
        observers = addresses[topology.voters :]
        kind = partial(ResidentLoad, observers=observers) if topology.has_modes else NemesisLoad
        return kind(
            addresses, self.history, self.plan.seed, shape, TOP, tls=site.tls, login=site.login
        )

    async def play(self) -> None:
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(_THREADS))
        manager = asyncio.create_task(self.site.restart_what_exits())
        evicted = [self.site.data(sid) for sid in self.zkd if self.plan.topology.cold]
        evictor = asyncio.create_task(cold.keep_evicting(evicted))
        try:
            await self._begin()
            for episode in self.plan.episodes:
                await self._episode(episode)
            await self._compare()
            await self.load.stop()
            manager.cancel()
            async with self._limited("the members have stopped"):
                await self.site.close()
            self.is_complete = True
        except Stopped as error:
            self._violation("recovery", str(error))
        finally:
            manager.cancel()
            evictor.cancel()
            await self.load.stop()
            self._read_logs()

    @contextlib.asynccontextmanager
    async def _limited(self, goal: str, more_s: float = 0.0) -> AsyncIterator[None]:
        """Stopped if the block takes too long or fails."""
        within_s = self.options.heals_within_s + more_s
        try:
            async with asyncio.timeout(within_s):
                yield
        except TimeoutError:
            states = await self.site.states()
            refusal = self.operator.last_refusal
            raise Stopped(f"not within {within_s:g} s: {goal}; {states}; {refusal}") from None
        except Exception as error:
            cause = error.exceptions[0] if isinstance(error, ExceptionGroup) else error
            raise Stopped(f"failed: {goal}: {type(cause).__name__}: {cause}") from error

    async def _begin(self) -> None:
        async with self._limited("the ensemble has started", self.options.heals_within_s):
            self.site.spawn()
            if "foreign" in self.plan.kinds:
                await faults.make_foreign_data(self.site)
            await self.site.healthy()
            for sid in self.site.places.keys() - self.zkd:
                self.site.sync(sid)  # Apache ZooKeeper does not sync its first snapshot
            await self.load.set_up()
            if self.zkd:
                await self.operator.prepare(self.zkd[0])
            await self.load.start()
            if self.small:
                self.small.start()
        self._read_logs()

    async def _episode(self, episode: Episode) -> None:
        await asyncio.sleep(CALM_S)
        async with self._limited("there is a leader"):
            sids = await self.site.ranks()
        planned = [fault.on(sids) for fault in episode.faults]
        result = EpisodeResult(episode.number)
        played = _Played(result, planned, self.history.tick(), time.monotonic())
        self.played.append(played)
        first_zxid = max((op.zxid for op in self.history.ops if op.answered), default=0)
        self._note(f"episode {episode.number}, leader {sids[0]}: {'; '.join(map(str, planned))}")
        try:
            await self._strike_all(planned, result)
            over = time.monotonic()
            async with self._limited("all members serve, and all clients have written"):
                await self.site.healthy()
                await self.load.served(faults.FOREVER)
                await self.site.healthy()
            result.healed_s = round(time.monotonic() - over, 3)
        finally:
            played.end_s = time.monotonic()
        if not self.small and all(fault.kind in PLANNED for fault in planned):
            self._check_quiet(first_zxid)
        self._read_logs()

    def _check_quiet(self, first_zxid: int) -> None:
        """Look for gaps and refused writes after a quiet episode."""
        site, history = self.site, self.history
        clients = {one.session for one in (*history.ops, *history.marks)} | self.operator.sessions
        kinds = {fault.kind for played in self.played for fault in played.faults}
        for sid in self.zkd:
            found = [*alarms.refused_writes(site.data(sid), first_zxid, clients)]
            # Each start reports again a true gap that an earlier fault has left.
            if not kinds & ON_DISKS and "member.data_replaced" not in site.log_from(sid, 0):
                found += alarms.gaps(site.log_from(sid, self._log_ends[sid]))
            for text in found:
                self._violation("alarm", f"member {sid}: {text}")

    async def _strike_all(self, planned: Sequence[Fault], result: EpisodeResult) -> None:
        # Operations wait for the ensemble, a rolling restart once for each member.
        limit = self._limited("the faults and operations are over", 20.0 * len(self.site.places))
        async with limit, asyncio.TaskGroup() as group:
            for fault in planned:
                group.create_task(self._strike(fault, result))

    async def _strike(self, fault: Fault, result: EpisodeResult) -> None:
        await asyncio.sleep(fault.begins_s)
        result.faults.append(fault.kind)
        try:
            await self.strikes[fault.kind](self.site, fault)
        except faults.NotDone:
            result.faults.remove(fault.kind)

    async def _compare(self) -> None:
        """All members have one tree, and a backup restores that tree."""
        self._note("the end")
        async with self._limited("the clients have read everything"):
            if self.small:
                await self.small.finish()
            await self.load.come_to_rest(self.options.heals_within_s)
        async with self._limited("all trees are equal", self.options.heals_within_s):
            tree = below(await same_trees(self.site), TOP)
            while self.zkd:
                # Only the member of the first backup adds all transactions since then.
                copy = await self.operator.copy(self.zkd[0])
                if not (different := differences_of_copy(tree, copy, TOP)):
                    break
                before, tree = tree, below(await same_trees(self.site), TOP)
                if tree == before:  # otherwise a session that nobody could close has expired
                    raise faults.Wrong(f"the restored backup differs at {different[:5]}")

    def _read_logs(self) -> None:
        """A fault also explains errors during the next episode: some work is retried late."""
        recent = [fault for played in self.played[-2:] for fault in played.faults]
        for check, text in self.small.violations(recent) if self.small else ():
            self._violation(check, text)
        for sid, server in self.site.servers.items():
            lines = server.complaints()
            for line in lines[self._errors_seen[sid] :]:
                if not errors.is_explained(line, sid, recent):
                    self._violation("log", f"member {sid}: {line}")
            self._errors_seen[sid] = len(lines)
        for sid, status in sorted(set(self.site.exits)):
            is_on_trial = sid in self.zkd or not self.zkd
            if is_on_trial and not errors.is_filled(sid, recent):
                self._violation("log", f"member {sid} has exited with status {status}")
        self.site.exits.clear()
        self._end_period()

    def _end_period(self) -> None:
        site, ends = self.site, self._log_ends
        self._log_ends = {sid: site.log_end(sid) for sid in site.places}
        logs = {sid: site.log_from(sid, ends[sid]) for sid in site.places}
        begin_s = self._periods[-1].end_s if self._periods else 0.0
        struck = [fault for one in self.played if one.begin_s > begin_s for fault in one.faults]
        self._periods.append(connections.Period(begin_s, time.monotonic(), struck, logs))

    def _note(self, text: str) -> None:
        line = f"{time.strftime('%H:%M:%S', time.gmtime())} {text}"
        self.load.note(line)
        self.options.say(line)

    def _violation(self, check: str, text: str) -> None:
        self.outcome.violations.append(Violation(check, text, self.history.tick()))
        self.options.say(f"  {check}: {text}")

    def judge(self) -> Result:
        """The result, when all members have ended."""
        history, found = self.history, self.outcome.violations
        topology = self.plan.topology
        leases = len(self.zkd) == topology.size
        modes = topology.modes
        revivals = modes.max_staleness_s > 0
        promises = Promises(leases, topology.is_current, modes.local_sessions, revivals)
        for one in verdict.judge(history, promises):
            begun = [played for played in self.played if played.tick <= one.tick]
            causes = [fault for played in begun[-1:] for fault in played.faults]
            # Growth resumes a moment after a disk has room again.
            causes += (f for played in begun[-2:] for f in played.faults if f.kind == "disk-full")
            if not (one.check == "answers" and errors.may_refuse(one.text, causes)):
                found.append(one)
        sids = {self.site.address(sid)[0]: sid for sid in self.site.places}
        if topology.is_current:
            found += connections.ruled_out(history, topology, sids, self._periods)
        if staleness_s := modes.max_staleness_s:
            observers = [host for host, sid in sids.items() if sid > topology.voters]
            found += verdict.too_old(history, observers, staleness_s + _ON_THE_WAY_S)
        for zxid, tree in self.operator.copies:
            found += [Violation("backup", text, 0) for text in wrong_in_copy(history, zxid, tree)]
        if self.is_complete and self.zkd:
            last = max(op.zxid for op in history.ops if op.answered and op.writes)
            found += verdict.backed_up(history, TOP, self.operator.backup_directory, upto=last)
            for sid in self.zkd:
                recorded = verdict.recorded(
                    history, TOP, self.site.data(sid), upto=last, ordered=topology.is_current
                )
                found += [replace(one, text=f"member {sid}: {one.text}") for one in recorded]
        for played in self.played:
            gap_s = verdict.longest_without_writes(history.ops, played.begin_s, played.end_s)
            played.result.without_writes_s = round(gap_s, 3)
        for violation in found:
            if during := self._played_at(violation.tick):
                during.result.violations += 1
        result = Result(self.options.server, self.plan.seed, str(self.plan.topology))
        result.episodes = [played.result for played in self.played]
        result.violations = [f"{v.check}: {v.text}; {history.fault_before(v.tick)}" for v in found]
        result.writes = verdict.acknowledged_writes(history)
        result.usage = str(self.small or "")
        return result

    def _played_at(self, tick: int) -> _Played | None:
        return next((played for played in reversed(self.played) if played.tick <= tick), None)

    def keep(self, target: Path) -> None:
        shutil.rmtree(target, ignore_errors=True)
        shutil.copytree(self.site.folder, target, ignore=_NOT_KEPT)
        self.outcome.save(target / "history.jsonl")
        notes = [mark.text for mark in self.history.marks if mark.note is Note.FAULT]
        (target / "faults.log").write_text("".join(f"{note}\n" for note in notes))
