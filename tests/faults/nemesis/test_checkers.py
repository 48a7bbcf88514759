"""Which of the two checkers finds which planted fault; neither finds one in a correct history."""

from __future__ import annotations

import random
from dataclasses import replace
from itertools import islice

import pytest

from tests.faults.chaos import model
from tests.faults.chaos.history import History, Kind, Op, State
from tests.faults.nemesis import linearizability, verdict
from tests.faults.nemesis.lifetimes import Promises
from tests.faults.nemesis.model import FAULTS, LockModel, with_synced_reads
from tests.harness.wire import BAD_VERSION

OWN_CHECK = model.FAULTS | {"ephemeral lost": "ephemerals"} | FAULTS
"""The project's checker finds every fault, by this check."""
ALSO_BY_PORCUPINE = {
    "lost write",
    "write undone",
    "stale read",
    "invented value",
    "write done twice",
    "version stands still",
    "multi torn",
    "version ignored",
    "right version refused",
}
"""The other faults leave the registers linearizable."""
AT_TIMES_BY_PORCUPINE = {"read older than its zxid"}
"""Such a read is linearizable unless another client has read the newer value before."""
RUNS = 3


@pytest.mark.needs("go")
@pytest.mark.parametrize("seed", range(12))
def test_nothing_is_found_in_a_correct_history(seed: int) -> None:
    history = with_synced_reads(LockModel(seed).run())
    assert any(op.guard and op.answered for op in history.ops)
    assert verdict.judge(history, Promises(leases=True)) == []


@pytest.mark.needs("go")
@pytest.mark.parametrize("fault", OWN_CHECK)
def test_planted_fault_is_found(fault: str) -> None:
    kind = LockModel if fault in FAULTS else model.Model
    runs = ((server, server.run()) for server in (kind(seed, fault) for seed in range(40)))
    histories = list(islice((history for server, history in runs if server.planted), RUNS))
    assert len(histories) == RUNS
    promises = Promises(leases=kind is model.Model or fault == "expired session reads")
    for history in histories:
        found = {one.check for one in verdict.judge(with_synced_reads(history), promises)}
        assert OWN_CHECK[fault] in found
        if fault not in AT_TIMES_BY_PORCUPINE:
            assert ("porcupine" in found) == (fault in ALSO_BY_PORCUPINE)


@pytest.mark.needs("go")
def test_checks_can_be_allowed() -> None:
    history = with_synced_reads(model.Model(0, "lost write").run())
    found = verdict.judge(history, allow=["registers", "contents", "watches"])
    assert {one.check for one in found} == {"porcupine"}


def _set(called: int, returned: int | None, version: int = -1, expected: int = -1) -> Op:
    state = State("/r", f"v{called}", version=version)
    return Op(0, 0, Kind.SET, "/r", called, returned, states=(state,), expected=expected)


def _get(called: int, returned: int, value: str, version: int) -> Op:
    state = State("/r", value, version=version)
    return Op(0, 0, Kind.GET, "/r", called, returned, states=(state,), synced=called)


def _found(*ops: Op, timeout_s: float = 60.0, plain: bool = False) -> list[str]:
    found = linearizability.violations(History(ops=list(ops)), timeout_s=timeout_s, plain=plain)
    return [one.check for one in found]


@pytest.mark.needs("go")
def test_porcupine_names_the_operation_that_fits_no_order() -> None:
    stale = _get(5, 6, "v1", 1)
    [found] = linearizability.violations(History(ops=[_set(1, 2, 1), _set(3, 4, 2), stale]))
    assert "beyond 'v3' of version 2 to client 0's get of /r (5..6)" in found.text
    assert _found(_set(1, 2, 1), _set(3, 4, 2), replace(stale, synced=0)) == []
    assert _found(_set(1, 2, 1), _set(3, 5, 2), replace(_get(6, 7, "v1", 1), synced=4)) == []


@pytest.mark.needs("go")
def test_a_timeout_of_porcupine_is_no_pass() -> None:
    """Without the shortcuts, it would try 2 ** 60 sets of unanswered writes."""
    ops = [*(_set(tick, None) for tick in range(1, 61)), _get(100, 101, "invented", 30)]
    assert _found(*ops, timeout_s=0.05, plain=True) == ["porcupine timeout"]
    assert _found(_set(1, 2, 1), timeout_s=0) == ["porcupine timeout"]
    assert _found(*ops) == ["porcupine"]


@pytest.mark.needs("go")
def test_a_long_history_with_many_unanswered_writes_is_judged_to_its_end() -> None:
    """Of every three writes one is answered, one is applied without an answer, and one is lost."""
    ops = []
    for number in range(1, 3001):
        tick = 10 * number
        ops += [_set(tick, None), _set(tick + 1, None), _set(tick + 2, tick + 3, 2 * number)]
    assert _found(*ops, _get(40_000, 40_001, "v30002", 6000)) == []
    assert _found(*ops, _get(40_000, 40_001, "v29992", 5998)) == ["porcupine"]


def _random_register(rng: random.Random, path: str, first_tick: int) -> list[Op]:
    """Operations that take effect in one order, and are then called and answered at random."""
    ticks = iter(range(first_tick, first_tick + 100))
    ops, now = [], State(path, "", version=0)
    for number in range(8):
        op = Op(0, 0, Kind.SET, path, 0, 0, states=(State(path, f"v{number}"),))
        op = replace(op, expected=rng.choice((-1, now.version, max(now.version - 1, 0))))
        if rng.random() < 0.25:
            op = replace(op, kind=Kind.GET, states=(now,), expected=-1)
        elif op.expected not in (-1, now.version):
            op = replace(op, err=BAD_VERSION)
        elif rng.random() < 0.2:
            op = replace(op, returned=None)
        else:
            now = State(path, f"v{number}", version=now.version + 1)
            op = replace(op, returned=None) if rng.random() < 0.5 else replace(op, states=(now,))
        ops.append(op)
    moments = sorted((at + rng.uniform(-2, 2), at) for at in range(len(ops)) for _ in range(2))
    for (_, at), tick in zip(moments, ticks, strict=False):
        if not ops[at].called:
            ops[at] = replace(ops[at], called=tick, synced=0 if ops[at].writes else tick)
        elif ops[at].returned is not None:
            ops[at] = replace(ops[at], returned=tick)
    return ops


@pytest.mark.needs("go")
def test_the_shortcuts_do_not_change_porcupines_verdict() -> None:
    rng = random.Random(1)
    registers = 500
    ops = [op for n in range(registers) for op in _random_register(rng, f"/{n}", 100 * n + 1)]
    quick, plain = (
        {one.text.split()[0] for one in linearizability.violations(History(ops=ops), plain=plain)}
        for plain in (False, True)
    )
    assert quick == plain
    assert 0.1 < len(plain) / registers < 0.9


def test_figures_count_acknowledged_writes_only() -> None:
    write, read = _set(1, 2), _get(1, 2, "", 0)
    ops = [replace(write, returned_s=seconds) for seconds in (1.0, 3.0, 8.0, 20.0)]
    ops += [replace(read, returned_s=5.0), replace(write, returned_s=6.0, err=BAD_VERSION)]
    history = History(ops=[*ops, _set(1, None)])
    assert verdict.acknowledged_writes(history) == 4
    assert verdict.longest_without_writes(history.ops, 0.0, 10.0) == 5.0
    assert verdict.longest_without_writes(history.ops, 7.0, 15.0) == 7.0
    assert verdict.longest_without_writes(history.ops, 9.0, 11.0) == 2.0
