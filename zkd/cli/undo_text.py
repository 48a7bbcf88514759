"""How `zkd undo` shows authors, actions, values and conflicts, as text and as JSON."""

from __future__ import annotations

from itertools import islice
from typing import Any, Final

from zkd.base.escape import printable
from zkd.base.jute.codec import long_at
from zkd.base.jute.protocol import letters
from zkd.base.omitted import is_omitted, size_of
from zkd.base.units import plural
from zkd.cli import terminal
from zkd.cli.past_trees import data_lines
from zkd.cli.restore_live import LINES_SHOWN
from zkd.cli.znodes import data_text
from zkd.ops.archive.changes import HistoryEntry
from zkd.ops.archive.history import time_text
from zkd.ops.client.text import data_object
from zkd.ops.reasons import reason_fields
from zkd.ops.restore.actions import Action
from zkd.ops.restore.finding import FoundActions
from zkd.ops.restore.merging import State
from zkd.ops.restore.reversal import Merge
from zkd.ops.restore.reverting import TakesOlder
from zkd.ops.restore.undoing import Authors
from zkd.storage.treefile.named import node_at
from zkd.tree import acl as acls
from zkd.tree.stat import MTIME

CHARACTERS_SHOWN: Final = 400
"""The limit of one line of a value above a question. --plan has none."""
CONFLICTS_WITH_STATES: Final = 100
BYTES_OF_STATE: Final = 65_536
"""The limits of the states in JSON. Further conflicts have only their paths."""


def print_authors(authors: Authors) -> None:
    """Print one line for each session."""
    for entry in authors.last:
        count = authors.counts[entry.session]
        when = f"{'the last ' * (count > 1)}at {time_text(entry.time_ms)}"
        terminal.say(f"{plural(count, 'change')} by {_client(entry)}, {when}")
        if entry.caller is None and entry.author_unknown is not None:
            terminal.say(f"    {entry.author_unknown.text}")
    if authors.other_changes:
        print(f"{plural(authors.other_changes, 'change')} by other sessions")


def print_values(now: bytes | None, wanted: bytes | None, *, whole: bool) -> None:
    """Print how an undo changes the data of one znode."""
    lines = data_lines(now, wanted)
    shown = lines if whole else [line[:CHARACTERS_SHOWN] for line in lines[:LINES_SHOWN]]
    if shown:
        print("the undo changes the data:", *shown, sep="\n    ")
    if shown != lines:
        print("    ... (--plan shows all)")


def print_actions(path: str, found: FoundActions) -> None:
    """Print the numbered list from which the user picks an action."""
    terminal.say(f"recent actions at and below {path}, the newest first:")
    for number, action in enumerate(found.actions, 1):
        where = f"{'at' if action.size == 1 else 'in'} {printable(action.path)}"
        print(f"{number:3}. {action.summary} {where}: --action {action.name}")
        for _, last, count in action.parts:
            share = f"{plural(count, 'change')} " * (len(action.parts) > 1)
            print(f"     {time_text(last.time_ms)}, {share}by {printable(_client(last))}")
    if found.unlisted:
        print(
            f"{plural(found.unlisted, 'further action')} not listed; name a lower path to see more"
        )
    if found.since_ms is not None:
        print(f"actions before {time_text(found.since_ms)} may be missing; see `zkd history -R`")


def print_conflicts(merge: Merge, takes_older: TakesOlder, *, whole: bool) -> None:
    """Print both states of each conflict, and which one the plan takes."""
    for path in islice(merge.conflicts, None if whole else LINES_SHOWN):
        print_conflict(merge, path, takes_older(path), whole=whole)
    if not whole and (more := len(merge.conflicts) - LINES_SHOWN) > 0:
        print(f"... and {plural(more, 'more conflict')} (--plan shows all)")


def print_conflict(merge: Merge, path: str, is_older: bool | None, *, whole: bool) -> None:
    """Print both states of a conflict. `is_older` is None if the user is about to decide."""
    print(f"conflict at {printable(path)}: another client has written or deleted it since")
    for name, tree in (("newer", merge.newer), ("older", merge.older)):
        mark = " (chosen)" * (is_older is not None and is_older == (name == "older"))
        if (node := node_at(tree, path)) is None:
            print(f"    {name}{mark}: the znode does not exist")
            continue
        data = data_text(node.data)
        if not whole and len(data) > CHARACTERS_SHOWN:
            data = f"{data[:CHARACTERS_SHOWN]}... (--plan shows all)"
        written = time_text(long_at(node.stat, MTIME))
        print(f"    {name}{mark}: written at {written}, ACL {printable(','.join(_acl(node.acl)))}")
        print(f"        {data}")


def author_fields(authors: Authors) -> dict[str, Any]:
    named = [_author(entry, authors.counts[entry.session]) for entry in authors.last]
    return {"authors": named, "other_changes": authors.other_changes}


def action_object(action: Action) -> dict[str, Any]:
    return {
        "action": action.name,
        "path": action.path,
        "znodes": action.counts,
        "complete": action.is_complete,
        "authors": [_author(last, count) for _, last, count in action.parts],
    }


def conflict_objects(merge: Merge, takes_older: TakesOlder) -> list[dict[str, Any]]:
    objects: list[dict[str, Any]] = []
    for path in merge.conflicts:
        fields: dict[str, Any] = {"path": path, "chosen": "older" if takes_older(path) else "newer"}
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


def _client(entry: HistoryEntry) -> str:
    if entry.by_server:
        return "the server"
    caller = entry.caller
    known = " from ".join(filter(None, (caller.identity, caller.address))) if caller else ""
    return f"{known or 'an unknown client'} (session {entry.session:#x})"


def _author(entry: HistoryEntry, count: int) -> dict[str, Any]:
    return {
        "session": hex(entry.session),
        "address": entry.caller and entry.caller.address,
        "identity": entry.caller and entry.caller.identity,
        **reason_fields("author_unknown", entry.author_unknown),
        "changes": count,
        "zxid": hex(entry.zxid),
        "time": time_text(entry.time_ms),
    }
