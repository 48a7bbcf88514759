"""What `zkd undo --at` adds to the restore of a running server: whose changes it takes back, and
the check that the confirmed plan still holds."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from typing import Final

from zkd.base.errors import OperatorError
from zkd.ops.archive.changes import HistoryEntry
from zkd.ops.archive.history import ArchiveHistory, Moment
from zkd.ops.local.authors import with_authors
from zkd.ops.local.histories import server_history
from zkd.ops.local.processes import committed_of
from zkd.ops.restore import aftermath
from zkd.ops.restore.live import LiveRestore, Plan, Preview, present_tree
from zkd.storage.treefile.named import node_at

AUTHORS_NAMED: Final = 10
SESSIONS_COUNTED: Final = 10_000
PATHS_HELD: Final = 200_000
"""For a larger plan, all changes of the subtree are counted, also those of unaffected znodes."""


@dataclass(frozen=True, slots=True)
class Authors:
    """The sessions with the most changes: `last` has the last change of each, without its data, and
    `counts` the numbers of their changes. `other_changes` counts those of all other sessions."""

    last: list[HistoryEntry] = field(default_factory=list)
    counts: dict[int, int] = field(default_factory=dict)
    other_changes: int = 0


def authors_of(preview: Preview, warn: Callable[[str], None]) -> Authors:
    """Find who has changed the znodes of a plan since its point in time. An unreadable history is
    passed to `warn`, because the restore does not need these transactions."""
    plan, request, server = preview.plan, preview.request, preview.request.server
    paths = {hash(path) for _, path in plan.steps()} if plan.size <= PATHS_HELD else None
    since = Moment(preview.past.reader.zxid + 1)
    try:
        with server_history(server) as whole:
            history = ArchiveHistory(whole.timelines[-1:], whole.where)
            changes = history.changes(request.below, recursive=True, since=since)
            authors = _by_session(
                change for change in changes if paths is None or hash(change.path) in paths
            )
    except OperatorError as error:
        warn(f"the clients of these changes are unknown: {error.what}")
        return Authors()
    return replace(authors, last=list(with_authors(authors.last, server)))


def _by_session(changes: Iterable[HistoryEntry]) -> Authors:
    counts: Counter[int] = Counter()
    last: dict[int, HistoryEntry] = {}
    total = 0
    for change in changes:
        total += 1
        if change.session in last or len(last) < SESSIONS_COUNTED:
            counts[change.session] += 1
            last[change.session] = replace(change, path="", record=None)
    named = dict(counts.most_common(AUTHORS_NAMED))
    return Authors([last[session] for session in named], named, total - sum(named.values()))


def values_of(preview: Preview) -> tuple[bytes | None, bytes | None]:
    """Return the present and the restored data of the requested znode. Raises OperatorError."""
    server, path = preview.request.server, preview.request.below
    with present_tree(server, committed_of(server)) as present:
        now, then = node_at(present, path), node_at(preview.past.reader, path)
    return now.data if now else None, then.data if then else None


def is_as_shown(job: LiveRestore, shown: Plan, authors: Authors) -> bool:
    """Whether a job has the plan that was shown. The authors that were shown may have overwritten
    its znodes again, as an application keeps doing. Raises OperatorError."""
    if job.plan.digest != shown.digest:
        return False
    span = job.request.server, job.request.below, shown.seen, job.plan.seen
    writes = aftermath.writes_since(*span) if job.plan.size else ()
    unseen = {change.path for change in writes if change.session not in authors.counts}
    return not (unseen and any(path in unseen for _, path in job.plan.steps()))


def outdated(path: str) -> OperatorError:
    """The refusal of a plan that a client has overtaken."""
    return OperatorError(
        "nothing was changed: a client has written here since the plan was shown",
        path,
        "run the command again; if clients keep writing, stop them or add --yes",
        code="concurrent_writes",
    )
