"""Random incidents: one client makes a mistake while others write, and an operator undoes it.

The model is the tree as it would be without the mistake. After the undo, every znode must be as in
the model or be named in the result, and only what another client has touched may be named.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from functools import partial
from itertools import count
from typing import NamedTuple

import pytest
from kazoo.client import KazooClient
from kazoo.security import OPEN_ACL_UNSAFE, make_acl, make_digest_acl

import zkd.testing
from tests.harness.variants import in_suite
from tests.integration.backups.undoing import report_of
from tests.integration.conftest import RunZkd
from zkd.testing import Server
from zkd.tree.paths import is_below, parent_and_name, upwards

CLOSED = [make_digest_acl("all", "x", all=True)]
ACLS = {
    "open": OPEN_ACL_UNSAFE,
    "closed": CLOSED,
    "readable": [*CLOSED, make_acl("world", "anyone", read=True)],
}
OPENNESS = ["closed", "readable", "open"]
NAMES = "abcd"


class Znode(NamedTuple):
    data: bytes
    acl: str
    owner: int = 0


class Clients(NamedTuple):
    builder: KazooClient
    operators: list[KazooClient]
    applications: list[KazooClient]


class Incident:
    """`real` mirrors the server. `ideal` has only the writes of the applications, as far as they
    would have been possible without the mistake."""

    def __init__(self, seed: int, clients: Clients) -> None:
        self.dice, self.top, self.clients = random.Random(seed), f"/incident-{seed}", clients
        self.real: dict[str, Znode] = {}
        self.values = (b"%d" % number for number in count())
        self._create(clients.builder, self.top, self._znode())
        for _ in range(self.dice.randint(5, 16)):
            parent = self.dice.choice([path for path, node in self.real.items() if not node.owner])
            if (path := f"{parent}/{self.dice.choice(NAMES)}") not in self.real:
                owner = clients.builder.client_id[0] * (self.dice.random() < 0.15)
                self._create(clients.builder, path, self._znode()._replace(owner=owner))
        self.before, self.ideal = dict(self.real), dict(self.real)
        self.written: set[str] = set()
        """The znodes that the mistake has written."""
        self.stand_ins: set[str] = set()
        """The znodes that an application has created in place of deleted ones."""
        self.newer: dict[str, bytes] = {}
        """The values that are an application's, and that the mistake has not overwritten."""
        self.emptied: set[str] = set()
        """The parents that an application has deleted after the mistake had emptied them."""
        self.touched: set[str] = set()
        self.attempts: dict[int, list[int]] = {}
        """By session, the zxid of each change of the mistake."""

    def _znode(self) -> Znode:
        return Znode(next(self.values), self.dice.choice(OPENNESS))

    def _create(self, client: KazooClient, path: str, node: Znode) -> None:
        client.create(path, node.data, ACLS[node.acl], ephemeral=bool(node.owner))
        self.real[path] = node

    def _lasting(self, top: str | None = None) -> list[str]:
        paths = (path for path, node in self.real.items() if not node.owner)
        return sorted(path for path in paths if is_below(path, top or self.top))

    def _is_leaf(self, path: str) -> bool:
        return all(parent_and_name(other)[0] != path for other in self.real)

    def happen(self) -> None:
        mistake = self.dice.choice(
            [self._deleteall] * 3 + [self._set_acls, self._sets, self._import]
        )
        for _ in mistake():
            self._applications_write(self.dice.choice([0, 0, 1, 2]))
        self._applications_write(self.dice.randint(0, 8))

    # -- the mistakes, which yield after each transaction

    def _commit(self, operator: KazooClient, states: dict[str, Znode | None]) -> None:
        multi = operator.transaction()
        is_single = len(states) == 1 and self.dice.random() < 0.7
        for path, node in states.items():
            if node is None:
                (operator if is_single else multi).delete(path)
                del self.real[path]
                self.stand_ins.discard(path)
            elif path in self.real:
                (operator.set if is_single else multi.set_data)(path, node.data)
            else:
                (operator if is_single else multi).create(path, node.data, ACLS[node.acl])
            self.real |= {path: node} if node else {}
            self.newer.pop(path, None)
        assert is_single or not any(isinstance(one, Exception) for one in multi.commit())
        self.written.update(states)
        self._note(operator, len(states))

    def _note(self, operator: KazooClient, changes: int) -> None:
        self.attempts.setdefault(operator.client_id[0], []).extend([operator.last_zxid] * changes)

    def _deleteall(self) -> Iterator[None]:
        """The first attempt may be interrupted, or fail because of a new child."""
        top = self.dice.choice([self.top, self.dice.choice(self._lasting())])
        size = self.dice.choice([1, 1, 3])
        for operator in self.clients.operators[: self.dice.randint(1, 2)]:
            paths = sorted((path for path in self.real if is_below(path, top)), reverse=True)
            while paths and (not self.written or self.dice.random() > 0.05):
                batch = [path for path in paths[:size] if path in self.real]
                children = {path for path in self.real if parent_and_name(path)[0] in batch}
                if not children <= set(batch):
                    break
                if batch:
                    self._commit(operator, dict.fromkeys(batch))
                del paths[:size]
                yield

    def _set_acls(self) -> Iterator[None]:
        operator, acl = self.clients.operators[0], self.dice.choice(OPENNESS)
        for path in self._lasting():
            if path in self.real:
                operator.set_acls(path, ACLS[acl])
                self.real[path] = self.real[path]._replace(acl=acl)
                self.written.add(path)
                self._note(operator, 1)
                yield

    def _sets(self) -> Iterator[None]:
        paths, size = self._lasting(), self.dice.choice([1, 2, 99])
        self.dice.shuffle(paths)
        for begin in range(0, self.dice.randint(1, len(paths)), size):
            if batch := [path for path in paths[begin : begin + size] if path in self.real]:
                states = {path: self.real[path]._replace(data=b"wrong") for path in batch}
                self._commit(self.clients.operators[0], states)
                yield

    def _import(self) -> Iterator[None]:
        for parent in self._lasting()[: self.dice.randint(1, 4)]:
            if parent in self.real:
                states = {parent: self.real[parent]._replace(data=b"wrong")}
                states |= {f"{parent}/new{tail}": self._znode() for tail in ("", "/a")}
                self._commit(self.clients.operators[0], states)
                yield

    # -- the applications

    def _applications_write(self, writes: int) -> None:
        for _ in range(writes):
            client, kind = self.dice.choice(self.clients.applications), self.dice.random()
            paths = self._lasting()
            if kind < 0.5 or not paths:
                self._make_path(client)
                continue
            self.touched.add(path := self.dice.choice(paths))
            change: dict[str, object] = {}
            if kind < 0.75:
                change["data"] = self.newer[path] = next(self.values)
                client.set(path, self.newer[path])
            elif kind < 0.85:
                change["acl"] = acl = self.dice.choice(OPENNESS)
                client.set_acls(path, ACLS[acl])
            elif self._is_leaf(path) and path != self.top:
                self._delete(client, path)
            for tree in (self.real, *[self.ideal] * (path not in self.stand_ins)):
                if path in tree:
                    tree[path] = tree[path]._replace(**change)

    def _make_path(self, client: KazooClient) -> None:
        """Create a znode with its missing parents, which are empty and open."""
        known = self.dice.choice(sorted({*self.ideal, *self.real}))
        path = self.dice.choice([known, f"{known}/{self.dice.choice(NAMES)}"])
        places = upwards(path)[-2::-1]
        if any(
            tree.get(place, Znode(b"", "")).owner
            for place in places
            for tree in (self.real, self.ideal)
        ):
            return
        for place in places:
            if place not in self.real:
                node = self._znode() if place == path else Znode(b"", "open")
                self._create(client, place, node)
                self.touched.add(place)
                self.newer |= {place: node.data} if node.data else {}
                if place in self.ideal:
                    self.stand_ins.add(place)
                else:
                    self.ideal[place] = node

    def _delete(self, client: KazooClient, path: str) -> None:
        """Deleting a stand-in only takes back its creation. A parent would have stayed for the sake
        of the children that the mistake has deleted."""
        client.delete(path)
        del self.real[path]
        self.newer.pop(path, None)
        has_children = any(parent_and_name(other)[0] == path for other in self.ideal)
        if path not in self.stand_ins and has_children:
            self.emptied.add(path)
        elif path not in self.stand_ins:
            self.ideal.pop(path, None)
        self.stand_ins.discard(path)


def tree_of(client: KazooClient, path: str) -> dict[str, Znode]:
    if not client.exists(path):
        return {}
    (data, stat), acl = client.get(path), client.get_acls(path)[0]
    name = next(name for name, entries in ACLS.items() if entries == acl)
    tree = {path: Znode(data, name, stat.ephemeralOwner)}
    for child in client.get_children(path):
        tree |= tree_of(client, f"{path}/{child}")
    return tree


def undo_mistake(incident: Incident, undo: Callable[..., tuple[int, str]]) -> dict:
    """Pick the operators' actions from the list, and undo them. Only a single change may be missing
    from the list; its zxid is then known from `zkd history`."""
    listed = report_of(undo("--plan"))["actions"]
    own = [
        action
        for action in listed
        if all(int(author["session"], 16) in incident.attempts for author in action["authors"])
    ]
    singles = [hex(zxids[0]) for zxids in incident.attempts.values() if len(zxids) == 1]
    result = undo("--action", ",".join([*(action["action"] for action in own), *singles]), "--yes")
    assert result[0] == 0, result[1]
    return report_of(result)


def check(incident: Incident, report: dict, found: dict[str, Znode]) -> None:
    kept = {one["path"] for one in report["kept"]}
    lost = {one["path"] for one in report["lost_ephemerals"]}
    opened = {one["path"] for one in report["more_open"]}
    ideal, before = incident.ideal, incident.before
    differing = {path for path in {*ideal, *found} if ideal.get(path) != found.get(path)}
    # An emptied parent returns as it was at the end of the mistake, without later values.
    differing -= {path for path in incident.emptied & found.keys() if found[path].data}
    assert differing <= kept | lost, "differences that are not named"
    assert lost == {path for path, node in before.items() if node.owner and path not in found}
    for path in kept:
        assert any(is_below(other, path) for other in incident.touched), f"{path} had no conflict"
    for path, value in incident.newer.items():
        assert found[path].data == value, f"the newer value of {path} is lost"
    for path in incident.written & before.keys() & found.keys() - incident.touched:
        assert found[path] == before[path]
    for path in differing & ideal.keys() & found.keys() & before.keys():
        most = max(OPENNESS.index(tree[path].acl) for tree in (before, ideal))
        assert OPENNESS.index(found[path].acl) <= most or path in opened, f"{path} is more open"
    assert not (report["exact"] and differing)


def login(server: Server, user: str) -> KazooClient:
    return server.client(auth_data=[("digest", "all:x"), ("digest", f"{user}:x")], timeout=60)


@pytest.mark.parametrize("seeds", [range(40), in_suite("faults", range(40, 500))], ids=str)
def test_every_znode_is_as_without_the_mistake_or_is_named(run_zkd: RunZkd, seeds: range) -> None:
    with zkd.testing.server(frontends=1) as server:
        pairs = ([login(server, user), login(server, user)] for user in ("operator", "application"))
        clients = Clients(login(server, "builder"), *pairs)
        for seed in seeds:
            incident = Incident(seed, clients)
            incident.happen()
            undo = partial(run_zkd, "undo", incident.top, server.data_dir, "--json")
            try:
                check(
                    incident, undo_mistake(incident, undo), tree_of(clients.builder, incident.top)
                )
            except Exception as error:
                history = run_zkd("history", incident.top, "-R", server.data_dir)[1]
                error.add_note(f"seed {seed}\n{history}")
                raise
