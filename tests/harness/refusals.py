"""Whenever a server of the tests refuses its configuration, `zkd config check` must fail too."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import wraps
from typing import TYPE_CHECKING, Any

from tests.harness.errors import codes_in
from zkd.testing.throwaway import Server, ServerFailed

if TYPE_CHECKING:
    import pytest

_HELD = {"port_in_use", "directory_in_use"}
"""The server that the new one will replace may have the ports and the data."""
_BY_STORAGE = re.compile(r"\bstorage\b.*process\.refused|process\.refused.*\bstorage\b")
_DIRECTORIES = {"directory_missing", "no_data", "log_missing", "apache_data"}
"""All other refusals of storage concern the content of its files, which `zkd check` examines."""


def assert_check_fails(
    arguments: Sequence[str], log: str, prefix: Sequence[str] = (), **options: Any
) -> None:
    """`arguments` and `log` belong to a `zkd serve` that has ended. `options` are for its
    `subprocess.run`."""
    refusal = re.search(r"(?m)^zkd: .*(\n  .*)*\n?\Z", log)
    codes = set(codes_in(refusal[0] if refusal else ""))
    if refusal is None or codes & _HELD:
        return
    if _BY_STORAGE.search(log) and not codes & _DIRECTORIES:
        return
    file = [os.devnull] if arguments[0] == "--set" else []
    command = [*prefix, sys.executable, "-m", "zkd", "config", "check", "-q", *file, *arguments]
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=120, check=False, **options
    )
    said = f"{refusal[0]}\nThe check: {done.stdout}{done.stderr}"
    assert (done.returncode, "Traceback" in done.stderr) == (1, False), said


def check_throwaway_servers(patch: pytest.MonkeyPatch) -> None:
    """Apply the rule to the servers of `zkd.testing`."""
    beginning = Server.beginning

    @wraps(beginning)
    @contextmanager
    def checked(server: Server) -> Iterator[None]:
        try:
            with beginning(server):
                yield
        except ServerFailed:
            assert_check_fails(server._arguments()[2:], server._log_end())
            raise

    patch.setattr(Server, "beginning", checked)
