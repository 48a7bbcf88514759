"""Checks that root runs judge files as the server's user meets them."""

from __future__ import annotations

import os
import pwd
import re
import subprocess
import tempfile
from collections.abc import Iterator
from itertools import cycle
from pathlib import Path

import pytest

from tests.harness.commands import NOBODY, as_nobody
from tests.harness.errors import assert_facts
from tests.integration.conftest import RunZkd
from tests.integration.logins.club import Site
from zkd import config as configuration
from zkd.base.errors import OperatorError
from zkd.base.system import service_user, textfiles
from zkd.base.system.service_user import ServiceUser
from zkd.config.tls.stores import StoreFile, read_identity
from zkd.server.supervisor import dry_run

pytestmark = pytest.mark.needs("root")

CHECKS = [("tls", "check"), ("config", "check"), ("config", "check", "--security"),
          ("doctor", "files")]  # fmt: skip
GROUP = 54321


@pytest.fixture
def place(run_zkd: RunZkd) -> Iterator[Path]:
    """A server of the user nobody, with correct permissions."""
    with tempfile.TemporaryDirectory(prefix="zkd-") as name:
        place = Path(name)
        place.chmod(0o755)
        assert run_zkd("tls", "init", place / "certs")[0] == 0
        (place / "certs").chmod(0o755)
        (place / "data").mkdir(0o700)
        for given in ("data", "certs/server.pem"):
            os.chown(place / given, NOBODY, NOBODY)
        (place / "zoo.cfg").write_text(
            f"dataDir={place}/data\nsecureClientPort=2281\n"
            f"ssl.keyStore.location={place}/certs/server.pem\n"
            f"ssl.trustStore.location={place}/certs/ca.pem\n"
        )
        (place / "zoo.cfg").chmod(0o644)
        yield place


def typed(command: str, place: Path) -> None:
    subprocess.run(command, shell=True, check=True, cwd=place)


MISTAKES = [
    "chown root: certs/server.pem",
    "chmod 700 certs",
    f"chgrp {GROUP} certs; chmod 750 certs",
    "chmod 200 certs/server.pem",
    "mkdir -m 700 far; mv certs/ca.pem far; ln -s ../far/ca.pem certs",
]
PAIRS = [
    pytest.param(check, mistake, id=f"{mistake}-{' '.join(check)}")
    for mistake, check in zip(MISTAKES, cycle(CHECKS))
]
"""All checks share the code that reads a store, so each mistake is tried with one check."""


@pytest.mark.parametrize(("check", "mistake"), PAIRS)
def test_a_closed_store_fails_the_check_and_its_command_corrects_it(
    place: Path, run_zkd: RunZkd, check: tuple[str, ...], mistake: str
) -> None:
    typed(mistake, place)
    status, text = run_zkd(*check, place / "zoo.cfg")
    assert (status, "nobody, cannot" in text) == (1, True), text
    (command,) = re.findall(r"ch(?:own|mod) \S+ /.*", text)
    typed(command, place)
    assert run_zkd(*check, place / "zoo.cfg")[0] == 0
    with as_nobody():
        assert all((place / "certs" / name).read_bytes() for name in ("server.pem", "ca.pem"))


@pytest.mark.parametrize("mistake", ["chmod 600 zoo.cfg", "chmod 500 data"])
def test_other_files_are_judged_too(place: Path, run_zkd: RunZkd, mistake: str) -> None:
    typed(mistake, place)
    status, text = run_zkd("config", "check", place / "zoo.cfg")
    assert (status, "nobody, cannot" in text) == (1, True), text


@pytest.mark.parametrize(
    ("line", "status", "expected"),
    [
        ("log.config={0}/log.yaml", 1, "{0}/zkd.log"),
        ("runtime.dir={0}/run", 1, "{0}/run"),
        ("dataLogDir={0}/log", 1, "nobody"),
        ("runtime.dir={0}/unit/run", 0, "{0}/unit/run"),
    ],
)
def test_what_the_start_creates_is_judged_too(
    place: Path, run_zkd: RunZkd, monkeypatch, line: str, status: int, expected: str
) -> None:
    monkeypatch.setattr("zkd.server.supervisor.dry_run.UNIT_DIRECTORIES", (place / "unit",))
    (place / "log.yaml").write_text(f"outputs: [{{to: file, path: {place}/zkd.log}}]")
    with (place / "zoo.cfg").open("a") as file:
        file.write(line.format(place))
    found, text = run_zkd("config", "check", place / "zoo.cfg")
    assert (found, expected.format(place) in text, os.getresuid()) == (status, True, (0, 0, 0)), (
        text
    )


def test_a_draft_for_the_service_may_be_root_s_alone(
    place: Path, run_zkd: RunZkd, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service_user, "SERVICE_NAME", "nobody")
    monkeypatch.setattr("zkd.ops.local.service_files.HIDDEN", (place,))
    typed("chmod 600 zoo.cfg", place)
    assert run_zkd("config", "check", place / "zoo.cfg")[0] == 0


def test_a_supplementary_group_gives_access(place: Path) -> None:
    typed(f"chown 0:{GROUP} certs/server.pem; chmod 640 certs/server.pem", place)
    assert ServiceUser(NOBODY, NOBODY, (GROUP,)).denial(place / "certs/server.pem") is None
    assert ServiceUser(NOBODY, NOBODY).denial(place / "certs/server.pem") is not None


def test_the_service_s_user_counts_before_there_are_data(
    place: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert service_user.user_of(place / "new", place / "zoo.cfg") is None
    monkeypatch.setattr(service_user, "SERVICE_CONFIGS", place)
    monkeypatch.setattr(service_user, "SERVICE_NAME", "daemon")
    user = service_user.user_of(place / "new", place / "zoo.cfg")
    assert user is not None
    assert user.uid == pwd.getpwnam("daemon").pw_uid


def test_the_server_s_own_errors_name_the_chown(place: Path) -> None:
    key = place / "certs" / "client.pem"
    for read in (
        lambda: read_identity(StoreFile("ssl.keyStore", key, "")),
        lambda: textfiles.read(key),
    ):
        with as_nobody(), pytest.raises(OperatorError) as refused:
            read()
        assert refused.value.mend.endswith(f"chown nobody: {key}")


def test_a_plugins_secret_file_that_only_root_can_read_fails_the_check(
    place: Path, run_zkd: RunZkd, monkeypatch: pytest.MonkeyPatch
) -> None:
    site = Site(place / "club")
    monkeypatch.syspath_prepend(site.folder / "site")
    with (place / "zoo.cfg").open("a") as file:
        file.write(f"plugin.auth.club.word.file={site.secret}\n")
    status, *output = run_zkd("config", "check", place / "zoo.cfg")
    assert status == 1
    assert_facts("".join(output), "nobody", "plugin.auth.club.word.file")


@pytest.mark.parametrize(
    ("owner", "name", "level"),
    [(0, "state", "warning"), (GROUP, "state", "error"), (0, "other", "error")],
)
def test_a_data_directory_that_systemd_will_provide_is_only_a_warning(
    owner: int, name: str, level: str, place: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """/var/lib/zkd belongs to root until the unit's first start."""
    monkeypatch.setattr(dry_run, "UNIT_DIRECTORIES", (place / "state",))
    (place / name).mkdir(0o755)
    os.chown(place / name, owner, owner)
    config = configuration.load(None, {"dataDir": f"{place}/{name}/zoo", "clientPort": "2181"})
    with service_user.user_of(place / "data", None).assumed():
        (finding,) = dry_run.findings(config, with_plugins=False)
    assert (finding.level, finding.key, finding.code) == (level, "dataDir", "permission_denied")
