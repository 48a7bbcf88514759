"""Wall clocks that a test can set, one for each member. Monotonic clocks stay real.

A preloaded library (clocks.c) adds an offset, which all processes of a member share. libfaketime
0.9.10 cannot do this: if it leaves the monotonic clock alone, `time.sleep` fails with EINVAL.
"""

from __future__ import annotations

import shutil
import struct
import subprocess
from collections.abc import Iterable
from pathlib import Path

from tests.harness.network import Loopback

DAY_S = 86_400
_OFFSET = struct.Struct("=q")


def missing() -> str | None:
    """Why there can be no such clocks here, or None."""
    return None if shutil.which("gcc") else "no gcc on this machine"


class Clocks(Loopback):
    """The clocks of these members. Their files are in `folder`."""

    def __init__(self, folder: Path, sids: Iterable[int] = (1, 2, 3)) -> None:
        self.folder = folder
        self.library = folder / "clocks.so"
        source = Path(__file__).with_suffix(".c")
        subprocess.run(["gcc", "-shared", "-fPIC", "-o", self.library, source, "-ldl"], check=True)
        for sid in sids:
            (folder / str(sid)).write_bytes(_OFFSET.pack(0))

    def set(self, sid: int, ahead_s: int) -> None:
        """From now on a member's clock is ahead of the machine's by this much."""
        with (self.folder / str(sid)).open("r+b") as file:
            file.write(_OFFSET.pack(ahead_s))

    def prefix(self, sid: int) -> tuple[str, ...]:
        return "env", f"LD_PRELOAD={self.library}", f"ZKD_TEST_CLOCK={self.folder / str(sid)}"
