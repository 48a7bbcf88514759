"""The queue of calls to a provider that hangs."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from zkd.plugins.api import Unavailable
from zkd.server.frontend.logins.login_queue import CallQueue, ProviderCall


@pytest.mark.parametrize(("clients_wait", "order"), [(True, [0, 999, 1]), (False, [0, 1, 999])])
def test_dropped_calls_never_run(clients_wait: bool, order: list[int]) -> None:
    async def run() -> None:
        release, ran = threading.Event(), []
        results: asyncio.Queue[object] = asyncio.Queue()
        with ThreadPoolExecutor(1) as threads:
            loop = asyncio.get_running_loop()
            queue = CallQueue(loop, threads, 1, pytest.fail, clients_wait=clients_wait)
            calls = [
                ProviderCall(lambda n=n: release.wait() and ran.append(n), results.put_nowait, 60)
                for n in range(1000)
            ]
            for call in calls:
                queue.add(call)
            for call in calls[2:-1]:
                queue.drop(call)
            release.set()
            assert len(queue.waiting) == 2
            for _ in order:
                await results.get()
        assert ran == order

    asyncio.run(run())


def test_running_and_waiting_calls_time_out_and_a_late_result_is_ignored() -> None:
    async def run() -> None:
        release, late = threading.Event(), []
        results: asyncio.Queue[object] = asyncio.Queue()
        with ThreadPoolExecutor(1) as threads:
            loop = asyncio.get_running_loop()
            queue = CallQueue(loop, threads, 1, lambda: late.append(1), clients_wait=True)
            for _ in range(3):
                queue.add(ProviderCall(release.wait, results.put_nowait, 0.01))
            found = [type(await results.get()) for _ in range(3)]
            release.set()
            assert (found, late, len(queue.waiting)) == ([Unavailable] * 3, [1], 0)
            queue.add(ProviderCall(lambda: "next", results.put_nowait, 60))
            assert await results.get() == "next"

    asyncio.run(run())
