"""A member from the first word of its storage on: nobody answers from the other servers."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from pathlib import Path
from time import monotonic
from typing import Any
from unittest.mock import Mock

import pytest
from member_support import LIMITS, SERVERS, Loop
from peer_support import FRONT_END, LAUNCH, Child, configured

from tests.harness.errors import assert_facts
from tests.unit.server.peer.peer_support import Exactly, only
from zkd.base.bus import messages as bus
from zkd.server.peer.member.coordination.leader_move import STARTING
from zkd.server.peer.member.process import MemberProcess
from zkd.server.peer.wire.link import Link
from zkd.storage.txnlog.log import MAX_ZXID
from zkd.tree.state import TreeState
from zkd.zab import outputs as o
from zkd.zab.electing.votes import ServerState
from zkd.zab.outputs import Serving


class Server:
    def __init__(self, folder: Path, **keys: str) -> None:
        self.child = Child(configured(folder, **SERVERS, **LIMITS, **keys))
        self.bus = self.child.bus
        self.loop = Loop()
        loop: Any = self.loop
        child: Any = self.child
        self.peer = MemberProcess(child, loop)

    def hears(self, message: tuple[Any, ...]) -> None:
        self.peer.handlers[type(message)](message)

    def launches(self, **launches: int) -> None:
        assert self.child.on_launches is not None
        self.child.on_launches(launches)

    def asked(self, **what: Any) -> dict[str, Any]:
        """The answer to a QUERY."""
        self.hears(bus.QueryMessage(1, what, ("admin", 1)))
        ((answer,),) = self.bus.take("answers")
        found: dict[str, Any] = answer
        return found


@pytest.fixture(name="server")
def _server(tmp_path: Path) -> Iterator[Server]:
    server = Server(tmp_path)
    server.launches(storage=3)
    assert server.bus.take("storage") == [Exactly(bus.OpenMessage(LAUNCH))]
    yield server
    assert server.peer.failure is None


def opened(incarnation: int) -> tuple[Any, ...]:
    return bus.OpenedMessage(LAUNCH, incarnation, 0, 0, 1, 0, 0, "", 0)


def test_before_storage_is_there_nobody_is_served(server: Server) -> None:
    assert server.asked(move_leader=2)["move_refused"] == STARTING
    found = server.asked(parts=["ensemble"])
    assert (found["mode"], found["serving"], found["server_id"]) == ("looking", False, 1)
    assert found["move_refused"] == STARTING
    assert found["observers"] == []


def test_a_server_looks_for_a_leader_when_storage_has_told_what_it_has(server: Server) -> None:
    server.hears(opened(1))
    server.loop.run()
    found = server.asked(parts=["sessions", "metrics"])
    assert (found["mode"], found["state"], found["accepting"]) == ("looking", "looking", False)
    assert found["node_count"] > 0, "the tree is loaded meanwhile"
    assert found["metrics"]["quorum_size"] == 3
    server.hears(bus.JoinMessage("frontend 1", FRONT_END, [(1, 77, [])]))
    assert server.bus.take("frontend 1") == [], "no BEGIN"


def test_a_server_whose_disk_is_full_takes_no_part(server: Server) -> None:
    server.hears(opened(1))
    server.loop.run()
    server.hears(bus.FailedMessage(LAUNCH, 1, 0, "no space"))
    assert server.asked()["hindrance_code"] == "disk_full"
    assert server.peer.driver.core is None
    server.hears(opened(2))
    assert server.asked()["hindrance_code"] == "no_leader"
    assert server.peer.driver.core is not None


def test_the_core_ends_with_the_storage_process(server: Server) -> None:
    server.hears(opened(1))
    server.launches(storage=4)
    assert server.peer.driver.core is None
    assert server.bus.take("storage")[-1] == Exactly(bus.OpenMessage(LAUNCH))
    server.hears(bus.DurableMessage(1, 1, 5, 0, 1))
    assert server.peer.parts.storage.durable == 0, "of an incarnation that is over"


def test_a_refusal_is_logged_once_for_each_leader_and_epoch(
    server: Server, capfd: pytest.CaptureFixture[str]
) -> None:
    refusal = server.peer.lifecycle.conflict
    below = o.LeaderBelow(3, 1, accepted=5, current=5)
    follows, looks = (o.RoleChanged(ServerState.FOLLOWING, 3), o.RoleChanged(ServerState.LOOKING))
    assert not refusal.role_changed(follows)
    for now in (0, 1000, 2000):
        refusal.report(below, now, "")
        assert refusal.role_changed(looks)
        assert refusal.role_changed(follows)
        assert not refusal.repeats, "what happens now is not known yet"
    assert refusal.reason.code == "epoch_conflict"
    assert_facts(refusal.reason.text, "server 1", "epoch 5", "server 3", "epoch 1")
    assert "`zkd init CONFIG --myid 1 --empty`" in refusal.reason.text
    assert not refusal.role_changed(looks), "for another reason"
    assert refusal.reason.code == ""
    for now in (3000, 4000):
        refusal.report(o.LeaderBelow(3, 4, accepted=5, current=4), now, "")
    assert "zkd leader move" in refusal.reason.text
    assert not refusal.role_changed(o.RoleChanged(ServerState.FOLLOWING, 2))
    assert capfd.readouterr().err.count("member.cannot_follow") == 2


def test_deposed_leaders_cause_no_error_and_no_advice_to_empty_the_server(
    server: Server, capfd: pytest.CaptureFixture[str]
) -> None:
    conflict = server.peer.lifecycle.conflict
    for leader, now in ((3, 0.0), (3, 0.01), (2, 1000.0)):
        conflict.report(o.LeaderBelow(leader, 4, accepted=5, current=5), now, "")
        assert conflict.reason.code == "epoch_conflict"
        assert_facts(conflict.reason.text, "epoch 5", f"server {leader}", "epoch 4")
        assert "--empty" not in conflict.reason.text
    log = capfd.readouterr().err
    assert "member.cannot_follow" not in log
    assert "--empty" not in log


def test_storage_hears_what_transfers_need_until_the_role_ends(server: Server) -> None:
    server.hears(opened(1))
    server.bus.take("storage")
    server.peer.network.holds.hold("a transfer", 7)
    server.hears(bus.FailedMessage(LAUNCH, 1, 0, "no space"))
    told = only(bus.LearnersNeedMessage, server.bus.take("storage"))
    assert told == [(1, 7), (1, MAX_ZXID)]


def test_an_unfinished_snapshot_is_discarded_when_the_member_serves(server: Server) -> None:
    server.hears(opened(1))
    server.loop.run()
    remote = server.peer.network.remote
    unfinished = remote._assembly = Mock()
    server.peer.lifecycle._serving(Serving(ServerState.OBSERVING, 1))
    unfinished.discard.assert_called_once()
    assert remote._assembly is None


def test_a_role_ends_when_storage_begins_another_incarnation(server: Server) -> None:
    """Storage is asked each second while the disk is full, and may answer several times."""
    server.hears(opened(1))
    server.loop.run()
    link = Link(server.loop, server.peer.links, where="a learner")
    server.peer.links.add(link)
    server.hears(opened(2))
    assert (link.closed, "role" in link.reason) == (True, True)
    assert server.peer.driver.core is not None


@pytest.mark.parametrize("doubt", ["", "differs", "outvoted", "halted", "empty"])
def test_a_tree_that_may_be_wrong_is_not_served_in_read_only_mode(
    tmp_path: Path, doubt: str
) -> None:
    server = Server(tmp_path, **{"readonlymode.enabled": "true"})
    server.launches(storage=3)
    if doubt == "differs":
        server.peer.lifecycle.divergence.doubts = 3
    elif doubt in ("outvoted", "halted"):
        server.peer.lifecycle._halted(o.Halt("a reason", log_is_good=doubt == "outvoted"))
    epoch = 0 if doubt == "empty" else 1
    server.hears(opened(1)._replace(accepted=epoch, current=epoch))
    server.loop.run()
    server.peer.lifecycle._perhaps_read_only(monotonic() + 60)
    assert server.asked()["serving"] == (not doubt)


def test_a_tree_that_is_loaded_again_frees_the_one_before(server: Server) -> None:
    """Each has a cache of a share of `cache.bytes`, and the peer's collector is off."""
    gc.freeze()
    gc.disable()
    try:
        for incarnation in (1, 2, 3):
            server.hears(opened(incarnation))
            server.loop.run()
        assert sum(type(one) is TreeState for one in gc.get_objects()) == 1
    finally:
        gc.enable()
        gc.unfreeze()
