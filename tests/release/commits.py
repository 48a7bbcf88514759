"""What git says about the checkout in the current directory."""

from __future__ import annotations

import subprocess

from tests.runner import CannotRun


def _git(*arguments: str) -> str:
    done = subprocess.run(["git", *arguments], capture_output=True, text=True)
    if done.returncode:
        raise CannotRun(f"results belong to a commit, but git says: {done.stderr.strip()}")
    return done.stdout.rstrip()


def clean_commit() -> str:
    """Return the commit that the checkout holds."""
    if changes := _git("status", "--porcelain"):
        raise CannotRun(
            f"results belong to a commit, but these files differ from it:\n{changes}\n"
            "Commit them, or run one suite without a record: make suite NAME=..."
        )
    return _git("rev-parse", "--short=12", "HEAD")


def require_unchanged(commit: str) -> None:
    if changes := _git("diff", "--name-only", commit):
        raise CannotRun(f"these files have changed during the run of {commit}:\n{changes}")


def changed_files(earlier: str, commit: str) -> list[str]:
    """Return the files that differ. A moved file is listed under both of its names."""
    return _git("diff", "--name-only", "--no-renames", "-z", earlier, commit).split("\0")[:-1]


def between(earlier: str, commit: str) -> str:
    """Return a line for each commit. `<` marks one that an amend or a reset has removed."""
    return _git(
        "log", "--cherry-pick", "--left-right", "--format=%m %h %s", f"{earlier}...{commit}"
    )
