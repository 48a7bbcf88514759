"""A destination as a running backup sees it: its files, and which timelines are this server's."""

from __future__ import annotations

import time
from collections.abc import Iterable
from contextlib import AbstractContextManager
from typing import BinaryIO

from zkd.archive.manifest import Manifest, Origin
from zkd.archive.names import parse
from zkd.archive.packing import Damaged
from zkd.archive.store import FolderStore, Store
from zkd.archive.timeline import Timeline
from zkd.backup.destination import Destination
from zkd.errors import OperatorError


class Catalog(Store):
    """A store that was listed once, and follows its own changes. All raises OperatorError."""

    def __init__(self, destination: Destination, origin: Origin, *, take_over: bool) -> None:
        """List the destination, and finish what an interrupted backup has left there.

        It is refused if it has lost all files, and unless `take_over` if it has those of another
        ensemble. The caller holds the lock of the destination's state."""
        self._store, self._state = destination.store, destination.state
        self.where = self._store.where
        self.listed_at = time.monotonic()
        self.bytes_put = 0
        listed = destination.names()
        self._names = {name for name in listed if parse(name) is not None}
        self.own = self._state.timelines()
        """The names of this server's timelines."""
        if self.own and not self._names:
            raise OperatorError(
                "the earlier backups of this server are not there",
                self.where,
                "mount its volume; if it was emptied on purpose, run zkd backup with --start-over",
            )
        self.others: dict[str, Manifest] = {}
        """The manifests of other members' timelines, by their names."""
        if destination.can_read:
            self._sort_out(origin, take_over)
        if isinstance(self._store, FolderStore):
            for name in listed:
                if name.endswith((".part", ".part.lock")) and name[1:9] in self.own:
                    self._store.remove(name)
        else:
            self._state.compact()
            self._names.update(self._store.resend())

    def _sort_out(self, origin: Origin, take_over: bool) -> None:
        for name in sorted(self.timeline_names() - self.own):
            try:
                manifest = Timeline(self._store, name, self._names).manifest
            except Damaged:  # `zkd backup verify` reports it
                continue
            if manifest is None:
                continue
            its = manifest.origin
            same_server = (its.host, its.data_dir) == (origin.host, origin.data_dir)
            if not same_server and origin.same_ensemble(its):
                self.others[name] = manifest
            elif same_server or take_over:
                self.claim(name)
            else:
                raise OperatorError(
                    f"there are backups of another ensemble, from {its}",
                    self.where,
                    "give each ensemble its own destination; if this server replaces that one, "
                    "run zkd backup once with --take-over",
                )

    def claim(self, timeline: str) -> None:
        """Record that a timeline is this server's."""
        if timeline not in self.own:
            self._state.record_timeline(timeline)
            self.own.add(timeline)

    def timeline_names(self) -> set[str]:
        """The names of the timelines that have a file."""
        return {name[:8] for name in self._names}

    def timeline(self, name: str) -> Timeline:
        """A timeline without its manifest, so that its spans need no file to be read."""
        return Timeline(self, name, (one for one in self._names if not one.endswith(".json")))

    def is_stale(self) -> bool:
        """Whether a folder has lost a file since it was listed, for example by being unmounted."""
        if not isinstance(self._store, FolderStore):
            return False
        return any(name[:8] in self.own for name in self._names.difference(self._store.names()))

    def __contains__(self, name: str) -> bool:
        return name in self._names

    def names(self) -> list[str]:
        return list(self._names)

    def open(self, name: str) -> AbstractContextManager[BinaryIO]:
        return self._store.open(name)

    def put(self, name: str, chunks: Iterable[bytes]) -> None:
        self._store.put(name, map(self._counted, chunks))
        self._names.add(name)

    def remove(self, name: str) -> None:
        self._store.remove(name)
        self._names.discard(name)

    def _counted(self, chunk: bytes) -> bytes:
        self.bytes_put += len(chunk)
        return chunk
