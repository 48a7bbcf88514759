"""Lets an event loop try a call that rarely blocks, and leave it to a thread only when it would.

Code that takes part calls `about_to_block` before it waits, and before it has changed anything, so
that the thread can repeat the whole call.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from typing import Final

_MAY_BLOCK: Final = ContextVar("may_block", default=True)


class WouldBlock(Exception):
    """A call of `without_blocking` was given up, and has changed nothing."""


def without_blocking[T](work: Callable[[], T]) -> T:
    """Return the result of `work`. Raises WouldBlock if it calls `about_to_block`."""
    before = _MAY_BLOCK.set(False)
    try:
        return work()
    finally:
        _MAY_BLOCK.reset(before)


def about_to_block() -> None:
    """Raise WouldBlock within `without_blocking`, and do nothing elsewhere."""
    if not _MAY_BLOCK.get():
        raise WouldBlock
