"""A member that finds its tree to be another one than the leader's, until it has a new one."""

from __future__ import annotations

import json
import os
import re
from pathlib import Path
from typing import Any

import pytest
from member_support import NODE, Member

from zkd.base.bus import messages as bus
from zkd.base.bus.txns import BODY, ZXID
from zkd.base.jute.protocol import Op
from zkd.base.jute.quorum import Kind
from zkd.server.peer.member.health.divergence import OPEN_NAME, Divergence
from zkd.tree.state import Applied
from zkd.zab.inputs import Disconnected


class Links:
    """Connections to other servers: there are none."""

    def __init__(self) -> None:
        self.by_number: dict[int, Any] = {}
        self.closed: list[Any] = []

    def close(self, output: Any) -> None:
        self.closed.append(output)


def divergence_of(member: Member, left: list[str]) -> Divergence:
    links: Any = Links()
    loop: Any = member.loop
    parts, data = member.parts, member.config.data_dir
    driver, validator = member.driver, parts.validator
    return Divergence(loop, parts.log, data, driver, links, validator, parts.metrics, left.append)


def wrong(member: Member) -> Applied:
    """The leader proposes a transaction after which its tree is another one."""
    leader = Member(member.config.data_dir / "leader")
    leader.lead()
    leader.asks((5, 0, bus.NEW_SESSION, (10000, [])), (5, 1, Op.CREATE, NODE))
    first, second = ((txn[ZXID], txn[BODY]) for txn in leader.stores())
    body = second[1][:-1] + bytes([second[1][-1] ^ 1])  # the last byte of its digest
    member.packets((Kind.PROPOSAL, *first, None), (Kind.PROPOSAL, second[0], body, None))
    (applied,) = member.fenced
    found: Applied = applied
    return found


def test_a_learner_whose_tree_differs_leaves_and_remembers_it(tmp_path: Path) -> None:
    member = Member(tmp_path)
    member.learn()
    left: list[str] = []
    divergence = divergence_of(member, left)
    applied = wrong(member)
    assert [txn[ZXID] for txn in member.stores()] == [], "nothing of the batch goes to the log"
    assert divergence.fences(applied)
    assert not left, "not within a step of the core"
    member.loop.run()
    assert [bool(re.search(r"differs .*server 3", why)) for why in left] == [True]
    kept = json.loads((member.config.data_dir / OPEN_NAME).read_text())
    assert (kept["leader"], kept["sound"], kept["paths"]) == (3, True, ["/", "/a"])
    again = divergence_of(member, left)
    assert (again.doubts, again.sound) == (3, True)
    again.healed(applied.zxid)
    assert (again.doubts, again.sound) == (None, True)
    assert not (member.config.data_dir / OPEN_NAME).exists()


def test_a_leader_that_is_outvoted_does_not_believe_itself(tmp_path: Path) -> None:
    member = Member(tmp_path)
    member.lead()
    divergence = divergence_of(member, [])
    divergence.outvoted("two others have another tree")
    assert not divergence.sound
    assert not divergence_of(member, []).sound


def test_a_file_that_cannot_be_read_is_no_reason_to_trust_the_tree(tmp_path: Path) -> None:
    member = Member(tmp_path)
    (member.config.data_dir / OPEN_NAME).write_text("{")
    assert not divergence_of(member, []).sound


def test_a_learner_whose_role_ends_with_the_difference_begins_anew(tmp_path: Path) -> None:
    """Its disk answers nothing from then on, so the present core would never vote again."""
    member = Member(tmp_path)
    member.learn()
    left: list[str] = []
    assert divergence_of(member, left).fences(wrong(member))
    member.driver.feed(Disconnected(1, "closed"))
    member.loop.run()
    assert [bool(re.search(r"differs .*server 3", why)) for why in left] == [True]


def test_a_failed_write_leaves_the_earlier_evidence_whole(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    member = Member(tmp_path)
    member.lead()
    divergence = divergence_of(member, [])
    divergence.outvoted("first")

    def fail(_: int) -> None:
        raise OSError("the disk fails")

    monkeypatch.setattr(os, "fsync", fail)
    divergence.outvoted("second")
    assert json.loads(divergence.path.read_text())["reason"] == "first"
