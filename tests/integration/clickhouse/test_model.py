"""Keeper's operations against a model that has only ZooKeeper's.

Random requests go to a follower with the key. The model repeats each request on a standalone server
without the key, by plain reads and writes. Replies, watch events and trees must be equal.
"""

from __future__ import annotations

import os
import random
import signal
from itertools import product

import pytest

from tests.harness import wire
from tests.harness.ensemble import Ensemble
from tests.harness.servers import Server
from tests.harness.trees import READER, READER_ID, read_tree
from tests.harness.waiting import until
from tests.integration.clickhouse import keeper
from tests.integration.clickhouse.keeper import (
    CHECK_NOT_EXISTS,
    CREATE_IF_NOT_EXISTS,
    FILTERED_LIST,
    INCONSISTENCY,
    NO_AUTH,
    NO_NODE,
    NODE_EXISTS,
    NOT_EMPTY,
    REMOVE_RECURSIVE,
)

SETTINGS = {"enforceQuota": True, "flush.interval": "50ms"}
PATHS = ["/t/" + "/".join(names) for depth in (1, 2, 3) for names in product("ab", repeat=depth)]
READ, CREATE, DELETE = 1, 4, 8
PERMISSIONS = [31] * 12 + [31 - READ] * 2 + [31 - DELETE] * 3 + [31 - CREATE]
"""What a znode allows the client under test. The model's reader may do everything."""
STEPS = 150


class Refused(Exception):
    pass


def encode(op, path, number, perms):
    """`number` is a version, a limit or the flags of a create."""
    if op in (wire.CREATE, wire.CREATE2, CREATE_IF_NOT_EXISTS):
        acl = [(perms, "world", "anyone"), (31, "digest", READER_ID)]
        return wire.create(path, b"new", acl, number)
    if op == wire.SET_DATA:
        return wire.set_data(path, b"changed", number)
    return wire.versioned(path, number)


def plain(result):
    """A reply without the zxids and session IDs, in which the two servers differ."""
    if isinstance(result, wire.Stat):
        return result.version, bool(result.owner)
    return type(result)(map(plain, result)) if isinstance(result, tuple | list) else result


class Model:
    """Performs Keeper's operations on a plain server. A multi is the plain multi of what each
    operation amounts to after the earlier ones, which `trial` finds without changing the tree."""

    def __init__(self, port):
        self.client, self.reader = keeper.Client(port), keeper.Client(port)
        assert not self.client.is_offered()  # from now on, it gets ClickHouse's codes
        self.reader.ask(wire.AUTH, wire.auth(*READER))
        self.removals = set()
        """The sizes of the subtrees that were asked for, up to 3, with their errors."""

    def trial(self, earlier, op, body):
        """The error of a plain operation behind the operations `earlier`, or 0."""
        failing = (wire.CHECK, wire.versioned("/none", -1))
        return self.client.do(wire.MULTI, wire.multi([*earlier, (op, body), failing]))[-2][1]

    def permissions(self, path, made):
        if path in made:
            return made[path]
        acl = self.reader.ask(wire.GET_ACL, wire.text(path))
        acl.int_()
        return acl.int_()

    def expand(self, earlier, made, op, path, number, perms):
        """Return the plain operations for a request. `made`: permissions of earlier creates."""

        def check(path, version=-1):
            return self.trial(earlier, wire.CHECK, wire.versioned(path, version))

        if op == CHECK_NOT_EXISTS:
            if (code := check(path, number)) in (0, NO_AUTH):
                raise Refused(code or NODE_EXISTS)
            return []
        if op == REMOVE_RECURSIVE:
            below = [one for one in PATHS if f"{one}/".startswith(f"{path}/")]
            found = [one for one in below if check(one) != NO_NODE]
            guards = [path.rpartition("/")[0], *found] if found else []
            allowed = [self.permissions(one, made) & DELETE for one in guards]
            codes = [NO_AUTH] * (not all(allowed)) + [NOT_EMPTY] * (len(found) > number)
            self.removals.add((min(len(found), 3), *codes))
            if codes:
                raise Refused(*codes)
            return [(wire.DELETE, wire.versioned(one, -1)) for one in reversed(found)]
        part = (wire.CREATE if op == CREATE_IF_NOT_EXISTS else op, encode(op, path, number, perms))
        code = self.trial(earlier, *part)
        if op == CREATE_IF_NOT_EXISTS and code == NODE_EXISTS:
            return []
        if code:
            raise Refused(code)
        if part[0] in (wire.CREATE, wire.CREATE2):
            made[path] = perms
        return [part]

    def multi(self, requests):
        """Return the valid replies to a multi: a subtree may be both forbidden and too large."""
        parts, made, ends = [], {}, []
        for place, request in enumerate(requests):
            try:
                parts += self.expand(parts, made, *request)
            except Refused as refusal:
                later = [INCONSISTENCY] * (len(requests) - place - 1)
                outcomes = ([0] * place + [code, *later] for code in refusal.args)
                return [[(wire.ERROR, code) for code in codes] for codes in outcomes]
            ends.append(len(parts))
        done = self.client.do(wire.MULTI, wire.multi(parts))
        reply = []
        for (op, path, *_), end in zip(requests, ends, strict=True):
            own = {CREATE_IF_NOT_EXISTS: (path,), CHECK_NOT_EXISTS: (), REMOVE_RECURSIVE: ()}
            reply.append((op, own[op]) if op in own else done[end - 1])
        return [reply]

    def read(self, op, path, kind):
        if op != FILTERED_LIST:
            return self.client.do(op, wire.watched(path))
        listing = self.client.do(wire.GET_CHILDREN2, wire.watched(path))
        if isinstance(listing, int) or kind == keeper.ALL:
            return listing
        names, stat = listing
        stats = {name: self.read(wire.EXISTS, f"{path}/{name}", kind) for name in names}
        if NO_AUTH in stats.values():
            return NO_AUTH
        wanted = kind == keeper.EPHEMERAL
        return [name for name in names if bool(stats[name][0].owner) == wanted], stat


def random_write(dice):
    creates = [CREATE_IF_NOT_EXISTS] * 12 + [wire.CREATE, wire.CREATE2]
    others = [CHECK_NOT_EXISTS, REMOVE_RECURSIVE] * 3 + [wire.SET_DATA, wire.DELETE, wire.CHECK]
    op = dice.choice(creates + others)
    if op in creates:
        number = dice.choice([wire.PERSISTENT] * 5 + [wire.EPHEMERAL])
    else:
        number = dice.choice([0, 1, 2, 7, 7, 7] if op == REMOVE_RECURSIVE else [-1, -1, 0, 1])
    return op, dice.choice(PATHS[:2] * 2 + PATHS[:6] + PATHS), number, dice.choice(PERMISSIONS)


def compare_writes(dice, client, model, seen, between):
    requests = [random_write(dice) for _ in range(dice.choice([1, 1, 1, 2, 2, 3, 4]))]
    parts = [(request[0], encode(*request)) for request in requests]
    is_alone = len(parts) == 1 and parts[0][0] >= CHECK_NOT_EXISTS
    op, body = parts[0] if is_alone else (wire.MULTI, wire.multi(parts))
    between(lambda: client.begin(op, body))
    while (reply := client.next()).xid == wire.PING_XID:
        pass
    result = keeper.decode(op, reply.err, reply.body)
    if is_alone:
        result = [(wire.ERROR if reply.err else op, result)]
    assert plain(result) in plain(model.multi(requests)), requests
    for (asked, *_), (kind, outcome) in zip(requests, result, strict=True):
        seen.add((asked, outcome if kind == wire.ERROR else "done"))


def compare_reads(dice, client, model):
    ops = [wire.EXISTS, wire.GET_DATA, wire.GET_CHILDREN, wire.GET_CHILDREN2, *[FILTERED_LIST] * 3]
    reads = [(dice.choice(ops), dice.choice(["/t", *PATHS[:6]]), dice.randrange(3)) for _ in ops]
    parts, expected = [], []
    for op, path, kind in reads:
        is_filtered = op == FILTERED_LIST
        parts.append((op, keeper.filtered(path, kind) if is_filtered else wire.watched(path)))
        result = model.read(op, path, kind)
        assert plain(client.do(*parts[-1])) == plain(result)
        expected.append((wire.GET_CHILDREN2 if is_filtered else op, result))
    assert plain(client.do(wire.MULTI_READ, wire.multi(parts))) == plain(expected)


def furnish(client):
    quota = "/zookeeper/quota/t"
    client.make("/t", quota)
    for name, data in (("limits", b"count=-1,bytes=-1=;countHardLimit=8"), ("stats", b"")):
        client.ask(wire.CREATE, wire.create(f"{quota}/zookeeper_{name}", data, wire.OPEN, 0))
    client.ask(wire.ADD_WATCH, wire.versioned("/t", 1))


def tree(server):
    """The data, versions, ACLs and children of all znodes, including the quota's usage."""
    nodes = read_tree(server.address, without="/zookeeper/config")
    return {
        path: (node.data, node.stat[4:7], node.acl, node.children) for path, node in nodes.items()
    }


def clear(client):
    """Delete what the client under test could never delete."""
    for path in reversed(PATHS):
        client.call(wire.DELETE, wire.versioned(path, -1))


@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.suite("ensembles")
def test_a_follower_agrees_with_the_model_through_elections(seed):
    dice, seen = random.Random(seed), set()
    with Ensemble("ZZZ", **SETTINGS, **keeper.ON) as members, Server(SETTINGS) as reference:
        leader = members.leader()
        follower = members.servers[min(members.servers.keys() - {leader})]
        client, model = keeper.offered(follower.port), Model(reference.port)
        cleaner = keeper.Client(follower.port)
        cleaner.ask(wire.AUTH, wire.auth(*READER))
        furnish(client)
        furnish(model.client)

        def in_an_election(send):
            """The follower forwards the request to a leader that never answers."""
            os.kill(members.servers[leader].pids()["peer"], signal.SIGSTOP)
            send()
            until(client.is_read)
            members.kill(leader)

        for step in range(1, 6 * STEPS):
            between = in_an_election if step == STEPS else lambda send: send()
            compare_writes(dice, client, model, seen, between)
            assert sorted(client.events) == sorted(model.client.events)
            if step % 5 == 0:
                compare_reads(dice, client, model)
            if step % 50 == 0:
                assert tree(follower) == tree(reference)
                clear(cleaner)
                clear(model.reader)
        members.start(leader)
        members.all_serve()
        assert [tree(member) for member in members.servers.values()] == [tree(reference)] * 3
    assert model.removals >= {(0,), (1,), (3,), (1, NO_AUTH), (3, NO_AUTH), (3, NOT_EMPTY)}
    assert seen >= {
        *product([CHECK_NOT_EXISTS], ["done", 0, INCONSISTENCY, NO_AUTH, NODE_EXISTS]),
        *product([CREATE_IF_NOT_EXISTS], ["done", 0, NO_NODE, NO_AUTH, keeper.SYSTEM_ERROR]),
        *product([REMOVE_RECURSIVE], ["done", 0, INCONSISTENCY, NO_AUTH, NOT_EMPTY]),
    }
