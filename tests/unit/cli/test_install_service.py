"""`zkd install-service`: which files, for which configuration, and what is refused."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.harness.errors import assert_error, assert_fails
from zkd import cli
from zkd.base.installation import shipped

UNITS = Path("etc/systemd/system")


def install(root: Path, config: str, data: str, capsys: pytest.CaptureFixture[str]) -> object:
    file = root / config.lstrip("/")
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(f"dataDir={data}\nclientPort=2181\n")
    program = "/opt/zkd/bin/zkd"
    status = cli.main(
        ["install-service", config, "--root", str(root), "--program", program, "--json"]
    )
    out = capsys.readouterr()
    return json.loads(out.out) if status == 0 else (status, out.err)


def test_the_usual_configuration_needs_the_units_alone(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    told = install(tmp_path, "/etc/zkd/zoo.cfg", "/var/lib/zkd", capsys)
    assert isinstance(told, dict)
    assert told["service"] == "zkd"
    assert "systemctl enable --now zkd" in told["next"]
    units = {path.name for path in (tmp_path / UNITS).iterdir()}
    assert units == {
        path.name for path in shipped("systemd").iterdir() if path.suffix[1:] in UNIT_KINDS
    }
    text = (tmp_path / UNITS / "zkd.service").read_text()
    assert "ExecStart=/opt/zkd/bin/zkd serve /etc/zkd/zoo.cfg\n" in text
    assert (tmp_path / "etc/sysusers.d/zkd.conf").read_text().startswith("# ")


UNIT_KINDS = ("service", "timer")


def test_a_configuration_elsewhere_gets_a_drop_in(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    told = install(tmp_path, "/srv/zk/east.cfg", "/srv/zk/data", capsys)
    assert isinstance(told, dict)
    assert told["service"] == "zkd@east"
    for unit, command in (
        ("zkd@east", "serve"),
        ("zkd-snapshot@east", "snapshot --scheduled"),
    ):
        text = (tmp_path / UNITS / f"{unit}.service.d/configuration.conf").read_text()
        assert text.splitlines()[1:] == [
            "[Service]",
            "ExecStart=",
            f"ExecStart=/opt/zkd/bin/zkd {command} /srv/zk/east.cfg",
            "ReadWritePaths=-/srv/zk/data",
            "[Unit]",
            "RequiresMountsFor=/srv/zk/data",
        ]


@pytest.mark.parametrize(
    ("config", "data", "code", "fact"),
    [
        ("/etc/zkd/zoo.cfg", "/home/me/data", "closed_to_service", "/home/me/data"),
        ("/home/me/zoo.cfg", "/var/lib/zkd", "closed_to_service", "/home/me/zoo.cfg"),
        ("/etc/zkd/my zoo.cfg", "/var/lib/zkd", "invalid_value", "my zoo.cfg"),
    ],
)
def test_what_a_closed_unit_could_not_run_is_refused(
    config: str, data: str, code: str, fact: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    refused = install(tmp_path, config, data, capsys)
    assert isinstance(refused, tuple)
    assert_fails(refused, code, fact)
    assert not (tmp_path / UNITS).exists()


def test_the_folder_of_an_apache_zookeeper_is_not_taken_from_it(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """With its zoo.cfg as it is, the next step would be chown -R: it could not start again."""
    old = tmp_path / "var/lib/zookeeper/version-2"
    old.mkdir(parents=True)
    (old / "snapshot.0").touch()
    refused = install(tmp_path, "/etc/zkd/zoo.cfg", "/var/lib/zookeeper", capsys)
    assert isinstance(refused, tuple)
    assert_error(refused[1], "apache_data")
    assert not (tmp_path / UNITS).exists()


def test_the_backup_units_may_write_to_the_destination(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    told = install(tmp_path, "/etc/zkd/zoo.cfg", "/var/lib/zkd\nbackup.to=/srv/my backup", capsys)
    assert isinstance(told, dict)
    assert "systemctl enable --now zkd-backup-follow@zoo" in told["next"]
    assert "systemctl enable --now zkd-backup-verify@zoo.timer" in told["next"]
    drop_ins = {path.parent.name: path.read_text() for path in (tmp_path / UNITS).glob("*.d/*")}
    assert set(drop_ins) == {"zkd-backup@zoo.service.d", "zkd-backup-follow@zoo.service.d"}
    assert all('ReadWritePaths="-/srv/my backup"\n' in text for text in drop_ins.values())


def test_the_units_of_the_package_get_only_drop_ins(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def run(program: str) -> tuple[list[str], str]:
        words = ["/etc/zkd/zoo.cfg", "--root", str(tmp_path), "--program", program, "--json"]
        assert cli.main(["install-service", *words]) == 0
        printed = capsys.readouterr()
        written = json.loads(printed.out)["written"]
        return [str(Path(name).relative_to(tmp_path / "etc")) for name in written], printed.err

    for folder in ("lib/systemd/system", "usr/bin", "etc/zkd"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "lib/systemd/system/zkd.service").touch()
    (tmp_path / "usr/bin/zkd").symlink_to("../lib/zkd/bin/zkd")
    keys = "dataDir=/var/lib/zkd\nclientPort=2181\nbackup.to=/srv/backup\n"
    (tmp_path / "etc/zkd/zoo.cfg").write_text(keys)
    drop_ins = [
        f"systemd/system/{unit}@zoo.service.d/configuration.conf"
        for unit in ("zkd-backup", "zkd-backup-follow")
    ]
    assert run("/usr/lib/zkd/bin/zkd") == (drop_ins, "")
    assert 'ReadWritePaths="-/srv/backup"' in (tmp_path / "etc" / drop_ins[0]).read_text()
    assert "systemd/system/zkd.service" in run("/opt/zkd/bin/zkd")[0]  # it needs its own units
    written, warning = run("/usr/bin/zkd")
    assert written == drop_ins
    assert f" {tmp_path / UNITS}/zkd.service " in warning
