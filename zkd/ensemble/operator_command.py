"""One run of a command that installs, restarts or undoes something for a member.

The runner of backups gives its commands a session of their own and reads pipes. Neither fits here:
sudo and ssh may ask for a password on the terminal, and a server that the command starts in the
background must be able to write to its output after zkd has ended.
"""

from __future__ import annotations

import os
import signal
import subprocess
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final

_LINES_SHOWN: Final = 10
_BYTES_SHOWN: Final = 8192
_GRACE_S: Final = 2.0


def failure_of(command: str, within_s: float) -> str:
    """Run a command in a shell. Returns how it failed, with the end of its output, or else an empty
    text. Processes that it leaves in the background are not awaited."""
    with tempfile.TemporaryFile() as output:
        process = subprocess.Popen(
            command, shell=True, stdin=subprocess.DEVNULL, stdout=output, stderr=output
        )
        try:
            if process.wait(within_s) == 0:
                return ""
            how = f"failed with exit status {process.returncode}"
        except subprocess.TimeoutExpired:
            how = f"was terminated after {within_s:g} s (--command-timeout)"
        finally:
            if process.poll() is None:
                _terminate(process)
        size = os.fstat(output.fileno()).st_size
        end = os.pread(output.fileno(), _BYTES_SHOWN, max(0, size - _BYTES_SHOWN))
    lines = end.decode("utf-8", "replace").splitlines()[-_LINES_SHOWN:]
    return f"this command {how}: {command}" + "".join(f"\n  {line}" for line in lines)


def _terminate(process: subprocess.Popen[bytes]) -> None:
    """Send SIGTERM to the shell and its descendants, and SIGKILL to the shell if it stays."""
    for pid in _family(process.pid):
        with suppress(ProcessLookupError, PermissionError):
            os.kill(pid, signal.SIGTERM)
    try:
        process.wait(_GRACE_S)
    except subprocess.TimeoutExpired:
        with suppress(PermissionError):  # the shell has become sudo
            process.kill()
            process.wait()


def _family(pid: int) -> list[int]:
    children: dict[int, list[int]] = {}
    for entry in Path("/proc").glob("[0-9]*"):
        with suppress(OSError, IndexError):  # the process has ended
            parent = int((entry / "stat").read_bytes().rpartition(b")")[2].split()[1])
            children.setdefault(parent, []).append(int(entry.name))
    found = [pid]
    for one in found:
        found += children.pop(one, ())
    return found
