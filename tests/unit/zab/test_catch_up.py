"""A learner's synchronization alone: what it asks of the disk, and when it refuses the leader."""

from __future__ import annotations

from dataclasses import replace

import pytest
from role_support import (
    BEGAN,
    FINAL,
    FOREIGN,
    MEMBERS,
    NEW,
    NO_ID,
    OLD,
    PROVISIONAL,
    SERVED,
    Stepped,
    Text,
    configuration,
    reconfig,
    txns,
    without,
)

from zkd.zab import outputs as o
from zkd.zab.electing.lists import Served, text_with
from zkd.zab.faults import Diverged, PeerFault
from zkd.zab.identities import ADOPTED_ID, NO_SHARED_ZXID
from zkd.zab.learning.catch_up import CatchUp

COPY = o.PutAside(OLD + 2, Text())
ALONE = Served(configuration(0, (1,), ()), 1)
UNANIMOUS = replace(FINAL, unanimous=True)


class CatchingUp(Stepped):
    """Follower 1 or observer 4 synchronizes with leader 3."""

    def __init__(self, sid=1, *, snapshot=None, identity=FINAL, **changes):
        super().__init__(sid, identity=identity, **changes)
        self.part = CatchUp(self.state, 3, observer=sid == 4)
        if snapshot is not None:
            self.part.snapshot = snapshot

    def call(self, name, *arguments):
        """Return the outputs of a method, followed by the class of its exception, if any."""
        try:
            return self.do(getattr(self.part, name), *arguments)
        except PeerFault as fault:
            message, kind = str(fault), type(fault)
        assert message == Text()
        return [*self.taken(), kind]


def installed(zxid):
    return o.InstallSnapshot(zxid, [], zxid, 2, 2)


@pytest.mark.parametrize(
    ("server", "zxid", "epoch", "wanted"),
    [
        ({}, OLD + 3, 2, []),
        ({}, OLD + 2, 2, [o.Truncate(OLD + 2)]),
        ({"log": [OLD + 3]}, OLD + 2, 2, [o.Truncate(OLD + 2)]),
        ({"log": [OLD + 3, OLD + 4]}, OLD + 3, 2, [o.Truncate(OLD + 3)]),
        ({"log": [OLD + 3, NEW + 1]}, NEW, 3, [o.Truncate(OLD + 3)]),
        ({"log": [NEW + 1]}, NEW, 3, [o.Truncate(OLD + 2)]),
        ({"committed": 0}, OLD, 2, [o.Truncate(0)]),
        ({"log": [OLD + 3, NEW + OLD + 1]}, NEW, 4, [COPY, Diverged]),
        ({"log": [OLD + 3, NEW + 1]}, OLD + 4, 3, [COPY, Diverged]),
        ({"log": [NEW + 2]}, NEW + 1, 3, [COPY, Diverged]),
        ({"log": [NEW + 1], "committed": 0}, OLD + 4, 3, [Diverged]),
        ({}, OLD + 1, 1, [COPY, Diverged]),
        ({"identity": None}, OLD + 1, 2, [Diverged]),
        ({"sid": 4}, OLD + 1, 2, [COPY, Diverged]),
        ({"sid": 4}, OLD + 1, 1, [PeerFault]),
    ],
)
def test_trunc_drops_only_uncommitted_rows_above_a_known_zxid(server, zxid, epoch, wanted):
    assert CatchingUp(**server).call("truncate", zxid, epoch) == wanted


@pytest.mark.parametrize(
    ("server", "wanted"),
    [
        ({}, [COPY, Diverged]),
        ({"trusted": False}, [o.Warned(Text(hex(OLD + 2))), COPY, installed(OLD + 1)]),
        ({"sid": 4, "trusted": False, "log": [NEW + 1], "committed": NEW + 1}, [PeerFault]),
    ],
)
def test_a_history_without_a_committed_row_is_taken_only_after_a_halt(server, wanted):
    assert CatchingUp(snapshot=OLD + 1, **server).call("new_leader", 2, OLD + 1, None) == wanted


def test_rows_after_a_snapshot_are_staged_once_they_exceed_the_limit():
    server = CatchingUp(snapshot=NEW, staged_bytes=8)
    for n in range(1, 9):
        staged = [o.StageTxns(txns(*range(NEW + n - 3, NEW + n)))] if n in (4, 7) else []
        assert (server.call("take", txns(NEW + n)), server.part.received()) == (staged, NEW + n)
    wanted = o.InstallSnapshot(NEW, txns(NEW + 7, NEW + 8), NEW + 5, 2, 2)
    assert server.call("new_leader", 2, NEW + 5, None) == [wanted]
    assert server.call("take", txns(NEW + 9)) == [o.Append(txns(NEW + 9))]


@pytest.mark.parametrize(
    ("own", "wanted"),
    [(None, []), (FOREIGN, []), (PROVISIONAL, [o.SaveIdentity(FOREIGN)]), (FINAL, [PeerFault])],
)
def test_the_leaders_identity_replaces_only_a_provisional_one(own, wanted):
    server = CatchingUp(identity=own)
    assert server.call("take_identity", ADOPTED_ID, FOREIGN.text().encode()) == wanted


@pytest.mark.parametrize(
    ("server", "shared", "abstains", "copies"),
    [
        ({}, [OLD + 2], True, False),
        ({}, [OLD + 1, NO_SHARED_ZXID], False, True),
        ({}, [0], False, True),
        ({"committed": OLD}, [0, ADOPTED_ID], True, False),
        ({}, [NO_SHARED_ZXID], False, False),
        ({}, [], True, True),
        ({}, [ADOPTED_ID], False, True),
        ({"identity": PROVISIONAL}, [ADOPTED_ID], False, False),
        ({"served": [ALONE]}, [OLD + 2], False, False),
        ({"served": [ALONE], "identity": PROVISIONAL}, [], False, False),
        ({"served": [ALONE, *SERVED]}, [], False, False),
    ],
)
def test_data_is_copied_before_a_snapshot_that_may_lack_commits(server, shared, abstains, copies):
    """`shared`: the zxids in the leader's IDENTITY packets."""
    for snapshot in (NEW, None):
        learner = CatchingUp(snapshot=snapshot, **server)
        if abstains:
            learner.state.abstention.refused(3, 0, BEGAN, is_direct=True)
        for zxid in shared:
            learner.call("take_identity", zxid, FINAL.text().encode())
        wanted = [COPY] * copies + [installed(NEW)] if snapshot else [o.SaveEpochs(2, 2)]
        assert learner.call("new_leader", 2, snapshot or OLD + 2, None) == wanted


def test_data_of_unknown_origin_loses_its_id_with_the_snapshot_of_a_leader_without_ids():
    outputs = CatchingUp(snapshot=NEW, served=[ALONE]).call("new_leader", 2, NEW, None)
    assert outputs == [COPY, o.SaveIdentity(NO_ID), installed(NEW)]
    assert CatchingUp(served=[ALONE]).call("new_leader", 2, OLD + 3, None) == [o.SaveEpochs(2, 2)]


# ---- configurations


@pytest.mark.parametrize("tail", ["\nserver.9=", "\ngroup.1=1", "\n#served x"])
def test_an_invalid_configuration_ends_the_connection(tail):
    data = (MEMBERS.text() + tail).encode()
    assert CatchingUp().call("new_leader", 2, OLD + 3, data) == [PeerFault]


@pytest.mark.parametrize(("enabled", "version"), [(False, NEW), (True, 0)])
def test_earlier_member_lists_are_kept_from_newleader_until_uptodate(enabled, version):
    server, edited = CatchingUp(reconfig_enabled=enabled), configuration(version, (1, 3), ())
    outputs = server.call("new_leader", 2, OLD + 3, text_with(edited, SERVED).encode())
    assert outputs == [o.SaveLists((*SERVED, Served(edited, 2))), o.SaveEpochs(2, 2)]
    wanted = [o.Committed(OLD + 3), o.SaveLists((Served(edited, 2),))]
    assert server.call("up_to_date", 2, OLD + 3) == wanted


@pytest.mark.parametrize(
    ("sid", "members", "activates", "leaves"),
    [
        (1, configuration(NEW), True, False),
        (4, configuration(OLD + 2), True, False),
        (1, configuration(OLD + 3, (1, 3)), False, False),
        (1, configuration(NEW, (1, 2)), True, True),
        (1, configuration(NEW, (2, 3), (1,)), True, True),
        (4, configuration(NEW, (3, 4), ()), True, True),
    ],
)
def test_uptodate_activates_a_configuration_that_it_commits(sid, members, activates, leaves):
    server = CatchingUp(sid, reconfig_enabled=True)
    server.call("new_leader", 2, OLD + 2, text_with(members, SERVED).encode())
    outputs = without(server.call("up_to_date", 2, OLD + 2), o.SaveLists)
    assert outputs == [o.ConfigurationActivated(members)] * activates + [PeerFault] * leaves
    assert len(server.state.lists) == (1 if activates else 2)
    assert CatchingUp(sid, seen=members).call("up_to_date", 2, OLD + 2) == [], "it is turned off"


@pytest.mark.parametrize(
    ("committed", "pending", "snapshot", "sent", "named", "wanted"),
    [
        (0, 3, None, [], 7, "+3 7"),
        (0, 3, OLD + 4, [], 7, "7"),
        (0, 3, OLD + 4, [7], 7, "7"),
        (0, 3, OLD + 4, [5, 7], 7, "5 +5 7"),
        (0, 0, OLD + 4, [5, 7], 0, "5 +5 7"),
        (2, 3, OLD + 1, [2], 7, "7"),
        (2, 3, OLD + 1, [2], 3, ""),
    ],
)
def test_a_reconfig_is_activated_by_the_next_one_in_the_same_history(
    committed, pending, snapshot, sent, named, wanted
):
    """Configurations go by their counters. `sent` follows the snapshot, and NEWLEADER has `named`.
    `wanted` lists those that are stored as last seen, and with a plus those that are activated."""
    by_counter = [MEMBERS, *(configuration(OLD + n) for n in range(1, 8))]
    before = {"members": by_counter[committed], "seen": by_counter[pending]}
    server = CatchingUp(snapshot=snapshot, reconfig_enabled=True, **before)
    for n in sent:
        server.call("take", [reconfig(by_counter[n])])
    outputs = server.call("new_leader", 2, OLD + 3, by_counter[named].text().encode())
    assert without(outputs[:-1], o.SaveLists) == [
        (o.ConfigurationActivated if "+" in n else o.ConfigurationSeen)(by_counter[int(n)])
        for n in wanted.split()
    ]


def identify(learner, identity):
    return learner.call("take_identity", NO_SHARED_ZXID, identity.text().encode())


@pytest.mark.parametrize("last", [1, OLD + 3])
@pytest.mark.parametrize("latest", [UNANIMOUS, FINAL])
def test_foreign_data_is_put_aside_and_replaced_before_the_id_is_stored(last, latest):
    learner = CatchingUp(identity=NO_ID, snapshot=OLD + 9, log=[last], committed=0)
    assert identify(learner, UNANIMOUS) == []
    wanted = [o.PutAside(last, Text(FINAL.id)), installed(OLD + 9)]
    assert learner.call("new_leader", 2, OLD + 9, None) == wanted
    assert identify(learner, latest) == []
    assert (learner.call("persisted"), learner.call("persisted")) == ([o.SaveIdentity(latest)], [])


@pytest.mark.parametrize(
    "server",
    [
        {"identity": FINAL, "snapshot": OLD + 9},
        {"identity": NO_ID, "snapshot": OLD + 9, "log": [], "committed": 0},
        {"identity": NO_ID},
    ],
    ids=["the same ID", "no data", "no snapshot"],
)
def test_any_other_learner_stores_a_unanimous_id_at_once(server):
    assert identify(CatchingUp(**server), UNANIMOUS) == [o.SaveIdentity(UNANIMOUS)]


def test_a_server_without_ids_ignores_a_unanimous_one():
    assert identify(CatchingUp(identity=None, snapshot=OLD + 9), UNANIMOUS) == []


@pytest.mark.parametrize("has_ids", [True, False])
def test_a_leader_without_ids_ends_the_unanimity(has_ids):
    learner = CatchingUp(identity=UNANIMOUS)
    if has_ids:
        identify(learner, UNANIMOUS)
    wanted = [] if has_ids else [o.SaveIdentity(FINAL)]
    assert learner.call("new_leader", 2, OLD + 3, None) == [*wanted, o.SaveEpochs(2, 2)]
