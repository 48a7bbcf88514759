"""Work that the event loop does for clients."""

from __future__ import annotations

import asyncio

from one_process import InOneProcess

from zkd.server.frontend.shared import start_task


def test_a_task_is_kept_until_it_is_done(front: InOneProcess) -> None:
    async def work() -> None:
        await asyncio.sleep(0)

    start_task(front.shared, work())
    assert len(front.shared.tasks) == 1
    front.iterate()
    assert not front.shared.tasks
