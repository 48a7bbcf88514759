"""docs/ensembles.md, typed on an ensemble of three and a new machine."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.project.systemd.machine import ROOT, machine, missing
from tests.project.systemd.pages import Step, follow_steps, steps
from tests.project.systemd.site import build

pytestmark = [
    pytest.mark.slow("runbooks"),
    pytest.mark.skipif(missing() is not None, reason=str(missing())),
]

PAGE = "ensembles.md"
BY_FILES = "Change members without reconfig"
GROWING = "From one server to three, and back"
STANDALONE = """
systemctl stop zkd zkd@zk2 zkd@zk3
rm -r /var/lib/zkd/* /srv/zk[23]/*
sed -i '/^server\\./d; /Limit=/d' /etc/zkd/*.cfg
systemctl start zkd zkd@zk2 zkd@zk3
zkd shell -s zk1 create /app precious
cp /var/lib/zkd/identity.json /var/lib/zkd.identity
"""
"""Three standalone servers, as the package starts them. Only zk1 has been used."""
STATES = {"Replace a member": "ssh zk3 systemctl stop zkd; rm -r /srv/zk3/*"}


@pytest.mark.parametrize("by_files", [False, True], ids=["reconfig", "files"])
def test_ensembles(by_files: bool, tmp_path: Path) -> None:
    """The section for ensembles without `reconfigEnabled` gets an ensemble of its own."""
    others = (one for one in steps(ROOT / "docs" / PAGE) if one.section != GROWING)
    chosen = [one for one in others if (one.section == BY_FILES) == by_files]
    assert chosen
    (tmp_path / "root").mkdir()
    with machine(tmp_path / "root") as booted:
        environment = build(booted) | {"ZKD_PASSWORD": "secret"}
        follow_steps(PAGE, chosen, booted, environment, {} if by_files else STATES)


def test_from_one_server_to_three_and_back(tmp_path: Path) -> None:
    section = [one for one in steps(ROOT / "docs" / PAGE) if one.section == GROWING]
    back = next(at for at, one in enumerate(section) if "s/$/:observer/" in one.command)
    as_three = [
        Step(0, "zkd ensemble zk1", ["...3 of 3 voters are serving..."]),
        Step(0, "zkd shell -s zk3 get /app", ["precious"]),
        Step(0, "cmp /var/lib/zkd/session.key /srv/zk3/session.key"),
        Step(0, "zkd shell -s zk3 set /app changed"),
    ]
    as_one = [
        Step(0, "zkd status -s zk1:2181 --wait 60", ["...standalone..."]),
        Step(0, "zkd shell -s zk1 get /app", ["changed"]),
        Step(0, "cmp /var/lib/zkd/identity.json /var/lib/zkd.identity"),
    ]
    (tmp_path / "root").mkdir()
    with machine(tmp_path / "root") as booted:
        environment = build(booted)
        booted.run(STANDALONE)
        chosen = [*section[:back], *as_three, *section[back:], *as_one]
        follow_steps(PAGE, chosen, booted, environment)
