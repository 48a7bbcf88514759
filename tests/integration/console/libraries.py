"""Copies the libraries of the console's page from their npm packages to `static/vendor`.

node/package.json has the versions, node/package-lock.json the packages' checksums. The editor's
packages are modules that import each other, so esbuild bundles what node/editor.js names.
`python -m tests.integration.console.libraries` renews the lock file and the copies.
"""

from __future__ import annotations

import hashlib
import json
import re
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


def editor_files(modules: Path) -> tuple[dict[str, bytes], list[str]]:
    """Returns the editor's bundle and its licenses by their paths, and the packages in it."""
    folder = modules.parent
    shutil.copy(PINS / "editor.js", folder)
    command = [modules / ".bin/esbuild", "editor.js", "--bundle", "--minify", "--format=esm"]
    command += ["--outfile=editor.min.js", "--metafile=inputs.json", "--log-level=error"]
    subprocess.run(command, cwd=folder, timeout=300, check=True)
    inputs = " ".join(json.loads((folder / "inputs.json").read_text())["inputs"])
    names = sorted(set(re.findall(r"node_modules/((?:@[^/]+/)?[^/]+)", inputs)))
    licenses = (
        f"{name}\n\n".encode() + (modules / name / "LICENSE").read_bytes() for name in names
    )
    bundle = (folder / "editor.min.js").read_bytes()
    return {"editor/editor.min.js": bundle, "editor/LICENSE": b"\n\n".join(licenses)}, names


def described(modules: Path, name: str) -> str:
    package = json.loads((modules / name / "package.json").read_text())
    return f"{name} {package['version']}, {package['license']}"


def vendor_files(modules: Path) -> dict[str, bytes]:
    """Returns the content of each file of `static/vendor`, by its path in that folder."""
    files = {}
    notes = ["Files of npm packages. tests/integration/console/libraries.py renews this folder."]
    for name, paths in FILES.items():
        notes += ["", f"{described(modules, name)}; SHA-256:"]
        for path in [*paths, "LICENSE"]:
            copy = f"{name}/{Path(path).name}"
            files[copy] = (modules / name / path).read_bytes()
            notes.append(f"{hashlib.sha256(files[copy]).hexdigest()}  {copy}")
    editor, names = editor_files(modules)
    notes += ["", "Bundled by esbuild:", *(described(modules, name) for name in names), "SHA-256:"]
    notes += [f"{hashlib.sha256(content).hexdigest()}  {copy}" for copy, content in editor.items()]
    return files | editor | {"VERSIONS.txt": "\n".join([*notes, ""]).encode()}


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
