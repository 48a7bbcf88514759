"""How a connection is recognized as ClickHouse's, and the error codes that it may get.

ClickHouse looks up the text of a code in a switch without a default (`errorMessage` in its
IKeeper.cpp), so any other code crashes it. The log and the audit keep the original code.
"""

from __future__ import annotations

from typing import Final

from zkd.base.jute.protocol import Err
from zkd.tree.paths import KEEPER, KEEPER_FLAGS

PROBES: Final = (KEEPER_FLAGS, f"{KEEPER}/api_version")
"""ClickHouse begins each session with a getData of a path that has one of these endings."""
_KNOWN: Final = frozenset({*range(-9, 0), *range(-103, -99), -108, *range(-119, -109), -121})


def known_code(result: int) -> int:
    """Return a code that ClickHouse knows for an error. A result from 0 on is no error, and stays.
    After SYSTEMERROR, ClickHouse fails the statement and keeps its session."""
    if result >= 0 or result in _KNOWN:
        return result
    return Err.AUTH_FAILED if result == Err.SESSION_CLOSED_REQUIRE_SASL_AUTH else Err.SYSTEM_ERROR
