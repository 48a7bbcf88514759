"""The readings of a server on this machine, and what `zkd status` and `zkd doctor` keep of them."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.harness.errors import raises
from tests.harness.words import SRVR, answering
from zkd.base.errors import OperatorError
from zkd.ops.backup.status import BACKUP, record_failure
from zkd.ops.client.server_status import ServerStatus
from zkd.ops.client.target import Target
from zkd.ops.diagnosis.checkup import awaited, checked
from zkd.ops.diagnosis.readings import Reading, ServerReader
from zkd.ops.local import listeners
from zkd.ops.local.symptoms import read_symptoms
from zkd.telemetry.status.answers import Gathered
from zkd.telemetry.status.problems import Symptoms, problems
from zkd.telemetry.status.reasons import Complaint


def status_with(local: Symptoms, srvr: str, monkeypatch: pytest.MonkeyPatch) -> ServerStatus:
    """Return the status of a server whose sockets show `local`."""
    monkeypatch.setattr(ServerReader, "read_locally", lambda _: Reading(0.0, symptoms=local))
    with answering({"srvr": srvr}) as address:
        (status,) = checked(Target(given=address), [address]).statuses
    return status


@pytest.mark.system
def test_a_wait_covers_a_server_that_has_only_its_port_yet(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    refusals = [OperatorError("not yet", code="other_server")] * 3

    def require_own(*_: object) -> None:
        if refusals:
            raise refusals.pop()

    monkeypatch.setattr(listeners, "require_own", require_own)
    with answering({"srvr": SRVR}) as address:
        config = tmp_path / "zoo.cfg"
        port = address.rpartition(":")[2]
        config.write_text(f"dataDir={tmp_path}\nclientPortAddress=127.0.0.1\nclientPort={port}\n")
        with raises("other_server"):
            awaited(Target(given=str(config)), 0)
        assert awaited(Target(given=str(config)), 60).statuses[0].serving


def test_a_new_reading_reaches_the_status(monkeypatch: pytest.MonkeyPatch) -> None:
    @dataclass(frozen=True, slots=True)
    class Extended(Symptoms):
        new_reading: int = 0

    local = Extended(role="standalone", new_reading=7)
    kept = status_with(local, SRVR, monkeypatch).symptoms
    assert (kept.role, kept.new_reading) == ("standalone", 7)


def test_the_client_port_alone_states_the_service(monkeypatch: pytest.MonkeyPatch) -> None:
    local = Symptoms(
        role="read-only",
        disk_full=True,
        silent=["admin"],
        complaints=[Complaint("tree_full", "why")],
        metrics={"zkd_backup_failed": 1},
    )
    status = status_with(local, SRVR.replace("standalone", "read-only"), monkeypatch)
    assert (status.code, status.facts["problems_codes"]) == ("read_only", ["backup_failed"])


def test_the_error_of_a_backup_is_a_secret(tmp_path: Path) -> None:
    record_failure(tmp_path, BACKUP, "hunter2")
    readings = Gathered([], None, None, []), {"zkd_backup_failed": 1}, [], tmp_path
    (public,) = problems(read_symptoms(*readings))
    (secret,) = problems(read_symptoms(*readings, with_secrets=True))
    assert ("hunter2" in public.text, "hunter2" in secret.text) == (False, True)
