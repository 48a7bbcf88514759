"""Copies the libraries of the console's page from their npm packages to `static/vendor`.

node/package.json has the versions, node/package-lock.json the packages' checksums.
`python -m tests.integration.console.libraries` renews the lock file and the copies.
"""

from __future__ import annotations

import hashlib
import json
import shutil
import subprocess
import tempfile
from pathlib import Path

from tests.runner import CommandLine, run_program

PINS = Path(__file__).with_name("node")
STATIC = Path(__file__).parents[3] / "zkd/server/admin/console/static"
VENDOR = STATIC / "vendor"
FILES = {
    "diff": ["dist/diff.min.js"],
    "htm": ["dist/htm.umd.js"],
    "marked": ["lib/marked.umd.js"],
    "preact": ["dist/preact.umd.js", "hooks/dist/hooks.umd.js"],
    "uplot": ["dist/uPlot.iife.min.js", "dist/uPlot.min.css"],
}
QUIET = ["--no-audit", "--no-fund", "--ignore-scripts", "--loglevel=error"]


def install(folder: Path) -> Path:
    """Installs the locked packages in an empty folder and returns its `node_modules`."""
    for name in ("package.json", "package-lock.json"):
        shutil.copy(PINS / name, folder)
    subprocess.run(["npm", "ci", "--prefer-offline", *QUIET], cwd=folder, timeout=300, check=True)
    return folder / "node_modules"


def vendor_files(modules: Path) -> dict[str, bytes]:
    """Returns the content of each file of `static/vendor`, by its path in that folder."""
    files = {}
    notes = ["Unchanged files of npm packages. `make console-libraries` renews this folder."]
    for name, paths in FILES.items():
        package = json.loads((modules / name / "package.json").read_text())
        notes += ["", f"{name} {package['version']}, {package['license']}; SHA-256:"]
        for path in [*paths, "LICENSE"]:
            copy = f"{name}/{Path(path).name}"
            files[copy] = (modules / name / path).read_bytes()
            notes.append(f"{hashlib.sha256(files[copy]).hexdigest()}  {copy}")
    return files | {"VERSIONS.txt": "\n".join([*notes, ""]).encode()}


def main(command: CommandLine) -> bool:
    command.parse_args()
    lock = ["npm", "install", "--package-lock-only", "--omit-lockfile-registry-resolved", *QUIET]
    subprocess.run(lock, cwd=PINS, timeout=300, check=True)
    with tempfile.TemporaryDirectory() as folder:
        files = vendor_files(install(Path(folder)))
    shutil.rmtree(VENDOR, ignore_errors=True)
    for name, content in files.items():
        (VENDOR / name).parent.mkdir(parents=True, exist_ok=True)
        (VENDOR / name).write_bytes(content)
    print(files["VERSIONS.txt"].decode())
    return True


if __name__ == "__main__":
    run_program(main)
