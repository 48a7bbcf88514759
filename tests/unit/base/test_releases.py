"""Which versions prove that a server is too old."""

import pytest

from zkd.base.releases import too_old
from zkd.telemetry.status.environment import full_version


@pytest.mark.parametrize("release", ["0.10.0", "1.0.0", "1.2.0", "1.2.11rc1"])
def test_a_release_before_1_3_0_is_too_old(release: str) -> None:
    reason = too_old("server 2", f"3.9.6-zkd-{release}, built on 2027-01-02 10:00 UTC")
    assert reason is not None
    assert reason.code == "release_too_old"
    assert all(fact in reason.text for fact in ("server 2", release, "1.3.0"))


@pytest.mark.parametrize(
    "version",
    ["3.9.6-zkd-1.3.0", "3.9.6-zkd-1.10.0", "3.9.6-zkd-2.0.0", "3.8.0-5a02a05", "1.2.0", "None"],
)
def test_no_other_server_is_too_old(version: str) -> None:
    assert too_old("it", version) is too_old("it", full_version()) is None
