"""What several test modules of this folder need. A test may be a coroutine function."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable, Iterator

import pytest

from tests.harness.network import Network
from zkd import cli

RunZkd = Callable[..., tuple[int, str]]


@pytest.fixture
def run_zkd(capsys: pytest.CaptureFixture[str]) -> RunZkd:
    """Run the command `zkd` in this process: (exit status, all that it printed)."""

    def command(*arguments: object) -> tuple[int, str]:
        capsys.readouterr()
        status = cli.main([str(argument) for argument in arguments])
        printed = capsys.readouterr()
        return status, printed.out + printed.err

    return command


@pytest.fixture
def network() -> Iterator[Network]:
    """Three members, each in a network namespace of its own."""
    with Network(3) as network:
        yield network


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Run an `async def` test in a new event loop."""
    test = pyfuncitem.obj
    if not inspect.iscoroutinefunction(test):
        return None
    names = inspect.signature(test).parameters
    asyncio.run(test(**{name: pyfuncitem.funcargs[name] for name in names}))
    return True
