"""Lets the writes of all waiting messages share one wait for the disk."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from zkd.base import budget
from zkd.base.bus.messages import RequestsMessage, decode
from zkd.server.peer.validator import Validator
from zkd.tree import lookups

GATHERED_BYTES: Final = budget.GATHERED.of(budget.SMALL_BUDGET)


def gather(first: Any, read: Callable[[], bytes | memoryview], validator: Validator) -> list[Any]:
    """Return the message `first` and those that wait behind it, after prefetching for their
    writes. The caller must handle all of them, in order."""
    gathered = [first]
    size = 0
    while size < GATHERED_BYTES:
        frame = read()
        if not frame:
            break
        size += len(frame)
        gathered.append(decode(frame))
    writes: list[list[str]] = []
    for message in gathered:
        if type(message) is RequestsMessage:
            items: list[Any] = message.items
            for _, _, op, payload in items:
                if op > 0:
                    writes.append(lookups.of_request(op, payload))
    if validator.tree is not None:
        validator.prefetch(writes)
    return gathered
