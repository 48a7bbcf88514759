"""Random writes of several clients, and a model that says what the tree was at each zxid.

The model knows only what the clients sent and which zxid each answer had; it shares no code with
zkd.
"""

from __future__ import annotations

import random
import threading
from dataclasses import dataclass, replace
from typing import Self

from tests.harness import wire
from tests.harness.trees import read_tree
from tests.harness.waiting import until

ACLS = (wire.OPEN, ((31, "world", "anyone"), (1, "ip", "10.0.0.0/8")))
TOPS = ("/shop", "/shopping", "/b")
OTHER = "/other"
"""For a load that continues while trees are read."""
AHEAD = 20
PAUSE_S = 0.05
"""Between the batches of a client while the test does not wait for more."""
EPHEMERAL, SEQUENTIAL = 1, 2


@dataclass(frozen=True)
class Znode:
    """What a client reads of a znode, without its times."""

    data: bytes | None
    acl: bytes
    czxid: int
    mzxid: int
    pzxid: int
    version: int = 0
    cversion: int = 0
    aversion: int = 0
    owner: int = 0


Tree = dict[str, Znode]


def is_below(path: str, top: str) -> bool:
    return f"{path}/".startswith(f"{top}/")


def served(port: int) -> Tree:
    """The znodes of the load, as a server has them."""
    found = {}
    for path, node in read_tree(("127.0.0.1", port), OTHER).items():
        if any(is_below(path, top) for top in TOPS):
            czxid, mzxid, _, _, version, cversion, aversion, owner, _, _, pzxid = node.stat
            numbers = czxid, mzxid, pzxid, version, cversion, aversion, owner
            found[path] = Znode(node.data, node.acl, *numbers)
    return found


def content(tree: Tree, top: str) -> dict[str, tuple[bytes | None, bytes]]:
    """What a restore by transactions brings back of a subtree."""
    return {
        path: (node.data, node.acl)
        for path, node in tree.items()
        if is_below(path, top) and not node.owner
    }


class Load:
    """Clients that write below `tops` from their threads, each to one of the ports."""

    def __init__(self, ports: list[int], seed: int, tops: tuple[str, ...] = TOPS) -> None:
        self.tops = tops
        self.done: dict[int, list[tuple]] = {}
        """The operations of each transaction that succeeded, by its zxid."""
        self._wanted = 0
        self._stop = threading.Event()
        self._failures: list[BaseException] = []
        self._threads = [
            threading.Thread(target=self._run, args=(port, random.Random(f"{seed} {number}")))
            for number, port in enumerate(ports)
        ]

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()
        assert self._failures == []

    def more(self, count: int) -> None:
        """Wait for so many further transactions."""
        self._wanted = len(self.done) + count
        until(lambda: len(self.done) >= self._wanted or self._failures, 120)

    def _run(self, port: int, dice: random.Random) -> None:
        try:
            while not self._stop.is_set():
                client = wire.Client(port)
                for _ in range(dice.randint(1, 8)):
                    self._some(client, dice)
                    if len(self.done) >= self._wanted:
                        self._stop.wait(PAUSE_S)
                client.begin(wire.CLOSE_SESSION)
                self.done[client.next().zxid] = [("close", client.session.session)]
                client.drop()
        except BaseException as error:  # noqa: BLE001  reported by __exit__
            self._failures.append(error)

    def _some(self, client: wire.Client, dice: random.Random) -> None:
        asked = []
        for _ in range(AHEAD):
            if dice.random() < 0.15:
                parts = [self._operation(dice, alone=False) for _ in range(2)]
                client.begin(wire.MULTI, wire.multi(request for _, request in parts))
            else:
                parts = [self._operation(dice, alone=True)]
                client.begin(*parts[0][1])
            asked.append([operation for operation, _ in parts])
        for operations in asked:
            reply = client.next()
            if reply.err or (len(operations) > 1 and reply.body[:4] == b"\xff\xff\xff\xff"):
                continue
            if operations[0][0] == "create" and len(operations) == 1:
                _, _, data, acl, flags = operations[0]
                owner = client.session.session if flags & EPHEMERAL else 0
                operations = [("create", wire.Body(reply.body).string(), data, acl, owner)]
            self.done[reply.zxid] = operations

    def _operation(self, dice: random.Random, *, alone: bool) -> tuple[tuple, tuple[int, bytes]]:
        path = dice.choice(self.tops) + "".join(
            f"/{dice.choice('abcé')}" for _ in range(dice.randint(0, 3))
        )
        data = dice.choice([None, b"", path.encode(), b"/shop/a", dice.randbytes(300)])
        acl = dice.choice(ACLS)
        what = dice.random()
        if what < 0.4:
            flags = dice.choices([0, EPHEMERAL, SEQUENTIAL], [30, 4, 1])[0] if alone else 0
            flags = 0 if path in self.tops else flags
            request = wire.CREATE, wire.create(path, data, acl, flags)
            return ("create", path, data, wire.acls(acl), flags), request
        if what < 0.6:
            return ("delete", path), (wire.DELETE, wire.versioned(path, -1))
        if what < 0.7 and alone:
            return ("acl", path, wire.acls(acl)), (wire.SET_ACL, wire.set_acl(path, acl, -1))
        return ("set", path, data), (wire.SET_DATA, wire.set_data(path, data, -1))

    def at(self, upto: int) -> Tree:
        """The tree after a zxid. All writes up to it must have been answered."""
        tree: Tree = {}
        for zxid in sorted(one for one in list(self.done) if one <= upto):
            for operation in self.done[zxid]:
                _apply(tree, zxid, *operation)
        return tree


def _apply(tree: Tree, zxid: int, what: str, path, *values) -> None:
    if what == "close":
        for own in [name for name, node in tree.items() if node.owner == path]:
            _apply(tree, zxid, "delete", own)
    elif what == "set":
        tree[path] = replace(tree[path], data=values[0], mzxid=zxid, version=tree[path].version + 1)
    elif what == "acl":
        tree[path] = replace(tree[path], acl=values[0], aversion=tree[path].aversion + 1)
    else:
        if what == "create":
            tree[path] = Znode(values[0], values[1], zxid, zxid, zxid, owner=values[2])
        else:
            del tree[path]
        if parent := path.rpartition("/")[0]:
            tree[parent] = replace(tree[parent], pzxid=zxid, cversion=tree[parent].cversion + 1)
