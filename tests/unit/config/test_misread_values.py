"""A value that would be misread is refused, except where Apache ZooKeeper accepts it."""

from __future__ import annotations

import click
import pytest

from tests.harness.errors import raises
from zkd.cli import options
from zkd.config import keys, load
from zkd.config.key import Java
from zkd.plugins.api import Setting, SettingError, read_settings

OWN_BOOLEANS = [key.name for key in keys.TABLE if key.own and isinstance(key.default, bool)]
DURATIONS = [
    key.name
    for key in keys.TABLE
    if key.kind.name.startswith("duration") and (key.own or key.java is Java.START)
]


@pytest.fixture
def loaded(tmp_path):
    def load_line(line):
        (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}\nclientPort=1\n{line}\n")
        return load(tmp_path / "zoo.cfg")

    return load_line


@pytest.mark.parametrize("key", DURATIONS)
def test_no_key_reads_months_as_minutes(loaded, key):
    with raises("invalid_value", key, "3M", "zoo.cfg:3"):
        loaded(f"{key}=3M")


@pytest.mark.parametrize("kind", [options.DURATION, options.MomentType()])
def test_no_option_reads_months_as_minutes(kind):
    assert kind("3m")
    with pytest.raises(click.BadParameter, match=r"3M.*3m"):
        kind("3M")


def test_no_plugin_reads_months_as_minutes():
    declared = [Setting("cache", "How long a login is remembered.", "duration")]
    assert read_settings({"plugin.auth.x.cache": "3m"}, "auth.x", declared)["cache"] == 180
    with pytest.raises(SettingError, match="3M"):
        read_settings({"plugin.auth.x.cache": "3M"}, "auth.x", declared)


def test_units_without_a_second_meaning_may_be_capitals(loaded):
    config = loaded("snapshot.keep.manual=2D\ntickTime=500MS\nmemory.budget=300M")
    assert (config.snapshot_keep_manual, config.tick_time) == (2 * 86_400_000, 500)
    assert config.memory_budget == 300 << 20


@pytest.mark.parametrize("key", OWN_BOOLEANS)
def test_an_own_boolean_is_true_or_false(loaded, key):
    for text in ("yes", "1", "", '"true"'):
        with raises("invalid_value", key, "zoo.cfg:3"):
            loaded(f"{key}={text}")
    with raises("comment_in_value", key):
        loaded(f"{key}=true # audit")


@pytest.mark.parametrize("key", ["admin.weak.schemes", "plugins.disabled", "audit.sinks"])
@pytest.mark.parametrize("text", ["ip digest", "ip;digest", '"ip,digest"'])
def test_names_are_separated_by_commas(loaded, key, text):
    with raises("invalid_value", key, "zoo.cfg:3"):
        loaded(f"{key}={text}")


def test_apache_zookeepers_keys_keep_its_reading(loaded):
    config = loaded("enforceQuota=yes\nfsync.warningthresholdms=3M")
    assert not config.enforce_quota
    assert config.fsync_warning_threshold == loaded("").fsync_warning_threshold
