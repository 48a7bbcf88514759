"""What the holders of the admin process do at their bounds."""

from __future__ import annotations

import asyncio
import random
import tempfile
import time
from contextlib import closing
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from zkd.base import budget
from zkd.config import load
from zkd.ops.archive.callers import OPEN, Caller
from zkd.ops.archive.store import FolderStore
from zkd.plugins.api import Origin
from zkd.plugins.changed_nodes import ChangedNodes
from zkd.server.admin.callers import CallerJournal
from zkd.server.admin.web.buffers import STALLED_S, Buffers
from zkd.server.admin.web.logins import AdminLogin, AdminLogins
from zkd.server.admin.web.pages import PageHandler
from zkd.server.admin.web.schemes import Credentials

MIB = 1 << 20


def test_many_callers_ask_for_a_segment_before_the_ended_ones_are_forgotten(tmp_path: Path) -> None:
    journal = CallerJournal(FolderStore(tmp_path), 32 * MIB)
    connected = Caller(1, 1, OPEN, "", "", 1)
    ended = [Caller(zxid, zxid, zxid, "", "x" * 10_000, 1) for zxid in range(2, 300)]
    journal.add(1, [connected, *ended[:50]])
    assert journal.needs_segment()
    assert len(list(journal.known())) == 51
    journal.add(1, ended[50:])
    assert {connected, *ended[-50:]} < set(journal.known()) < {connected, *ended[-100:]}
    journal.forget(300)
    assert not journal.needs_segment()


def test_a_stalled_body_gives_way_only_if_its_room_is_needed() -> None:
    buffers, closed = Buffers(2 * MIB), []

    def hold(name: str, size: int, now: float) -> bool:
        return buffers.hold(name, size, now, partial(closed.append, name))

    assert hold("alone", 3 * MIB, 0)
    assert hold("small", 1000, 1)
    assert not hold("early", MIB, 1)
    assert hold("late", MIB, STALLED_S)
    assert hold("fitting", MIB, 3 * STALLED_S)
    assert closed == ["alone"]


def test_large_credentials_end_their_own_sign_ins(tmp_path: Path) -> None:
    logins = AdminLogins(load(None, {"dataDir": str(tmp_path), "memory.budget": "256MB"}), Mock())
    logins.holds = AsyncMock(return_value=True)
    tokens = []
    for number, size in enumerate([10, *[65_000] * 140]):
        origin = Origin(f"192.0.2.{number}", 0, False, None)
        login = AdminLogin("digest", origin, Mock(), time.monotonic())
        tokens.append(logins.sign_in(login, Credentials("digest", bytes(size))))
    found = [asyncio.run(logins.signed_in(tokens[index], origin)) for index in (0, 1, -1)]
    assert [login is not None for login in found] == [True, False, True]


@pytest.mark.parametrize("folder", ["", "missing"])
def test_changed_znodes_keep_their_data_with_and_without_a_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, folder: str
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / folder))
    rng, expected = random.Random(1), {}
    with closing(ChangedNodes(2000)) as nodes:
        for _ in range(500):
            path, data = f"/{rng.randrange(10)}", rng.randbytes(rng.randrange(2000))
            node = rng.choice([None, (None, b"stat", None), *[(data, b"stat", b"acl")] * 4])
            nodes[path] = expected[path] = node
            assert nodes == expected


def test_the_small_budget_has_the_console_limits_of_release_1_1() -> None:
    assert budget.CONSOLE_SUBTREE.of(budget.SMALL_BUDGET) == 16_000_000
    assert budget.CONSOLE_RESTORE.of(budget.SMALL_BUDGET) == 64 * MIB


def test_a_piece_of_a_page_waits_for_room() -> None:
    handler = Mock(gone=False, login=None, flush=AsyncMock(), _is_still=AsyncMock())
    handler._in_thread = AsyncMock(side_effect=[b"piece", None, None])
    handler._wait_for_room = partial(PageHandler._wait_for_room, handler)
    handler.hold.side_effect = [False, False, True]
    asyncio.run(PageHandler._send(handler, Mock(), Mock()))
    assert handler.hold.call_count == 3
    handler.write.assert_called_once_with(b"piece")
    handler.detach.assert_not_called()
