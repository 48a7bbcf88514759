"""Client programs in other languages: each does all that its client can, and prints each part."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Protocol

PARTS = ["nodes", "kinds", "watches", "transactions", "permissions", "restart"]


class Restarted(Protocol):
    """A server of either kind."""

    def restart(self) -> None: ...


def drive(server: Restarted, *command: Path | str) -> None:
    """Run a program to its end; where it says so, the server is restarted."""
    with subprocess.Popen(
        command,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as client:
        assert client.stdout is not None
        parts = []
        for line in client.stdout:
            parts.append(line.split()[1])
            if parts[-1] == "restart":
                server.restart()
                assert client.stdin is not None
                client.stdin.write("restarted\n")
                client.stdin.flush()
        status = client.wait(60)
        assert client.stderr is not None
        assert status == 0, client.stderr.read()
    assert parts == [*PARTS, "reconnection", "end"]
