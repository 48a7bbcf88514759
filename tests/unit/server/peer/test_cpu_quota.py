"""A member notices that a CPU quota has stopped it, under both versions of cgroups."""

from __future__ import annotations

import pytest

from zkd.server.peer.member.cpu_quota import CpuQuota

GROUPS = {
    "v1": ("3:cpu,cpuacct:/slice/zkd", "cgroup cgroup rw,cpu,cpuacct", "cpu.cfs_quota_us", "25000"),
    "v2": ("0::/slice/zkd", "cgroup2 cgroup2 rw", "cpu.max", "25000 100000"),
}


@pytest.mark.parametrize("limited", ["slice/zkd", "slice"])
@pytest.mark.parametrize("version", GROUPS)
def test_each_throttled_period_is_noticed_once(tmp_path, version, limited):
    group, mount, name, limit = GROUPS[version]
    (tmp_path / "groups/slice/zkd").mkdir(parents=True)
    (tmp_path / "self").mkdir()
    (tmp_path / "self/cgroup").write_text(f"{group}\n")
    (tmp_path / "self/mountinfo").write_text(f"1 0 0:1 / {tmp_path}/groups rw - {mount}\n")
    (tmp_path / "groups" / limited / name).write_text(f"{limit}\n")
    stat = tmp_path / "groups" / limited / "cpu.stat"
    stat.write_text("nr_periods 5000\nnr_throttled 900\n")
    quota = CpuQuota(tmp_path)

    stat.write_text("nr_periods 5002\nnr_throttled 900\n")
    assert not quota.has_throttled()
    stat.write_text("nr_periods 5004\nnr_throttled 901\n")
    assert quota.has_throttled()
    assert not quota.has_throttled()


def test_a_machine_without_cgroups_throttles_nothing(tmp_path):
    assert not CpuQuota(tmp_path).has_throttled()
