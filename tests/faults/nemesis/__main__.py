"""Random faults on random ensembles under load. Exit status 1 if a promise was broken.

Runs the seed, and then the following seeds until the minutes are over: docs/development/tests.md.
"""

from __future__ import annotations

import itertools
import shlex
import sys
import time
from argparse import Namespace
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from tests.faults.nemesis import cold, results, safeguards
from tests.faults.nemesis.kinds import KINDS, ON_DISKS
from tests.faults.nemesis.plan import Plan, plan
from tests.faults.nemesis.run import HEALS_WITHIN_S, Options, run
from tests.faults.nemesis.substitutions import changed_sources
from tests.harness import disks, network
from tests.runner import CannotRun, CommandLine, positive, run_program

RESULTS = "results.jsonl"
_SHOWN = 10
_REPEATED = ("server", "episode", "without", "heals_within", "pace")
say = partial(print, flush=True)


def main(command: CommandLine, arguments: Sequence[str] | None = None) -> bool:
    option = command.option
    option("--minutes", 0.0, "with 0, only one run")
    option("--seed", 1, "the first seed")
    option("--server", "zkd", "the kind of server", choices=("zkd", "apache"))
    option("--small", False, "members with 512 MB and a volume of 300 MB, and values up to 1 MB")
    option("--cold", False, "members whose reads mostly miss their caches")
    option("--faults", 0, "begin further runs until this many faults are done")
    option("--episode", [], "play only these episodes", type=int)
    option("--without", [], "leave out these kinds of faults", choices=KINDS, metavar="KIND")
    option("--heals-within", float(HEALS_WITHIN_S), "seconds until all works after an episode")
    option("--pace", None, "the workers' mean pause in seconds; default: by seed", type=positive)
    command.out("nemesis", f"the directory of {RESULTS} and of failed runs")
    removable = [*safeguards.SAFEGUARDS, "each"]
    option("--switch-off", [], "only show that a run fails without a safeguard", choices=removable)
    option("--verbose", False, "print each episode as it begins")
    option("--plan", False, "only print the seed's plan")
    option("--publish", False, f"only summarize {RESULTS} in docs/how-it-works.md")
    given = command.parse_args(arguments)
    if not 10 <= given.heals_within <= 600:
        command.error("--heals-within takes 10 to 600 seconds")
    if (given.small or given.cold) and (given.server == "apache" or given.switch_off):
        command.error("--small and --cold cannot be combined with --server apache or --switch-off")
    if given.plan:
        print(_planned(given, given.seed))
        return True
    if given.publish:
        summary = _summary(given.out / RESULTS)
        results.publish(summary)
        print(summary, end="")
        return True
    command.require(network.missing())
    command.require(disks.missing() if given.small else None)
    if not set(given.without) >= ON_DISKS and (reason := disks.missing()):
        command.error(f"{reason}; use --without {' --without '.join(sorted(ON_DISKS))}")
    verbose = say if given.verbose else lambda _: None
    options = Options(given.out, given.server, given.heals_within, given.pace, verbose)
    if given.switch_off:
        names = safeguards.SAFEGUARDS if "each" in given.switch_off else given.switch_off
        noticed = [safeguards.is_noticed(name, options, say) for name in names]
        return all(noticed)
    if given.cold:
        with changed_sources(cold.SUBSTITUTIONS) as sources:
            return _run_seeds(command, given, replace(options, sources=sources))
    return _run_seeds(command, given, options)


def _run_seeds(command: CommandLine, given: Namespace, options: Options) -> bool:
    end, failed, faults = time.monotonic() + 60 * given.minutes, [], 0
    for seed in itertools.count(given.seed):
        result = run(_planned(given, seed), options)
        result.append_to(given.out / RESULTS)
        say(result)
        if result.violations:
            failed.append(seed)
            for violation in result.violations[:_SHOWN]:
                say(f"     {violation}")
            say(f"     {len(result.violations)} in all; kept in {options.kept(seed)}")
            say(f"     to repeat it: {_again(command, given, seed)}")
        faults += result.faults
        if time.monotonic() >= end and (faults >= given.faults or not result.faults):
            break
    say(f"failed seeds: {', '.join(map(str, failed)) or 'none'}")
    return not failed


def _planned(given: Namespace, seed: int) -> Plan:
    whole = plan(seed, small=given.small, cold=given.cold)
    whole = whole.for_apache() if given.server == "apache" else whole
    chosen = (whole.only(given.episode) if given.episode else whole).without(given.without)
    if not chosen.episodes:
        raise CannotRun(
            f"--episode and --without leave seed {seed} no fault; see --seed {seed} --plan"
        )
    return chosen


def _summary(file: Path) -> str:
    if not file.exists():
        raise CannotRun(f"there is no {file}: run the nemesis first")
    try:
        return results.summary(results.read(file))
    except ValueError as error:
        raise CannotRun(f"{file} cannot be summarized: {error}") from None


def _again(command: CommandLine, given: Namespace, seed: int) -> str:
    """Return the command that repeats the run of one seed."""
    words = [sys.executable, "-m", "tests.faults.nemesis", "--seed", str(seed)]
    words += ["--small"] * given.small + ["--cold"] * given.cold
    for name in _REPEATED:
        if (values := getattr(given, name)) != command.get_default(name):
            for value in values if isinstance(values, list) else [values]:
                words += [f"--{name.replace('_', '-')}", str(value)]
    return shlex.join(words)


if __name__ == "__main__":
    run_program(main)
