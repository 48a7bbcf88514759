"""Questions between members that are secured, reconfigured, foreign or not zkd at all."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.ensemble import Ensemble, copy_data
from tests.harness.secured import secured, zkd
from tests.harness.waiting import WITHIN_S, until
from zkd.config import load
from zkd.ops.local.members import Replies, ask
from zkd.ops.local.processes import folder_of_server


def asked(data: Path) -> Replies:
    return ask(folder_of_server(load(None, {"dataDir": str(data)})), "id", timeout_s=WITHIN_S)


def reasons(data: Path) -> dict[int, str]:
    return {sid: one.reason for sid, one in asked(data).silent.items()}


def test_secured_members_answer_and_follow_a_reconfiguration(tmp_path: Path) -> None:
    with secured(tmp_path) as members:
        for sid in (1, 2, 3):
            assert asked(members.data(sid)) == Replies(sid, {1: 1, 2: 2, 3: 3})
        found = json.loads(zkd("doctor", members.config(1), "--json"))
        assert [one["serving"] for one in found["members"]] == [True] * 3
        zkd("ensemble", "create", members.directory, "127.0.0.4")
        members.install(4)
        members.run("ensemble", "add", members.line(4))
        until(lambda: asked(members.data(1)) == Replies(1, {1: 1, 2: 2, 3: 3, 4: 4}))
        members.run("ensemble", "remove", 2)
        until(lambda: asked(members.data(4)) == Replies(4, {1: 1, 3: 3, 4: 4}))


def test_a_server_of_another_ensemble_gets_and_gives_no_answer() -> None:
    with Ensemble() as ours, Ensemble(2) as theirs:
        for one in (ours, theirs):
            one.client().create("/a")
        stranger = ours.servers[3]
        stranger.stop()
        theirs.servers[1].stop()
        copy_data(theirs.servers[1].data_dir, stranger.data_dir)
        (stranger.data_dir / "members.json").unlink(missing_ok=True)
        stranger.start()
        until(lambda: "member.other_ensemble" in stranger.log.read_text())
        assert reasons(stranger.data_dir) == {1: "refused", 2: "refused"}
        assert "ensemble" in asked(ours.servers[1].data_dir).silent[3].text


@pytest.mark.needs("apache")
async def test_apache_zookeeper_is_named_and_left_alone() -> None:
    async with AsyncEnsemble("ZZA") as members:
        await members.start_led_by(3)
        for _ in range(5):
            data = members.member_folder(1) / "data"
            assert await asyncio.to_thread(reasons, data) == {3: "apache"}
        assert "Initial message" not in members.log_from(3)
        assert await members.leader() == 3
