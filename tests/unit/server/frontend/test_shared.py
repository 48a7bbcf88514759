"""Work that the event loop does for clients."""

from __future__ import annotations

import asyncio

from one_process import InOneProcess


def test_a_task_is_kept_until_it_is_done(front: InOneProcess) -> None:
    async def work() -> None:
        await asyncio.sleep(0)

    front.frontend.tasks.start(work())
    assert len(front.frontend.tasks.running) == 1
    front.iterate()
    assert not front.frontend.tasks.running
