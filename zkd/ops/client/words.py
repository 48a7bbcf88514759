"""Sends a four-letter command and reads its answer, for the commands and the console."""

from __future__ import annotations

import math
import re
import time
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Any, Final

from zkd import __version__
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
    return {name.strip(): value.strip() for name, has_separator, value in lines if has_separator}


# -- the parts of answers that only zkd has --------------------------------------------------------

_REGION = re.compile(r"^Region: (\S+)$", re.MULTILINE)
_DATA_AGE = re.compile(r"^Data age: (\d{1,12}\.\d) s$", re.MULTILINE)
_VERSION = re.compile(r"-zkd-((\d+)\.(\d+)[^\s,]*)")


def knows_info(srvr: str) -> bool:
    """Whether a server has the word `info`. Other servers log it as a malformed request."""
    version = _VERSION.search(srvr)
    if version is None:
        return False
    return version[1] == __version__ or (int(version[2]), int(version[3])) >= (0, 4)


def parse_feed(text: str) -> dict[str, Any]:
    """A member's `region`, `fed_by` and `data_age_seconds`, as far as an answer has them: `mntr` or
    `info`, or `srvr` if the member does not serve."""
    values, region, age = values_in(text), _REGION.search(text), _DATA_AGE.search(text)
    facts: dict[str, Any] = {}
    if name := region[1] if region else values.get("zk_zkd_region"):
        facts["region"] = name
    with suppress(KeyError, ValueError):
        facts["fed_by"] = int(values["zk_zkd_fed_by"])
    with suppress(KeyError, ValueError):
        seconds = float(age[1] if age else values["zk_zkd_data_age_seconds"])
        if math.isfinite(seconds):
            facts["data_age_seconds"] = seconds
    return facts
