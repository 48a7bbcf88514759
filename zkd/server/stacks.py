"""Stack traces of a process's threads, which SIGQUIT writes to the log as in a Java server.

A child sends its stacks to the supervisor from a signal handler, which runs only while the main
thread runs Python. For a child that does not answer, faulthandler writes the main thread's stack to
a shared file. A stack is one line, innermost call first, without compiled functions.
"""

from __future__ import annotations

import ctypes
import faulthandler
import os
import re
import signal
import sys
import threading
import time
import traceback
from itertools import islice
from types import FrameType
from typing import Final

from zkd.base import syscalls

SILENT: Final = signal.SIGRTMIN
"""The signal that makes an unresponsive child write its main thread's stack (faulthandler)."""
THREADS_MAX: Final = 64
FRAMES_MAX: Final = 40
WAIT_S: Final = 0.1
"""The seconds that an unresponsive child has to write its stack after it is signaled."""

SS_DISABLE: Final = 2
CHILD_MAIN: Final = "_child"

COMPILED: Final = "compiled functions"
"""The placeholder for a stack without Python frames, as when all of it is compiled by mypyc."""

Call = tuple[str, int | str, str]
"""One frame of a stack trace: (file, line, function)."""

_FRAME: Final = re.compile(r'File "(.*)", line (\d+) in (.*)')


def of_threads(interrupted: FrameType | None) -> dict[str, str]:
    """Return all stacks by thread name. In a signal handler, pass its frame as `interrupted`."""
    names = {thread.ident: thread.name for thread in threading.enumerate()}
    main = threading.main_thread().ident
    by_thread = {}
    main_first = sorted(sys._current_frames().items(), key=lambda item: item[0] != main)
    for ident, frame in main_first[:THREADS_MAX]:
        name = names.get(ident, "")
        key = f"{name} {ident}" if not name or name in by_thread else name
        by_thread[key] = _line(interrupted if ident == main and interrupted else frame)
    return by_thread


def _line(innermost: FrameType) -> str:
    frames = islice(traceback.walk_stack(innermost), FRAMES_MAX)
    return _joined([(one.f_code.co_filename, line, one.f_code.co_name) for one, line in frames])


def _joined(calls: list[Call]) -> str:
    """Format a stack as one line, without the outer frames inherited from the supervisor."""
    shown = []
    for file, line, function in calls:
        if function == CHILD_MAIN and file.endswith("/supervisor/process.py"):
            break
        shown.append(f"{'/'.join(file.split('/')[-3:])}:{line} {function}")
    return " < ".join(shown) or COMPILED


class SilentStacks:
    """The file into which unresponsive children write their stacks. Create it before the forks."""

    def __init__(self) -> None:
        self._file = syscalls.memory_file("stacks")

    def register(self) -> None:
        """In a child, make the signal SILENT write the main thread's stack to the shared file."""
        faulthandler.register(SILENT, self._file, all_threads=False)
        _disable_alternate_stack()

    def of(self, pid: int) -> str:
        """Return the main thread's stack of child `pid`, or its process state if it sends none."""
        os.ftruncate(self._file, 0)
        os.lseek(self._file, 0, os.SEEK_SET)
        os.kill(pid, SILENT)
        deadline = time.monotonic() + WAIT_S
        size = 0
        while time.monotonic() < deadline:
            time.sleep(WAIT_S / 10)
            if size and size == os.fstat(self._file).st_size:
                break
            size = os.fstat(self._file).st_size
        text = os.pread(self._file, size, 0).decode("utf-8", "replace")
        calls = _FRAME.findall(text)[:FRAMES_MAX]
        return _joined(calls) if calls else f"unknown: the process is in state {_state(pid)}"


class _AlternateStack(ctypes.Structure):
    """stack_t of sigaltstack(2)."""

    _fields_ = (("sp", ctypes.c_void_p), ("flags", ctypes.c_int), ("size", ctypes.c_size_t))


def _disable_alternate_stack() -> None:
    """Disable the alternate signal stack that faulthandler enables. It has only a few kilobytes,
    and ten simultaneous signals have overflowed it, killing the process with SIGSEGV."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.sigaltstack(ctypes.byref(_AlternateStack(None, SS_DISABLE, 0)), None) != 0:
        raise OSError(ctypes.get_errno(), "sigaltstack")


def _state(pid: int) -> str:
    """Return a process's state, such as "disk-sleep" or "stopped"."""
    import psutil

    try:
        return psutil.Process(pid).status()
    except psutil.Error, OSError:
        return "?"
