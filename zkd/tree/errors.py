"""The refusal of a request, which is an ordinary reply with an error code."""

from __future__ import annotations

from zkd.base.jute.protocol import Err


class ClientRefusal(Exception):
    """A request is refused; `err` (one of `Err`) is the error for the client."""

    def __init__(self, err: int) -> None:
        super().__init__(err)
        self.err = err


class BadForm(ClientRefusal):
    """A request is refused as invalid or unsupported; `reason` explains that in the log."""

    def __init__(self, reason: str, err: int = Err.MARSHALLING_ERROR) -> None:
        super().__init__(err)
        self.reason = reason


class Undecided(ClientRefusal):
    """An auth plugin has not answered in time, so the request is neither allowed nor forbidden.
    The retry policies of kazoo and Curator repeat a request after OPERATIONTIMEOUT."""

    def __init__(self) -> None:
        super().__init__(Err.OPERATION_TIMEOUT)


class TooLong(ClientRefusal):
    """A new ACL exceeds `limit`, which the configuration key `key` sets."""

    def __init__(self, key: str, limit: int) -> None:
        super().__init__(Err.INVALID_ACL)
        self.key = key
        self.limit = limit
