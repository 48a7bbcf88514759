"""The command `zkd` in a process of its own or on a pseudo-terminal, and an operator who restarts
servers for it."""

from __future__ import annotations

import os
import pty
import re
import subprocess
import sys
import termios
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout, suppress
from pathlib import Path
from typing import Any
from unittest import mock

from tests.harness.waiting import LOOK_AGAIN_S
from zkd import cli


def zkd_process(
    *words: object, status: int | None = 0, **options: Any
) -> subprocess.CompletedProcess[str]:
    """Run `zkd` in a new process, which must end with `status` unless that is None. `options` are
    for `subprocess.run`."""
    command = [sys.executable, "-m", "zkd", *map(str, words)]
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    assert status in (None, done.returncode), done.stdout + done.stderr
    return done


def on_terminal(*arguments: object, columns: int = 80) -> tuple[int, list[str]]:
    """Run `zkd` in this process; its exit status, and the lines that it shows, without colours."""
    ours, theirs = pty.openpty()
    termios.tcsetwinsize(theirs, (24, columns))
    shown = bytearray()

    def read() -> None:
        with suppress(OSError):  # the other end is closed
            while part := os.read(ours, 65536):
                shown.extend(part)

    reader = threading.Thread(target=read)
    reader.start()
    try:
        with (
            mock.patch.dict(os.environ, COLUMNS=str(columns), TERM="xterm"),
            open(theirs, "w", buffering=1) as stream,
            redirect_stdout(stream),
            redirect_stderr(stream),
        ):
            status = cli.main(list(map(str, arguments)))
    finally:
        reader.join()
        os.close(ours)
    return status, re.sub(r"\x1b\[[\d;?]*[a-zA-Z]", "", shown.decode()).splitlines()


@contextmanager
def operator(folder: Path, restart: Callable[[int, str], object]) -> Iterator[list[int]]:
    """Calls `restart` with the name of each new file in the folder, a number, and its text, then
    removes the file. The numbers in their order. What it starts ends with the context."""
    ended = threading.Event()
    order: list[int] = []

    def work() -> None:
        while not ended.wait(LOOK_AGAIN_S):
            for path in folder.glob("[0-9]"):
                order.append(int(path.name))
                restart(order[-1], path.read_text())
                path.unlink()

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield order
    finally:
        ended.set()
        thread.join()


def by(folder: Path, writes: str = "true") -> str:
    """A command that has the operator restart a server, and waits until that is done. `writes`: a
    command whose output goes into the file."""
    file = f"{folder}/{{id}}"
    begin = f"{writes} > {file}.new && mv {file}.new {file}"
    return f"{begin} && while [ -e {file} ]; do sleep 0.05; done"


COMMAND = ["env", "--default-signal=INT", sys.executable, "-m", "zkd"]
"""A background job inherits SIGINT as ignored."""


NOBODY = 65534


@contextmanager
def as_nobody() -> Iterator[None]:
    os.setegid(NOBODY)
    os.seteuid(NOBODY)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(0)
