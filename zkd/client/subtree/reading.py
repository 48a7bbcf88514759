"""Reading many znodes with many requests in progress, in memory that does not grow with them."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, NamedTuple, TypeVar

from zkd.client import requests as rq
from zkd.client.session import CONNECTION_LOSS, LISTING_BATCH, NO_AUTH, NO_NODE, Client, ZkError
from zkd.client.subtree.lines import EPHEMERAL, PERSISTENT, Znode

Result = TypeVar("Result")
SESSION_EXPIRED = -112
LOST = (CONNECTION_LOSS, SESSION_EXPIRED)
"""Codes after which the same request may be sent again to another server."""
BAD_ARGUMENTS = -8
TRIES = 5
OWN = "zookeeper"
"""The servers' own znodes below the root, which are no part of a subtree that begins there."""
_AT_ONCE = 1000
"""So many znodes are read before the children of any of them are listed."""
_TOGETHER = 25
"""Znodes of one request. Each may have 1 MB."""
_IN_FLIGHT = 4


class Found(NamedTuple):
    """A znode of a server. `acl` is empty if it was not asked for."""

    path: str
    data: bytes | None
    stat: Any
    acl: tuple[Any, ...] = ()

    def relative_to(self, top: str) -> Znode:
        """The same as a znode of the subtree at `top`. Servers tell no client which znodes are
        containers or have a time to live: these are persistent here."""
        path = self.path[len(top) :].lstrip("/")
        kind = EPHEMERAL if self.stat.ephemeralOwner else PERSISTENT
        return Znode(path, self.data, self.acl, kind)


def read(client: Client, paths: Sequence[str], *, acl: bool) -> Iterator[Found | ZkError]:
    """Each of these znodes, or why it cannot be read. A lost connection is no reason."""
    waiting: deque[tuple[Sequence[str], list[Any]]] = deque()
    for i in range(0, len(paths), _TOGETHER):
        if len(waiting) == _IN_FLIGHT:
            yield from _received(client, *waiting.popleft())
        some = paths[i : i + _TOGETHER]
        waiting.append((some, _asked(client, some, acl)))
    while waiting:
        yield from _received(client, *waiting.popleft())


def _asked(client: Client, paths: Sequence[str], acl: bool) -> list[Any]:
    """The results to wait for: one of all data, then one of each ACL."""
    data = rq.multi_read([rq.get_data(client.full(path), False) for path in paths])
    return [client.send(one) for one in (data, *(rq.get_acl(client.full(p)) for p in paths if acl))]


def patient(client: Client, action: Callable[[], Result]) -> Result:
    """What `action` returns, which only reads. If the connection is lost, it is done again."""
    for _ in range(TRIES - 1):
        try:
            return action()
        except ZkError as error:
            if error.code not in LOST or not client.wait_connected(client.timeout_s):
                raise
    return action()


def _received(client: Client, paths: Sequence[str], asked: list[Any]) -> list[Found | ZkError]:
    """The answers to what was asked, which is asked again if the connection is lost."""
    acl = len(asked) > 1
    first = [asked]

    def answers() -> list[Found | ZkError]:
        return _answers(client, paths, first.pop() if first else _asked(client, paths, acl))

    try:
        return patient(client, answers)
    except ZkError as error:
        if error.code != BAD_ARGUMENTS:  # that is more than the server puts into one answer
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


def _answers(client: Client, paths: Sequence[str], asked: list[Any]) -> list[Found | ZkError]:
    found: list[Found | ZkError] = []
    for i, (path, answer) in enumerate(zip(paths, client.receive(asked[0], paths[0]), strict=True)):
        try:
            if isinstance(answer, int):
                raise ZkError(answer, path)
            data, stat = answer
            acl = client.receive(asked[1 + i], path)[0] if len(asked) > 1 else ()
            found.append(Found(path, data, stat, tuple(acl)))
        except ZkError as error:
            if error.code in LOST:
                raise
            found.append(error)
    return found


def subtree(
    client: Client,
    top: str,
    refused: list[str],
    *,
    acl: bool = True,
    listed: Callable[[str, list[str]], None] = lambda path, names: None,
) -> Iterator[Found]:
    """The znode `top` and all below it, each after its parent.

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
            for path, names in zip(some, listings, strict=True):
                if isinstance(names, int):
                    _left_out(ZkError(names, path), refused)
                    continue
                names.sort()
                if client.full(path) == "/" and OWN in names:
                    names.remove(OWN)
                listed(path, names)
                base = "" if path == "/" else path
                paths.extend(f"{base}/{name}" for name in names)
        some = [paths.popleft() for _ in range(min(_AT_ONCE, len(paths)))]
        found_parents = []
        for found in read(client, some, acl=acl):
            if isinstance(found, ZkError):
                if found.path == top:
                    raise found
                _left_out(found, refused)
                continue
            yield found
            if found.stat.numChildren:
                found_parents.append((found.path, found.stat.numChildren))
        parents += reversed(found_parents)


def _some(parents: list[tuple[str, int]], children: int) -> list[str]:
    """Take the next parents, which have so many children together or a few more."""
    taken: list[str] = []
    while parents and children > 0 and len(taken) < LISTING_BATCH:
        path, number = parents.pop()
        taken.append(path)
        children -= number
    return taken


def _left_out(error: ZkError, refused: list[str]) -> None:
    if error.code == NO_AUTH and error.path is not None:
        refused.append(error.path)
    elif error.code != NO_NODE:
        raise error
