"""The refusal of a request, which is an ordinary reply with an error code."""

from __future__ import annotations

from zkd.base.jute.protocol import Err


class ClientRefusal(Exception):
    """The request cannot be done; `code` (one of `Err`) goes to the client."""

    def __init__(self, code: int) -> None:
        super().__init__(code)
        self.code = code


class BadForm(ClientRefusal):
    """The request cannot be done in this form. The code does not say why, so `reason` is logged."""

    def __init__(self, reason: str, code: int = Err.MARSHALLING_ERROR) -> None:
        super().__init__(code)
        self.reason = reason


class Undecided(ClientRefusal):
    """An auth plugin has not answered in time, so the request is neither allowed nor forbidden.
    The retry policies of kazoo and Curator repeat a request after OPERATIONTIMEOUT."""

    def __init__(self) -> None:
        super().__init__(Err.OPERATION_TIMEOUT)


class TooLong(ClientRefusal):
    """A new ACL is beyond `limit`, which the configuration sets by `key`."""

    def __init__(self, key: str, limit: int) -> None:
        super().__init__(Err.INVALID_ACL)
        self.key = key
        self.limit = limit
