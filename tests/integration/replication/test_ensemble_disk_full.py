"""A member whose disk is full is out until there is room; the others go on.

A small tmpfs in the place of its data; needs the right to mount.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.harness.disks import fill, mounted
from tests.harness.ensemble import Ensemble, Writer
from tests.harness.variants import slow
from tests.harness.waiting import until
from zkd.ops.client.server_status import inquire
from zkd.telemetry.status.four_letter_words import NOT_SERVING

SIZE_MIB = 24


@pytest.fixture(name="ensemble")
def _ensemble() -> Iterator[Ensemble]:
    """The data of every server is on a tmpfs."""
    ensemble = Ensemble(3)
    with ExitStack() as disks:
        for server in ensemble.servers.values():
            disks.callback(shutil.rmtree, server.folder, ignore_errors=True)
        for sid, server in ensemble.servers.items():
            disks.enter_context(mounted(server.data_dir, SIZE_MIB))
            (server.data_dir / "myid").write_text(f"{sid}\n")
        with ensemble:
            yield ensemble


@pytest.mark.slow("repetitions")
@pytest.mark.parametrize("leads", [True, slow(False)])
def test_a_full_disk_takes_one_member_out_until_there_is_room(
    ensemble: Ensemble, leads: bool
) -> None:
    leader = ensemble.leader()
    victim = leader if leads else leader % 3 + 1
    client = ensemble.client()
    client.create("/mine", b"", ephemeral=True)
    writer = Writer(client, pause_s=0)
    writer.more()
    ballast = fill(ensemble.servers[victim].data_dir)
    hosts, full = ensemble.servers[victim].hosts, f"{NOT_SERVING}: the disk is full"
    until(lambda: inquire(hosts, 5.0).error == full, why=lambda: inquire(hosts, 5.0))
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
