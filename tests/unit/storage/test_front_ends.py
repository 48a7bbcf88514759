"""What a front-end serves when another tree takes the place of the one that it reads."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import pytest
from storage_model import Model, open_engine

from tests.harness.data_files import new_generation
from zkd.config import load
from zkd.server.frontend.connections.client import Clients
from zkd.server.frontend.grant import AppliedZxid
from zkd.server.frontend.metrics import FrontEndMetrics
from zkd.server.frontend.replica.replica import Replica
from zkd.storage.treefile.schema import FRESH_NODES
from zkd.telemetry import logs

APPLIED: Final = 6


@pytest.fixture(name="replaced")
def _replaced(tmp_path: Path) -> Callable[[int], Replica]:
    """A front-end that had applied APPLIED creates, /n1 and so on; then its member has installed a
    snapshot at 0 with so many of them above, as a leader sends it that has not flushed yet."""

    def make(length: int) -> Replica:
        engine = open_engine(tmp_path)
        engine.open_incarnation()
        model = Model()
        txns = [model.create(f"/n{i}") for i in range(1, APPLIED + 1)]
        engine.append(txns)
        folders = {"dataDir": tmp_path / "data", "dataLogDir": tmp_path / "log"}
        config = load(None, {key: str(path) for key, path in folders.items()})
        auth: Any = None
        metrics = FrontEndMetrics("frontend 1", config, logs.get("test"))
        served = Replica(config, auth, AppliedZxid([0], 0), Clients(), metrics)
        served.catch_up(APPLIED)
        writer = new_generation(engine)
        writer.nodes((path, data, stat, acl) for path, data, stat, acl in FRESH_NODES)
        writer.finish(0)
        engine.switch_generation(0, rows=[(txn[0], txn[5]) for txn in txns[:length]])
        served.catch_up(0)
        engine.close()
        return served

    return make


def test_what_was_applied_is_served_from_the_log_of_an_older_tree(
    replaced: Callable[[int], Replica],
) -> None:
    """Nobody goes back in time, whatever the peer calls committed at that moment."""
    served = replaced(APPLIED)
    assert served.applied == served.view.applied == APPLIED
    assert all(served.view.get(f"/n{i}") for i in range(1, APPLIED + 1))


def test_a_tree_that_has_less_is_served_as_it_is(replaced: Callable[[int], Replica]) -> None:
    """Its ensemble went on from older files; what comes next has the zxids that are gone."""
    served = replaced(2)
    assert served.applied == served.view.applied == 2
    assert [served.view.get(f"/n{i}") is not None for i in (1, 2, 3)] == [True, True, False]
