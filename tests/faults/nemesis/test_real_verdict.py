"""The verdict on a real ensemble: none without a fault, and the right one with a lagging follower
or with altered records."""

from __future__ import annotations

import asyncio
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from tests.faults.chaos.client import Client
from tests.faults.chaos.history import History, Kind, Note
from tests.faults.nemesis import records, verdict
from tests.faults.nemesis.lifetimes import Promises
from tests.faults.nemesis.load import SHAPE, NemesisLoad
from tests.faults.nemesis.records import Change
from tests.harness import process_tree
from tests.harness.async_ensemble import QUICK, AsyncEnsemble
from tests.harness.waiting import WITHIN_S, until_async
from zkd.ops.archive.store import FolderStore
from zkd.ops.local.histories import backup_history

pytestmark = pytest.mark.suite("faults")

TOP = "/top"
TIMEOUT_MS = 30_000


@dataclass
class Run:
    """What is left of a load on three members."""

    history: History
    stale: History
    """A write, and then a read at a follower that has not got it."""
    data: Path
    backup: Path

    @property
    def last_zxid(self) -> int:
        return max(op.zxid for op in self.history.ops)


def _back_up(members: AsyncEnsemble, to: Path) -> None:
    arguments = ["backup", str(members.servers[3].config), "--to", str(to)]
    subprocess.run([sys.executable, "-m", "zkd", *arguments], check=True)


async def _read_at_lagging_follower(members: AsyncEnsemble) -> History:
    """A front-end answers reads from its own copy while its peer process is stopped."""
    history = History()
    leader = await members.leader()
    sids = follower, _ = leader % 3 + 1, leader
    reader, writer = (Client(sid, members.addresses(sid), history, TIMEOUT_MS) for sid in sids)
    await asyncio.gather(reader.start(), writer.start())
    await reader.create("/stale")
    peer = members.servers[follower].pids()["peer"]
    process_tree.hold(peer)
    try:
        await writer.set("/stale", "new")
        await reader.get("/stale")
    finally:
        process_tree.signal_all([peer], signal.SIGCONT)
    await asyncio.gather(reader.close(), writer.close())
    return history


async def _play(folder: Path) -> Run:
    members = AsyncEnsemble("ZZZ", folder=folder, settings=QUICK)
    history = History()
    shape = replace(SHAPE, clients=3, timeout_ms=TIMEOUT_MS, pace_s=0.03, crowd=3)
    load = NemesisLoad(
        members.addresses(), history, 1, shape, TOP,
        login=("digest", b"user:secret"), short_timeout_ms=TIMEOUT_MS,
    )  # fmt: skip

    async def has_done_all() -> bool:
        locks = sum(mark.note is Note.LOCKED for mark in history.marks)
        return locks > 3 and any(op.kind is Kind.CLOSE for op in history.ops)

    try:
        await members.start()
        _back_up(members, folder / "backup")
        await load.set_up()
        await load.start()
        await until_async(has_done_all, WITHIN_S, members.tails)
        await load.come_to_rest()
        await members.caught_up()
        _back_up(members, folder / "backup")
        stale = await _read_at_lagging_follower(members)
    finally:
        await load.stop()
        await members.close()
    return Run(history, stale, members.member_folder(2) / "data", folder / "backup")


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Run:
    return asyncio.run(_play(tmp_path_factory.mktemp("verdict")))


def test_nothing_is_found_without_a_fault(run: Run) -> None:
    assert verdict.judge(run.history, Promises(leases=True, connected=True)) == []
    assert verdict.recorded(run.history, TOP, run.data, upto=run.last_zxid, ordered=True) == []
    assert verdict.backed_up(run.history, TOP, run.backup, upto=run.last_zxid) == []


def test_both_checkers_find_a_stale_read_that_claims_to_follow_a_sync(run: Run) -> None:
    assert verdict.judge(run.stale) == []
    ops = [replace(op, synced=op.called) if op.kind is Kind.GET else op for op in run.stale.ops]
    found = verdict.judge(replace(run.stale, ops=ops))
    assert {one.check for one in found} == {"registers", "porcupine"}


def test_the_records_of_other_clients_are_found_out(run: Run) -> None:
    other = replace(run.history, ops=run.history.ops[:-1])
    for found in verdict.recorded(other, TOP, run.data), verdict.backed_up(other, TOP, run.backup):
        assert ["no client has asked" in one.text for one in found] == [True]


def test_a_backup_that_is_short_or_damaged_is_found(run: Run, tmp_path: Path) -> None:
    copy = Path(shutil.copytree(run.backup, tmp_path / "copy"))
    last = max(copy.glob("*-txns-*"))
    last.write_bytes(last.read_bytes()[:-9])
    [found] = verdict.backed_up(run.history, TOP, copy)
    assert "cannot be read" in found.text
    last.unlink()
    [found] = verdict.backed_up(run.history, TOP, copy, upto=run.last_zxid)
    assert "it ends at" in found.text


Alteration = Callable[[Change], list[Change]]
ALTERATIONS: dict[str, tuple[str, Alteration, str]] = {
    "write lost": ("setData", lambda one: [], "missing"),
    "create lost": ("create", lambda one: [], "missing"),
    "delete lost": ("delete", lambda one: [], "missing"),
    "write twice": ("setData", lambda one: [one, replace(one)], "twice"),
    "other value": ("setData", lambda one: [replace(one, value="other")], "missing"),
    "other version": ("setData", lambda one: [replace(one, version=10**6)], "missing"),
    "other zxid": ("setData", lambda one: [replace(one, zxid=one.zxid - 1)], "missing"),
    "other session": ("setData", lambda one: [replace(one, session=7)], "missing"),
    "invented write": ("setData", lambda one: [one, replace(one, value="other")], "no client"),
    "invented znode": ("create", lambda one: [one, replace(one, path=f"{TOP}/x")], "no client"),
    "session ends early": ("end", lambda one: [replace(one, zxid=1)], "no client"),
    "another session ends": ("end", lambda one: [replace(one, session=7)], "no client"),
}


@pytest.mark.parametrize("name", ALTERATIONS)
def test_an_altered_record_is_found(run: Run, name: str) -> None:
    op, alter, expected = ALTERATIONS[name]
    changes, spans = records.read(backup_history(FolderStore(run.backup)), TOP)
    told = {one.zxid for one in run.history.ops if one.answered and one.writes}
    at = max(at for at, change in enumerate(changes) if change.op == op and change.zxid in told)
    changes[at : at + 1] = alter(changes[at])
    assert any(expected in text for text, _ in records.differences(run.history, changes, spans))


def test_a_gap_is_accepted_only_where_it_is_declared(run: Run) -> None:
    changes, [(first, last)] = records.read(backup_history(FolderStore(run.backup)), TOP)
    written = [change for change in changes if change.path == f"{TOP}/r0"]
    lost = written[len(written) // 2]
    changes.remove(lost)
    declared = [(first, lost.zxid - 1), (lost.zxid, last)]
    assert list(records.differences(run.history, changes, declared)) == []
    unanswered = [
        replace(op, returned=None) if any(s.mzxid == lost.zxid for s in op.states) else op
        for op in run.history.ops
    ]
    [(text, _)] = records.differences(History(ops=unanswered), changes, [(first, last)])
    assert "a gap that is not declared" in text
