"""What the requests to the console's API share."""

from __future__ import annotations

import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from zkd.config.derived import tree_settings
from zkd.server.admin.console import scans
from zkd.server.admin.console.cached import Cached
from zkd.server.admin.console.cursors import Cursors
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.frontends import FrontEnds
from zkd.server.admin.console.logins import Guesses, Tokens
from zkd.server.admin.console.members import Members
from zkd.server.admin.console.monitor import Monitor
from zkd.server.admin.web.handlers import Site
from zkd.status.timeline import Event, read_events
from zkd.storage.schema import join
from zkd.tree.paths import ROOT
from zkd.tree.stat import data_length, num_children

THREADS: Final = {"quick": 8, "long": 3, "write": 2}
"""The threads for each kind of route, so that long reads and writes delay no chart."""
SUBTREES_MAX: Final = 1000
SUBTREES_WITHIN_S: Final = 0.5


class Console:
    """The sign-ins, the measurements and the threads of the console."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self.settings = tree_settings(site.config)
        self.frontends = FrontEnds(site.config, site.questions)
        self.monitor = Monitor(site)
        self.members = Members()
        self.guesses = Guesses()
        self.tokens = Tokens()
        self.cursors = Cursors()
        self.events = Cached(self._read_events)
        self.subtrees = Cached(self._measure_subtrees)
        self.threads = {
            kind: ThreadPoolExecutor(count, thread_name_prefix=f"console {kind}")
            for kind, count in THREADS.items()
        }
        self.running: Counter[str] = Counter()
        """The requests that use or wait for each kind of thread."""

    def root_acl(self) -> bytes | None:
        """The ACL of the root. While no front-end can answer, it is read from the tree's file: the
        overview is needed most then. Raises ApiError."""
        try:
            return self.frontends.znode(ROOT).acl
        except ApiError:
            with scans.tree_file(self.site.config) as reader:
                root = reader.node(ROOT)
            if root is None:
                raise
            return root[2]

    def _read_events(self) -> list[Event]:
        """The timeline; empty if its file cannot be read."""
        try:
            return read_events(self.site.config.data_dir)
        except OSError:
            return []

    def _measure_subtrees(self) -> list[dict[str, Any]]:
        """The sizes of the subtrees below the root, the largest first."""
        found = []
        with scans.tree_file(self.site.config) as reader:
            children = scans.child_stats(reader, ROOT, SUBTREES_MAX)
            end = time.monotonic() + SUBTREES_WITHIN_S
            for name, stat in children:
                path, now = join("", name), time.monotonic()
                count, size, complete = scans.size_below(reader, path, (now + end) / 2)
                count = max(count, num_children(stat))
                found.append((count + 1, size + data_length(stat), path, complete))
        return [
            {"path": path, "znodes": count, "bytes": size, "complete": complete}
            for count, size, path, complete in sorted(found, reverse=True)
        ]
