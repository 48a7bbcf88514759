"""The address of a caller behind proxies. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from zkd.base.addresses import is_within, parse_ip

if TYPE_CHECKING:
    from zkd.config.kinds import Network


def client_address(remote: str, forwarded: str | None, trusted: Sequence[Network]) -> str:
    """Whose request it is: behind trusted proxies the last address of X-Forwarded-For that is not
    a trusted proxy itself, otherwise whoever has connected. Never what a stranger has written."""
    address = remote
    chain = [part.strip() for part in forwarded.split(",")] if forwarded else []
    while chain and is_within(address, trusted):
        before = chain.pop()
        if parse_ip(before.partition("%")[0]) is None:
            break
        address = before
    return address
