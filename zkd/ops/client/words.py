"""Sends a four-letter command and reads the response. The admin process imports this too."""

from __future__ import annotations

import time
from contextlib import ExitStack
from typing import TYPE_CHECKING, Final

from zkd.base.system import network

if TYPE_CHECKING:
    from zkd.ops.client.tls import Tls

REFUSED: Final = "is not executed because it is not in the whitelist"
NOT_SERVING: Final = "not currently serving"


def ask(
    host: str, port: int, word: str, timeout_s: float, tls: Tls | None = None, bytes_max: int = 0
) -> str:
    """Return a server's answer to a four-letter command. Raises OSError.

    `timeout_s` limits each wait. With `bytes_max`, the answer is cut off soon after that many
    bytes, or after `timeout_s` in total.
    """
    end, answer = time.monotonic() + timeout_s, bytearray()
    with ExitStack() as stack:
        connection = stack.enter_context(network.connect(host, port, timeout_s))
        if tls is not None:
            connection = stack.enter_context(tls.wrap(connection, host, port))
        connection.sendall(word.encode())
        while part := connection.recv(65536):
            answer += part
            if bytes_max and (len(answer) > bytes_max or time.monotonic() > end):
                break
    return answer.decode("utf-8", "replace")


def values_in(answer: str, separator: str = "\t") -> dict[str, str]:
    """Return the values in an answer by their names. The separator is a tab in `mntr` and `info`,
    ":" in `srvr` and `hash`, and "=" in `conf`."""
    lines = (line.partition(separator) for line in answer.splitlines())
    return {name.strip(): value.strip() for name, found, value in lines if found}
