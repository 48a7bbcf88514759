"""Reads the parts of four-letter answers that only zkd has, for the commands and the console."""

from __future__ import annotations

import math
import re
from contextlib import suppress
from typing import Any

from zkd import __version__
from zkd.ops.client.words import values_in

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
