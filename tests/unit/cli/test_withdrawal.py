"""The files of a rotation, and a withdrawal for which no server can be asked."""

from __future__ import annotations

import datetime
import io
import json
import shutil
from pathlib import Path

import pytest

from tests.harness.errors import assert_error
from zkd import cli
from zkd.base.sasl import users
from zkd.config.tls.authority import now
from zkd.config.tls.ca_directory import certificates_of
from zkd.config.tls.examine import is_issued_by

STOPPED = "-s zoo.cfg"


@pytest.fixture
def run(tmp_path, monkeypatch, capsys):
    """Runs commands beside the ensemble `main`, its CA `old.pem`, and the CA in `new`."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO()))

    def run(line: str, status: int = 0) -> str:
        found = cli.main(line.split())
        said = "".join(capsys.readouterr())
        assert found == status, said
        return said

    Path("zoo.cfg").write_text(f"dataDir={tmp_path}/data\nclientPort=2181\n")
    yesterday = now() - datetime.timedelta(days=1)
    with monkeypatch.context() as clock:
        clock.setattr("zkd.config.tls.authority.now", lambda: yesterday)
        run("ensemble create main zk1 zk2 zk3 --user app")
    shutil.copy("main/ca.pem", "old.pem")
    run("tls init new")
    return run


def trust_both() -> bytes:
    both = Path("old.pem").read_bytes() + Path("new/ca.pem").read_bytes()
    Path("main/ca.pem").write_bytes(both)
    return both


def trust_stores() -> list[bytes]:
    return [path.read_bytes() for path in Path("main").rglob("ca.pem")]


def test_a_changed_ca_reaches_all_copies(run) -> None:
    both = trust_both()
    steps = json.loads(run("ensemble create main --json"))["next"]
    assert trust_stores() == [both] * 6
    assert [step.split()[1] for step in steps if step.startswith("ssh")] == ["zk1", "zk2", "zk3"]
    run("ensemble create main zk4 --user late")
    assert trust_stores() == [both] * 8

    shutil.copy("new/ca.key", "main")
    run("tls renew main --within 400")
    new = certificates_of(Path("new/ca.pem"))
    assert is_issued_by(new, certificates_of(Path("main/users/late/late.pem")))
    run(f"tls withdraw main/ca.pem old.pem --yes {STOPPED}")
    assert "CN=zkd CA main" in run("ensemble create main")
    assert trust_stores() == [Path("new/ca.pem").read_bytes()] * 8
    assert "updated" not in run("ensemble create main")


def test_a_ca_that_is_still_needed_stays_in_the_copies(run) -> None:
    for name in ("ca.pem", "ca.key"):
        shutil.copy(f"new/{name}", "main")
    before = trust_stores()
    assert_error(run("ensemble create main --user late", 2), "untrusted", "main/ca.pem")
    assert trust_stores() == before


def test_without_a_server_nothing_is_claimed_or_withdrawn_unasked(run) -> None:
    trust_both()
    file = Path("main/users.yaml")
    users.set_password(file, "clients", "app", lambda: "new", keep_old=True)
    for line, path in (
        (f"users remove {file} app --old {STOPPED}", file),
        (f"tls withdraw main/ca.pem old.pem {STOPPED}", Path("main/ca.pem")),
    ):
        before = path.read_bytes()
        assert_error(run(line, 2), "confirmation_required", "--yes")
        (obstacle,) = json.loads(run(f"{line} --plan --json --yes", 1))["obstacles"]
        assert path.read_bytes() == before
        assert obstacle in run(f"{line} --yes")
        assert (after := path.read_bytes()) != before
        assert obstacle not in run(line)
        assert path.read_bytes() == after
    assert users.document(file)["clients"]["app"] == users.hashed("app", "clients", "new")


def test_a_check_without_old_removes_no_user(run) -> None:
    for option in ("--plan", STOPPED):
        assert "--old" in run(f"users remove main/users.yaml app {option}", 2)
    assert users.keys_of(Path("main/users.yaml"), "clients", "app")


def test_the_rest_of_a_trust_store_and_its_mode_stay(run) -> None:
    store, new = Path("store.pem"), Path("new/ca.pem").read_text()
    store.write_text(f"# CAs\n{Path('old.pem').read_text()}# new\n{new}")
    store.chmod(0o644)
    run(f"tls withdraw store.pem old.pem --yes {STOPPED}")
    assert (store.read_text(), store.stat().st_mode & 0o777) == (f"# CAs\n# new\n{new}", 0o644)


@pytest.mark.parametrize(
    "files", ["main/ca.pem main/ca.pem", "zoo.cfg old.pem", "main/ca.pem zoo.cfg"]
)
def test_no_trust_store_is_left_without_a_ca(run, files: str) -> None:
    both = trust_both()
    assert_error(run(f"tls withdraw {files} --yes {STOPPED}", 2), "invalid_store")
    assert Path("main/ca.pem").read_bytes() == both
