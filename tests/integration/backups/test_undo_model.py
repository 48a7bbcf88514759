"""An operator undoes random incidents (incidents.py), is interrupted, and repeats the command.

After the undo, every znode must be as in the model or be named in the result, and only what an
application has touched may be named. A repeated command must write nothing.
"""

from __future__ import annotations

import posixpath
from collections.abc import Callable
from typing import Any

import pytest

import zkd.testing
from tests.harness.variants import in_suite
from tests.integration.backups.incidents import (
    OPENNESS,
    Clients,
    Incident,
    differences,
    has_children,
    part_of,
)
from tests.integration.backups.undoing import interrupted_after, report_of
from tests.integration.conftest import RunZkd
from zkd.ops.restore.finding import LISTED
from zkd.tree.paths import is_below

WAYS = ("by", "list", "plain")
LINES_MAX = 40
BRISK_S = 10
"""The manual's longest pause within an action. A busy machine can make a mistake take longer."""

Report = dict[str, Any]


class Operator:
    """Finds the command for an incident, and runs it."""

    def __init__(self, incident: Incident, undo: Callable[..., tuple[int, str]]) -> None:
        self.incident, self.dice, self._undo = incident, incident.dice, undo
        way, lowest = self.dice.choice(WAYS), posixpath.commonpath(incident.written)
        if part_of(incident.before, lowest, "owner"):
            lowest = incident.top  # the command refuses the path of an ephemeral znode
        if lowest not in incident.real and self.dice.random() < 0.7:
            way = "plain"  # few other mistakes can be proposed
        self.path = lowest if way == "plain" else self.dice.choice([incident.top, lowest])
        self.options = self._by() if way == "by" and not incident.is_anonymous else self._found(way)

    def run(self, *options: str) -> tuple[int, str]:
        status, text = self._undo(self.path, *options)
        is_short = len(text.splitlines()) <= LINES_MAX
        assert is_short or "--plan" in options, f"the output is too long:\n{text}"
        return status, text

    def _by(self) -> list[str]:
        first = min(min(zxids) for zxids in self.incident.attempts.values())
        since = self.dice.choice(["1d", hex(first)])
        return ["--by", f"digest:{self.incident.login}", "--since", since]

    def _found(self, way: str) -> list[str]:
        """Take the proposal if it is the whole mistake, or else pick from the list. The zxids of
        what the list may lack are known from `zkd history`."""
        incident, attempts = self.incident, self.incident.attempts
        changes = sum(map(len, attempts.values()))
        plan = report_of(self.run("--plan", "--json"))
        if way == "plain" and "action" in plan and self._own_changes(plan) == changes:
            return []
        own = [action for action in plan["actions"] if self._own_changes(action)]
        names, listed = [action["action"] for action in own], sum(map(self._own_changes, own))
        sessions = [zxids for zxids in attempts.values() if len(zxids) == 1]
        if incident.seconds >= BRISK_S or (incident.is_loop and incident.is_several_actions):
            # A write can be listed alone and as a part of its loop, and is then counted twice.
            seen = [author["session"] for action in own for author in action["authors"]]
            is_whole = listed >= changes and len(set(seen)) == len(seen)
            sessions = [] if is_whole else list(attempts.values())
        elif incident.is_loop and changes > 1:
            assert changes in map(self._own_changes, own), "the loop is not listed as one action"
            sessions = []
        elif listed < changes and len(plan["actions"]) >= LISTED:
            sessions = list(attempts.values())
        return ["--action", ",".join(names + [f"{z[0]:#x}..{z[-1]:#x}" for z in sessions])]

    def _own_changes(self, action: Report) -> int:
        """The number of changes in an action of the mistake; 0 for another action."""
        authors = action["authors"]
        are_own = {int(author["session"], 16) in self.incident.attempts for author in authors}
        assert len(are_own) == 1, "an action mixes the mistake with other writes"
        return are_own.pop() * (sum(one["changes"] for one in authors) + action["other_changes"])

    def interrupt(self, *more: str) -> None:
        with interrupted_after(self.dice.randint(0, len(self.incident.written) + 1)):
            status, text = self.run(*self.options, *more, "--yes")
        assert "repeat the command" in text or (more and status == 0), text

    def finish(self, *more: str) -> Report:
        """Run the command to its end. A text abbreviates, so its facts are taken from the plan."""
        as_text = self.dice.random() < 0.3
        result = self.run(*self.options, *more, "--json", "--plan" if as_text else "--yes")
        status, text = self.run(*self.options, *more, "--yes") if as_text else result
        assert status == 0, f"the command has failed:\n{text}"
        return report_of(result)

    def repeat(self, *more: str) -> tuple[int, str]:
        """Run the finished command again."""
        clock = self.incident.clients.builder
        zxid = clock.set("/", b"").mzxid
        status, text = self.run(*self.options, *more, "--yes")
        changed = differences(self.incident.observe_undo(), self.incident.real)
        assert not changed, f"a repeat has changed znodes:\n{text}"
        if status and not self.options and self.path in self.incident.touched:
            assert status == 2, (
                text
            )  # the application's write may be meant, so the user must choose
        else:
            assert (status, "already undone" in text) == (0, True), f"not already undone:\n{text}"
        assert clock.set("/", b"").mzxid == zxid + 1, f"a repeat has written:\n{text}"
        return status, text


def _has_below(paths: set[str], top: str) -> bool:
    return any(is_below(path, top) for path in paths - {top})


def check_applications(incident: Incident) -> None:
    """What the applications have done holds, also after a part of an undo."""
    found = incident.real
    assert not incident.dismissed & incident.deleted & found.keys(), "a deleted znode is back again"
    for path, value in incident.newer.items():
        assert part_of(found, path, "data") == value, f"the newer value is lost: {path}"


def check_result(incident: Incident, report: Report) -> None:
    kept = {one["path"] for one in report["kept"]}
    lost = {one["path"] for one in report["lost_ephemerals"]}
    opened = {one["path"] for one in report["more_open"]}
    ideal, before, found = incident.ideal, incident.before, incident.real
    differing = {path for path, _ in differences(ideal, found)}
    # An emptied parent returns as it was at the end of the mistake, without later values.
    differing -= {path for path in incident.emptied & found.keys() if found[path].data}
    # It returns only for the sake of a child.
    children = incident.written & {*found, *lost}
    differing -= {path for path in incident.emptied if not _has_below(children, path)}
    assert not differing - kept - lost, "differences are not named"
    assert lost == {path for path, node in before.items() if node.owner and path not in found}
    for path in incident.deleted & found.keys():
        assert has_children({*found, *lost, *incident.dismissed}, path), (
            f"a deleted znode is back: {path}"
        )

    orphans = {path for path in ideal if any(is_below(path, up) for up in incident.dismissed)}
    for path in kept - orphans:
        assert any(is_below(one, path) for one in incident.touched), f"no conflict: {path}"
    for path in incident.written & before.keys() - incident.contested - lost - (kept & orphans):
        if path not in incident.touched or has_children(before, path):
            assert found.get(path) == before[path], f"not as before: {path}"
    for path in differing & ideal.keys() & found.keys() & before.keys() - opened:
        most = max(OPENNESS[tree[path].acl] for tree in (before, ideal))
        assert OPENNESS[found[path].acl] <= most, f"more open: {path}"
    assert not (report["exact"] and differing), "the result is not exact"


def take_older(operator: Operator) -> list[str]:
    """Add a choice to the finished command, and return its options. Only the chosen conflicts and
    their missing or empty ancestors may change."""
    incident, dice = operator.incident, operator.dice
    status, text = operator.repeat("--json")
    if status:
        return []
    chosen = {one["path"] for one in report_of((status, text))["conflicts"]}
    author = "127.0.0.1" if incident.is_anonymous else "digest:application"
    one = dice.choice(sorted(chosen or incident.written))
    more = dice.choice([["--conflicts", "older"], ["--take-older", author], ["--take-older", one]])
    chosen &= {one} if one in more else chosen
    settled = set(incident.settled)
    if dice.random() < 0.3:
        operator.interrupt(*more)
    operator.finish(*more)
    earlier, found = incident.observe_undo(), incident.real
    for path, part in differences(earlier, found):
        is_parent = not part_of(earlier, path, "data") and _has_below(chosen, path)
        assert is_parent or path in chosen, f"not chosen: {path}"
        is_missing_parent = is_parent and path not in earlier
        assert is_missing_parent or (path, part) not in settled, f"undone twice: {path}"
    for (path, part), older in incident.older.items():
        if path in chosen and (path, part) not in settled and (older or path not in found):
            assert part_of(found, path, part) == older, f"not the older state: {path}"
    return more


def undo_incident(incident: Incident, undo: Callable[..., tuple[int, str]]) -> None:
    incident.happen()
    operator, dice = Operator(incident, undo), incident.dice
    for _ in range(dice.choice([0, 1, 1, 2])):
        operator.interrupt()
        incident.observe_undo()
        check_applications(incident)
        incident.applications_write(dice.randint(0, 5))
    report = operator.finish()
    incident.observe_undo()
    check_applications(incident)
    check_result(incident, report)

    incident.applications_clean_up()
    incident.applications_write(dice.randint(0, 6))
    if dice.random() < 0.5 and (more := take_older(operator)):
        incident.applications_write(dice.randint(1, 6))
        operator.repeat(*more)
    else:
        operator.repeat()


FURTHER = [in_suite("faults", range(first, first + 46)) for first in range(40, 500, 46)]
"""Each part has its own server, because an undo also reads its author's recent writes elsewhere."""


@pytest.mark.parametrize("seeds", [range(40), *FURTHER], ids=str)
def test_every_znode_is_as_without_the_mistake_or_is_named(run_zkd: RunZkd, seeds: range) -> None:
    with zkd.testing.server(frontends=1) as server:
        clients = Clients(server)
        for seed in seeds:
            incident = Incident(seed, clients)
            try:
                undo_incident(
                    incident, lambda path, *more: run_zkd("undo", path, server.data_dir, *more)
                )
            except Exception as error:
                history = run_zkd("history", incident.top, "-R", server.data_dir)[1]
                error.add_note(f"seed {seed}\n{history}")
                raise
