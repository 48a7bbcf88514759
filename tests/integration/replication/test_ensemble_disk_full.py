"""A member whose disk is full is out until there is room; the others go on.

A small tmpfs in the place of its data; needs the right to mount.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterator

import pytest

from tests.harness.disks import fill
from tests.harness.ensemble import Ensemble, Writer
from tests.harness.waiting import until
from tests.integration.storage.leaks import on_volumes
from zkd.ops.client.server_status import inquire
from zkd.server.peer.storage_link import RETRY_S
from zkd.telemetry.status.four_letter_words import NOT_SERVING
from zkd.telemetry.status.reasons import DISK_FULL

SIZE_MIB = 100


@pytest.fixture(name="ensemble")
def _ensemble() -> Iterator[Ensemble]:
    """The data of every server is on a tmpfs."""
    with on_volumes(Ensemble(3), *[SIZE_MIB] * 3) as ensemble:
        yield ensemble


@pytest.mark.suite("ensembles")
@pytest.mark.parametrize("leads", [True, False])
def test_a_full_disk_takes_one_member_out_until_there_is_room(
    ensemble: Ensemble, leads: bool
) -> None:
    leader = ensemble.leader()
    victim = leader if leads else leader % 3 + 1
    client = ensemble.client()
    client.create("/mine", bytes(400_000), ephemeral=True)
    writer = Writer(client, pause_s=0)
    writer.more()
    ballast = fill(ensemble.servers[victim].data_dir)
    hosts, full = ensemble.servers[victim].hosts, f"{NOT_SERVING}: {DISK_FULL.text}"

    def is_out() -> bool:
        """Take the space that the member gives up, too."""
        fill(ballast.parent)
        client.retry(client.set, "/mine", bytes(400_000))
        if inquire(hosts, 5.0).error != full:
            return False
        time.sleep(2 * RETRY_S)
        return inquire(hosts, 5.0).error == full and shutil.disk_usage(ballast).free < 1 << 20

    until(is_out, why=lambda: inquire(hosts, 5.0))
    assert ensemble.modes().get(victim, "") == ""
    assert ensemble.leader() != victim
    out_since = lives(ensemble, victim)
    writer.more(100)
    assert lives(ensemble, victim) == out_since, "it comes and goes"
    ballast.unlink()
    ensemble.all_serve()
    assert "/mine" in ensemble.alike(writer.stop())


def lives(ensemble: Ensemble, sid: int) -> int:
    """How often a server has begun to be a member."""
    return ensemble.servers[sid].log.read_text().count("member.begins")
