"""The process from which `forking` forks servers: it has imported what they need, and no more."""

from __future__ import annotations

import gc
import importlib
import os
import resource
import sys
import traceback
from collections.abc import Mapping
from functools import cache
from multiprocessing import resource_tracker

import setproctitle

from zkd.plugins import loader
from zkd.server.supervisor.workers import preload
from zkd.testing import child

MODULES = (
    "tests.harness.forking",
    "zkd.cli",
    "zkd.server.peer.member.process",
    *(
        f"zkd.server.{one}.process"
        for one in ("supervisor", "frontend", "peer", "storage", "admin")
    ),
)

# setproctitle finds its room only while the environment is unchanged.
setproctitle.setproctitle("template of zkd's test servers")
preload()
for name in MODULES:
    importlib.import_module(name)
# Each process searches the metadata of all installed packages for plugins. A server with further
# plugins has another PYTHONPATH, and is not forked.
loader.entry_points = cache(loader.entry_points)
loader.installed({})
gc.freeze()


def serve(
    folder: str,
    arguments: list[str],
    log: str,
    cwd: str,
    environment: Mapping[str, str],
    umask: int,
) -> None:
    """Run `zkd serve` in a forked process, as if it had just been started. The server stops and
    removes `folder` (unless that is empty) when the template ends, which ends with the tests."""
    status = 1
    try:
        os.setsid()
        os.umask(umask)
        os.chdir(cwd)
        os.environ.clear()
        os.environ.update(environment)
        output = os.open(log, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o666)
        os.dup2(output, 1)
        os.dup2(output, 2)
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        sys.stdin = os.fdopen(0, closefd=False)
        # One of these descriptors would keep the template alive.
        os.closerange(3, resource.getrlimit(resource.RLIMIT_NOFILE)[0])
        # Otherwise each fork closes the tracker's number, which another file has by then.
        resource_tracker._resource_tracker._fd = None
        sys.argv[1:] = [str(os.getppid()), folder, *arguments]
        status = child.main()
    except BaseException:  # noqa: BLE001  as the interpreter would report it
        traceback.print_exc()
    finally:
        sys.stdout.flush()
        os._exit(status)
