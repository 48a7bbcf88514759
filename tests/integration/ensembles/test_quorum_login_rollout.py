"""An ensemble begins to have its servers log in at each other, while it serves."""

from __future__ import annotations

from pathlib import Path

from tests.harness.ensemble import Ensemble, Writer
from tests.harness.waiting import until
from zkd.base.sasl import users

ROUNDS = ("enableSasl", "learnerRequireSasl", "serverRequireSasl")


def test_an_ensemble_changes_over_without_a_pause(tmp_path: Path) -> None:
    """Three times every server is started again, one after the other, while clients write."""
    users_file = tmp_path / "users.yaml"
    users.write(users_file, {"servers": {"member": users.hashed("member", "servers", "shared")}})
    with Ensemble(**{"sasl.users": users_file}) as ensemble:
        writer = Writer(ensemble.client())
        for key in ROUNDS:
            for sid, server in ensemble.servers.items():
                server.stop()
                server._settings[f"quorum.auth.{key}"] = "true"
                server.start()
                until(lambda sid=sid: ensemble.modes().get(sid) in ("leader", "follower"))
                writer.more(5)
        ensemble.alike(writer.stop())
