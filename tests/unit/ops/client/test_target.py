"""Unusual values of SERVER."""

from __future__ import annotations

import os

import pytest

from tests.harness.errors import assert_error, raises
from zkd import cli
from zkd.ops.client.addresses import config_in
from zkd.ops.client.target import Target


def test_a_connect_string_may_be_longer_than_a_file_name() -> None:
    hosts = ",".join(f"zookeeper-{n}.zookeeper.example.invalid:2181" for n in range(9))
    assert Target(given=hosts).hosts == hosts
    assert Target(given=hosts).stored is None


def test_an_empty_argument_does_not_name_the_default_files(tmp_path, monkeypatch, capsys) -> None:
    """It is usually a shell variable that is not set."""
    monkeypatch.chdir(tmp_path)
    assert cli.main(["leader", "move", "1", ""]) == 2
    assert_error(capsys.readouterr().err, "not_found")


def test_an_address_works_in_a_directory_that_is_closed(tmp_path, monkeypatch) -> None:
    """`sudo -u zkd` stays in the home directory of another user."""
    monkeypatch.chdir(tmp_path)
    user = os.geteuid()
    tmp_path.chmod(0)
    os.seteuid(user or 65534)
    try:
        for hosts in ("localhost", "localhost:1", "localhost:1/app"):
            assert (Target(given=hosts).path, Target(given=hosts).config) == (None, None)
        with pytest.raises(PermissionError):
            _ = Target(given="zoo.cfg").config
    finally:
        os.seteuid(user)
        tmp_path.chmod(0o700)


# -- an argument that is the name of a host and of a directory -------------------------------------


def test_a_directory_does_not_hide_the_host_of_its_name(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "localhost").mkdir()
    assert config_in("localhost") is None
    for path in ("./localhost", "localhost/", "."):
        with raises("no_data", path):
            config_in(path)
