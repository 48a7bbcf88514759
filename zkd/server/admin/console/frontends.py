"""The console's queries to the front-ends, which zkd/server/frontend/reporting/console.py
answers."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from zkd.base.bus.queries import Children, ConsoleQuery, SessionConnections, Znodes
from zkd.base.jute.protocol import Perm
from zkd.config import Config
from zkd.server.admin.console import scans
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.visibility import Homes, Visibility, above
from zkd.server.admin.console.visibility import RawZnode as RawZnode
from zkd.server.admin.gate import Requester
from zkd.server.admin.thread_queries import ThreadQueries
from zkd.tree import acl as acls
from zkd.tree.paths import ROOT, is_valid

DEPTH_MAX: Final = 64
"""`visible` leaves out deeper paths."""
LOOKUPS_MAX: Final = 2000
"""The most znodes in one query to a front-end."""
SESSIONS_MAX: Final = 250
"""The most sessions in one query to a front-end."""


class FrontEnds:
    """Asks the front-ends of this server. All methods block, and raise ApiError."""

    def __init__(self, config: Config, queries: ThreadQueries) -> None:
        self.names = [f"frontend {number + 1}" for number in range(config.frontends)]
        self._config = config
        self._queries = queries

    def ask(self, names: Sequence[str], query: ConsoleQuery) -> list[Any]:
        """The answers of the given front-ends that answer in time, at least one."""
        answers = self._queries.wait(query, only=names)
        replies = [answers.by_name[name] for name in names if name in answers.by_name]
        values = [reply["value"] for reply in replies if "value" in reply]
        if not values:
            silence = f"{names[0]} did not respond within a second"
            reason = replies[0]["error"] if replies else silence
            raise ApiError("unavailable", f"The request cannot be answered now: {reason}.")
        return values

    def ask_all(self, query: ConsoleQuery) -> list[Any]:
        """The answers of all front-ends that answer in time."""
        return self.ask(self.names, query)

    def ask_one(self, query: ConsoleQuery) -> Any:
        """The answer of the first front-end, or of the last one if the first cannot answer."""
        try:
            return self.ask(self.names[:1], query)[0]
        except ApiError:
            if len(self.names) == 1:
                raise
        return self.ask(self.names[-1:], query)[0]

    def znodes(self, paths: Iterable[str], data_bytes: int = 0) -> dict[str, RawZnode]:
        """The znodes that exist at these paths, each with at most `data_bytes` of its data."""
        wanted, rows = list(paths), {}
        for at in range(0, len(wanted), LOOKUPS_MAX):
            rows.update(self.ask_one(Znodes(wanted[at : at + LOOKUPS_MAX], data_bytes)))
        return {path: RawZnode(*row) for path, row in rows.items()}

    def znode(self, path: str, data_bytes: int = 0) -> RawZnode:
        """The znode at a path, which must exist."""
        node = self.znodes([path], data_bytes).get(path)
        if node is None:
            raise ApiError("no_node", f"The znode {path} does not exist.")
        return node

    def root_acl(self) -> bytes | None:
        """The ACL of the root. While no front-end can answer, it is read from the tree's file: the
        state of the server is needed most then."""
        try:
            return self.znode(ROOT).acl
        except ApiError:
            with scans.tree_file(self._config, scans.SHORT_WAIT_S) as reader:
                root = reader.node(ROOT)
            if root is None:
                raise
            return root[2]

    def listed(self, asked: Sequence[str], names: set[str]) -> set[str]:
        """The names that every client can list in the root, according to the front-ends `asked`.
        Raises nothing: without an answer, there are none."""
        paths = [path for name in sorted(names) if is_valid(path := f"/{name}")]
        if not (asked and paths):
            return set()
        try:
            rows = self.ask(asked, Znodes([ROOT, *paths[: LOOKUPS_MAX - 1]], 0))[0]
        except ApiError, TimeoutError:
            return set()
        entries = acls.parse(RawZnode(*rows[ROOT]).acl)
        is_open = any(scheme == "world" and perms & Perm.READ for perms, scheme, _ in entries)
        return {path[1:] for path in rows} if is_open else set()

    def visibility(self, caller: Requester, paths: Iterable[str]) -> Visibility:
        """Return the caller's visibility of these paths, which must be valid and not too deep."""
        places = {place for path in paths for place in (*above(path), path)}
        return Visibility(caller, Homes(self._config, caller), self.znodes(places))

    def visible(
        self, caller: Requester, paths: Iterable[str], *, readable: bool = False, since_ms: int = 0
    ) -> set[str]:
        """The paths that the caller may know of (visibility.py); with `readable`, only if the
        caller may also read them. `since_ms`: the paths were in use at this time or later."""
        if caller.may_read_everything():
            return set(paths)
        asked = {path for path in paths if is_valid(path) and path.count("/") <= DEPTH_MAX}
        seen = self.visibility(caller, asked)
        known = (path for path in asked if seen.is_visible(path, since_ms))
        return {path for path in known if not readable or seen.is_readable(path)}

    def children(self, path: str, after: str, limit: int) -> tuple[dict[str, RawZnode], bool]:
        """At most `limit` children with names above `after`, by name, and whether more follow."""
        rows, more = self.ask_one(Children(path, after, limit))
        return {child.rpartition("/")[2]: RawZnode(*row) for child, row in rows.items()}, more

    def sessions(self, sessions: Iterable[int]) -> dict[int, dict[str, Any]]:
        """The connections of the given sessions that are connected to this server."""
        wanted = list(sessions)
        by_session: dict[int, dict[str, Any]] = {}
        for at in range(0, len(wanted), SESSIONS_MAX):
            for rows in self.ask_all(SessionConnections(wanted[at : at + SESSIONS_MAX])):
                by_session |= {row["session"]: row for row in rows}
        return by_session
