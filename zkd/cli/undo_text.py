"""How `zkd undo` shows authors, actions, values and conflicts, as text and as JSON."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import count, groupby
from typing import Any, Final

from zkd.base.escape import printable
from zkd.base.jute.codec import long_at
from zkd.base.jute.protocol import letters
from zkd.base.omitted import is_omitted, size_of
from zkd.base.units import plural
from zkd.cli import terminal
from zkd.cli.past_trees import data_lines
from zkd.cli.restore_live import print_some
from zkd.cli.znodes import data_text
from zkd.ops.archive.changes import HistoryEntry
from zkd.ops.archive.history import time_text
from zkd.ops.client.text import data_object
from zkd.ops.reasons import reason_fields
from zkd.ops.restore.actions import REPEAT_MS, Action
from zkd.ops.restore.finding import FoundActions
from zkd.ops.restore.marks import UndoMark
from zkd.ops.restore.merging import State
from zkd.ops.restore.reversal import Merge
from zkd.ops.restore.selection import author_of, host_of
from zkd.ops.restore.sequel import Conflict
from zkd.ops.restore.undoing import AUTHORS_NAMED, Authors
from zkd.storage.treefile.named import node_at
from zkd.tree import acl as acls
from zkd.tree.stat import MTIME

CHARACTERS_SHOWN: Final = 400
"""The limit of one line of a value above a question. --plan has none."""
VALUE_LINES: Final = 10
EXAMPLE_LINES: Final = 2
AUTHORS_SHOWN: Final = 2
CONFLICTS_SHOWN: Final = 3
"""With these limits, an undo prints at most 40 lines. --plan has none."""
JOINED_MAX: Final = 20
"""The most ranges in a name that joins an author's actions. For more, --by is shorter."""
CONFLICTS_WITH_STATES: Final = 100
BYTES_OF_STATE: Final = 65_536
"""The limits of the states in JSON. Further conflicts have only their paths."""


def print_authors(authors: Authors, *, whole: bool) -> None:
    """Print one line for each author, with the most changes first."""
    groups: dict[str, list[HistoryEntry]] = {}
    for entry in authors.last:
        groups.setdefault(author_of(entry), []).append(entry)
    others = authors.other_changes
    for number, entries in enumerate(groups.values()):
        changes, last = sum(authors.counts[one.session] for one in entries), _newest(entries)
        if number >= AUTHORS_SHOWN and not whole:
            others += changes
            continue
        when = f"{'the last ' * (changes > 1)}at {time_text(last.time_ms)}"
        terminal.say(f"{plural(changes, 'change')} by {_clients(entries)}, {when}")
        if last.caller is None and last.author_unknown is not None:
            terminal.say(f"    {last.author_unknown.text}")
    if others:
        print(f"{plural(others, 'change')} by other sessions")


def print_values(
    now: bytes | None, wanted: bytes | None, *, whole: bool, example: str | None = None
) -> None:
    """Print how an undo changes the data of one znode. `example` is its path, if it is one of
    several."""
    lines, most = data_lines(now, wanted), EXAMPLE_LINES if example else VALUE_LINES
    shown = lines if whole else [line[:CHARACTERS_SHOWN] for line in lines[:most]]
    if shown:
        which = f" of {printable(example)}, for example" if example else ""
        print(f"the undo changes the data{which}:", *shown, sep="\n    ")
    if shown != lines:
        print("    ... (--plan shows all)")


def print_actions(path: str, found: FoundActions) -> None:
    """Print the numbered list from which the user picks an action."""
    terminal.say(f"recent actions at and below {path}:")
    groups = groupby(found.actions, lambda action: action.group)
    numbers = count(1)
    for (_, is_routine), group in groups:
        actions = list(group)
        clients = _clients([run.newest for action in actions for run in action.runs])
        joined = joined_name(found, actions[0])
        every = f" together --action {joined}" if joined else ""
        print(printable(f"{'routine writes ' * is_routine}by {clients}:{every}"))
        for action in actions:
            where = f"{'at' if action.size == 1 else 'in'} {action.path}"
            what = f"{time_text(action.oldest.time_ms)} {action.summary} {where}{_note(action)}"
            print(f"{next(numbers):3}. {printable(what)}: --action {printable(action.name)}")
    missing = [plural(len(found.unlisted), "further action")] * bool(found.unlisted)
    if found.since_ms is not None:
        missing.append(f"actions before {time_text(found.since_ms)}")
    if missing:
        print(f"not listed: {', and '.join(missing)}; name a lower path, or see `zkd history -R`")


def joined_name(found: FoundActions, action: Action) -> str | None:
    """The name of an action together with what its author has lately done to other znodes, as the
    pieces of one slow mistake; None if there is nothing to join."""
    pieces, paths = [], set[str]()
    for one in sorted([*found.actions, *found.unlisted], key=lambda one: -one.newest.zxid):
        is_near = abs(one.newest.time_ms - action.newest.time_ms) <= REPEAT_MS
        is_own = one.group == action.group and one.is_notable
        if is_own and is_near and paths.isdisjoint(one.paths()):
            pieces.append(one.name)
            paths.update(one.paths())
    name = ",".join(reversed(pieces))
    return name if pieces[1:] and action.name in pieces and name.count(",") < JOINED_MAX else None


def _note(action: Action) -> str:
    if action.undone is not None:
        return f" (undone {action.undone})"
    if mark := action.marks.of_session.get(action.newest.session):
        return f" (an undo by {mark.by})"
    return f" (partly undone {action.undos[0]})" if action.undos else ""


def print_conflicts(merge: Merge, *, whole: bool) -> None:
    """Print both states of the conflicts that a person may have made, and which one the plan takes.
    The others are counted by author."""
    conflicts = merge.conflicts.values()
    of_author = Counter(conflict.author for conflict in conflicts)
    rare = [conflict for conflict in conflicts if not conflict.is_routine]
    rare.sort(key=lambda conflict: of_author[conflict.author])
    shown = rare if whole else rare[:CONFLICTS_SHOWN]
    for conflict in shown:
        print_conflict(merge, conflict, whole=whole)
    rest = [*rare[len(shown) :], *(conflict for conflict in conflicts if conflict.is_routine)]
    counted = Counter((one.author, one.is_routine, one.is_older) for one in rest)
    lines = (
        f"{plural(number, 'conflict' if is_routine else 'more conflict')} with "
        f"{'routine writes by ' * is_routine}{printable(author)}: "
        f"the plan {'takes the older' if is_older else 'keeps the newer'} state"
        for (author, is_routine, is_older), number in counted.items()
    )
    print_some(lines, None if whole else AUTHORS_SHOWN)


def print_conflict(merge: Merge, conflict: Conflict, *, whole: bool, is_open: bool = False) -> None:
    """Print both states of a conflict. `is_open`: the user is about to decide."""
    path, change = conflict.path, conflict.change
    who = "another client" if change is None else _clients([change])
    when = "since" if change is None else f"at {time_text(change.time_ms)}"
    verb = "written" if node_at(merge.newer, path) else "deleted"
    print(printable(f"conflict at {path}: {who} has {verb} it {when}"))
    newer, older = node_at(merge.newer, path), node_at(merge.older, path)
    for name, node in (("newer", newer), ("older", older)):
        label = name + " (chosen)" * (not is_open and conflict.is_older == (name == "older"))
        if node is None:
            print(f"    {label}: the znode does not exist")
            continue
        data = data_text(node.data)
        if not whole and len(data) > CHARACTERS_SHOWN:
            data = f"{data[:CHARACTERS_SHOWN]}... (--plan shows all)"
        has_same_acl = newer and older and newer.acl == older.acl
        acl = "" if has_same_acl else f"ACL {printable(','.join(_acl(node.acl)))}, "
        print(f"    {label}: {acl}{data}")


def author_fields(authors: Authors) -> dict[str, Any]:
    named = [_author(entry, authors.counts[entry.session]) for entry in authors.last]
    others = authors.other_changes + sum(one["changes"] for one in named[AUTHORS_NAMED:])
    return {"authors": named[:AUTHORS_NAMED], "other_changes": others}


def authors_of(action: Action) -> Authors:
    """All sessions of an action, with the most changes first."""
    counts: Counter[int] = Counter()
    last: dict[int, HistoryEntry] = {}
    for run in action.runs:
        counts[run.session] += run.count
        last.setdefault(run.session, run.newest)
    return Authors([last[session] for session, _ in counts.most_common()], dict(counts))


def action_object(action: Action) -> dict[str, Any]:
    return {
        "action": action.name,
        "path": action.path,
        "znodes": action.counts,
        "complete": action.is_complete,
        "routine": action.is_routine,
        "undone": mark_object(action.undone),
        **author_fields(authors_of(action)),
    }


def mark_object(mark: UndoMark | None) -> dict[str, str] | None:
    return {"by": mark.by, "time": time_text(mark.time_ms)} if mark else None


def conflict_objects(merge: Merge) -> list[dict[str, Any]]:
    objects: list[dict[str, Any]] = []
    for path, conflict in merge.conflicts.items():
        fields: dict[str, Any] = {
            "path": path,
            "author": conflict.change and conflict.author,
            "routine": conflict.is_routine,
            "chosen": "older" if conflict.is_older else "newer",
        }
        if len(objects) < CONFLICTS_WITH_STATES:
            fields["newer"] = _state(node_at(merge.newer, path))
            fields["older"] = _state(node_at(merge.older, path))
        objects.append(fields)
    return objects


def _state(node: State) -> dict[str, Any] | None:
    if node is None:
        return None
    is_shown = not is_omitted(node.data) and size_of(node.data) <= BYTES_OF_STATE
    data = data_object(node.data) if is_shown else {}
    time = time_text(long_at(node.stat, MTIME))
    return {**data, "size": size_of(node.data), "acl": _acl(node.acl), "time": time}


def _acl(acl: bytes | None) -> list[str]:
    """The entries of an ACL, without the hashes of passwords."""
    entries = acls.parse(acls.redact(acl))
    return [f"{scheme}:{id_}:{letters(perms)}" for perms, scheme, id_ in entries]


def _newest(entries: Sequence[HistoryEntry]) -> HistoryEntry:
    return max(entries, key=lambda entry: entry.zxid)


def _clients(entries: Sequence[HistoryEntry]) -> str:
    """Describe the sessions that have made some changes of one author."""
    last, sessions = _newest(entries), {entry.session for entry in entries}
    if last.by_server:
        return "the server"
    if last.caller is None:
        return f"an unknown client (session {last.session:#x})"
    place, which = last.caller.address, f"session {last.session:#x}"
    if len(sessions) > 1:
        hosts = {host_of(entry.caller.address) for entry in entries if entry.caller}
        place, which = plural(len(hosts), "host"), plural(len(sessions), "session")
        place = place if len(hosts) > 1 else hosts.pop()
    if len(sessions) == 2:
        which = f"sessions {' and '.join(map(hex, sorted(sessions)))}"
    return f"{' from '.join(filter(None, (last.caller.identity, place)))} ({which})"


def _author(entry: HistoryEntry, changes: int) -> dict[str, Any]:
    return {
        "session": hex(entry.session),
        "address": entry.caller and entry.caller.address,
        "identity": entry.caller and entry.caller.identity,
        **reason_fields("author_unknown", entry.author_unknown),
        "changes": changes,
        "zxid": hex(entry.zxid),
        "time": time_text(entry.time_ms),
    }
