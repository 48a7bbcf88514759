"""Brings a past tree or subtree into a serving server or ensemble by ordinary transactions.

What differs is listed in a temporary file first, and then written. So a plan can be shown, nothing
is written if a part cannot be, and the server's tree is read for a short time only. A second pass
creates the znodes that had to be deleted for their kind, and gives their data to those that clients
have created in the meantime. What else clients write during the restore stays.
"""

from __future__ import annotations

import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.local import rewriting
from zkd.snapshots.current import CurrentTree, open_current
from zkd.storage.check import Progress
from zkd.storage.database import leaving_no_trace
from zkd.storage.difference import Difference, Leaves
from zkd.storage.log import MAX_ZXID
from zkd.storage.recovery import explained
from zkd.storage.rows import Row, Rows
from zkd.storage.schema import join
from zkd.tree import rewrite
from zkd.tree.stat import CZXID, MZXID

CREATE: Final = "create"
CHANGE: Final = "change"
DELETE: Final = "delete"
_VERBS: Final = {rewrite.CREATE: CREATE, rewrite.DELETE: DELETE, rewrite.DELETE_EPHEMERAL: DELETE}
PROGRESS_PARTS: Final = 500


@dataclass(frozen=True, slots=True)
class Plan:
    """Writes in a file. `counts`: of znodes, by CREATE, CHANGE and DELETE. `size`: of parts.
    `replaced`: the znodes that are deleted because they are of another kind than wanted.
    `ephemerals`: the live ones that are in the way, and their sessions."""

    file: Path
    counts: Counter[str]
    size: int
    replaced: frozenset[str]
    ephemerals: dict[str, int]

    def parts(self) -> Iterator[bytes]:
        """The writes in their order (zkd/tree/rewrite.py)."""
        with self.file.open("rb") as file:
            while length := file.read(4):
                yield file.read(int.from_bytes(length, "big"))

    def steps(self) -> Iterator[tuple[str, str]]:
        """What happens to each znode, and its path."""
        last = None
        for part in self.parts():
            path = rewrite.path_of(part)
            if path != last:
                yield _VERBS.get(part[:1], CHANGE), path
            last = path


@contextmanager
def present_tree(server: Config, committed: int | None) -> Iterator[CurrentTree]:
    """A server's tree. `committed`: up to where the log of a member is. Raises OperatorError."""
    upto = MAX_ZXID if committed is None else committed
    with leaving_no_trace(), explained(server.data_dir, "see `zkd check`"):
        tree = open_current(server.data_dir, server.data_log_dir, tree_settings(server), upto=upto)
    with closing(tree):
        yield tree


@contextmanager
def planned(
    present: Rows,
    wanted: Rows,
    server: Config,
    below: str,
    leaves: Leaves | None,
    *,
    delete_ephemerals: bool = False,
) -> Iterator[Plan]:
    """What has to be written to make the subtree `below` the wanted one. The trees may be closed
    as soon as the plan is there. Raises OperatorError."""
    with tempfile.TemporaryDirectory(prefix="zkd-") as folder:
        scratch = Path(folder)
        settings = tree_settings(server)
        difference = Difference(
            present,
            wanted,
            settings,
            scratch / "gone",
            below,
            leaves,
            delete_ephemerals=delete_ephemerals,
        )
        size = 0
        with (scratch / "plan").open("wb") as file:
            for part in difference.parts():
                rewriting.fitted(part, server.jute_maxbuffer)  # nothing is written if it cannot be
                file.write(len(part).to_bytes(4, "big") + part)
                size += 1
        plan = Plan(
            scratch / "plan", Counter(), size, frozenset(difference.going), difference.ephemerals
        )
        plan.counts.update(verb for verb, _ in plan.steps())
        yield plan


def carry_out(plan: Plan, session: rewriting.Session, server: Config, progress: Progress) -> None:
    """Write a plan. Raises OperatorError."""

    def counted() -> Iterator[bytes]:
        for done, part in enumerate(plan.parts()):
            if done % PROGRESS_PARTS == 0:
                progress("writes", done, plan.size)
            yield part

    rewriting.write(session, counted(), server.jute_maxbuffer)


def existing(present: Row | None, wanted: Row | None) -> bool:
    """Leaves alone every znode that exists."""
    return present is not None


def not_left_over(first: Plan, began: int) -> Leaves:
    """What the second pass leaves alone, after a first one that began at this zxid."""

    def leaves(present: Row | None, wanted: Row | None) -> bool:
        if wanted is None:
            return True
        if present is None:
            path = join(wanted[0], wanted[1])
            above = (path[:at] for at in range(len(path) + 1) if path[at : at + 1] in ("/", ""))
            return not first.replaced or first.replaced.isdisjoint(above)
        created, changed = (int.from_bytes(present[3][at : at + 8]) for at in (CZXID, MZXID))
        return created <= began or changed != created

    return leaves
