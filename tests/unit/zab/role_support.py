"""The common part of the tests that step one role and compare all of its outputs."""

from __future__ import annotations

import re
from dataclasses import fields, replace

from tests.faults.zab.bodies import reconfiguration
from tests.faults.zab.group import membership, membership_of
from tests.faults.zab.rows import Rows
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.config.servers import PeerAddress
from zkd.zab import outputs as o
from zkd.zab.electing.lists import Served
from zkd.zab.settings import StoredState, ZabSettings
from zkd.zab.state import PeerState

OLD, NEW = 1 << 32, 2 << 32
"""The starts of the epoch in the log, and of the epoch that the role begins."""
BEGAN, TICK, SYNC_LIMIT, INIT_LIMIT = 100_000, 1000, 5000, 10_000
MEMBERS = membership(3, 2)
SERVED = (Served(MEMBERS, 1),)
FINAL, FOREIGN = EnsembleIdentity("a" * 16, True), EnsembleIdentity("f" * 16, True)
PROVISIONAL, NO_ID = EnsembleIdentity("a" * 16, epoch=1), EnsembleIdentity()
STORED = {field.name for field in fields(StoredState)}


class Text(str):
    """Equals any message that has these facts as words. Compiled outputs accept only a `str`."""

    __slots__ = ()
    __hash__ = None

    def __new__(cls, *facts):
        return super().__new__(cls, " ".join(facts))

    def __eq__(self, other):
        words = set(re.findall(r"\w+", other)) if isinstance(other, str) else set()
        return bool(words) and "None" not in words and words.issuperset(self.split())


class Stepped:
    """A server that has logged 1:1-3 and committed 1:1-2. `changes` replaces fields of its
    `StoredState` and its `ZabSettings`."""

    def __init__(self, sid, *, log=None, members=MEMBERS, seen=None, served=SERVED, **changes):
        log = Rows(range(OLD + 1, OLD + 4) if log is None else log)
        stored = StoredState(sid, 1, 1, log.last() or 0, OLD + 2, new_id="b" * 16)
        stored = replace(stored, **{key: changes.pop(key) for key in STORED & changes.keys()})
        settings = ZabSettings(**{"tick_ms": TICK} | changes)
        self.state = self.start(stored, settings, log, members, seen, served)
        self.state.now_ms = BEGAN

    def start(self, *arguments):
        return PeerState(*arguments)

    def taken(self):
        """The outputs since the last call. A packet is (connection, kind, zxid, data, authinfo),
        without the fields that are None."""
        outputs, self.state.out, shown = self.state.out, [], []
        for output in outputs:
            if isinstance(output, o.SendPackets) and output.packets:
                for packet in output.packets:
                    shown.append((output.conn, *(one for one in packet if one is not None)))
            else:
                shown.append(output)
        return shown

    def do(self, method, *arguments, **keywords):
        """Call `method`, and return its outputs."""
        self.taken()
        method(*arguments, **keywords)
        return self.taken()

    def at(self, ms):
        """Set the clock to `ms` after the role began."""
        self.state.now_ms = BEGAN + ms
        return self

    def hear(self, conn, *packets):
        """Pass packets to the role. Their last fields may be left out if they are None."""
        return self.do(self.role.received, conn, [(*one, None, None)[:4] for one in packets])

    def tick(self, ms):
        return self.at(ms).do(self.role.tick)

    def log(self, zxid):
        self.state.positions.log(zxid)
        return self.do(self.role.appended)

    def save(self):
        """Let the disk complete all writes, of which the epochs are the last."""
        self.state.positions.log(self.state.positions.received)
        if self.state.installing is not None:
            self.state.installed(self.state.installing)
        self.state.epochs_saved(*self.state.wanted)
        return self.do(self.role.epochs_saved)


def closed(*conns, dead=False):
    return [o.Close(conn, Text(), dead) for conn in conns]


def to(conns, packet):
    return [(conn, *packet[:3]) for conn in conns]


def txns(*zxids):
    return [(zxid, b"body") for zxid in zxids]


def configuration(version, voters=(1, 2, 3), observers=(4, 5)):
    return replace(membership_of(voters, observers), version=version)


def reconfig(members):
    """The transaction that sets this configuration."""
    return members.version, reconfiguration(members.version, members)


def without(outputs, *kinds):
    """The outputs, except those of these classes and the packets of these kinds."""
    return [one for one in outputs if (one[1] if type(one) is tuple else type(one)) not in kinds]


def weighted(members, *weightless):
    """`members` as one group, in which these voters have weight 0."""
    voters = tuple(line.id for line in members.voters())
    return replace(members, groups={1: voters}, weights=dict.fromkeys(weightless, 0))


def relocated(members, sid, *hosts, port=2888):
    """`members` with other addresses for server `sid`."""
    addresses = tuple(PeerAddress(host, port, 3888) for host in hosts)
    line = replace(members.servers[sid], addresses=addresses)
    return replace(members, servers=members.servers | {sid: line})
