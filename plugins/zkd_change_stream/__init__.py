"""A stream of the changes under a path, sent by the admin server as server-sent events.

    GET /changes?path=/app      one event a transaction, in order; its id is the transaction's zxid
    Last-Event-ID: ZXID         go on after it, on this server or another one of the ensemble

A reader receives a change only if it has READ permission both in the znode's ACL at that time and
in its latest ACL. A change from before the reader connected is a past value (`PageRequest`). If
events after the reader's last event are no longer retained, or are past values that it may not
read, the reader receives a `gap` event and must read the tree.
A slow reader does not block others; see `Page` in zkd.plugins.api.

Settings, with the prefix `plugin.observer.change_stream.`: `enabled` (false, because following all
transactions costs CPU and disk) and `retain.bytes` (64 MB of events for readers that reconnect).
"""

from __future__ import annotations

import contextlib
import json
import logging
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import apsw

from zkd.plugins.api import (
    Commit,
    CommitObserver,
    Config,
    MetricFamily,
    Page,
    PageAnswer,
    PageRequest,
    SnapshotSource,
    hookimpl,
    settings,
)
from zkd.plugins.support import OperatorError, current_tree, is_valid_path, omitted_values
from zkd_change_stream.slices import ShownChange, Slice, Slices, View
from zkd_change_stream.store import MAX_ZXID, Reading, Store

log = logging.getLogger("zkd.change_stream")

RETAIN_BYTES: Final = 64 << 20
HEARTBEAT_S: Final = 5.0
TREE_WITHIN_S: Final = 60.0
LOOK_AGAIN_S: Final = 0.02
AHEAD_S: Final = 30.0
"""How long a reader that is ahead of this server waits for it to catch up. After that, the reader's
zxid is assumed to belong to an abandoned history.
"""
RETRY_MS: Final = 1000
"""The reconnection delay of a browser's EventSource."""


def follows(zxid: int, before: int) -> bool:
    """Return whether no transaction is missing between `before` and `zxid`."""
    return zxid == before + 1 or zxid >> 32 > before >> 32


class ChangeStream(CommitObserver):
    """The commit observer. It opens no files until the server calls `pages` or delivers a batch."""

    name = "change_stream"
    from_oldest = True
    """The stream must not miss the first transactions after it starts; see `_begin`."""

    def __init__(self, config: Config) -> None:
        own = settings(config, "observer.change_stream")
        self._data_dir = Path(config["dataDir"])
        self._config = config
        self._retain = int(own.get("retain.bytes", RETAIN_BYTES))
        self._omits = omitted_values(config)
        self._store: Store | None = None
        self._lock = threading.Lock()
        self.more = threading.Condition()
        self._slices = Slices()
        self.closing = False
        self.begun = 0
        """The number of times that the stream has restarted, each time with a gap for all
        readers.
        """
        self.readers: set[Reader] = set()
        self._sent = 0

    # -- the observer's thread -----------------------------------------------------------------

    def _opened(self) -> Store:
        with self._lock:
            if self._store is None:
                store = Store(self.path, self._retain, self._omits)
                if store.zxid < 0:
                    self._begin(store, 0)
                self._store = store
            return self._store

    @property
    def path(self) -> Path:
        return self._data_dir / "observers" / "change_stream.db"

    def _begin(self, store: Store, upto: int) -> None:
        """Load the ACLs and owners from the current tree, at `upto` or later.

        A server that is starting may not have created its files yet.
        """
        end = time.monotonic() + TREE_WITHIN_S
        while True:
            try:
                with self.current(upto) as tree:
                    store.begin(tree.zxid, tree.nodes())
                self.begun += 1
                return
            except OperatorError, apsw.Error:
                if self.closing or time.monotonic() > end:
                    raise
            time.sleep(LOOK_AGAIN_S)

    def current(self, upto: int) -> contextlib.AbstractContextManager[SnapshotSource]:
        """Return the server's tree at `upto` or later."""
        return current_tree(self._config, upto)

    def on_commit(self, batch: Sequence[Commit]) -> None:
        store = self._opened()
        fresh = [commit for commit in batch if commit.zxid > store.zxid]
        if not fresh:
            return
        if not follows(fresh[0].zxid, store.zxid):
            log.warning("events after %#x were lost, possibly in a power failure", store.zxid)
            self._begin(store, fresh[-1].zxid)
        else:
            store.add(fresh)
        with self.more:
            self.more.notify_all()

    def on_gap(self, after_zxid: int, upto_zxid: int, reason: str) -> None:
        store = self._opened()
        if store.zxid != upto_zxid:
            self._begin(store, upto_zxid)
        with self.more:
            self.more.notify_all()

    def close(self) -> None:
        with self.more:
            self.closing = True
            self.more.notify_all()
        with self._lock:
            if self._store is not None:
                self._store.close()

    # -- others --------------------------------------------------------------------------------

    def pages(self) -> Sequence[Page]:
        self._opened()
        return (Changes(self),)

    def metrics(self) -> Sequence[MetricFamily]:
        return (
            MetricFamily(
                "zkd_change_stream_readers", "gauge", "Readers of the change stream", "",
                {"": len(self.readers)},
            ),
            MetricFamily(
                "zkd_change_stream_events_total", "counter", "Events sent to readers of the "
"change stream", "",
                {"": self._sent},
            ),
        )  # fmt: skip

    def count(self, events: int) -> None:
        """Count the events that have been sent."""
        with self._lock:
            self._sent += events

    def place(self, last: int | None) -> int:
        """Return the resume position for a reader's last event ID, if any; -1 means a gap."""
        store = self._opened()
        if last is None:
            return store.zxid
        return -1 if store.oldest < last <= store.doubtful else last

    def following(self, after: int, view: View, reading: Reading) -> Slice:
        """Return a slice with the next events after a zxid."""
        return self._slices.following(after, view, self._opened(), reading)

    def leave(self, reader: Reader) -> None:
        """Forget a reader, and with the last one the events that they have shared."""
        self.readers.discard(reader)
        if not self.readers:
            self._slices.clear()

    def wait(self, zxid: int) -> None:
        """Wait until there are events after `zxid`, or until a keepalive is due."""
        store = self._opened()
        with self.more:
            self.more.wait_for(lambda: self.closing or store.zxid != zxid, HEARTBEAT_S)


class Changes(Page):
    """The page that streams the changes below a path as server-sent events."""

    path = "/changes"

    def __init__(self, stream: ChangeStream) -> None:
        self._stream = stream

    def answer(self, request: PageRequest) -> PageAnswer:
        top = request.query.get("path", "/")
        if not is_valid_path(top):
            raise ValueError(f"{top!r} is not the path of a znode")
        last = request.headers.get("last-event-id") or request.query.get("after")
        try:
            seen = None if last is None else int(last, 0)
        except ValueError:
            seen = -1
        if seen is not None and not 0 <= seen <= MAX_ZXID:
            raise ValueError(f"{last!r} is not a zxid such as 0x10000002a")
        after = self._stream.place(seen)
        with_data = _boolean("data", request.query.get("data", "true"))
        reader = Reader(self._stream, View(top, with_data, request.sees_clients), after, request)
        return PageAnswer(reader.run(), content_type="text/event-stream")


class Reader:
    """One reader's position in the stream."""

    def __init__(self, stream: ChangeStream, view: View, after: int, request: PageRequest) -> None:
        self._stream = stream
        self._view = view
        self._after = after
        self._request = request
        self._connected = stream.place(None)
        """The events up to this zxid are past values."""

    def run(self) -> Iterator[bytes]:
        """Yield the bytes of the stream until the server stops."""
        stream = self._stream
        reading = Reading(stream.path, self._view.top)
        stream.readers.add(self)
        sent_at, begun = time.monotonic(), stream.begun
        try:
            yield f"retry: {RETRY_MS}\n\n".encode()
            while not stream.closing:
                if begun != stream.begun:
                    begun, self._after, self._connected = stream.begun, -1, 0
                oldest, upto, text = self._read(reading)
                if self._after > upto and time.monotonic() - sent_at < AHEAD_S:
                    stream.wait(upto)
                    yield b""
                    continue
                if not oldest <= self._after <= upto:
                    yield self._gap(min(oldest, upto))
                    continue
                self._after = upto
                if not text and time.monotonic() - sent_at >= HEARTBEAT_S:
                    text = f": \nid: {upto:#x}\n\n".encode()  # its place moves on without an event
                if text:
                    sent_at = time.monotonic()
                    yield text
                del text  # the wait may be long
                stream.wait(upto)
                yield b""
        finally:
            stream.leave(self)
            reading.close()

    def _read(self, reading: Reading) -> tuple[int, int, bytes]:
        """Return the two zxids of `Reading.read`, and the events as text (empty after a gap)."""
        found = self._stream.following(self._after, self._view, reading)
        may_read = self._request.may_read
        granted = {acls for acls in found.acls if all(map(may_read, acls))}
        events = []
        for one in found.transactions:
            if one.zxid <= self._after:
                continue
            seen = [own for own in one.changes if own.acls in granted or self._sees(own)]
            if one.zxid <= self._connected and not all(map(self._sees_past, seen)):
                return self._connected, max(found.upto, self._connected), b""
            if seen:
                events.append(one.event([change.text for change in seen]))
        self._stream.count(len(events))
        return found.oldest, found.upto, b"".join(events)

    def _gap(self, oldest: int) -> bytes:
        """Return the `gap` event, which tells the reader that events are missing."""
        text = json.dumps({"upto": f"{oldest:#x}"})
        self._after = oldest
        return f"event: gap\nid: {oldest:#x}\ndata: {text}\n\n".encode()

    def _sees(self, change: ShownChange) -> bool:
        """Whether both ACLs grant READ for this path, which some schemes need."""
        return all(self._request.may_read(acl, change.path) for acl in change.acls)

    def _sees_past(self, change: ShownChange) -> bool:
        return self._request.may_read_past(change.acls[0], change.path)


def _boolean(name: str, text: str) -> bool:
    word = text.strip().lower()
    if word not in ("true", "false"):
        raise ValueError(f"{name} must be true or false, not {text[:80]!r}")
    return word == "true"


@hookimpl
def zkd_commit_observers(config: Config) -> list[CommitObserver]:
    on = settings(config, "observer.change_stream").get("enabled", "false")
    return [ChangeStream(config)] if _boolean("plugin.observer.change_stream.enabled", on) else []
