"""Events in their final form, which all readers with the same `View` share.

A slice has all events of its zxids, whoever has read it first. Each reader selects the changes that
it may see. A change carries its znode's last ACL, so every later change of an ACL outdates a slice.
"""

from __future__ import annotations

import base64
import json
import threading
from collections import deque
from itertools import groupby
from typing import Any, Final, NamedTuple

from zkd_change_stream.store import OMITTED, Event, Reading, Store

BATCH: Final = 500
"""The number of changes that are read at a time."""
KEPT_BYTES: Final = 2 << 20
"""The size of the slices that are kept: some thousand small changes, which covers the distance
between readers that keep up. The newest slice is kept however large it is."""
SLICE_BYTES: Final = 4096
"""The weight of an empty slice, which keeps the search among the slices short."""
CHANGE_BYTES: Final = 400
"""The size of the objects of a change and its transaction, without their content."""

Acls = tuple[bytes | None, bytes | None]
"""`Event.then` and `Event.last`."""


class View(NamedTuple):
    """All that decides on the text of a reader's events, except for the ACLs."""

    top: str
    with_data: bool
    with_sessions: bool


class ShownChange(NamedTuple):
    """A change as a JSON object, and what decides who may see it."""

    path: str
    acls: Acls
    text: bytes


class ShownTransaction(NamedTuple):
    """The changes of a transaction. `head` is the text of its event up to the first change."""

    zxid: int
    head: bytes
    changes: list[ShownChange]

    def event(self, texts: list[bytes]) -> bytes:
        """Return the server-sent event with the texts of some changes."""
        return b"%b%b]}\n\n" % (self.head, b", ".join(texts))


class Slice(NamedTuple):
    """The transactions in (after, upto]. There are none if `after` is below `oldest`, which is that
    of the store. `acls` has each pair of the changes once. `as_of` is for `Store.acls_changed`."""

    view: View
    after: int
    upto: int
    oldest: int
    as_of: tuple[int, int]
    transactions: list[ShownTransaction]
    acls: list[Acls]
    size: int


class Slices:
    """The slices that were read last. Any thread may call the methods."""

    def __init__(self) -> None:
        self._kept: deque[Slice] = deque()
        self._size = 0
        self._lock = threading.Lock()
        """Held during a read, so that readers that wake together share it. That also limits the
        copies of the data, of which a read makes several."""

    def following(self, after: int, view: View, store: Store, reading: Reading) -> Slice:
        """Return a slice with the next events after a zxid. It may begin with earlier ones."""
        with self._lock:
            changed = store.acls_changed
            for kept in reversed(self._kept):
                if kept.after <= after < kept.upto and kept.view == view and kept.as_of >= changed:
                    return kept
            made = _read(reading, after, view, beginning=changed[0])
            if made.oldest <= after < made.upto:
                self._keep(made)
            return made

    def clear(self) -> None:
        with self._lock:
            self._kept.clear()
            self._size = 0

    def _keep(self, made: Slice) -> None:
        self._size += made.size
        while self._kept and self._size > KEPT_BYTES:
            self._size -= self._kept.popleft().size
        self._kept.append(made)


def _read(reading: Reading, after: int, view: View, beginning: int) -> Slice:
    oldest, upto, events = reading.read(after, BATCH)
    acls: dict[Acls, Acls] = {}
    transactions, size = [], SLICE_BYTES + len(view.top)
    for zxid, group in groupby(events if oldest <= after else [], lambda event: event.zxid):
        changes = []
        for event in group:
            pair, text = (event.then, event.last), _text(event, view)
            changes.append(ShownChange(event.path, acls.setdefault(pair, pair), text))
            size += CHANGE_BYTES + len(event.path) + len(text)
        transactions.append(ShownTransaction(zxid, _head(event, view), changes))
    size += sum(len(acl or b"") for pair in acls for acl in pair)
    as_of = beginning, reading.zxid
    return Slice(view, after, upto, oldest, as_of, transactions, list(acls), size)


def _head(event: Event, view: View) -> bytes:
    zxid = f"{event.zxid:#x}"
    session = f'"{event.session & (1 << 64) - 1:#x}"' if view.with_sessions else "null"
    fields = f'"zxid": "{zxid}", "time": {event.time_ms}, "session": {session}'
    return f'event: change\nid: {zxid}\ndata: {{{fields}, "changes": ['.encode()


def _text(event: Event, view: View) -> bytes:
    kind = event.kind.removesuffix(OMITTED)
    shown: dict[str, Any] = {"kind": kind, "path": event.path}
    if event.version is not None:
        shown["version"] = event.version
    if event.owner and kind == "create":
        shown["ephemeral"] = True
    if kind != event.kind:
        shown["omitted"] = True
    elif view.with_data and kind in ("create", "set_data"):
        try:
            shown["data"] = None if event.data is None else event.data.decode()
        except UnicodeDecodeError:
            shown["base64"] = base64.b64encode(event.data or b"").decode()
    return json.dumps(shown).encode()
