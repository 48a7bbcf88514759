"""The record of one traced request, as a front-end sends it to the admin process."""

from __future__ import annotations

from typing import NamedTuple


class Sample(NamedTuple):
    """One request that has been answered. It holds no data of a znode and no secret."""

    operation: str
    path: str
    """Empty if the request has none, or it is not known."""
    error: int
    zxid: int
    """Of the transaction of a write; of the state that a read has seen."""
    is_write: bool
    arrived: float
    answered: float
    """Both in seconds of the monotonic clock."""
    session: int
    address: str
    port: int
    user: str
    """Empty without a login."""
    request_bytes: int
    """0 if it is not known."""
    reply_bytes: int
    is_slow: bool
