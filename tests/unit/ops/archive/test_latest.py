"""The last changes are read from the end of a history, and are the end of its whole listing."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from itertools import pairwise, product
from pathlib import Path

import pytest
from click.testing import CliRunner

from tests.unit.ops.archive.archives import NAME, archive
from tests.unit.ops.archive.machines import EMPTY, Machine, history_of, named
from tests.unit.ops.archive.test_indexes import create, encoded, multi
from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.protocol import Op
from zkd.cli.history import history as history_command
from zkd.ops.archive import scanning, timeline
from zkd.ops.archive.callers import OPEN, Caller
from zkd.ops.archive.changes import Wanted
from zkd.ops.archive.history import ArchiveHistory, Moment
from zkd.ops.archive.latest import last_changes
from zkd.ops.archive.segment import Segment
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.archive.store import FolderStore

PATHS = ("/a", "/a/b", "/a/c", "/ab", "/z", "/z/a")
UNLISTED_END = Op.CLOSE_SESSION, None


@pytest.fixture(autouse=True)
def small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(timeline, "FILTERED_BYTES", 0)
    monkeypatch.setattr(scanning, "DECODE_STEP", 3)
    monkeypatch.setattr(scanning, "LOG_STEP", 10)


@pytest.fixture
def work(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Counts the files that are read, the rows from the log, and the decoded transactions."""
    counts: Counter[str] = Counter()

    def count(owner: object, name: str, what: str, amount=lambda _: 1) -> None:
        original = getattr(owner, name)

        def counted(*arguments):
            result = original(*arguments)
            counts[what] += amount(result)
            return result

        monkeypatch.setattr(owner, name, counted)

    count(Segment, "decode", "files")
    count(ServerTimeline, "from_log", "rows", lambda segment: len(segment or ()))
    count(txn, "decode", "decoded")
    return counts


def set_data(path: str, data: bytes = b"x"):
    return Op.SET_DATA, rec.SetDataTxn(path, data, 1)


def put_files(folder: Path, steps: list, size: int = 20) -> None:
    bodies = encoded(steps)
    for after in range(0, len(bodies), size):
        segment = Segment.of(after, bodies[after : after + size])
        timeline.put_segment(FolderStore(folder), NAME, segment)


def printed_zxids(source: Path, *words: str) -> list[int]:
    result = CliRunner().invoke(history_command, [*words, "-s", str(source)])
    assert result.exit_code == 0, result.output
    return [int(line.split()[1], 16) for line in result.stdout.splitlines()[1:]]


# -- the same answer -----------------------------------------------------------------------------


def random_steps(chance: random.Random) -> Iterator[tuple[int, tuple]]:
    """Sessions that write a few znodes in phases, so that some files lack a path."""
    owners: dict[str, int] = {}
    sessions, paths = [], PATHS
    for number in range(1, 150):
        if len(sessions) < 3:
            sessions.append(chance.choice((number, -number)))
            yield sessions[-1], (Op.CREATE_SESSION, rec.CreateSessionTxn(1000))
        if number % 15 == 0:
            paths = tuple(chance.sample(PATHS, 2))
        session, path, kind = chance.choice(sessions), chance.choice(paths), chance.random()
        if kind < 0.1:
            sessions.remove(session)
            owned = sorted(path for path, owner in owners.items() if owner == session)
            owners = {path: owner for path, owner in owners.items() if owner != session}
            listed = Op.CLOSE_SESSION, rec.CloseSessionTxn(owned)
            yield session, chance.choice((listed, UNLISTED_END))
            continue
        if kind < 0.15:
            yield session, multi(set_data(path), (Op.ERROR, rec.ErrorTxn(-101)))
            continue
        if path not in owners:
            owners[path] = chance.choice((0, session, session))
            step = create(path, ephemeral=bool(owners[path]))
        elif kind < 0.3:
            del owners[path]
            step = Op.DELETE, rec.DeleteTxn(path)
        else:
            step = set_data(path, chance.choice(PATHS).encode())
        yield session, multi(step, set_data(chance.choice(paths))) if kind > 0.8 else step


def put_random_files(chance: random.Random, store: FolderStore, name: str, bodies: list[bytes]):
    """Files with gaps and overlaps, and with the callers of some sessions."""
    for after, upto in pairwise([0, *sorted(chance.sample(range(1, len(bodies)), 14))]):
        if chance.random() < 0.85:
            segment = Segment.of(after, bodies[after : upto + chance.choice((0, 0, 0, 4))])
            known = (session for session in sorted(segment.sessions()) if chance.random() < 0.5)
            segment.callers = [Caller(session, 1, OPEN, name, "", 1) for session in known]
            timeline.put_segment(store, name, segment)


@pytest.mark.parametrize("seed", range(12))
def test_the_last_changes_are_the_end_of_all_changes(tmp_path: Path, seed: int) -> None:
    chance = random.Random(seed)
    steps = list(random_steps(chance))
    bodies = encoded(steps)
    machine = Machine(tmp_path / "data", tmp_path / "to").install(EMPTY, named(1))
    with machine._log() as log:
        log.append(list(enumerate(bodies, 1)))
    with closing(ServerTimeline(machine.data, machine.data)) as present:
        present.store.path.mkdir()
        put_random_files(chance, present.store, present.name, bodies)
        present.list_again(present.store.names())
        for name in (NAME, "0000000b")[: 1 + seed % 2]:
            put_random_files(chance, FolderStore(machine.to), name, bodies)
        histories = ArchiveHistory([present], ""), history_of(machine.to)
        for history, _ in product(histories, range(30)):
            wanted = Wanted(
                chance.choice(("/", *PATHS)),
                chance.random() < 0.5,
                chance.sample(("create", "delete", "setData"), chance.choice((0, 0, 1, 2))),
                chance.choice(steps)[0] % (1 << 64) if chance.random() < 0.2 else None,
            )
            early, late = sorted(chance.sample(range(len(steps)), 2))
            since, until = (
                chance.choice((None, None, Moment(zxid), Moment(time_ms=1000 * zxid)))
                for zxid in (early, late)
            )
            changes = history.changes(
                wanted.path, recursive=wanted.recursive, since=since, until=until
            )
            expected = list(filter(wanted.admits, changes))
            count = chance.choice((1, 2, 5, 1000))
            assert list(last_changes(history, wanted, count, since, until)) == expected[-count:]


@pytest.mark.parametrize("earlier", [0, 200], ids=["few earlier changes", "many earlier changes"])
def test_an_unlisted_end_is_found_in_a_file_that_lacks_the_path(tmp_path: Path, earlier: int):
    steps = [(2, create("/a/lock", ephemeral=True)), *[(1, set_data("/a"))] * (39 + earlier)]
    put_files(tmp_path, [*steps, *[(1, set_data("/z"))] * 50, (2, UNLISTED_END)])
    assert printed_zxids(tmp_path, "/a", "-R", "-n", "2") == [len(steps), len(steps) + 51]


def test_a_listed_end_deletes_only_what_it_lists(tmp_path: Path) -> None:
    """The znode was deleted in the gap."""
    end = Op.CLOSE_SESSION, rec.CloseSessionTxn([])
    steps = [create("/a", ephemeral=True), (Op.DELETE, rec.DeleteTxn("/a")), end]
    put_files(tmp_path, [(2, step) for step in steps], size=1)
    next(tmp_path.glob(f"*-txns-{1:016x}-*")).unlink()
    assert printed_zxids(tmp_path, "/a") == [1]


def test_files_that_were_joined_since_the_listing_are_found(tmp_path: Path) -> None:
    archive(tmp_path, (0, 3), (3, 6), (6, 9))
    history = history_of(tmp_path)
    for file in tmp_path.iterdir():
        file.unlink()
    archive(tmp_path, (0, 9))
    assert [change.zxid for change in last_changes(history, Wanted("/a"), 7)] == [*range(3, 10)]


# -- the work ------------------------------------------------------------------------------------


@pytest.mark.parametrize("words", [["/busy"], ["/", "-R"], ["/busy", "--op", "setData"]])
def test_the_last_changes_take_the_last_file(tmp_path: Path, work: Counter[str], words: list[str]):
    put_files(tmp_path, [(1, set_data("/busy"))] * 400)
    assert printed_zxids(tmp_path, *words, "-n", "10") == [*range(391, 401)]
    assert work == {"files": 1, "decoded": 10}


def test_the_last_changes_take_the_end_of_the_log(tmp_path: Path, work: Counter[str]) -> None:
    machine = Machine(tmp_path / "data", tmp_path / "to").install(EMPTY, named(1))
    with machine._log() as log:
        log.append(list(enumerate(encoded([(1, set_data("/busy"))] * 400), 1)))
    assert printed_zxids(machine.data, "/busy", "-n", "10") == [*range(391, 401)]
    assert work == {"rows": 10, "decoded": 10}


def test_a_quiet_znode_takes_only_its_files(tmp_path: Path, work: Counter[str]) -> None:
    put_files(tmp_path, [*[(1, set_data("/quiet"))] * 40, *[(1, set_data("/busy"))] * 400])
    assert printed_zxids(tmp_path, "/quiet", "-n", "10") == [*range(31, 41)]
    assert work == {"files": 2, "decoded": 10}


@pytest.mark.parametrize("words", [["--op", "delete"], ["--session", "0x2"]])
def test_other_operations_and_sessions_are_not_decoded(
    tmp_path: Path, work: Counter[str], words: list[str]
) -> None:
    put_files(tmp_path, [(2, (Op.DELETE, rec.DeleteTxn("/a"))), *[(1, set_data("/busy"))] * 400])
    assert printed_zxids(tmp_path, "/", "-R", *words, "-n", "10") == [1]
    assert work["decoded"] == 1


def test_an_unlisted_end_takes_only_the_life_of_its_session(tmp_path: Path, work: Counter[str]):
    opening = Op.CREATE_SESSION, rec.CreateSessionTxn(1000)
    life = [(2, opening), (2, create("/lock", ephemeral=True)), (2, UNLISTED_END)]
    put_files(tmp_path, [*[(1, set_data("/busy"))] * 400, *life])
    assert printed_zxids(tmp_path, "/", "-R", "-n", "2") == [402, 403]
    assert work["decoded"] < 10
    assert work["files"] <= 5  # of 21


def test_the_first_change_does_not_wait_for_the_rest_of_its_file(tmp_path: Path, work: Counter):
    """A query with LIMIT relies on this."""
    put_files(tmp_path, [(1, set_data("/busy"))] * 400, size=400)
    assert next(history_of(tmp_path).changes("/busy")).zxid == 1
    assert work["decoded"] == 1
