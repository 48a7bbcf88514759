"""The faults of processes, networks, disks and clocks. Each function does one and undoes it.

A function may wait for as long as it likes: the run limits the whole episode. The faults of the
scenes (scenes.py) last until they are canceled, and are undone then.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import math
import re
import shutil
import signal
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from tests.faults.nemesis.plan import Fault
from tests.faults.nemesis.site import Site, last_release
from tests.harness import process_tree, wire
from tests.harness.ensemble import copy_data
from tests.harness.servers import ROOT, Server, free_port
from tests.harness.waiting import until_async
from tests.harness.words import four_letters_async
from tests.performance.bench import generator

FOREVER = float("inf")
_RESETS_EVERY_S = 0.7
_ELECTS_WITHIN_S = 3.0
_STALL_MS = 60_000
_FILLS_WITHIN_S = 0.4
"""The clients of a member have writes in flight after this time."""
_FIRST_PAUSE_S, _PAUSES_GROW, _BETWEEN_PAUSES_S = 0.3, 1.33, 0.1
"""Slowly enough for a timeout that adapts to the longest recent silence."""
_FLOOD = ("--workload", "set", "--conns", "60", "--depth", "200", "--keys", "100")
"""12,000 writes in flight: twelve times `globalOutstandingLimit`."""


class NotDone(Exception):
    """The fault has no target at the moment. It is not counted."""


class Wrong(Exception):
    """A member or an operation has done what it must not do."""


async def _lasting(seconds: float, do: Callable[[], object], undo: Callable[[], object]) -> None:
    await asyncio.to_thread(do)
    try:
        await asyncio.sleep(seconds)
    finally:
        await asyncio.to_thread(undo)


# -- processes ---------------------------------------------------------------------------------


def _process(site: Site, fault: Fault) -> int:
    pid = site.servers[fault.members[0]].pids().get(fault.process)
    if pid is None:
        raise NotDone
    return pid


async def kill_process(site: Site, fault: Fault) -> None:
    """The supervisor starts a process again. If it is killed itself, its children must end."""
    pid = _process(site, fault)
    if fault.process != "supervisor":
        process_tree.signal_all([pid], signal.SIGKILL)
        await until_async(lambda: not process_tree.lives(pid), FOREVER)
        return
    async with site.held(*fault.members):
        pids = [pid, *process_tree.descendants(pid)]
        process_tree.signal_all([pid], signal.SIGKILL)
        await until_async(lambda: not any(map(process_tree.lives, pids)), FOREVER)
        await asyncio.to_thread(process_tree.wait_gone, pids)
        await site.crash(*fault.members)


async def kill(site: Site, fault: Fault) -> None:
    async with site.held(*fault.members):
        await site.crash(*fault.members)
        await asyncio.sleep(fault.lasts_s)


async def freeze_process(site: Site, fault: Fault) -> None:
    pids = [_process(site, fault)]
    process_tree.signal_all(pids, signal.SIGSTOP)
    await asyncio.sleep(fault.lasts_s)
    process_tree.signal_all(pids, signal.SIGCONT)


async def freeze(site: Site, fault: Fault) -> None:
    await asyncio.gather(*(asyncio.to_thread(site.freeze, sid) for sid in fault.members))
    await asyncio.sleep(fault.lasts_s)
    for sid in fault.members:
        site.thaw(sid)


async def pauses(site: Site, fault: Fault) -> None:
    """The member runs only for moments, between pauses that grow to `amount` milliseconds."""
    server, pause_s = site.servers[fault.members[0]], _FIRST_PAUSE_S
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(fault.lasts_s):
            while True:
                pids = server.all_pids() if server.running else []
                process_tree.signal_all(pids, signal.SIGSTOP)
                try:
                    await asyncio.sleep(min(pause_s, fault.amount / 1000))
                finally:
                    process_tree.signal_all(pids, signal.SIGCONT)
                await asyncio.sleep(_BETWEEN_PAUSES_S)
                pause_s *= _PAUSES_GROW


async def cpu_limit(site: Site, fault: Fault) -> None:
    """The member gets `amount` percent of a core."""
    pids = site.servers[fault.members[0]].all_pids()
    with process_tree.CpuGroup(fault.amount / 100) as group, group.holding(pids):
        await asyncio.sleep(fault.lasts_s)


async def overload(site: Site, fault: Fault) -> None:
    """The benchmark's generator writes as fast as it can, until this is canceled."""
    servers = ",".join(f"{host}:{port}" for host, port in site.addresses(*fault.members))
    flood = await asyncio.create_subprocess_exec(
        await asyncio.to_thread(generator.build),
        *(*_FLOOD, "--servers", servers, "--seconds", "3600"),
        stderr=asyncio.subprocess.PIPE,
        preexec_fn=process_tree.die_with_parent,
    )
    try:
        _, complaint = await flood.communicate()
    finally:
        if flood.returncode is None:
            flood.kill()
            await flood.wait()
    raise Wrong(f"the overload has ended early: {complaint.decode()}")


async def vanish(site: Site, fault: Fault) -> None:
    """The machine stops, and no peer or client gets a reset until it has started again."""
    (sid,) = fault.members
    async with site.held(sid):
        await asyncio.to_thread(site.network.vanish, sid)
        await site.crash(sid)
        await asyncio.sleep(fault.lasts_s)
        await asyncio.to_thread(site.network.reappear, sid)


async def strand(site: Site, fault: Fault) -> None:
    """The member loses its role at once, and freezes while it waits for a leader."""
    (sid,) = fault.members
    waits_s = fault.lasts_s / 6
    await asyncio.to_thread(site.network.cut, fault.cuts)
    await asyncio.to_thread(site.network.reset, sid)
    await asyncio.sleep(waits_s)
    await freeze(site, replace(fault, lasts_s=fault.lasts_s - waits_s))
    await asyncio.to_thread(site.network.mend, fault.cuts)


async def bypass(site: Site, fault: Fault) -> None:
    """A relay or an observer master is frozen with an observer's writes in its socket. The observer
    finds another way to the leader, and then the old writes arrive too."""
    for sid in site.places.keys() - site.voters:
        feeder = await site.feeder(sid)
        if feeder and await site.mode(feeder) in ("follower", "observer"):
            break
    else:
        raise NotDone
    await asyncio.to_thread(site.freeze, feeder)
    await asyncio.sleep(_FILLS_WITHIN_S)
    await asyncio.to_thread(site.network.reset, sid)
    await asyncio.sleep(fault.lasts_s - _FILLS_WITHIN_S)
    site.thaw(feeder)


async def rolling_restart(site: Site, fault: Fault) -> None:
    for sid in fault.members:
        async with site.held(sid):
            await site.stop(sid)
        await until_async(partial(site.mode, sid), FOREVER)


async def change_release(site: Site, fault: Fault) -> None:
    """A member of this checkout gets the last release, or the other way round."""
    (sid,) = fault.members
    if not site.runs_zkd(sid):
        raise NotDone
    async with site.held(sid):
        await site.stop(sid)
        if not site.sources.pop(sid, None):
            site.sources[sid] = last_release()


# -- the network -------------------------------------------------------------------------------


async def partition(site: Site, fault: Fault) -> None:
    await _cut_for(site, fault, fault.lasts_s)


async def flapping(site: Site, fault: Fault) -> None:
    """At least twice, the links are down and then up for `amount` milliseconds."""
    half_s = fault.amount / 1000
    for _ in range(max(2, round(fault.lasts_s / half_s / 2))):
        await _cut_for(site, fault, half_s)
        await asyncio.sleep(half_s)


async def _cut_for(site: Site, fault: Fault, seconds: float) -> None:
    network = site.network
    await _lasting(seconds, partial(network.cut, fault.cuts), partial(network.mend, fault.cuts))


async def reset(site: Site, fault: Fault) -> None:
    """The member's connections are reset again and again, so also while it rejoins."""
    once = site.network.reset if fault.kind == "reset" else site.network.reset_clients
    for _ in range(math.ceil(fault.lasts_s / _RESETS_EVERY_S)):
        await asyncio.to_thread(once, *fault.members)
        await asyncio.sleep(_RESETS_EVERY_S)


async def cut_clients(site: Site, fault: Fault) -> None:
    await asyncio.to_thread(site.network.hide, *fault.members)
    await asyncio.sleep(fault.lasts_s)
    await asyncio.to_thread(site.network.show, *fault.members)


async def bad_line(site: Site, fault: Fault) -> None:
    (sid,) = fault.members
    line = {
        "delay": {"ms": fault.amount},
        "loss": {"loss": fault.amount / 100},
        "narrow": {"bits_per_s": fault.amount * 1000},
        "large-loss": {"largest": fault.amount},
    }[fault.kind]
    network = site.network
    await _lasting(
        fault.lasts_s, partial(network.delay, sid, **line), partial(network.undelay, sid)
    )


async def block(site: Site, fault: Fault) -> None:
    """A firewall drops the packets to one port of the member."""
    place, network = site.places[fault.members[0]], site.network
    at = place.sid, place.quorum_port if fault.kind == "block-quorum" else place.election_port
    await _lasting(fault.lasts_s, partial(network.block, *at), partial(network.unblock, *at))


async def lose_names(site: Site, fault: Fault) -> None:
    """No member's name resolves. The addresses stay."""
    await _lasting(fault.lasts_s, site.resolve, partial(site.resolve, *site.places))


# -- disks and volumes -------------------------------------------------------------------------


async def disk_full(site: Site, fault: Fault) -> None:
    disk = site.disks[fault.members[0]]
    await asyncio.to_thread(disk.fill)
    await asyncio.sleep(fault.lasts_s)
    await asyncio.to_thread(disk.heal)


async def disk_slow(site: Site, fault: Fault) -> None:
    disk = site.disks[fault.members[0]]
    await _lasting(fault.lasts_s, partial(disk.slow, fault.amount), disk.heal)


async def disk_fails(site: Site, fault: Fault) -> None:
    """The member runs on a failed disk. Its machine is then restarted with the disk repaired."""
    disk = site.disks[fault.members[0]]
    async with site.held(*fault.members):
        await asyncio.to_thread(disk.fail)
        await asyncio.sleep(fault.lasts_s)
        await site.crash(*fault.members)
        await asyncio.to_thread(disk.heal)


async def power(site: Site, fault: Fault) -> None:
    async with site.held(*fault.members):
        await _lose_power(site, fault.members, fault.lasts_s)


async def _lose_power(site: Site, sids: Sequence[int], seconds: float) -> None:
    """The processes stop first, without a wait for their syncs: a machine without power does not
    tell its clients that reads fail."""
    disks = [site.disks[sid] for sid in sids]
    for server in (site.servers[sid] for sid in sids):
        process_tree.signal_all(server.all_pids() if server.running else (), signal.SIGSTOP)
    await asyncio.gather(*(asyncio.to_thread(disk.power_off) for disk in disks))
    await site.crash(*sids)
    returns = (asyncio.to_thread(disk.power_on) for disk in disks)
    await asyncio.gather(asyncio.sleep(seconds), *returns)


async def power_during_stall(site: Site, fault: Fault) -> None:
    """One voter is down and another voter's disk stalls when the power fails everywhere. These two
    start first, and lack any write that was acknowledged during the stall."""
    stalled, down, *others = fault.members
    async with site.held(*others):
        async with site.held(stalled, down):
            await site.crash(down)
            await asyncio.sleep(fault.lasts_s)
            await asyncio.to_thread(site.disks[stalled].slow, _STALL_MS)
            await asyncio.sleep(_FILLS_WITHIN_S)
            await _lose_power(site, (stalled, *others), 0)
        await _let_elect(site, stalled, down)


async def _let_elect(site: Site, *sids: int) -> None:
    """Give these members the time to start, and to elect a leader if they can."""
    for sid in sids:
        await until_async(partial(four_letters_async, site.address(sid), "srvr"), FOREVER)
    await asyncio.sleep(_ELECTS_WITHIN_S)


async def wipe(site: Site, fault: Fault) -> None:
    """With Apache ZooKeeper in the ensemble, the empty member starts only when the others have a
    leader: Apache ZooKeeper would count its vote."""
    (sid,) = fault.members
    async with site.held(sid):
        await site.crash(sid)
        await asyncio.to_thread(site.drop_data, sid)
        await asyncio.sleep(fault.lasts_s)
        if not all(map(site.runs_zkd, site.places)):
            others = [other for other in site.places if other != sid]
            await site.leader(*others, within_s=FOREVER)
            await site.healthy(*others)


async def roll_back(site: Site, fault: Fault) -> None:
    """One voter misses writes, and then all members stop. That voter starts first, together with a
    voter whose volume is older than their last contact."""
    old, behind, *others = fault.members
    copy = site.member_folder(old) / "copy"
    async with site.held(old):
        await site.crash(old)
        await asyncio.to_thread(copy_data, site.data(old), copy)
    await _witnessed(site, old, behind)
    async with site.held(*others):
        async with site.held(old, behind):
            await site.crash(behind)
            await asyncio.sleep(fault.lasts_s)
            await site.crash(old, *others)
            await asyncio.to_thread(copy_data, copy, site.data(old))
            await asyncio.to_thread(site.sync, old)
        await _let_elect(site, old, behind)
    await asyncio.to_thread(shutil.rmtree, copy)


async def _witnessed(site: Site, sid: int, witness: int) -> None:
    """Wait until `witness` has stored that member `sid` has got further than it is now."""

    async def serves() -> re.Match[str] | None:
        return re.search(r"Zxid: (\w+)", await four_letters_async(site.address(sid), "srvr"))

    def mark() -> int:
        file = site.data(witness) / "progress.json"
        marks = json.loads(file.read_text())["marks"] if file.exists() else {}
        return int(marks.get(str(sid), "0"), 16)

    zxid = int((await until_async(serves, FOREVER))[1], 16)
    await until_async(lambda: mark() > zxid, FOREVER)


async def foreign(site: Site, fault: Fault) -> None:
    """The member runs on the data of another ensemble. Then it gets its own data back."""
    (sid,) = fault.members
    data, own = site.data(sid), site.volume(sid) / "own"
    async with site.held(sid):
        await site.crash(sid)
        data.rename(own)
        await asyncio.to_thread(shutil.copytree, _foreign_folder(site) / "data", data)
        (data / "myid").unlink()
    await until_async(lambda: four_letters_async(site.address(sid), "srvr"), FOREVER)
    await asyncio.sleep(fault.lasts_s)
    if mode := await site.mode(sid):
        raise Wrong(f"member {sid} serves as {mode} with the data of another ensemble")
    async with site.held(sid):
        await site.crash(sid)
        await asyncio.to_thread(site.drop_data, sid)
        own.rename(data)
        await asyncio.to_thread(site.sync, sid)


def _foreign_folder(site: Site) -> Path:
    return site.folder / "foreign"


async def make_foreign_data(site: Site) -> None:
    """Let another ensemble, of one member, write the directory that `foreign` mounts."""
    line = f"127.0.0.1:{free_port()}:{free_port()}"
    settings = {"standaloneEnabled": "false", "server.1": line, "frontends": "1"}
    server = Server(
        settings | {"initLimit": "100", "syncLimit": "100"}, folder=_foreign_folder(site)
    )
    (server.folder / "data" / "myid").write_text("1\n")

    def write() -> None:
        with wire.Client(server.port, 60.0) as client:
            client.ask(wire.CREATE, wire.create("/foreign", b"", wire.OPEN, 0))

    server.spawn({"PYTHONPATH": str(ROOT)})
    try:
        await server.ready()
        await asyncio.to_thread(write)
    finally:
        await asyncio.to_thread(server.stop)


# -- clocks ------------------------------------------------------------------------------------


async def clock(site: Site, fault: Fault) -> None:
    """The clock keeps its offset until the next jump."""
    assert site.clocks is not None
    site.clocks.set(fault.members[0], fault.amount)
    await asyncio.sleep(fault.lasts_s)
