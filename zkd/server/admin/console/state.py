"""The state that all requests to the console's API share."""

from __future__ import annotations

import secrets
import threading
import time
from collections import Counter, OrderedDict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from zkd.base import budget
from zkd.base.jute.codec import long_at
from zkd.base.system.priority import lower_priority
from zkd.config.derived import tree_settings
from zkd.ops.restore.runs import Position
from zkd.server.admin.console import scans, visibility
from zkd.server.admin.console.cached import Cached
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.members import MemberProbes, Reports
from zkd.server.admin.web.handlers import Site
from zkd.storage.treefile.schema import join
from zkd.tree.paths import ROOT
from zkd.tree.stat import CZXID

THREADS: Final = {"quick": 8, "long": 3, "write": 2, "members": 8, "restore": 2}
"""The threads for each kind of route, so that long reads, writes and silent members delay no
chart."""
HEAVY: Final = ("long", "restore")
"""The kinds of route that scan the tree or the history. Their threads have a low priority."""
SUBTREES_MAX: Final = 1000
SUBTREES_WITHIN_S: Final = 0.5
SESSION_BYTES: Final = 128
"""The memory of a session in a `Position`: two integers, and their place in a dict."""


class Console:
    """The measurements and the threads of the console."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self.settings = tree_settings(site.config)
        self.frontends = site.frontends
        self.monitor = site.views.monitor
        self.members = MemberProbes()
        self.reports = Reports(site.runtime_dir, site.views.standing.others)
        self.cursors = Cursors[tuple[str, scans.Place]]()
        self.change_cursors = Cursors[Position](
            lambda position: len(position.listed) * SESSION_BYTES,
            budget.CONSOLE_REQUEST.of(site.config.memory_budget),
        )
        self.subtrees = Cached(self._measure_subtrees)
        self.borders = Cached(self._find_borders)
        at_once = max(1, site.config.memory_budget // budget.SMALL_BUDGET)
        counts = THREADS | {kind: min(THREADS[kind], at_once) for kind in HEAVY}
        self.threads = {
            kind: ThreadPoolExecutor(
                count, f"console {kind}", lower_priority if kind in HEAVY else None
            )
            for kind, count in counts.items()
        }
        self.running: Counter[str] = Counter()
        """The requests that use or wait for each kind of thread."""

    def _find_borders(self) -> visibility.Borders:
        with scans.tree_file(self.site.config) as reader:
            return visibility.find_borders(reader)

    def _measure_subtrees(self) -> dict[str, tuple[int, scans.Size]]:
        """The czxids and the sizes of the subtrees below the root, by their paths."""
        sizes = {}
        with scans.tree_file(self.site.config) as reader:
            children = scans.child_stats(reader, ROOT, SUBTREES_MAX)
            end = time.monotonic() + SUBTREES_WITHIN_S
            for name, stat in children:
                path, now = join("", name), time.monotonic()
                size = scans.size_of(reader, path, stat, (now + end) / 2)
                sizes[path] = long_at(stat, CZXID), size
        return sizes


KEPT_MAX: Final = 1000


class Cursors[Place]:
    """The places of the last KEPT_MAX search cursors, for any thread. The caller gets only a random
    token, because a search may stop at a znode that the caller is not allowed to see."""

    def __init__(self, size: Callable[[Place], int] = lambda _: 0, bytes_max: int = 0) -> None:
        """Older places are also dropped while the sum of their `size` exceeds `bytes_max`."""
        self._size, self._room = size, bytes_max
        self._lock = threading.Lock()
        self._places: OrderedDict[str, Place] = OrderedDict()

    def add(self, place: Place) -> str:
        """A new cursor for a place."""
        cursor = secrets.token_urlsafe(12)
        with self._lock:
            self._room -= self._size(place)
            while self._places and (self._room < 0 or len(self._places) >= KEPT_MAX):
                self._room += self._size(self._places.popitem(last=False)[1])
            self._places[cursor] = place
        return cursor

    def place(self, cursor: str) -> Place:
        """The place of a cursor. Raises ApiError if it is not known."""
        with self._lock:
            if cursor not in self._places:
                raise ApiError("bad_request", "This cursor has expired. Start the search again.")
            return self._places[cursor]
