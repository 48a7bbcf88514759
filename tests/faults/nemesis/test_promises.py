"""The checks of connections, connected lock holders, staleness and the order within a session."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.faults.chaos.history import History, Kind, Loss, Mark, Note, Op, State
from tests.faults.nemesis import cold, connections, records, verdict
from tests.faults.nemesis.lifetimes import Promises
from tests.faults.nemesis.plan import Fault
from tests.faults.nemesis.safeguards import SAFEGUARDS
from tests.faults.nemesis.substitutions import Outdated, Substitution
from tests.faults.nemesis.topology import Layout, Modes, Topology
from tests.harness.servers import ROOT
from tests.harness.wire import SESSION_EXPIRED

FOLLOWER, OBSERVER = 1, 4
RELAYED = Modes(Layout.RELAY)
STALE = Modes(Layout.GROUPS, max_staleness_s=60)
NEW_ROLE = "T INFO peer member.role role=looking\n"


def mark(note: Note, second: int, client: int, text: str = "", sid: int = FOLLOWER) -> Mark:
    """A tick is a second, and each client has the session of its number."""
    return Mark(note, second, second, client, client, text, timeout_s=60, host=str(sid))


def op(kind: Kind, second: int, client: int, path: str = "/r", *, zxid: int = 0) -> Op:
    """An operation that is answered in the next second if it has a zxid."""
    states = (State(path, f"v{second}", zxid, zxid),) if kind is Kind.SET else ()
    sent = Op(client, client, kind, path, second, zxid=zxid, states=states, called_s=second)
    return replace(sent, returned=second + 1, returned_s=second + 1) if zxid else sent


def is_ruled_out(
    *,
    sid: int = FOLLOWER,
    lost_at: int = 12,
    why: Loss = Loss.CLOSED,
    in_flight: Kind = Kind.SET,
    modes: Modes = RELAYED,
    fault: Fault | None = None,
    log: str = "",
) -> bool:
    """The verdict on a connection that has completed a write of second 10."""
    marks = [mark(Note.ATTACHED, 1, 7, sid=sid), mark(Note.LOST, lost_at, 7, why, sid)]
    history = History([op(Kind.SET, 10, 7, zxid=1), op(in_flight, 11, 7)], marks=marks)
    period = connections.Period(0, 100, [fault] if fault else [], {sid: log})
    topology = Topology("ZZZZ", 3, modes=modes)
    return bool(list(connections.ruled_out(history, topology, {str(sid): sid}, [period])))


def test_a_connection_is_lost_only_by_a_fault_of_its_own_member() -> None:
    assert is_ruled_out()
    assert is_ruled_out(why=Loss.SILENCE)
    assert not is_ruled_out(why=Loss.DROPPED)
    assert not is_ruled_out(fault=Fault("kill", (FOLLOWER,)))
    assert is_ruled_out(fault=Fault("kill", (2,)))
    assert not is_ruled_out(fault=Fault("kill-process", (FOLLOWER,), process="frontend 1"))
    assert is_ruled_out(fault=Fault("kill-process", (FOLLOWER,), process="peer"))
    assert is_ruled_out(fault=Fault("reset", (FOLLOWER,)))


def test_a_connection_outlives_a_role_unless_its_write_has_no_fence() -> None:
    assert is_ruled_out(log=NEW_ROLE)
    assert not is_ruled_out(log="T INFO peer member.synchronising by=SNAP zxid=0x1\n")
    assert not is_ruled_out(log=NEW_ROLE, modes=Modes(local_sessions=True))
    assert not is_ruled_out(log=NEW_ROLE, sid=OBSERVER)
    assert is_ruled_out(log=NEW_ROLE, sid=OBSERVER, in_flight=Kind.SYNC)
    assert is_ruled_out(log=NEW_ROLE, sid=OBSERVER, modes=Modes())
    assert is_ruled_out(sid=OBSERVER)


def test_after_the_wait_for_a_leader_only_the_readers_of_an_observer_stay() -> None:
    assert not is_ruled_out(lost_at=15)
    assert not is_ruled_out(lost_at=15, modes=STALE, in_flight=Kind.GET)
    assert not is_ruled_out(lost_at=15, modes=STALE, sid=OBSERVER)
    assert is_ruled_out(lost_at=15, modes=STALE, sid=OBSERVER, in_flight=Kind.GET)
    assert not is_ruled_out(lost_at=71, modes=STALE, sid=OBSERVER, in_flight=Kind.GET)


def checks(history: History, promises: Promises) -> set[str]:
    return {one.check for one in verdict.by_own_checker(history, promises)}


@pytest.mark.parametrize(("lost_at", "found"), [(19, set()), (21, {"locks"})])
def test_a_lock_is_held_until_the_library_reports_the_loss(lost_at: int, found: set[str]) -> None:
    """The first holder is silent from second 6 on. The second holder begins in second 20."""
    history = History()
    for client, asked, acquired in ((1, 3, 5), (2, 7, 20)):
        create = op(Kind.CREATE, asked, client, f"/lock/{client}-", zxid=client)
        lock = f"{create.path}{client:010}"
        history.ops.append(replace(create, created=lock, sequential=True, ephemeral=True))
        history.marks += [mark(Note.ATTACHED, client, client)]
        history.marks += [mark(Note.LOCKED, acquired, client, lock)]
    history.marks.append(mark(Note.LOST, lost_at, 1))
    history.marks.sort(key=lambda one: one.tick)
    assert checks(history, Promises(leases=True, connected=True)) == found
    assert checks(history, Promises(leases=True)) == set()


def test_no_reply_says_that_the_session_of_a_connection_has_expired() -> None:
    refused = replace(op(Kind.SET, 2, 1, zxid=1), err=SESSION_EXPIRED)
    history = History([refused], marks=[mark(Note.ATTACHED, 1, 1)])
    assert checks(history, Promises(connected=True)) == {"answers"}
    assert checks(history, Promises()) == set()


def test_a_local_session_may_end_until_it_has_an_ephemeral_znode() -> None:
    marks = [mark(Note.ATTACHED, 1, 1), mark(Note.EXPIRED, 30, 1)]
    history = History([op(Kind.SET, 2, 1, zxid=1), op(Kind.SET, 25, 1, zxid=2)], marks=marks)
    assert checks(history, Promises()) == {"sessions"}
    assert checks(history, Promises(local_sessions=True)) == set()
    history.ops.append(replace(op(Kind.CREATE, 27, 1, "/e/1", zxid=3), ephemeral=True))
    assert checks(history, Promises(local_sessions=True)) == {"sessions"}


def test_an_observer_may_lack_a_write_for_a_limited_time() -> None:
    marks = [mark(Note.ATTACHED, 1, 1), mark(Note.ATTACHED, 2, 2, sid=OBSERVER)]
    reads = [op(Kind.GET, second, 2, zxid=1) for second in (12, 14)]
    history = History([op(Kind.SET, 4, 1, zxid=2), *reads], marks=marks)
    assert [one.tick for one in verdict.too_old(history, [str(OBSERVER)], 8)] == [15]
    assert not list(verdict.too_old(history, [str(FOLLOWER)], 8))


def test_an_abandoned_write_must_not_follow_a_later_write_of_its_session() -> None:
    history = History([op(Kind.SET, 1, 1), op(Kind.SET, 2, 1, zxid=5), op(Kind.SET, 3, 2)])

    def found(*values: str) -> int:
        changes = [records.Change(n, "setData", "/r", 0, value) for n, value in enumerate(values)]
        return len(list(records.overtaken(history, changes)))

    assert found("v3", "v1", "v2") == 0
    assert found("v2", "v1", "v3") == 1


@pytest.mark.parametrize("name", SAFEGUARDS)
def test_each_safeguard_can_be_switched_off(name: str) -> None:
    safeguard = SAFEGUARDS[name]
    assert len(safeguard.plan.episodes) == len(safeguard.episodes)
    for substitution in safeguard.substitutions:
        compile(substitution.applied(ROOT), substitution.path, "exec")


def test_the_caches_can_be_shrunk() -> None:
    for substitution in cold.SUBSTITUTIONS:
        compile(substitution.applied(ROOT), substitution.path, "exec")


def test_a_substitution_that_does_not_match_is_an_error() -> None:
    with pytest.raises(Outdated, match="0 times"):
        Substitution("zkd/zab/sessions/leases.py", "no such line", "").applied(ROOT)
