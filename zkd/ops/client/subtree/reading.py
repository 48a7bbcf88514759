"""Reads many znodes with pipelined requests, in bounded memory."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from zkd.base.jute.protocol import Err, Op
from zkd.base.jute.records import ACL, WORLD_ALL, Stat
from zkd.ops.client import requests as rq
from zkd.ops.client.session import LISTING_BATCH, Client, Sent, ZkError, ahead, ignoring
from zkd.ops.client.subtree.lines import EPHEMERAL, PERSISTENT, SubtreeZnode, joined
from zkd.tree.paths import KEEPER

Progress = Callable[[str, int, int], None]
"""Gets what is counted, the number done, and the total (0 if it is not known)."""
LOST = (Err.CONNECTION_LOSS, Err.SESSION_EXPIRED)
"""Codes after which the same request may be sent again to another server."""
TRIES = 5
TOLD_EVERY = 1000
"""The number of znodes between two reports of progress."""
OWN = "zookeeper"
"""The servers' own znodes below the root, which are no part of a subtree that begins there."""
_AT_ONCE = 1000
"""The number of znodes that are read before the children of any of them are listed."""
_TOGETHER = 25
"""The number of znodes in one request. Each may have 1 MB."""
_IN_FLIGHT = 4


class Found(NamedTuple):
    """A znode of a server. `acl` is empty if it was not asked for."""

    path: str
    data: bytes | None
    stat: Stat
    acl: tuple[ACL, ...] = ()

    def relative_to(self, top: str, of_keeper: bool = False) -> SubtreeZnode:
        """Return this znode as part of the subtree at `top`. A container or TTL znode becomes
        persistent, because servers do not tell clients these types. ClickHouse Keeper reports
        an open ACL as an empty list."""
        path = self.path[len(top) :].lstrip("/")
        kind = EPHEMERAL if self.stat.ephemeralOwner else PERSISTENT
        counter = counter_of(self.stat, of_keeper)
        return SubtreeZnode(path, self.data, self.acl or WORLD_ALL, kind, counter=counter)


def counter_of(stat: Stat, of_keeper: bool = False) -> int:
    """The number of creates below a znode. Its cversion is twice that number, less the children,
    and wraps at 32 bits.

    ClickHouse Keeper hides its counter, and the result is an upper bound. Each create raises the
    cversion, and `clickhouse-keeper-converter` gives the counter and the cversion the same value.
    """
    if of_keeper:
        return stat.cversion & 0xFFFFFFFF
    return (stat.cversion + stat.numChildren & 0xFFFFFFFF) // 2


def is_keeper(client: Client) -> bool:
    """Whether the server is ClickHouse Keeper, whose /keeper no transaction has created. zkd
    answers only for the znodes below that path. Raises ZkError."""
    with ignoring(Err.NO_NODE, Err.NO_AUTH):
        reply = patient(client, partial(client.call, rq.read(Op.EXISTS, KEEPER), None))
        return bool(reply.stat.czxid == 0)
    return False


def total_of(client: Client, top: str) -> int:
    """The number of znodes in a subtree, for `Progress`. It is 0 for ClickHouse Keeper, which
    would close the connection at this request. Raises ZkError."""
    return 0 if is_keeper(client) else client.descendants_count(top) + 1


def read(client: Client, paths: Sequence[str], *, acl: bool) -> Iterator[Found | ZkError]:
    """Yield each znode, or the server's refusal. After a lost connection it is read again."""
    batches = (paths[i : i + _TOGETHER] for i in range(0, len(paths), _TOGETHER))
    for some, asked in ahead(
        ((batch, _asked(client, batch, acl)) for batch in batches), _IN_FLIGHT
    ):
        yield from _received(client, some, asked)


def _asked(client: Client, paths: Sequence[str], acl: bool) -> list[Sent]:
    """Send one request for the data of all paths, then one for each ACL."""
    full = [client.full(path) for path in paths]
    acls = (rq.about(Op.GET_ACL, path) for path in full if acl)
    return [client.send(request) for request in (rq.multi_read(Op.GET_DATA, full), *acls)]


def patient[Result](client: Client, action: Callable[[], Result]) -> Result:
    """Return the result of an action that only reads. A lost connection repeats the action."""
    for _ in range(TRIES - 1):
        try:
            return action()
        except ZkError as error:
            if error.code not in LOST or not client.wait_connected(client.timeout_s):
                raise
    return action()


def _received(client: Client, paths: Sequence[str], asked: list[Sent]) -> list[Found | ZkError]:
    """Wait for the replies. If the connection is lost, send the requests again."""
    acl = len(asked) > 1
    first = [asked]

    def answers() -> list[Found | ZkError]:
        return _answers(client, paths, first.pop() if first else _asked(client, paths, acl))

    try:
        return patient(client, answers)
    except ZkError as error:
        if error.code != Err.BAD_ARGUMENTS:  # that is more than the server puts into one answer
            raise
    return [patient(client, partial(_alone, client, path, acl)) for path in paths]


def _alone(client: Client, path: str, acl: bool) -> Found | ZkError:
    try:
        data, stat = client.get(path)
        return Found(path, data, stat, tuple(client.get_acl(path)[0]) if acl else ())
    except ZkError as error:
        if error.code in LOST:
            raise
        return error


def _answers(client: Client, paths: Sequence[str], asked: list[Sent]) -> list[Found | ZkError]:
    results: list[Found | ZkError] = []
    for i, (path, answer) in enumerate(zip(paths, client.receive(asked[0], paths[0]), strict=True)):
        try:
            if isinstance(answer, int):
                raise ZkError(answer, path)
            acl = client.receive(asked[1 + i], path).acl if len(asked) > 1 else ()
            results.append(Found(path, answer.data, answer.stat, acl))
        except ZkError as error:
            if error.code in LOST:
                raise
            results.append(error)
    return results


def subtree(
    client: Client,
    top: str,
    refused: list[str],
    *,
    acl: bool = True,
    listed: Callable[[str, list[str]], None] = lambda path, names: None,
) -> Iterator[Found]:
    """Yield the znode `top` and all znodes below it, with their data, each after its parent.

    What vanishes meanwhile is left out. What this session may not read is left out with all below
    it, and its path is put into `refused`. `listed` hears the children of each znode that has any.
    Raises ZkError if `top` is not there.
    """
    paths: deque[str] = deque([top])
    parents: list[tuple[str, int]] = []
    """Znodes whose children are not listed yet, with their number. The last one is next: a subtree
    is read to its end before the next one begins."""
    while paths or parents:
        while parents and len(paths) < _AT_ONCE:
            some = _some(parents, _AT_ONCE - len(paths))
            listings = patient(client, partial(client.children_of_many, some))
            for path, names in _listed(some, listings, refused):
                if client.full(path) == "/":
                    own = (OWN, KEEPER[1:]) if KEEPER[1:] in names and is_keeper(client) else (OWN,)
                    names = [name for name in names if name not in own]
                listed(path, names)
                paths.extend(joined(path, name) for name in names)
        some = [paths.popleft() for _ in range(min(_AT_ONCE, len(paths)))]
        found_parents = []
        for result in read(client, some, acl=acl):
            if isinstance(result, ZkError):
                if result.path == top:
                    raise result
                leave_out(result, refused)
                continue
            yield result
            if result.stat.numChildren:
                found_parents.append((result.path, result.stat.numChildren))
        parents += reversed(found_parents)


def _some(parents: list[tuple[str, int]], children: int) -> list[str]:
    """Remove the next znodes from `parents` until they have at least `children` children together,
    and return their paths."""
    taken: list[str] = []
    while parents and children > 0 and len(taken) < LISTING_BATCH:
        path, number = parents.pop()
        taken.append(path)
        children -= number
    return taken


def walk(
    client: Client, top: str, watch: bool = False, refused: list[str] | None = None
) -> Iterator[str]:
    """Yield the paths of a subtree as `ls -R` lists them: a znode's children, then their subtrees.

    Unlike `subtree`, it reads no data below `top`. Znodes that vanish meanwhile are left out.
    `watch` sets a data watch on `top` and a child watch on every znode, at one round trip each.
    Raises ZkError if `top` does not exist. A znode whose children may not be read is added to
    `refused`; without that list it raises ZkError, too.
    """
    with ignoring() if refused is None else ignoring(Err.NO_AUTH):
        client.get(top, watch)
    yield top
    pending: list[tuple[str, list[str] | None]] = [(top, None)]
    while pending:
        path, names = pending.pop()
        if names is None:
            try:
                names = sorted(client.children(path, watch)[0])
            except ZkError as error:
                leave_out(error, refused)
                continue
        children = [joined(path, name) for name in names]
        yield from children
        children.reverse()
        if watch:
            pending += [(child, None) for child in children]
        else:
            pending += _listed(children, client.children_of_many(children), refused)


def _listed(
    paths: Sequence[str], listings: Sequence[list[str] | int], refused: list[str] | None
) -> Iterator[tuple[str, list[str]]]:
    """Yield each path that could be listed, with the sorted names of its children."""
    for path, names in zip(paths, listings, strict=True):
        if isinstance(names, int):
            leave_out(ZkError(names, path), refused)
        else:
            yield path, sorted(names)


def leave_out(error: ZkError, refused: list[str] | None) -> None:
    """Skip a znode that has vanished, or note one that an ACL hides. Otherwise raise the error."""
    if error.code == Err.NO_AUTH and refused is not None and error.path is not None:
        refused.append(error.path)
    elif error.code != Err.NO_NODE:
        raise error
