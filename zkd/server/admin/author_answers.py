"""Answers other members' questions about who has sent transactions (zkd/ops/local/authors.py).

No caller in an answer reaches above a zxid that this server has applied, so an answer stays true
when the session moves on.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Collection
from typing import Any, Final

from zkd.base.bus.queries import Reply, Statistics
from zkd.ops.archive.callers import Caller, Callers, certain_callers
from zkd.ops.archive.filed_callers import callers_in, filed_ranges, segment_files
from zkd.ops.archive.server import FEW_CALLERS
from zkd.ops.archive.store import FolderStore
from zkd.ops.local.processes import living
from zkd.server.admin.author_collector import end_of_run, next_stored
from zkd.server.admin.member_reports import MemberState
from zkd.server.admin.shared_log import SharedLog
from zkd.storage.errors import LOG_DAMAGE
from zkd.storage.files import HISTORY_NAME
from zkd.storage.txnlog.log import MAX_ZXID, count_between

PAGE_FILES: Final = 16
PAGE_CALLERS: Final = 5000
"""The most segment files and callers that one answer has for one server. The member that asks may
have to rewrite the same number of segments."""
SESSIONS: Final = "SELECT DISTINCT substr(body, 1, 8) FROM txn WHERE zxid > ? AND zxid <= ?"


def callers(state: MemberState, question: Any) -> dict[str, Any]:
    """Answer a `range_question` with a `page` of callers for each server. A server is left out if
    this member knows none of its callers beyond the zxid that the asker already has."""
    config = state.config
    reports, is_complete = _reports(state)
    reached = dict(state.recorder.callers.reached)
    if is_complete:
        reached[config.my_id or 0] = min(report["applied"] for report in reports)
    ranges = {
        server: (after, upto)
        for server, zxid in reached.items()
        if (after := int(question["after"].get(str(server), question["others"])))
        < (upto := min(zxid, int(question["upto"])))
    }
    known = _unfiled(state, reports, min((after for after, _ in ranges.values()), default=MAX_ZXID))
    store = FolderStore(config.data_dir / HISTORY_NAME)
    kept = _kept(store, state.recorder.shared_log) if ranges else []
    pages = []
    for server, (after, asked_upto) in ranges.items():
        begin, upto = first_run(kept, after, asked_upto)
        unfiled = [caller for caller in known if caller.server == server and caller.last > after]
        unfiled = _of_writers(
            certain_callers(unfiled, upto), after, upto, state.recorder.shared_log
        )
        pages.append(page(store, unfiled, server, begin, upto))
    return {"pages": pages}


def _kept(store: FolderStore, shared: SharedLog) -> list[tuple[int, int]]:
    """Return the ranges of zxids for which this member keeps callers: its segments, and its log
    after them. Older rows of the log do not count, because callers are removed with their
    segments."""
    with shared.reader() as log:
        purged_to = log.meta().purged_to
    filed = filed_ranges(store)
    return [*filed, (max([purged_to, *(last for _, last in filed)]), MAX_ZXID)]


def first_run(kept: list[tuple[int, int]], after: int, upto: int) -> tuple[int, int]:
    """The first part of a range that the `kept` ranges cover without a gap. If there is none, the
    result is the empty range at `upto`."""
    begin = next_stored(kept, after, upto)
    return begin, min(end_of_run(begin, kept), upto)


def page(
    store: FolderStore, unfiled: Collection[Caller], server: int, after: int, upto: int
) -> dict[str, Any]:
    """Return one server's callers above `after` up to `upto`, or up to a lower zxid if there are
    many.

    `unfiled` has that server's callers from the journal. Raises OperatorError.
    """
    callers, end = Callers(unfiled), upto
    count = 0
    for number, file in enumerate(segment_files(store, [(after, upto)])):
        if (number >= PAGE_FILES or count >= PAGE_CALLERS) and file.after > after:
            end = file.after
            break
        filed = callers_in(store, file)
        own = [caller for caller in filed if caller.server == server and caller.last > after]
        callers.widen(own)
        count += len(own)
    beginnings = sorted(caller.first for caller in callers if caller.first > after)
    if len(beginnings) > PAGE_CALLERS:
        end = min(end, beginnings[PAGE_CALLERS - 1])
    return {"server": server, "after": after, "upto": end, "callers": certain_callers(callers, end)}


def authors(state: MemberState, question: Any) -> dict[str, Any]:
    """Answer with the callers of some transactions, each given as zxid and session."""
    state.authors.wake()  # what is shown once should also be stored
    wanted = sorted((int(zxid), int(session)) for zxid, session in question["transactions"])
    zxids, sessions = [zxid for zxid, _ in wanted], {session for _, session in wanted}
    reports, _ = _reports(state)
    unfiled = _unfiled(state, reports, min(zxids, default=MAX_ZXID) - 1)
    last = min((report["applied"] for report in reports), default=state.recorder.committed)
    known = Callers(certain_callers(unfiled.within(sessions, 0, last), last))
    store = FolderStore(state.config.data_dir / HISTORY_NAME)
    for file in segment_files(store, [(zxids[0] - 1, zxids[-1])] if zxids else []):
        if bisect_right(zxids, file.after) < bisect_right(zxids, file.last):
            known.widen(caller for caller in callers_in(store, file) if caller.session in sessions)
    callers = {known.find(session, zxid) for zxid, session in wanted}
    return {
        "callers": [caller for caller in callers if caller is not None],
        "applied": last,
        "records": bool(state.config.history_retain),
    }


def _reports(state: MemberState) -> tuple[list[Reply], bool]:
    """The front-ends' last callers and applied zxids, and whether all front-ends have answered."""
    names = list(living(state.runtime_dir(), "frontend"))
    answers = state.queries.wait(Statistics(["callers"]), names)
    reports = [answer for name, answer in answers.by_name.items() if name in names]
    return reports, bool(reports) and not answers.missing


def _unfiled(state: MemberState, reports: list[Reply], after: int) -> Callers:
    """The callers above a zxid that may be in no segment yet. Read them before the segments."""
    known = state.recorder.callers.known(after)
    for report in reports:
        known.update(map(Caller._make, report["callers"]))
    return known


def _of_writers(callers: list[Caller], after: int, upto: int, shared: SharedLog) -> list[Caller]:
    """Leave out the idle connections among callers, unless it is cheaper to send them all."""
    if len(callers) * FEW_CALLERS <= count_between(after, upto):
        return callers
    try:
        with shared.reader() as log, log.db:
            if log.meta().purged_to > after:
                return callers
            rows: Any = log.db.execute(SESSIONS, (after, upto))
            sessions = {int.from_bytes(raw, "big", signed=True) for (raw,) in rows}
    except LOG_DAMAGE:
        return callers
    return [caller for caller in callers if caller.session in sessions]
