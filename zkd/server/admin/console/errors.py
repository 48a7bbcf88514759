"""The errors of the console's API."""

from __future__ import annotations

from typing import Final

from zkd.server.admin import gate

STATUSES: Final = gate.STATUSES | {
    "bad_request": 400,
    "no_node": 404,
    "no_session": 404,
    "no_history": 404,
    "not_found": 404,
    "bad_method": 405,
    "bad_version": 409,
    "node_exists": 409,
    "not_empty": 409,
    "refused": 409,
    "lockout": 409,
    "too_large": 413,
    "not_json": 415,
    "timeout": 504,
}
"""The HTTP status of each code."""


class ApiError(Exception):
    """A request that is not carried out. `code` is a key of STATUSES, the text is for people."""

    def __init__(self, code: str, text: str) -> None:
        super().__init__(text)
        self.code = code
        self.status = STATUSES[code]
