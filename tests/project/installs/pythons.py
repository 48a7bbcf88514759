"""Installs zkd with pip into other Pythons, and uses it there.

Each Python gets a new environment with the committed sources, and runs serving.py and commands.py.
ZKD_COMPILE=0 in the environment installs plain Python.
"""

from __future__ import annotations

import json
import shlex
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

from tests.project.installs.run import OTLP, ROOT, Failed
from tests.runner import CommandLine, run_program

PROGRAMS = ("commands.py", "serving.py")
"""The last one prints what `zkd version --json` says."""


def run(command: str) -> str:
    """Run a line of bash on this machine; its standard output. Raises Failed."""
    done = subprocess.run(["bash", "-ec", command], capture_output=True, text=True, check=False)
    if done.returncode:
        raise Failed(f"{command}\n{done.stdout[-20000:]}\n{done.stderr[-20000:]}")
    return done.stdout


def sources(directory: Path) -> None:
    """Put the committed sources and the programs into a new directory."""
    shutil.rmtree(directory, ignore_errors=True)
    clone = ["git", "-c", "advice.detachedHead=false", "clone", "-q"]
    subprocess.run([*clone, ROOT, directory / "checkout"], check=True)
    for program in PROGRAMS:
        shutil.copy(Path(__file__).with_name(program), directory)


def attempt(python: Path, directory: Path) -> bool:
    """Install and use zkd in the directory of `sources`, and print a line; whether all is well."""
    began = time.monotonic()
    enter = f"cd {shlex.quote(str(directory))}"
    try:
        run(f"{enter}; {shlex.quote(str(python.absolute()))} -m venv venv")
        version = run(f"{enter}; venv/bin/python --version").strip()
        run(f"{enter}; venv/bin/pip install ./checkout {OTLP} pytest")
        printed = [run(f"{enter}; venv/bin/python {program}") for program in PROGRAMS]
    except Failed as failed:
        print(f"{python}: FAILED\n{failed}", flush=True)
        return False
    kind = "compiled" if json.loads(printed[-1].splitlines()[-1])["compiled"] else "plain"
    print(f"{python}: {version}, {kind}, ok after {time.monotonic() - began:.0f} s", flush=True)
    return True


def main(command: CommandLine) -> bool:
    command.add_argument("pythons", nargs="+", type=Path, metavar="PYTHON")
    chosen = command.parse_args()
    done = []
    with tempfile.TemporaryDirectory(prefix="zkd-pythons-") as scratch:
        for python in chosen.pythons:
            sources(directory := Path(scratch, "zkd"))
            done.append(attempt(python, directory))
    return all(done)


if __name__ == "__main__":
    run_program(main)
