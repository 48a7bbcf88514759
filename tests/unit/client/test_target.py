"""Unusual values of SERVER."""

from __future__ import annotations

from zkd import cli
from zkd.client.target import Target


def test_a_connect_string_may_be_longer_than_a_file_name() -> None:
    hosts = ",".join(f"zookeeper-{n}.zookeeper.example.invalid:2181" for n in range(9))
    assert Target(given=hosts).hosts == hosts
    assert Target(given=hosts).stored is None


def test_an_empty_argument_does_not_name_the_default_files(tmp_path, monkeypatch, capsys) -> None:
    """It is usually a shell variable that is not set."""
    monkeypatch.chdir(tmp_path)
    assert cli.main(["leader", "move", "1", ""]) == 2
    assert "there is no such file" in capsys.readouterr().err
