"""`python -m tests.faults.simulation.earlier_core`: each guarantee fails on the core of release
b080f3f.

That core is taken from the repository's history, and lives through the seeds from 40,000 on with
one rule checked at a time. The exit status is 0 only if every rule is found to fail. With a seed
and `--rule`, the command prints the trace of that seed.

Nothing of `zkd` may be imported before `use_earlier_core` has run.
"""

from __future__ import annotations

import argparse
import itertools
import subprocess
import sys
import tempfile
from pathlib import Path

RELEASE = "b080f3f"
ROOT = Path(__file__).parents[3]
SEEDS = 1000
"""Every rule must fail within so many seeds."""

_VOLUMES = ("wipe", "foreign", "old_volume", "recover", "restore")
DEEDS = {
    "acknowledged": ("wipe",),
    "foreign": ("foreign",),
    "strangers": ("foreign", "recover", "restore"),
    "aside": ("old_volume",),
    "identity": (),
    "zxids": ("recover", "restore"),
    "locks": (),
    "heartbeats": (),
    "stalled disk": (),
}
"""The rules, each with what operators do to volumes meanwhile."""


def use_earlier_core(folder: Path) -> None:
    """Have `import zkd` find the release, with the names that the simulation's driver needs."""
    assert "zkd" not in sys.modules, "the present core is imported already"
    archive = subprocess.run(
        ["git", "-C", ROOT, "archive", RELEASE, "zkd"], stdout=subprocess.PIPE, check=True
    )
    subprocess.run(["tar", "x", "-C", folder], input=archive.stdout, check=True)
    identity = Path("zkd/base/ensemble_identity.py")
    (folder / identity).parent.mkdir()
    (folder / identity).write_bytes((ROOT / identity).read_bytes())
    sys.path.insert(0, str(folder))
    from tests.faults.simulation import earlier_driver

    earlier_driver.install()


def show(rule: str, seeds: range, count: int, *, traced: bool) -> bool:
    """Print the first seeds with which a rule fails. False if there is none."""
    from tests.faults.simulation.plan import plan
    from tests.faults.simulation.run import run
    from tests.faults.simulation.volumes import ONE_HISTORY

    without = (ONE_HISTORY | {"durable", "quiet", "progress"} | set(DEEDS)) - {rule}
    undone = [deed for deed in _VOLUMES if deed not in DEEDS[rule]]
    needed = DEEDS[rule]
    fitting = (s for s in seeds if not needed or any(getattr(plan(s), deed) for deed in needed))
    results = (run(seed, traced=traced, without=without, undone=undone) for seed in fitting)
    failed = list(itertools.islice((one for one in results if one.rule == rule), count))
    for result in failed:
        print(*result.trace, f"seed {result.plan.seed}: {result.failure}", sep="\n", flush=True)
    if not failed:
        print(f"{rule}: holds for the seeds {seeds[0]} to {seeds[-1]}")
    return bool(failed)


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.faults.simulation.earlier_core", description=__doc__
    )
    parser.add_argument("seed", nargs="?", type=int)
    parser.add_argument("--rule", choices=DEEDS, help="only this rule")
    parser.add_argument("--count", type=int, default=2, help="failing seeds for each rule")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        use_earlier_core(Path(folder))
        from tests.faults.simulation.plan import OPERATED

        traced = options.seed is not None
        first = options.seed if traced else OPERATED
        seeds = range(first, first + (1 if traced else SEEDS))
        rules = [options.rule] if options.rule else DEEDS
        found = [show(rule, seeds, options.count, traced=traced) for rule in rules]
    return 0 if all(found) else 1


if __name__ == "__main__":
    sys.exit(main())
