"""A member and a command say which upgrade comes first when they meet a release that is too old."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from tests.compatibility.contract.record import RELEASES
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.commands import zkd_process
from tests.harness.errors import assert_facts, assert_fails
from tests.harness.releases import unpack_sources
from tests.harness.servers import connected
from tests.harness.waiting import until, until_async
from tests.harness.words import four_letters

CODE = "release_too_old"


@pytest.mark.needs("git")
async def test_a_member_of_1_2_0_is_named_until_it_runs_1_3_0(
    tmp_path: Path, run_zkd, monkeypatch: pytest.MonkeyPatch
) -> None:
    def hosts(sid: int) -> str:
        return "{}:{}".format(*members.address(sid))

    def is_named() -> bool:
        return CODE in four_letters(members.address(1)[1], "srvr")

    def check_commands() -> None:
        until(is_named)
        for sid, facts in ((1, ["server 2"]), (2, [])):
            [status] = json.loads(zkd_process("status", hosts(sid), "--json").stdout)["servers"]
            problems = dict(zip(status["problems_codes"], status["problems"], strict=True))
            assert status["problems_codes"].count(CODE) == 1
            assert_facts(problems[CODE].lower(), *facts, "1.2.0", "1.3.0")
        report = zkd_process("doctor", "--data", data[1], "--json", status=None).stdout
        assert_facts(report, CODE, "1.2.0", "1.3.0")
        with connected(hosts(2)) as client:
            client.create("/still-serves")

        # Before 1.2.0, a server has not stated its settings.
        monkeypatch.setattr("zkd.ops.local.processes.SETTINGS", "missing")
        for command in ("sessions", "snapshot"):
            assert_fails(run_zkd(command, "--data", data[2]), CODE, "1.3.0")
        assert [run_zkd("sessions", "--data", data[sid])[0] for sid in (1, 3)] == [0, 0]

    old, oldest = (unpack_sources(RELEASES[name], tmp_path / name) for name in ("1.2.0", "1.3.0"))
    async with AsyncEnsemble("ZZZ") as members:
        members.sources = {2: old, 3: oldest}
        data = {sid: members.member_folder(sid) / "data" for sid in members.places}
        await members.start()
        await asyncio.to_thread(check_commands)

        await members.stop(2)
        members.sources[2] = oldest
        await members.start(2)
        await until_async(lambda: not is_named())
        warnings = [line for line in members.log_from(1).split("\n") if "member.too_old" in line]
        assert warnings
        for line in warnings:
            assert_facts(line, CODE, "sid=2", "1.2.0", "1.3.0")
