"""Random incidents, in which an operator makes a mistake while applications write.

An `Incident` makes the writes, and is also the model of what an undo must do. It has the tree as it
would be without the mistake, and knows nothing of how an undo works.
"""

from __future__ import annotations

import random
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import count
from typing import NamedTuple

from kazoo.client import KazooClient
from kazoo.security import OPEN_ACL_UNSAFE, make_acl, make_digest_acl

from zkd.testing import Server
from zkd.tree.paths import is_below, parent_and_name, upwards

CLOSED = [make_digest_acl("all", "x", all=True)]
ACLS = {
    "closed": CLOSED,
    "readable": [*CLOSED, make_acl("world", "anyone", read=True)],
    "open": OPEN_ACL_UNSAFE,
    "also open": [*CLOSED, *OPEN_ACL_UNSAFE],
}
OPENNESS = {"closed": 0, "readable": 1, "open": 2, "also open": 2}
NAMES = "abcd"
PARTS = ("data", "acl")


class Znode(NamedTuple):
    data: bytes
    acl: str
    owner: int = 0


Tree = dict[str, Znode]


class Clients:
    """The sessions that last for all incidents. Each has written before the first incident."""

    def __init__(self, server: Server) -> None:
        self.hosts = server.hosts
        self.builder = self._started(server, "builder")
        self.applications, self.anonymous_applications = (
            [self._started(server, user) for _ in range(2)] for user in ("application", "")
        )

    def _started(self, server: Server, user: str) -> KazooClient:
        client = server.client(auth_data=_logins(user), timeout=60)
        client.set("/", b"")
        return client

    @contextmanager
    def command(self, user: str) -> Iterator[KazooClient]:
        """A session that ends with its command."""
        client = KazooClient(self.hosts, auth_data=_logins(user), timeout=60)
        client.start(timeout=60)
        try:
            yield client
        finally:
            client.stop()
            client.close()


def _logins(user: str) -> list[tuple[str, str]]:
    return [("digest", "all:x"), ("digest", f"{user}:x")] if user else []


def tree_of(client: KazooClient, path: str) -> Tree:
    if not client.exists(path):
        return {}
    (data, stat), acl = client.get(path), client.get_acls(path)[0]
    name = next(name for name, entries in ACLS.items() if entries == acl)
    tree = {path: Znode(data, name, stat.ephemeralOwner)}
    for child in client.get_children(path):
        tree |= tree_of(client, f"{path}/{child}")
    return tree


def part_of(tree: Tree, path: str, part: str) -> object:
    """The data or the ACL of a znode; None if the znode is missing."""
    return getattr(tree.get(path), part, None)


def differences(one: Tree, other: Tree) -> set[tuple[str, str]]:
    """The paths and the parts in which two trees differ."""
    places = ((path, part) for path in {*one, *other} for part in PARTS)
    return {place for place in places if part_of(one, *place) != part_of(other, *place)}


def has_children(paths: Iterable[str], path: str) -> bool:
    return any(parent_and_name(other)[0] == path for other in paths)


class Incident:
    """`real` mirrors the server. `ideal` has only the writes of the applications, as far as they
    would have been possible without the mistake."""

    def __init__(self, seed: int, clients: Clients) -> None:
        self.dice, self.top, self.clients = random.Random(seed), f"/incident-{seed}", clients
        self.is_loop = self.dice.random() < 0.5
        """The mistake has a session for each write."""
        self.is_anonymous = self.is_loop and self.dice.random() < 0.3
        """Neither the mistake nor the applications have a login."""
        self.login = "" if self.is_anonymous else f"operator-{seed}"
        self._applications = (
            clients.anonymous_applications if self.is_anonymous else clients.applications
        )
        self._operators: list[KazooClient] = []
        self._has_written_before = seed % 2 == 1
        self._acls = [name for name in ACLS if "open" in name or not self.is_anonymous]
        self._values = (b"%d" % number for number in count())
        self.real: Tree = {}
        self._build()
        self.before, self.ideal = dict(self.real), dict(self.real)

        self.written: set[str] = set()
        """The znodes that the mistake has written."""
        self.older: dict[tuple[str, str], object] = {}
        """By path and part, what the mistake has replaced first."""
        self.attempts: dict[int, list[int]] = {}
        """By session, the zxid of each change of the mistake."""
        self.is_several_actions = False
        """The mistake has deleted what it had written, or has set an ACL between other writes. By
        the manual, it is then several actions."""
        self.seconds = 0.0
        """How long the mistake took."""

        self.touched: set[str] = set()
        """The znodes that an application has written."""
        self.contested: set[str] = set()
        """Those of `touched` that an application has not merely created as empty parents."""
        self.stand_ins: set[str] = set()
        """The znodes that an application has created in place of deleted ones."""
        self.newer: dict[str, bytes] = {}
        """The values that are an application's, and that the mistake has not overwritten."""
        self.deleted: set[str] = set()
        """The znodes that an application has deleted, and has not created again."""
        self.emptied: set[str] = set()
        """The parents that an application has deleted after the mistake had emptied them."""

        self.returned: set[tuple[str, str]] = set()
        """The paths and parts that an undo has written."""
        self.settled: set[tuple[str, str]] = set()
        """Those of `returned` that an application has written since."""
        self.dismissed: set[str] = set()
        """The znodes that an application has deleted after an undo had written them."""

    def _build(self) -> None:
        builder = self.clients.builder
        self._create(builder, self.top, self._znode())
        for _ in range(self.dice.randint(5, 16)):
            parent = self.dice.choice(self._lasting())
            if (path := f"{parent}/{self.dice.choice(NAMES)}") not in self.real:
                owner = builder.client_id[0] * (self.dice.random() < 0.15)
                self._create(builder, path, self._znode()._replace(owner=owner))

    def _znode(self) -> Znode:
        return Znode(next(self._values), self.dice.choice(self._acls))

    def _create(self, client: KazooClient, path: str, node: Znode) -> None:
        client.create(path, node.data, ACLS[node.acl], ephemeral=bool(node.owner))
        self.real[path] = node

    def _lasting(self) -> list[str]:
        return sorted(path for path, node in self.real.items() if not node.owner)

    def happen(self) -> None:
        mistakes = [self._deleteall] * 3 + [self._set_acls, self._sets, self._import, self._mixed]
        began = time.time()  # the clock of the transactions
        with ExitStack() as sessions:
            for _ in range(0 if self.is_loop else 2):
                self._operators.append(sessions.enter_context(self.clients.command(self.login)))
                if self._has_written_before:
                    self._operators[-1].delete(self._operators[-1].create("/earlier"))
            for _ in self.dice.choice(mistakes)():
                self.applications_write(self.dice.choice([0, 0, 1, 2]))
        self.seconds = abs(time.time() - began)
        self.applications_write(self.dice.randint(0, 8))

    def observe_undo(self) -> Tree:
        """Read what an undo has written, and return the tree as it was before."""
        earlier, self.real = self.real, tree_of(self.clients.builder, self.top)
        written = differences(earlier, self.real)
        self.returned |= written
        self.stand_ins -= {path for path, _ in written}
        return earlier

    # -- the mistakes, which yield after each transaction

    @contextmanager
    def _operator(self, attempt: int, states: dict[str, Znode | None]) -> Iterator[KazooClient]:
        """Yield the client for one transaction, and record that it has led to these states."""
        if self.is_loop:
            with self.clients.command(self.login) as client:
                yield client
                session, zxid = client.client_id[0], client.last_zxid
        else:
            yield (client := self._operators[attempt])
            session, zxid = client.client_id[0], client.last_zxid
        self.attempts.setdefault(session, []).extend([zxid] * len(states))
        earlier = self.real
        self.real = {path: node for path, node in (earlier | states).items() if node}
        for place in differences(earlier, self.real):
            self.older.setdefault(place, part_of(earlier, *place))
            if place[1] == "data":
                self.newer.pop(place[0], None)
        self.stand_ins &= self.real.keys()
        self.is_several_actions |= bool(self.written & states.keys() - self.real.keys())
        self.written.update(states)

    def _commit(self, states: dict[str, Znode | None], attempt: int = 0) -> None:
        is_single = len(states) == 1 and self.dice.random() < 0.7
        with self._operator(attempt, states) as client:
            multi = client.transaction()
            for path, node in states.items():
                if node is None:
                    (client if is_single else multi).delete(path)
                elif path in self.real:
                    (client.set if is_single else multi.set_data)(path, node.data)
                else:
                    (client if is_single else multi).create(path, node.data, ACLS[node.acl])
            assert is_single or not any(isinstance(one, Exception) for one in multi.commit())

    def _set_acl(self, path: str, acl: str) -> None:
        with self._operator(0, {path: self.real[path]._replace(acl=acl)}) as client:
            client.set_acls(path, ACLS[acl])

    def _wrong(self, paths: Iterable[str]) -> dict[str, Znode | None]:
        return {path: self.real[path]._replace(data=b"wrong") for path in paths}

    def _deleteall(self) -> Iterator[None]:
        """The first attempt may be interrupted, or fail because of a new child."""
        top = self.dice.choice([self.top, self.dice.choice(self._lasting())])
        size = self.dice.choice([1, 1, 3])
        for attempt in range(self.dice.randint(1, 2)):
            paths = sorted((path for path in self.real if is_below(path, top)), reverse=True)
            while paths and (not self.written or self.dice.random() > 0.05):
                batch = [path for path in paths[:size] if path in self.real]
                children = {path for path in self.real if parent_and_name(path)[0] in batch}
                if not children <= set(batch):
                    break
                if batch:
                    self._commit(dict.fromkeys(batch), attempt)
                del paths[:size]
                yield

    def _set_acls(self) -> Iterator[None]:
        acl = self.dice.choice(self._acls)
        for path in self._lasting():
            if path in self.real:
                self._set_acl(path, acl)
                yield

    def _sets(self) -> Iterator[None]:
        paths, size = self._lasting(), self.dice.choice([1, 2, 99])
        self.dice.shuffle(paths)
        for begin in range(0, self.dice.randint(1, len(paths)), size):
            if batch := [path for path in paths[begin : begin + size] if path in self.real]:
                self._commit(self._wrong(batch))
                yield

    def _import(self) -> Iterator[None]:
        for parent in self._lasting()[: self.dice.randint(1, 4)]:
            if parent in self.real:
                created = {f"{parent}/new{tail}": self._znode() for tail in ("", "/a")}
                self._commit(self._wrong([parent]) | created)
                yield

    def _mixed(self) -> Iterator[None]:
        """A deployment deletes some znodes, and sets the data and some ACLs of the others."""
        for path in reversed(self._lasting()):
            if path not in self.real:
                continue
            if not has_children(self.real, path) and self.dice.random() < 0.6:
                self._commit({path: None})
            else:
                self._commit(self._wrong([path]))
                if self.dice.random() < 0.5:
                    self._set_acl(path, self.dice.choice(self._acls))
                    self.is_several_actions = True
            yield

    # -- the applications

    def applications_write(self, writes: int) -> None:
        """After an undo, the applications prefer the znodes that it has written."""
        for _ in range(writes):
            client, kind = self.dice.choice(self._applications), self.dice.random()
            paths = self._lasting()
            returned = sorted({path for path, _ in self.returned} & {*paths})
            if returned and self.dice.random() < 0.6:
                paths, kind = returned, self.dice.choice([0.6, 0.6, 0.8, 0.9, 0.9])
            if kind < 0.45 or not paths:
                self._make_path(client)
            elif kind < 0.7:
                path = self.dice.choice(paths)
                self.newer[path] = next(self._values)
                client.set(path, self.newer[path])
                self._change(path, "data", self.newer[path])
            elif kind < 0.82:
                path, acl = self.dice.choice(paths), self.dice.choice(self._acls)
                client.set_acls(path, ACLS[acl])
                self._change(path, "acl", acl)
            elif leaves := [path for path in paths if not has_children(self.real, path)]:
                self._delete(client, self.dice.choice(leaves))

    def applications_clean_up(self) -> None:
        """Delete the children for whose sake a znode that the mistake has created had to stay."""
        created = self.written - self.before.keys() - self.touched
        for path in reversed(self._lasting()):
            is_inside = path not in created and any(is_below(path, top) for top in created)
            if is_inside and not has_children(self.real, path):
                self._delete(self._applications[0], path)

    def _note(self, path: str, *parts: str, is_contested: bool = True) -> None:
        self.touched.add(path)
        self.contested |= {path} if is_contested else set()
        self.settled |= self.returned & {(path, part) for part in parts}

    def _change(self, path: str, part: str, value: object) -> None:
        self._note(path, part)
        for tree in (self.real, *[self.ideal] * (path not in self.stand_ins)):
            if path in tree:
                tree[path] = tree[path]._replace(**{part: value})

    def _make_path(self, client: KazooClient) -> None:
        """Create a znode with its missing parents, which are empty and open."""
        known = self.dice.choice(sorted({*self.ideal, *self.real, *self.written, *self.deleted}))
        path = self.dice.choice([known, f"{known}/{self.dice.choice(NAMES)}"])
        places = upwards(path)[-2::-1]
        if any(part_of(self.before, place, "owner") for place in places):
            return
        for place in places:
            if place not in self.real:
                node = self._znode() if place == path else Znode(b"", "open")
                self._create(client, place, node)
                self._note(place, *PARTS, is_contested=place == path)
                self.deleted.discard(place)
                self.newer |= {place: node.data} if node.data else {}
                if place in self.ideal:
                    self.stand_ins.add(place)
                else:
                    self.ideal[place] = node

    def _delete(self, client: KazooClient, path: str) -> None:
        """Deleting a stand-in only takes back its creation. A parent would have stayed for the sake
        of the children that the mistake has deleted, unless an undo had returned it."""
        client.delete(path)
        del self.real[path]
        self._note(path, *PARTS)
        self.newer.pop(path, None)
        self.deleted.add(path)
        if any((path, part) in self.returned for part in PARTS):
            self.dismissed.add(path)
            self.ideal.pop(path, None)
        elif path not in self.stand_ins and has_children(self.ideal, path):
            self.emptied.add(path)
        elif path not in self.stand_ins:
            self.ideal.pop(path, None)
        self.stand_ins.discard(path)
