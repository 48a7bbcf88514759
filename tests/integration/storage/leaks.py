"""Servers on small volumes, and a client that leaks znodes until the tree is full."""

from __future__ import annotations

import random
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.harness import wire
from tests.harness.disks import mounted
from tests.harness.ensemble import Ensemble
from tests.harness.words import metric
from zkd.base.jute.protocol import NO_SPACE

SMALL_MIB = 64
IN_FLIGHT = 20


@contextmanager
def on_volumes(ensemble: Ensemble, *mib: int) -> Iterator[Ensemble]:
    """Run an ensemble whose members have volumes of these sizes."""
    with ExitStack() as disks:
        for (sid, server), size in zip(ensemble.servers.items(), mib, strict=True):
            disks.callback(shutil.rmtree, server.folder, ignore_errors=True)
            disks.enter_context(mounted(server.data_dir, size))
            server.data_dir.chmod(0o700)
            (server.data_dir / "myid").write_text(f"{sid}\n")
        with ensemble:
            yield ensemble


def resize(volume: Path, mib: int) -> None:
    subprocess.run(["mount", "-o", f"remount,size={mib}m", volume], check=True)


def leak(port: int, size: int, *, random_names: bool = False) -> None:
    """Create znodes below /leak as fast as possible, until the server refuses one."""
    dice, count = random.Random(size), max(1, min(200, 200_000 // size))

    def multi() -> bytes:
        names = (dice.randbytes(8 * random_names).hex() for _ in range(count))
        creates = (wire.create(f"/leak/n{n}", dice.randbytes(size), wire.OPEN, 2) for n in names)
        return wire.multi((wire.CREATE, create) for create in creates)

    def is_refused() -> bool:
        while (reply := client.next()).xid == wire.PING_XID:
            pass
        assert reply.err == 0
        has_failed = reply.body.startswith(wire.int_(-1))
        assert not has_failed or wire.Body(reply.body).multi_stats()[1] == NO_SPACE
        return has_failed

    with wire.Client(port, 60, timeout_ms=30_000) as client:
        client.call(wire.CREATE, wire.create("/leak", b"", wire.OPEN, 0))
        for _ in range(IN_FLIGHT):
            client.begin(wire.MULTI, multi())
        while not is_refused():
            client.begin(wire.MULTI, multi())
        for _ in range(IN_FLIGHT - 1):
            is_refused()
        client.close()


def fill_tree(port: int, size: int, *, random_names: bool = False) -> None:
    """Leak until the tree stays full. Room can return while storage writes the last znodes."""
    while not metric(port, "zkd_tree_full"):
        leak(port, size, random_names=random_names)
        time.sleep(3)
