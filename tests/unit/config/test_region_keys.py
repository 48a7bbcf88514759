"""The keys `region.NAME`."""

from __future__ import annotations

import pytest

from zkd.config import load
from zkd.config.findings import ConfigError


def loaded(tmp_path, *lines: str):
    file = tmp_path / "zoo.cfg"
    file.write_text("\r\n".join((f"dataDir={tmp_path}", "clientPort=2181", *lines)))
    return load(file)


def test_a_server_has_the_region_that_lists_it(tmp_path) -> None:
    config = loaded(tmp_path, "region.home=1,2,3", "region.us-east_1 = 4, 5 ,60")
    found = [config.region_of(sid) for sid in (1, 5, 60, 7)]
    assert found == ["home", "us-east_1", "us-east_1", ""]


@pytest.mark.parametrize(
    ("lines", "said"),
    [
        (["region.a=1,2", "region.b=2,3"], "region.b: server 2 is also in region.a"),
        (["region.east=1", "region.East=2"], "differ only in letter case"),
        (["region.a.b=1"], "'a.b' is not a valid region name"),
        (["region.4=east"], "region.4: not a list of server IDs"),
        (["region.a=4:5:6"], "region.a: not a list of server IDs"),
    ],
)
def test_a_wrong_line_is_named(tmp_path, lines: list[str], said: str) -> None:
    with pytest.raises(ConfigError) as raised:
        loaded(tmp_path, *lines)
    assert said in str(raised.value)
    assert f"zoo.cfg:{2 + len(lines)}" in str(raised.value)
