"""Changes zkd in one place at a time, and checks that a test of `make quick` fails each time.

A mutant that survives is reviewed: it gets a test, or an entry in reviewed.toml. The run fails if a
survivor has yet to be reviewed. areas.toml has the areas. All work happens in a copy, as plain
Python.
"""

from __future__ import annotations

import hashlib
import json
import os
import pickle
import shutil
import subprocess
import sys
import tomllib
from importlib.metadata import version
from pathlib import Path

from tests.mutations.trial import ORDER, Mutant
from tests.runner import CannotRun, CommandLine, markdown, progress, run_program, write_report

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
COPIED = ("zkd", "plugins", "tests", "conf", "docs", "hatch_build.py", "pyproject.toml")
MUTMUT = "[mutmut]\nsource_paths=zkd\ndisable_mutation_types=string.lower\n string.upper\n"
COLUMNS = ("area", "mutants", "killed", "reviewed", "to review", "not run", "CPU ms each")


def copy_checkout(copy: Path) -> None:
    shutil.rmtree(copy, ignore_errors=True)
    copy.mkdir(parents=True)
    subprocess.run(["cp", "-a", *COPIED, copy], cwd=ROOT, check=True)
    for compiled in list(copy.rglob("*.so")):
        compiled.unlink()
    (copy / "setup.cfg").write_text(MUTMUT)


def cached_mutants(module: str, out: Path) -> list[Mutant]:
    """Return a module's mutants. Making them takes seconds, so they are kept for each version."""
    source = Path(module).read_text()
    inputs = module + source + (HERE / "mutants.py").read_text() + version("mutmut")
    cache = out / "mutants" / hashlib.sha256(inputs.encode()).hexdigest()
    if not cache.exists():
        from tests.mutations.mutants import mutants_of

        cache.parent.mkdir(exist_ok=True)
        cache.write_bytes(pickle.dumps(mutants_of(module, source)))
    return pickle.loads(cache.read_bytes())


def read_verdicts(file: Path) -> tuple[dict[tuple[str, str], str], dict[tuple[str, str], float]]:
    """Return each mutant's latest killer, which is "" for a survivor, and its CPU seconds."""
    rows = [json.loads(line) for line in file.read_text().splitlines()] if file.exists() else []
    return tuple({(row[0], row[1]): row[column] for row in rows} for column in (2, 3))


def run_tests(tests: list[str], order: tuple) -> None:
    Path(ORDER).write_bytes(pickle.dumps(order))
    plugins = ["-p", "tests.mutations.trial", "-p", "no:cacheprovider"]
    options = ["-qqs", "--tb=no", "--assert=plain", "--tier=quick", "--timeout=0"]
    command = [sys.executable, "-m", "pytest", *plugins, *options, *tests]
    search = {"PYTHONPATH": f"{Path.cwd()}:{Path.cwd()}/plugins", "PYTHONHASHSEED": "0"}
    if subprocess.run(command, env=os.environ | search, check=False).returncode:
        raise CannotRun("the tests cannot run against the mutants")


def main(command: CommandLine) -> bool:
    areas = tomllib.loads((HERE / "areas.toml").read_text())
    text = f"areas ({', '.join(areas)}) or their modules; by default, all"
    command.add_argument("names", nargs="*", metavar="NAME", help=text)
    command.option("--survivors", False, "try only the mutants that no earlier run has killed")
    command.option("--report", False, "try no mutant, and report the earlier runs")
    command.option("--tests", [], "run these tests instead of the area's", metavar="PATH")
    command.option("--jobs", 1, "how many mutants are tried at once")
    command.out("mutations", "the directory of the copy, the verdicts and the report")
    options = command.parse_args()
    names = options.names or list(areas)
    command.check_names(names, [*areas, *(m for area in areas.values() for m in area["modules"])])
    out = options.out.resolve()
    verdicts, records = (
        out / "verdicts.jsonl",
        tomllib.loads((HERE / "reviewed.toml").read_text()),
    )
    copy_checkout(out / "copy")
    os.chdir(out / "copy")
    rows, survivors, outdated = [], [], []
    for name, area in areas.items():
        modules = [module for module in area["modules"] if name in names or module in names]
        mutants = {(m, one.name): one for m in modules for one in cached_mutants(m, out)}
        killers, _ = read_verdicts(verdicts)
        due = [one for key, one in mutants.items() if not (options.survivors and killers.get(key))]
        if due and not options.report:
            progress(f"{name}: trying {len(due)} mutants")
            run_tests(options.tests or area["tests"], (due, killers, verdicts, options.jobs))
        killers, seconds = read_verdicts(verdicts)
        reviewed = {(m, one) for m in modules for x in records.get(m, {}).values() for one in x}
        tried = [key for key in mutants if key in killers]
        alive = [key for key in tried if not killers[key]]
        unexplained = [key for key in alive if key not in reviewed]
        for module, one in unexplained:
            survivors.append(f"to review: {module}:{mutants[module, one].lines[0]} {one}")
        for key in sorted(reviewed):
            if key not in mutants or killers.get(key):
                outdated.append(f"reviewed, but killed or gone: {' '.join(key)}")
        if modules:
            cost = round(1000 * sum(map(seconds.get, tried)) / max(1, len(tried)))
            killed, explained = len(tried) - len(alive), len(alive) - len(unexplained)
            counts = len(mutants), killed, explained, len(unexplained), len(mutants) - len(tried)
            rows.append([name, *map(str, counts), str(cost)])
    lines = [*outdated, *survivors, "", markdown(COLUMNS, rows), ""]
    write_report(out / "report.md", "\n".join(lines))
    return not survivors


run_program(main)
