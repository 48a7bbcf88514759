"""Asks the other members for the authors of changes, and says why an author is unknown.

The admin process collects their callers about every second (zkd/server/admin/author_collector.py).
Commands, backups and the console ask for the callers that it has not stored: the last second's,
or all with `history.retain=off`. A command does not ask a local process again after a timeout.
docs/development/storage-formats.md, "Callers of other members", has the rules.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any, Final

from zkd.base.errors import OperatorError, Reason
from zkd.config import Config
from zkd.ops.archive.callers import Caller, Callers, read_journal, read_reached
from zkd.ops.archive.changes import HistoryEntry
from zkd.ops.local import members
from zkd.ops.local.members import Replies, Silence
from zkd.ops.local.processes import folder_of_server, may_be_member, recent_callers
from zkd.storage.files import HISTORY_NAME
from zkd.storage.txnlog.log import MAX_ZXID

CALLERS: Final = "callers"
AUTHORS: Final = "authors"
"""The topics (zkd/server/admin/author_answers.py)."""
HELD_CHANGES: Final = 1000
HELD_BYTES: Final = 4 << 20
"""The limits of the changes that are held back for one question."""
NOT_RECORDED: Final = Reason("not_recorded", "The client was not recorded.")


# -- single changes ------------------------------------------------------------------------------


def with_authors(
    changes: Iterable[HistoryEntry], config: Config, late: set[str] | None = None
) -> Iterator[HistoryEntry]:
    """Yield the changes of a server's history. Each one that a client has made gets `caller` or
    `author_unknown`. The members are asked only if a caller is missing. A command that calls
    this function repeatedly passes the same `late` (see `members.ask`)."""
    late = set() if late is None else late
    held: list[HistoryEntry] = []
    size = 0
    for change in changes:
        if not held and not _lacks_author(change):
            yield change
            continue
        held.append(change)
        size += change.size or 0
        if len(held) >= HELD_CHANGES or size >= HELD_BYTES:
            yield from _completed(held, config, late)
            held, size = [], 0
    if held:
        yield from _completed(held, config, late)


def _lacks_author(change: HistoryEntry) -> bool:
    return change.caller is None and not change.by_server


def _completed(changes: list[HistoryEntry], config: Config, late: set[str]) -> list[HistoryEntry]:
    lacking = list(filter(_lacks_author, changes))
    wanted = sorted({(entry.zxid, entry.header.session) for entry in lacking})
    try:
        question = {"transactions": wanted}
        replies = members.ask(folder_of_server(config), AUTHORS, question, late=late)
    except OperatorError, OSError:
        text = "This server does not run or respond, so the other members were not asked."
        why = Reason("not_running", text)
        for change in lacking:
            change.author_unknown = why if may_be_member(config) else NOT_RECORDED
        return changes
    known = Callers()
    for answer in replies.answers.values():
        known.widen(map(Caller.of, answer["callers"]))
    for change in lacking:
        change.caller = known.find(change.header.session, change.zxid)
        if change.caller is None:
            change.author_unknown = why_unknown(change.session, change.zxid, replies)
    return changes


def why_unknown(session: int, zxid: int, replies: Replies) -> Reason:
    """Explain why no member has named the caller of a transaction. A transaction does not name the
    member that took it, but the highest byte of a session ID names the member that opened it."""
    obstacles = {sid: _of_silence(why) for sid, why in replies.silent.items()}
    for sid, answer in replies.answers.items():
        if not answer["records"]:
            obstacles[sid] = Reason("not_recorded", "records no clients (history.retain=off)")
        elif answer["applied"] < zxid:
            obstacles[sid] = Reason("member_behind", "has not applied this change yet")
    everyone = sorted({*replies.answers, *replies.silent})
    opener = session >> 56 & 0xFF
    home = next((sid for sid in everyone if sid & 0xFF == opener), None)
    is_about_itself = home is not None or not replies.own_id or bool(replies.silent)
    if everyone == [replies.own_id] and is_about_itself:
        own = obstacles.get(replies.own_id)
        return Reason(own.code, f"This server {own}.") if own else NOT_RECORDED
    opened = f"The session was opened on server {opener if home is None else home}"
    if home is None:
        gone = Reason("not_a_member", f"{opened}, which is no longer a member.")
        return gone if opener else NOT_RECORDED
    if home in obstacles:
        return Reason(obstacles[home].code, f"{opened}, which {obstacles[home]}.")
    others = ", or to ".join(f"server {sid}, which {obstacles[sid]}" for sid in sorted(obstacles))
    moved = f" It may have moved to {others}." if others else ""
    return Reason("not_recorded", f"{opened}, which has no record of the client.{moved}")


def _of_silence(why: Silence) -> Reason:
    if why.reason == "apache":
        return Reason("not_recorded", "runs Apache ZooKeeper and records no clients")
    return Reason("no_answer", f"did not answer ({why.text})")


# -- ranges of zxids -----------------------------------------------------------------------------


def range_question(after: Mapping[int, int], others: int, upto: int) -> dict[str, Any]:
    """The arguments of the topic CALLERS. They ask for each server's callers above its zxid in
    `after`, or above `others` if it is not named there."""
    return {"after": after, "others": others, "upto": upto}


def callers_of(replies: Replies) -> Callers:
    """All callers in the answers to the topic CALLERS."""
    callers = Callers()
    for answer in replies.answers.values():
        for page in answer["pages"]:
            callers.widen(map(Caller.of, page["callers"]))
    return callers


def ranges_of(replies: Replies) -> dict[int, list[tuple[int, int]]]:
    """By server ID: the ranges of zxids, each as `after` and `upto`, in which the answers to the
    topic CALLERS have all of that server's callers."""
    ranges: dict[int, list[tuple[int, int]]] = {}
    for answer in replies.answers.values():
        for page in answer["pages"]:
            ranges.setdefault(page["server"], []).append((page["after"], page["upto"]))
    return ranges


def newest_callers(config: Config) -> list[Caller]:
    """The callers of all members that may be in no segment of a server's history yet."""
    folder = config.data_dir / HISTORY_NAME
    reached = read_reached(folder)  # first: the journal has at least these callers
    known = read_journal(folder)
    known.update(recent_callers(config))
    if reached and config.history_retain:
        question = range_question(reached, max(reached.values()), MAX_ZXID)
        with suppress(OperatorError, OSError):
            known.widen(callers_of(members.ask(folder_of_server(config), CALLERS, question)))
    return list(known)
