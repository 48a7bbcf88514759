"""The sequence counters of a copied subtree.

A sequential name ends in the number of creates below its parent so far. A copy repeats only the
creates of the children that still exist, so its names would be used a second time. No client
request sets a counter. A counter is advanced by creating and deleting a child, once for each step.

A copy's counter is at least the source's. It is also raised above the sequential names of the
copied children. A name can be chosen by hand, so a copy that cannot do this only warns.

Source: `PrepRequestProcessor.pRequest2TxnCreate` and `DataNode.copyStat` of Apache ZooKeeper.
"""

from __future__ import annotations

import re
import secrets
from collections import Counter
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Final

from zkd.base.jute.protocol import CreateMode, Err, Op
from zkd.base.jute.records import WORLD_ALL
from zkd.ops.client import requests as rq
from zkd.ops.client.session import Client, Sent, ZkError, ahead, ignoring
from zkd.ops.client.subtree.lines import CONTAINER, EPHEMERAL, SubtreeZnode, joined
from zkd.ops.client.subtree.reading import LOST, Progress, counter_of, patient
from zkd.ops.client.subtree.writing import BATCH, BATCH_BYTES, OPERATION_BYTES

STEPS_MAX: Final = 1_000_000
"""The most steps that a copy takes without being asked to."""
_READS_IN_FLIGHT: Final = 100
_MULTIS_IN_FLIGHT: Final = 4
_NUMBERED: Final = re.compile(r"[0-9]{10}\Z").search
_SEQUENTIAL: Final = re.compile(r"(?:(?<![0-9])0[0-9]{9}|0000[0-9]{6})\Z").search
"""Unlike _NUMBERED, it does not match a Unix time."""


class CounterTally:
    """The counters of a subtree whose znodes pass through `note`, by relative path."""

    def __init__(self) -> None:
        self.counters: dict[str, int] = {}
        self.by_names: dict[str, int] = {}
        """The lower bounds that sequential names reveal."""
        self.has_only_names = False
        """Whether the source is a file in zkd's format that states no counters."""
        self.outrun: set[str] = set()
        """The parents that may have got a sequential child after their counters were read."""
        self.children: Counter[str] = Counter()
        """The children that every copy creates."""
        self._containers: set[str] = set()

    def note(self, znode: SubtreeZnode) -> SubtreeZnode:
        """Count a znode, after its parent, and return it."""
        if znode.counter:
            self.counters[znode.path] = znode.counter
        if znode.kind == CONTAINER:
            self._containers.add(znode.path)
        if znode.path:
            parent, _, name = znode.path.rpartition("/")
            self.children[parent] += znode.kind != EPHEMERAL
            if _NUMBERED(name) and (number := int(name[-10:])) >= self.counters.get(parent, 0):
                self.outrun.add(parent)
                if _SEQUENTIAL(name):
                    self.by_names[parent] = max(self.by_names.get(parent, 0), number + 1)
        return znode

    def read_again(self, client: Client, top: str, of_keeper: bool) -> None:
        """Update the counters in `outrun` from the source at `top`. Raises ZkError."""
        relative = {joined(top, path): path for path in self.outrun}
        for path, counter in counters_at(client, list(relative), of_keeper).items():
            self.counters[relative[path]] = counter

    def needed(self, *, names: bool = False, ephemerals: bool = False) -> dict[str, int]:
        """Return the counters that creating the children does not reach. With `names`, each is
        above its sequential children. `ephemerals`: the copy creates these znodes too. An empty
        container is left out, because a server removes it once it was used."""
        counters = Counter(self.counters) | Counter(self.by_names if names else {})
        filled = self.children if ephemerals else +self.children
        return {
            path: counter
            for path, counter in counters.items()
            if counter > self.children[path] and (path in filled or path not in self._containers)
        }

    def wanted(self, top: str, *, names: bool = True, ephemerals: bool = False) -> dict[str, int]:
        """Return the `needed` counters of a copy at `top`, by their whole paths."""
        needed = self.needed(names=names, ephemerals=ephemerals)
        return {joined(top, path): counter for path, counter in needed.items()}


def too_costly(stated: Mapping[str, int], with_names: Mapping[str, int]) -> list[str]:
    """Return the fewest parents whose names must be ignored to stay within STEPS_MAX. The arguments
    are steps by path. If `stated` alone exceeds the limit, only the additional steps count."""
    total = sum(stated.values())
    spare = STEPS_MAX - total if total <= STEPS_MAX else STEPS_MAX
    additional = Counter(with_names) - Counter(stated)
    excess, ignored = additional.total() - spare, []
    for path, steps in additional.most_common():
        if excess <= 0:
            break
        ignored.append(path)
        excess -= steps
    return ignored


def counters_at(client: Client, paths: list[str], of_keeper: bool = False) -> dict[str, int]:
    """The counters at these paths, except for missing and unreadable znodes. Raises ZkError."""

    def read() -> dict[str, int]:
        counters = {}
        sending = ((path, client.send(rq.read(Op.EXISTS, client.full(path)))) for path in paths)
        for path, sent in ahead(sending, _READS_IN_FLIGHT):
            with ignoring(Err.NO_NODE, Err.NO_AUTH):
                counters[path] = counter_of(client.receive(sent, path).stat, of_keeper)
        return counters

    return patient(client, read)


def lacking(
    client: Client, wanted: Mapping[str, int], children: Mapping[str, int]
) -> dict[str, int]:
    """The steps that each counter lacks, once its znode has at least this number of children.
    Raises ZkError."""
    present = counters_at(client, list(wanted))
    steps = {
        path: counter - max(present.get(path, 0), children.get(path, 0))
        for path, counter in wanted.items()
    }
    return {path: count for path, count in steps.items() if count > 0}


def advance(
    client: Client, wanted: Mapping[str, int], max_request: int, progress: Progress
) -> dict[str, ZkError]:
    """Bring the counters to at least these values. Return the refusal for each counter
    that stays behind. Raises ZkError for a lost connection."""
    return patient(client, partial(_advance, client, wanted, max_request, progress))


def _advance(
    client: Client, wanted: Mapping[str, int], max_request: int, progress: Progress
) -> dict[str, ZkError]:
    steps = lacking(client, wanted, {})
    name, total, done = f"zkd-{secrets.token_hex(4)}", sum(steps.values()), 0
    refusals: dict[str, ZkError] = {}

    def sending() -> Iterator[tuple[str, int, Sent]]:
        for path, left in steps.items():
            child = client.full(joined(path, name))
            step = [
                rq.create(child, None, WORLD_ALL, CreateMode.PERSISTENT, 0),
                rq.delete(child, -1),
            ]
            size = sum(OPERATION_BYTES + len(request.record) for request in step)
            # The transaction is longer than its request, and has the same limit.
            most = max(1, min(BATCH // 2, min(BATCH_BYTES, max_request // 2) // size))
            for begun in range(0, left, most):
                if path in refusals:
                    break
                count = min(most, left - begun)
                yield path, count, client.send(rq.multi(step * count))

    for path, count, sent in ahead(sending(), _MULTIS_IN_FLIGHT):
        try:
            for code in client.receive(sent, path):
                if isinstance(code, int) and code not in (Err.OK, Err.RUNTIME_INCONSISTENCY):
                    raise ZkError(code, path)
        except ZkError as error:
            if error.code in LOST:
                raise
            refusals[path] = error
        done += count
        progress("sequence numbers", done, total)
    return refusals
