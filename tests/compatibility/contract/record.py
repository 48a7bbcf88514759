"""Record the names that the manual of the last release shows, in `last_release.json`.

    python -m tests.compatibility.contract.record

Its commit is checked out in a temporary directory and imported from there as plain Python.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from pathlib import Path

RELEASES = {
    "0.1.0": "4caec1a",
    "0.2.0": "b080f3f",
    "0.3.0": "c938ffdd",
    "0.4.0": "03412aab",
    "0.5.0": "4e925d74",
    "0.6.0": "7dd6d202",
    "0.7.0": "c7a182e9",
    "0.8.0": "0711b76a",
    "1.0.0": "a44c60ba",
    "1.1.0": "ce5277c4",
    "1.2.0": "3fa49720",
    "1.3.0": "df79a200",
}
"""The commit of each release. A new release is one more line."""
ROOT = Path(__file__).parents[3]
RECORD = Path(__file__).with_name("last_release.json")


def record(commit: str) -> str:
    """The surface of that commit, as JSON."""
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run(["git", "clone", "--quiet", "--no-checkout", ROOT, folder], check=True)
        subprocess.run(["git", "-C", folder, "checkout", "--quiet", commit], check=True)
        done = subprocess.run(
            [sys.executable, Path(__file__).with_name("surface.py")],
            cwd=folder,
            env=os.environ | {"PYTHONPATH": os.pathsep.join((folder, f"{folder}/plugins"))},
            stdout=subprocess.PIPE,
            text=True,
            check=True,
        )
    return done.stdout


if __name__ == "__main__":
    RECORD.write_text(record([*RELEASES.values()][-1]))
