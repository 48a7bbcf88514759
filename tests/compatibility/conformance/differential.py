"""Compare two servers by random requests.

    python -m tests.compatibility.conformance.differential --seed 1 --requests 5000 --a apache39 --b
    zkd

`--a apache39`, the default, is 3.9.6; `--a apache` is 3.8.0 from Debian's package.
Each seed gets two fresh servers. The first difference that nothing allows ends its seed: the
script is shortened and printed, to be played again with --replay FILE. A run of 100,000 requests
or more, which is the default, also fails if an entry of the table of differences was never used.
"""

from __future__ import annotations

import argparse
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from tests.compatibility.conformance import servers
from tests.compatibility.conformance.differences import EVENT_RULES, REPLY_RULES
from tests.compatibility.conformance.generator import BATCHES, Generator
from tests.compatibility.conformance.lockstep import Lockstep, Outcome, report
from tests.compatibility.conformance.steps import Send, Step, count_requests, dumps, loads
from tests.runner import CommandLine, run_program

# ---- Shortening a failing script
#
# Leave out steps, then requests within steps, while the script still fails. Each candidate costs a
# pair of servers, so halves go first and the number of tries is bounded. The steps after the
# failing one were cut off before.

Script = list[Step]
TRIES_MAX = 120


class _Budget:
    def __init__(self, shows: Callable[[Script], bool]) -> None:
        self.shows = shows
        self.left = TRIES_MAX

    def __call__(self, candidate: Script) -> bool:
        if self.left <= 0:
            return False
        self.left -= 1
        return self.shows(candidate)


def shrink(script: Script, shows: Callable[[Script], bool]) -> Script:
    """A subsequence of `script` for which `shows` is true; `script` itself if none is shorter."""
    budget = _Budget(shows)
    return _fewer_requests(_fewer_steps(script, budget), budget)


def _fewer_steps(script: Script, shows: _Budget) -> Script:
    chunk = max(1, len(script) // 2)
    while True:
        position = 0
        while position < len(script):
            candidate = script[:position] + script[position + chunk :]
            if candidate and shows(candidate):
                script = candidate
            else:
                position += chunk
        if chunk == 1 or shows.left <= 0:
            return script
        chunk = max(1, chunk // 2)


def _fewer_requests(script: Script, shows: _Budget) -> Script:
    for number in range(len(script)):
        position = 0
        while True:
            step = script[number]
            if not isinstance(step, Send) or position >= len(step.requests):
                break
            shorter = step.requests[:position] + step.requests[position + 1 :]
            smaller = replace(step, requests=shorter)
            candidate = [*script[:number], smaller, *script[number + 1 :]]
            if shorter and shows(candidate):
                script = candidate
            else:
                position += 1
    return script


# ---- Running seeds

REQUESTS_PER_SEED = 5000
REQUESTS_FULL = 100_000
SETTINGS = {
    "minSessionTimeout": "600000",
    "maxSessionTimeout": "1200000",
}
QUOTA_EVERY = 4  # every so many seeds have quotas enforced


def settings(seed: int) -> dict[str, str]:
    """What both servers are told: every other seed runs zkd with two front-ends."""
    return SETTINGS | {
        "enforceQuota": "true" if seed % QUOTA_EVERY == 0 else "false",
        "frontends": str(1 + seed % 2),
    }


def batches(seed: int) -> tuple[int, ...]:
    """Apache ZooKeeper holds a write against the quota while earlier ones are still on their way,
    also those of its own multi. Where quotas are enforced there is one request at a time, and one
    operation in a multi."""
    return (1,) if seed % QUOTA_EVERY == 0 else BATCHES


def run_seed(
    kind_a: str, kind_b: str, seed: int, requests: int = REQUESTS_PER_SEED
) -> tuple[Outcome, Script]:
    """Random requests to two fresh servers until `requests` are done or they disagree."""
    with servers.running(kind_a, settings(seed)) as a, servers.running(kind_b, settings(seed)) as b:
        lockstep = Lockstep(a, b)
        generator = Generator(seed, lockstep.shadow, batches(seed), a.version.startswith("3.9"))
        script: Script = []
        try:
            while lockstep.outcome.requests < requests:
                script.append(generator.next())
                if lockstep.play(script[-1]):
                    break
        finally:
            lockstep.close()
        return lockstep.outcome, script


def run_script(
    kind_a: str, kind_b: str, script: Script, seed: int = 1, timeout_s: float = 3.0
) -> Outcome:
    """Play a script to two fresh servers until they disagree; `seed` chooses their settings."""
    with servers.running(kind_a, settings(seed)) as a, servers.running(kind_b, settings(seed)) as b:
        lockstep = Lockstep(a, b, timeout_s)
        try:
            for step in script:
                if lockstep.play(step):
                    break
        finally:
            lockstep.close()
        return lockstep.outcome


def shrunk(
    kind_a: str, kind_b: str, outcome: Outcome, script: Script, seed: int
) -> tuple[Script, Outcome]:
    """The shortest script found that shows the outcome's first difference."""
    _, wanted = outcome.found[0]
    last = outcome

    def shows(candidate: Script) -> bool:
        nonlocal last
        result = run_script(kind_a, kind_b, candidate, seed)
        for _, difference in result.found:
            if difference.what == wanted.what and difference.request[4:8] == wanted.request[4:8]:
                last = result
                return True
        return False

    return shrink(script, shows), last


def main(command: CommandLine) -> bool:
    command.option("--a", servers.REFERENCE, "the reference", choices=servers.KINDS)
    command.option("--b", "zkd", "the server under test", choices=servers.KINDS)
    command.option("--seed", 1, "the first seed")
    command.option("--requests", REQUESTS_FULL, "in all")
    command.option("--per-seed", REQUESTS_PER_SEED, "requests for each seed")
    command.option("--no-shrink", False, "do not shorten a failing script")
    command.option("--go-on", False, "do not stop at a failing seed")
    command.option("--replay", None, "a script instead of seeds", type=Path)
    command.option("--save", None, "the file for a failing script", type=Path)
    chosen = command.parse_args()
    command.require(servers.missing(chosen.a) or servers.missing(chosen.b))
    if chosen.replay:
        script = loads(chosen.replay.read_text())
        outcome = run_script(chosen.a, chosen.b, script, chosen.seed)
        print(report(outcome) or "no difference")
        return not outcome.found
    return _run_seeds(chosen)


def _run_seeds(chosen: argparse.Namespace) -> bool:
    total, allowed, replies = 0, Counter[str](), Counter[tuple[str, int]]()
    begin, failed, seed = time.monotonic(), 0, chosen.seed
    while total < chosen.requests:
        outcome, script = run_seed(
            chosen.a, chosen.b, seed, min(chosen.per_seed, chosen.requests - total)
        )
        total += outcome.requests
        allowed += outcome.allowed
        replies += outcome.replies
        print(
            f"seed {seed}: {outcome.requests} requests, {outcome.events} events, "
            f"{sum(outcome.allowed.values())} allowed differences, {len(outcome.found)} others"
        )
        if outcome.found:
            failed += 1
            print(report(outcome))
            if not chosen.no_shrink:
                _print_shrunk(chosen, outcome, script, seed)
            if not chosen.go_on:
                break
        seed += 1
    print(f"{total} requests in {time.monotonic() - begin:.1f} s; allowed: {dict(allowed)}")
    for (op, err), count in sorted(replies.items()):
        print(f"  {op} {err}: {count}")
    unused = _unused(chosen, total, allowed)
    if unused and not failed:
        print("entries of the table of differences that nothing needs: " + ", ".join(unused))
    return not (failed or unused)


def _unused(chosen: argparse.Namespace, total: int, allowed: Counter[str]) -> list[str]:
    """Entries that a full run of zkd should have used. A consequence may fail to appear, and a
    watch on a null path is seldom asked for."""
    if total < REQUESTS_FULL or chosen.a not in ("apache", "apache39") or chosen.b != "zkd":
        return []
    version = servers.KINDS[chosen.a].version
    names = {rule.name for rule in (*REPLY_RULES, *EVENT_RULES) if version.startswith(rule.older)}
    return sorted(names - set(allowed) - {"consequence-of-a-watch", "watch-on-a-null-path"})


def _print_shrunk(chosen: argparse.Namespace, outcome: Outcome, script: Script, seed: int) -> None:
    small, last = shrunk(chosen.a, chosen.b, outcome, script, seed)
    text = dumps(small)
    print(f"{count_requests(small)} requests show it:\n{report(last)}")
    if chosen.save:
        chosen.save.write_text(text)
    print(text)


if __name__ == "__main__":
    run_program(main)
