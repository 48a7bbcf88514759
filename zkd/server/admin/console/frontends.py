"""The console's questions to the front-ends, which zkd/server/frontend/console.py answers."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.questions import ThreadQuestions

if TYPE_CHECKING:
    from zkd.config import Config


class Znode(NamedTuple):
    """A znode with its raw stat and its stored ACL. `data` may be cut."""

    stat: bytes
    acl: bytes | None
    data: bytes | None


class FrontEnds:
    """Asks the front-ends of this server. All methods block, and raise ApiError."""

    def __init__(self, config: Config, questions: ThreadQuestions) -> None:
        self.names = [f"frontend {number + 1}" for number in range(config.frontends)]
        self._questions = questions

    def ask(self, names: Sequence[str], question: str, *arguments: Any) -> list[Any]:
        """The answers of those of these front-ends that answer in time, at least one."""
        answers = self._questions.wait({"console": (question, arguments), "only": list(names)})
        found = [answers.by_name[name] for name in names if name in answers.by_name]
        values = [one["value"] for one in found if "value" in one]
        if not values:
            reason = found[0]["error"] if found else f"{names[0]} did not answer within a second"
            raise ApiError("unavailable", f"This cannot be answered now: {reason}.")
        return values

    def ask_all(self, question: str, *arguments: Any) -> list[Any]:
        """The answers of all front-ends that answer in time."""
        return self.ask(self.names, question, *arguments)

    def ask_one(self, question: str, *arguments: Any) -> Any:
        """The answer of the first front-end, or of the last one if the first cannot answer."""
        try:
            return self.ask(self.names[:1], question, *arguments)[0]
        except ApiError:
            if len(self.names) == 1:
                raise
        return self.ask(self.names[-1:], question, *arguments)[0]

    def znodes(self, paths: Iterable[str], data_bytes: int = 0) -> dict[str, Znode]:
        """The znodes that exist at these paths, each with at most `data_bytes` of its data."""
        found = self.ask_one("znodes", list(paths), data_bytes)
        return {path: Znode(*row) for path, row in found.items()}

    def znode(self, path: str, data_bytes: int = 0) -> Znode:
        """The znode at a path, which must exist."""
        found = self.znodes([path], data_bytes).get(path)
        if found is None:
            raise ApiError("no_node", f"There is no znode {path}.")
        return found

    def children(self, path: str, after: str, limit: int) -> tuple[dict[str, Znode], bool]:
        """At most `limit` children with names above `after`, by name, and whether more follow."""
        found, more = self.ask_one("children", path, after, limit)
        return {child.rpartition("/")[2]: Znode(*row) for child, row in found.items()}, more

    def sessions(self, sessions: Iterable[int]) -> dict[int, dict[str, Any]]:
        """The connections of those of these sessions that are connected to this server."""
        answers = self.ask_all("sessions", list(sessions))
        return {row["session"]: row for rows in answers for row in rows}
