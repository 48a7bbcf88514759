"""What the keys of ensembles make of the core, the ports and storage."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from zkd.config import Config, load
from zkd.config.derived import storage_settings
from zkd.server.peer.member import settings
from zkd.server.peer.member.network.connector import Masters
from zkd.server.peer.wire.sockets import PLAIN
from zkd.telemetry import logs
from zkd.zab.leading.synchronize import DiffLimits


def member(folder: Path, sid: int = 1, **keys: str) -> Config:
    """Three voters and an observer, number 4."""
    data = folder / str(len(list(folder.iterdir())))
    data.mkdir()
    (data / "myid").write_text(str(sid))
    servers = {f"server.{n}": f"10.0.0.{n}:2888:3888" for n in (1, 2, 3)}
    servers["server.4"] = "10.0.0.4:2888:3888:observer"
    limits = {"initLimit": "10", "syncLimit": "5"}
    return load(None, {"dataDir": str(data), "clientPort": "0", **limits, **servers, **keys})


def test_when_a_learner_gets_a_snapshot(tmp_path: Path) -> None:
    core = settings.core_settings(member(tmp_path))
    assert core.sync_limits == DiffLimits(500, 0.33, 16 << 20)
    without_wait = settings.core_settings(member(tmp_path, **{"election.wait": "0"}))
    assert without_wait.sync_limits == DiffLimits(500, 0.33)
    assert (core.snap_syncs_max, core.diff_syncs_max) == (10, 100)
    keys = {"commitLogCount": "9000", "snapshotSizeFactor": "-1"}
    limits = {"leader.maxConcurrentSnapSyncs": "2", "leader.maxConcurrentDiffSyncs": "7"}
    core = settings.core_settings(member(tmp_path, **keys, **limits))
    assert core.sync_limits == DiffLimits(9000, -1.0)
    assert (core.snap_syncs_max, core.diff_syncs_max) == (2, 7)
    fewer = settings.core_settings(member(tmp_path, commitLogCount="3"))
    assert fewer.sync_limits.commit_log_count == 500


def test_how_long_a_leader_waits_for_its_epoch(tmp_path: Path) -> None:
    assert settings.core_settings(member(tmp_path)).epoch_wait_ms is None
    config = member(tmp_path, **{"leader.maxTimeToWaitForEpoch": "700"})
    assert settings.core_settings(config).epoch_wait_ms == 700


def test_what_the_oracle_says(tmp_path: Path) -> None:
    assert settings.read_oracle(member(tmp_path)) is None
    path = tmp_path / "oracle"
    config = member(tmp_path, oraclePath=str(path))
    assert settings.read_oracle(config) == ""
    path.write_text("1\n")
    assert settings.read_oracle(config) == "1\n"


def test_how_long_an_observer_waits_before_it_looks_for_a_leader(tmp_path: Path) -> None:
    assert settings.core_settings(member(tmp_path, 4)).observer_delay_ms == 200
    config = member(tmp_path, 4, **{"observer.election.DelayMs": "0"})
    assert settings.core_settings(config).observer_delay_ms == 0


def test_an_observer_tries_every_master_before_it_waits(tmp_path: Path) -> None:
    keys = {"observerMasterPort": "2889", "observer.reconnectDelayMs": "4000"}
    masters = Masters(member(tmp_path, 4, **keys), random.Random(7))
    tried = [masters.next(9) for _ in range(6)]
    everybody = {f"10.0.0.{n}" for n in (1, 2, 3)}
    for a_round in (tried[:3], tried[3:]):
        assert {next(iter(addresses))[0] for addresses, _ in a_round} == everybody
    assert [bool(pause_s) for _, pause_s in tried] == [False, False, False, True, False, False]
    assert 0 < tried[3][1] < 4


def test_an_observer_dials_all_followers_in_one_attempt_and_not_the_leader(tmp_path: Path) -> None:
    masters = Masters(member(tmp_path, 4, observerMasterPort="2889"), random.Random(7))
    for _ in range(3):
        assert masters.next(2)[0] == {("10.0.0.1", 2889): 1, ("10.0.0.3", 2889): 3}


def test_an_observer_first_dials_the_master_that_has_its_snapshot(tmp_path: Path) -> None:
    masters = Masters(member(tmp_path, 4, observerMasterPort="2889"), random.Random(7))
    for _ in range(3):
        assert list(masters.next(2, first=3)[0].values()) == [3, 1]


@pytest.mark.parametrize(("sid", "port"), [(1, "2889"), (4, "0")])
def test_others_connect_to_the_leader(tmp_path: Path, sid: int, port: str) -> None:
    assert not Masters(member(tmp_path, sid, observerMasterPort=port), random.Random(7))


def test_what_may_wait_in_a_follower_for_an_observer(tmp_path: Path) -> None:
    config = member(tmp_path, **{"observerMaster.sizeLimit": "5000000"})
    assert settings.master_link_settings(config, PLAIN).queue_bytes_max == 5_000_000
    assert settings.link_settings(config, PLAIN).queue_bytes_max == 256 << 20


@pytest.mark.parametrize(
    ("sid", "keys", "waits"),
    [
        (1, {}, True),
        (4, {}, True),
        (4, {"syncEnabled": "false"}, False),
        (1, {"syncEnabled": "false"}, True),
        (1, {"forceSync": "no"}, False),
    ],
)
def test_who_waits_for_its_disk(
    tmp_path: Path, sid: int, keys: dict[str, str], waits: bool
) -> None:
    assert storage_settings(member(tmp_path, sid, **keys)).force_sync is waits


def test_a_standalone_server_waits_for_its_disk(tmp_path: Path) -> None:
    keys = {"dataDir": str(tmp_path), "clientPort": "0", "syncEnabled": "false"}
    assert storage_settings(load(None, keys)).force_sync


@pytest.mark.parametrize(("took_ms", "mend"), [(10_000, None), (10_100, "initLimit=11")])
def test_a_synchronisation_that_took_most_of_init_limit_is_told(
    took_ms: int, mend: str | None, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    logs.setup(None, "peer")
    settings.warn_of_slow_sync(took_ms, member(tmp_path, tickTime="2000"))
    told = capfd.readouterr().err
    assert ("member.slow_sync" in told) is (mend is not None)
    assert mend is None or mend in told


def test_the_kernel_gives_a_learner_that_does_not_read_init_limit(tmp_path: Path) -> None:
    config = member(tmp_path, tickTime="1000", initLimit="60", syncLimit="4")
    for links in (settings.link_settings, settings.master_link_settings):
        assert links(config, PLAIN).options.dead_after_s == 60
    assert settings.election_settings(config, PLAIN).options.dead_after_s == 4


def test_only_required_credentials_count_as_proof_in_an_election(tmp_path: Path) -> None:
    def authenticated(**values: object) -> bool:
        config = member(tmp_path)
        config.take(values)
        return settings.core_settings(config).election.authenticated

    assert authenticated(ssl_quorum=True)
    assert authenticated(quorum_auth_server_require_sasl=True)
    assert not authenticated(ssl_quorum=True, port_unification=True)
    assert not authenticated(quorum_auth_enable_sasl=True)
