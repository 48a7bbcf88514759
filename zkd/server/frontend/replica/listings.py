"""The listings that clients have read: a parent's children, or a session's ephemerals.

A listing is built once. Later creates and deletes are only noted, and the next read edits them into
the names (sorted_names.py). The listings that were read longest ago are dropped for room.

Long work is an *update*, which the connections that wait for it perform in steps. Each reader sees
the names of the moment at which it asked: it waits for the last update in the listing's queue, or
adds one if there have been changes since. A listing is dropped if its last reader leaves it
unfinished. Until an update ends, its memory counts as the readers' replies (connections/unread.py).
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterator
from typing import Final

from zkd.base.jute.protocol import Err
from zkd.server.frontend.replica.sorted_names import SortedNames, Steps, Vector
from zkd.tree.errors import ClientRefusal

LISTING_COST: Final = 700
"""The bytes of memory that a listing takes beside its path, its chunks and its noted changes."""
CHANGE_COST: Final = 100
"""The bytes of memory that a noted change takes beside its name."""
FEW_CHANGES: Final = 32
"""The number of changes that are edited at once. That takes about as long as a step of a build."""
AT_ONCE: Final = 1 << 30
"""A number of names for each step with which no work pauses."""

Key = str | int
"""The path of a parent, or the ID of a session."""


class Update:
    """The build of a listing, or an edit, and the names that result from it."""

    def __init__(self, steps: Steps, on_end: Callable[[], None] | None) -> None:
        """`on_end` is called once, when the update is complete or abandoned."""
        self.steps = steps
        self.on_end = on_end
        self.vector: Vector = []
        """Empty until the update is complete."""


class Listing:
    """A set of names, and the changes that it lacks: first `updates`, and then `changes`."""

    __slots__ = (
        "change_bytes",
        "changes",
        "cost",
        "has_failed",
        "key",
        "names",
        "readers",
        "updates",
    )

    def __init__(self, key: Key) -> None:
        self.key = key
        self.names = SortedNames()
        self.updates: list[Update] = []
        """The incomplete updates, oldest first. There are none unless there are `readers`."""
        self.readers = 0
        self.has_failed = False
        self.changes: dict[str, bool] = {}
        """Whether each name exists that was created or deleted since the last read."""
        self.change_bytes = 0
        self.cost = 0
        """This listing's part of `Listings.bytes`."""

    def edit(self, step_names: int) -> Steps:
        """Return the work that applies the noted changes, and begin to note anew."""
        changes = self.changes
        self.changes, self.change_bytes = {}, 0
        return self.names.edit(changes, step_names)

    def step(self) -> None:
        """Perform a step of the oldest update. If one has raised an error, all later ones do."""
        if self.has_failed:
            raise ClientRefusal(Err.DATA_INCONSISTENCY)
        update = self.updates[0]
        self.has_failed = True
        continues = next(update.steps, False)
        self.has_failed = False
        if not continues:
            update.vector = self.names.vector()
            self.end_update()

    def end_update(self) -> None:
        on_end = self.updates.pop(0).on_end
        if on_end is not None:
            on_end()


class Listings:
    """A cache of listings, limited to a number of bytes. It must be told of every change."""

    def __init__(self) -> None:
        self.limit = 0
        """The maximum of `bytes`. Call `shrink` after lowering it."""
        self.bytes = 0
        """An estimate of the memory that all listings take."""
        self._kept: OrderedDict[Key, Listing] = OrderedDict()
        """The listings in the order of their last reads."""
        self._awaited: dict[object, Listing] = {}
        """The listing for which each reader waits. It may have been dropped from the cache."""

    def peek(self, key: Key) -> Listing | None:
        """Return a listing that is not being updated, or None. It may lack its noted changes."""
        listing: Listing | None = self._kept.get(key)
        return None if listing is None or listing.updates else listing

    def is_ready(self, key: Key) -> bool:
        """Return whether `get` would return a listing's names, and without much work."""
        listing = self.peek(key)
        return listing is not None and len(listing.changes) <= FEW_CHANGES

    def note(self, key: Key, name: str, exists: bool) -> None:
        """Note that a name was created or deleted. A listing is dropped once it has half as many
        unread changes as names, because editing would then be no faster than building."""
        listing: Listing | None = self._kept.get(key)
        if listing is None:
            return
        changes = listing.changes
        if name not in changes:
            cost = CHANGE_COST + len(name)
            listing.change_bytes += cost
            listing.cost += cost
            self.bytes += cost
        changes[name] = exists
        if len(changes) > listing.names.count // 2 + FEW_CHANGES and not listing.updates:
            self.drop(key)

    # -- reading at once -----------------------------------------------------------------------

    def get(self, key: Key) -> SortedNames | None:
        """Return a listing's present names, however long that takes; None if it is not kept."""
        listing: Listing | None = self._kept.get(key)
        if listing is None:
            return None
        self._kept.move_to_end(key)
        if listing.updates or listing.changes:
            while listing.updates:
                listing.step()
            self.drop(key)  # a bug in the edit must not leave wrong names in the cache
            for _ in listing.edit(AT_ONCE):
                pass
            self._keep(listing)
        return listing.names

    def build(self, key: Key, slices: Iterator[list[str]]) -> SortedNames:
        """Build a listing for which `get` has returned None, and keep it if it fits."""
        listing = Listing(key)
        for _ in listing.names.fill(slices, AT_ONCE):
            pass
        self._keep(listing)
        return listing.names

    # -- reading in steps ----------------------------------------------------------------------

    def has(self, key: Key) -> bool:
        """Return whether a listing is kept, or is being built."""
        return key in self._kept

    def begin(
        self, key: Key, slices: Iterator[list[str]], step_names: int, on_end: Callable[[], None]
    ) -> None:
        """Begin to build a listing in steps. A reader must `wait` for it before the next change."""
        listing = self._kept[key] = Listing(key)
        listing.updates.append(Update(listing.names.fill(slices, step_names), on_end))

    def wait(self, key: Key, reader: object, step_names: int) -> Iterator[Vector]:
        """Yield [] after each step, and at last the names that the listing had at the first step.
        If the iteration ends early, except by ClientRefusal, the reader must `leave`."""
        listing: Listing = self._kept[key]
        self._kept.move_to_end(key)
        self._awaited[reader] = listing
        listing.readers += 1
        if listing.changes or not listing.updates:
            listing.updates.append(Update(listing.edit(step_names), None))
        update = listing.updates[-1]
        while not update.vector:
            try:
                listing.step()
            except ClientRefusal:  # a stream continues, and may wait for another listing
                self.leave(reader)
                raise
            if not listing.updates and self._is_kept(listing):
                self.drop(key)
                self._keep(listing)
            if not update.vector:
                yield []
        self.leave(reader)
        yield update.vector

    def leave(self, reader: object) -> None:
        """End a reader's wait, if it has one."""
        listing = self._awaited.pop(reader, None)
        if listing is None:
            return
        listing.readers -= 1
        if listing.updates and not listing.readers:
            if self._is_kept(listing):
                self.drop(listing.key)
            while listing.updates:
                listing.end_update()

    # -- memory --------------------------------------------------------------------------------

    def _is_kept(self, listing: Listing) -> bool:
        return self._kept.get(listing.key) is listing

    def _keep(self, listing: Listing) -> None:
        """Add a listing as the newest, unless it alone exceeds the limit."""
        key = listing.key
        cost = LISTING_COST + listing.names.cost + listing.change_bytes
        if isinstance(key, str):
            cost += len(key)
        if cost <= self.limit:
            self._kept[key] = listing
            listing.cost = cost
            self.bytes += cost
            if self.bytes > self.limit:
                self.shrink()

    def drop(self, key: Key) -> None:
        """Forget a listing, if it is kept. Its readers still get their names."""
        listing: Listing | None = self._kept.pop(key, None)
        if listing is not None:
            self.bytes -= listing.cost

    def shrink(self) -> None:
        """Drop the listings that were read longest ago, until the rest is within the limit."""
        while self.bytes > self.limit:
            self.drop(next(iter(self._kept)))

    def clear(self) -> None:
        self._kept.clear()
        self.bytes = 0
