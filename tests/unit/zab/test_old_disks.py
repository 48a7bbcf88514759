"""A voter whose disk is behind its mark counts only after a synchronization."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import Mock

import pytest

from tests.faults.zab.group import SETTINGS, Group
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.server.peer.member.persistence.progress_file import ProgressFile
from zkd.zab.outputs import SaveProgress
from zkd.zab.progress import DiskMarks, merged, owner_of

PATIENT = replace(
    SETTINGS, side_connections=True, election=replace(SETTINGS.election, witness_ms=1000)
)


def serving(observers=0, *, earlier_release=(), settings=PATIENT, **options):
    founding = replace(settings, election=replace(settings.election, founds=True))
    group = Group(3, observers, settings=founding, **options)
    group.identifying = set(group.nodes)
    group.marking = group.identifying.difference(earlier_release)
    group.without = frozenset({"future"})
    group.start(1, 3)
    assert group.run(5000, lambda: group.all_serve(1, 3))
    group.settings = settings
    group.start(*group.nodes.keys() - {1, 3})
    assert group.run(5000, group.all_serve)
    write(group, b"old")
    return group


def write(group, body):
    """Write often enough for every member to store a mark."""
    for _ in range(5):
        assert group.write(body)
        group.run(300)


def roll_back(group, *, witnessed=True):
    """Server 1 misses writes, all servers stop, and server 2 gets an old disk."""
    copy = group.nodes[2].disk.copy()
    if witnessed:
        write(group, b"witnessed")
    group.nodes[1].crash()
    write(group, b"new")
    for node in group.nodes.values():
        node.crash()
    group.mount(group.nodes[2], copy)


def assert_waits_for_server_3(group):
    assert not group.run(5000, group.leader)
    for node in group.nodes.values():
        group.restart(node)
    assert group.run(10_000, group.all_serve)
    assert group.nodes[2].applied[-1][1] == b"new"
    assert not group.nodes[2].disk.progress.rolled_back


@pytest.mark.parametrize("earlier_release", [(), (2,)])
def test_an_old_disk_completes_no_quorum(earlier_release):
    group = serving(earlier_release=earlier_release)
    roll_back(group)
    group.start(1, 2)
    assert_waits_for_server_3(group)


@pytest.mark.parametrize("by_master", [(), (4,)])
def test_a_late_observer_is_a_witness_and_need_not_stay(by_master):
    settings = replace(PATIENT, observer_master=True)
    group = serving(1, earlier_release=(1,), settings=settings, by_master=by_master)
    roll_back(group, witnessed=False)
    group.start(1, 2)
    group.run(700)
    group.start(4)
    group.run(300)
    for sid in (2, 4):
        group.nodes[sid].crash()
    group.start(2)
    assert_waits_for_server_3(group)


@pytest.mark.parametrize("earlier_release", [(), (1,)])
def test_a_voter_that_was_heard_and_has_left_is_still_awaited(earlier_release):
    group = serving(earlier_release=earlier_release)
    roll_back(group, witnessed=bool(earlier_release))
    group.start(2, 3)
    assert not group.run(3000, group.leader)
    group.nodes[3].crash()
    group.start(1)
    assert_waits_for_server_3(group)


@pytest.mark.parametrize("ensemble", ["the same", "another"])
def test_no_mark_blocks_an_election_for_ever(ensemble):
    group = serving()
    for node in group.nodes.values():
        node.crash()
        owner = node.disk.identity.id if ensemble == "the same" else "f" * 16
        node.disk.progress = DiskMarks(owner, dict.fromkeys(group.nodes, 99 << 32))
    if ensemble == "the same":
        group.start()
        assert group.run(5000, group.all_serve)
        write(group, b"corrects the marks")
        for node in group.nodes.values():
            node.crash()
    group.start(1, 2)
    assert group.run(5000, lambda: group.all_serve(1, 2))


def test_a_restore_clears_the_flag_of_a_disk_without_an_ensemble_id():
    assert owner_of(EnsembleIdentity()) != owner_of(EnsembleIdentity().renewed(5))


def test_a_learner_keeps_what_a_new_leader_does_not_know():
    own, leaders = {1: 9, 2: 9, 3: 5 << 32, 7: 9}, {1: 4, 3: 2 << 32}
    assert merged(own, leaders, 2, {1, 2, 3}) == {1: 9, 2: 9, 3: 2 << 32}


@pytest.mark.parametrize("content", [b"", b"[]", b"\xff", DiskMarks("", {1: 1 << 63}).encode()])
def test_a_damaged_file_is_reported_and_replaced(tmp_path, content):
    (tmp_path / "progress.json").write_bytes(content)
    log, marks = Mock(), DiskMarks("a" * 16, {1: 5}, rolled_back=True)
    file = ProgressFile(tmp_path, log)
    assert (file.latest, log.warning.call_count) == (DiskMarks(), 1)
    file.save(SaveProgress(marks, durable=True))
    assert ProgressFile(tmp_path, log).latest == marks
