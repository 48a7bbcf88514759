"""The check that `zkd locks` names the leader that the application itself reports."""

from __future__ import annotations

import json
import subprocess
import sys
from typing import Any

from tests.compatibility.applications.stage import Stage
from tests.harness.waiting import until


def shows_leader(stage: Stage, path: str, role: str, member: str, waiting: int = 0) -> None:
    """Wait until `zkd locks -R PATH` shows `member` in `role`, with at least `waiting` waiters.

    `member` may be only the first words of the name, as "nn1" is of "nn1 on host:8020".
    """
    hosts = stage.members.connect_string
    command = [sys.executable, "-m", "zkd", "locks", "--json", "-R", path, hosts]
    printed: list[Any] = []

    def shown() -> bool:
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
        printed[:] = done.stdout[:3000], done.stderr
        return any(
            lock["role"] == role
            and f"{lock['holders'][0]['member']} ".startswith(f"{member} ")
            and lock["holders"][0]["session"]
            and len(lock["waiters"]) >= waiting
            for lock in json.loads(done.stdout or "{}").get("locks", ())
        )

    until(shown, 60, lambda: f"zkd locks does not show {role}: {member}, but {printed}")
