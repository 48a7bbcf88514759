"""A power loss before each step of an operation on files, from one run of the operation.

A preloaded library (file_steps.c) holds up each sync, rename, link and removal on a disk. Meanwhile
an image of the disk is taken, with all names and with only the data that was synced. Afterwards the
disk goes back to one image after the other.

Random moments seldom hit the gap between two steps. A last image is taken after the operation,
without a commit of the journal. From each image, the server must serve without help and log no
error, and `zkd check` must find nothing.
"""

from __future__ import annotations

import contextlib
import os
import random
import re
import socket
import subprocess
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from tests.harness.disks import Disk

SOURCE = Path(__file__).with_suffix(".c")
END = "the end"
_NUMBER = re.compile(r"[0-9a-f]*\d[0-9a-f]*")


@dataclass(frozen=True)
class Loss:
    """A power loss before a step."""

    number: int
    step: str
    """The call and the path below the disk's directory, or END."""
    image: int
    promised: int
    """What `FileSteps.promised` returned at that moment."""


class FileSteps:
    """Collects the power losses of processes that have `environment`.

    Steps that differ only in numbers are of one kind, of which the seed chooses `per_kind`.
    """

    def __init__(self, disk: Disk, seed: int, per_kind: int) -> None:
        self.promised: Callable[[], int] = lambda: 0
        """Returns the last zxid that was acknowledged."""
        self.kinds: Counter[str] = Counter()
        """How often each kind of step was seen."""
        self._disk, self._per_kind = disk, per_kind
        self._random = random.Random(seed)
        self._losses: dict[tuple[str, int], Loss] = {}
        self._stack = contextlib.ExitStack()

    def __enter__(self) -> Self:
        folder = self._stack.enter_context(tempfile.TemporaryDirectory(prefix="zkd-test-steps-"))
        library, address = f"{folder}/steps.so", f"{folder}/socket"
        subprocess.run(["gcc", "-shared", "-fPIC", "-o", library, SOURCE, "-ldl"], check=True)
        self.environment = {"LD_PRELOAD": library, "ZKD_FILE_STEPS": address}
        self._listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._stack.enter_context(self._listener).bind(address)
        self._listener.listen()
        self._disk.sync()
        self._serving = self._stack.enter_context(ThreadPoolExecutor(1)).submit(self._serve)
        return self

    def __exit__(self, *_: object) -> None:
        with contextlib.suppress(OSError):  # `losses` has closed it
            self._listener.shutdown(socket.SHUT_RDWR)
        self._stack.close()
        for loss in self._losses.values():
            os.close(loss.image)

    def losses(self) -> Iterator[Loss]:
        """Put the disk into each state, the last one first. The processes must have ended."""
        self._listener.shutdown(socket.SHUT_RDWR)
        self._serving.result()
        self.kinds[END] += 1
        self._keep((END, 0), END)
        for loss in sorted(self._losses.values(), key=lambda one: -one.number):
            print(f"power loss before step {loss.number}: {loss.step}")  # pytest shows it
            self._disk.go_back(loss.image)
            yield loss

    def _serve(self) -> None:
        with self._listener:
            while True:
                try:
                    process, _ = self._listener.accept()
                except OSError:
                    return
                with process, contextlib.suppress(ConnectionError):  # it was killed
                    self._before(os.fsdecode(process.recv(8192)))
                    process.send(b".")
                    process.recv(1)

    def _before(self, text: str) -> None:
        call, _, name = text.partition(" ")
        path = Path(name)
        if not path.is_relative_to(self._disk.directory):
            return
        if call == "unlink" and not os.path.lexists(path):
            return
        step = f"{call} {path.relative_to(self._disk.directory)}"
        kind = _NUMBER.sub("N", step)
        seen = self.kinds[kind]
        self.kinds[kind] += 1
        place = seen if seen < self._per_kind else self._random.randint(0, seen)
        if place < self._per_kind:  # reservoir sampling
            self._disk.commit_names()
            self._keep((kind, place), step)

    def _keep(self, key: tuple[str, int], step: str) -> None:
        if key in self._losses:
            os.close(self._losses[key].image)
        promised = self.promised()
        self._losses[key] = Loss(self.kinds.total(), step, self._disk.image(), promised)
