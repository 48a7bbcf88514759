"""Sends a four-letter command and reads its answer, for the commands and the console.

The parsers leave out each fact that an answer lacks or garbles, so they take any text.
"""

from __future__ import annotations

import math
import re
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Any, Final

from zkd.base.releases import release_in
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


def knows_info(srvr: str) -> bool:
    """Whether a server has the word `info`. Apache ZooKeeper logs it as a malformed request."""
    return release_in(srvr) is not None


def parse_srvr(text: str) -> dict[str, Any]:
    """The facts in an answer to `srvr`. Only a zkd member that does not serve reports what it has
    logged, its region and the age of its data."""
    values = values_in(text, ":")
    latencies = values.get("Latency min/avg/max", "").split("/")
    values |= zip(("min", "avg", "max"), latencies, strict=False)
    values["logged"], _, values["epoch"] = values.get("Last transaction", "").partition(" in epoch")
    values["Data age"] = values.get("Data age", "").removesuffix(" s")
    return _facts(values, _SRVR)


def parse_mntr(text: str) -> tuple[dict[str, Any], dict[str, dict[str, float]]]:
    """The facts in an answer to `mntr` or `info`, and the processes that it names."""
    processes: dict[str, dict[str, float]] = {}
    for key, number in numbers_in(text).items():
        if match := _PROCESS_METRIC.fullmatch(key):
            name = match[1].replace("_", " ")
            processes.setdefault(name, {})[match[2].removesuffix("_total")] = number
    return _facts(values_in(text), _MNTR), processes


def numbers_in(mntr: str) -> dict[str, float]:
    """The numbers in an answer to `mntr`, by their names without `zk_`."""
    values = values_in(mntr)
    return _facts(values, {key.removeprefix("zk_"): (key, _finite) for key in values})


def _facts(values: Mapping[str, str], table: _Table) -> dict[str, Any]:
    facts = {}
    for name, (key, read) in table.items():
        with suppress(KeyError, ValueError):
            facts[name] = read(values[key])
    return facts


def _finite(text: str) -> float:
    if not math.isfinite(number := float(text)):
        raise ValueError(text)
    return number


def _whole(text: str) -> int:
    return int(_finite(text))


def _zxid(text: str) -> str:
    return hex(int(text, 16))


_Table = Mapping[str, tuple[str, Callable[[str], Any]]]
"""For each fact, its key in an answer and the function that reads its value."""
_SRVR: Final[_Table] = {
    "version": ("Zookeeper version", str),
    "mode": ("Mode", str),
    "zxid": ("Zxid", _zxid),
    **{f"latency_{which}_ms": (which, _finite) for which in ("min", "avg", "max")},
    "connections": ("Connections", int),
    "outstanding": ("Outstanding", int),
    "packets_received": ("Received", int),
    "packets_sent": ("Sent", int),
    "node_count": ("Node count", int),
    "logged_zxid": ("logged", _zxid),
    "logged_epoch": ("epoch", int),
    "region": ("Region", str),
    "data_age_seconds": ("Data age", _finite),
}
_MNTR: Final[_Table] = {
    "uptime_ms": ("zk_uptime", _whole),
    "sessions": ("zk_global_sessions", _whole),
    "watch_count": ("zk_watch_count", _whole),
    "ephemerals": ("zk_ephemerals_count", _whole),
    "data_bytes": ("zk_approximate_data_size", _whole),
    "open_files": ("zk_open_file_descriptor_count", _whole),
    "open_files_max": ("zk_max_file_descriptor_count", _whole),
    "missing_processes": ("zk_missing_processes", _whole),
    "connections_refused": ("zk_connection_rejected", _whole),
    "requests_throttled": ("zk_throttled_ops", _whole),
    "compiled": ("zk_zkd_compiled", _whole),
    "tree_damage": ("zk_zkd_tree_damage_total", _whole),
    "rescued_trees": ("zk_zkd_rescued_trees", _whole),
    "disk_free_bytes": ("zk_zkd_disk_free_bytes", _whole),
    "disk_total_bytes": ("zk_zkd_disk_total_bytes", _whole),
    "server_id": ("zk_zkd_server_id", int),
    "tree_bytes": ("zk_zkd_data_dir_bytes", _whole),
    "log_bytes": ("zk_zkd_log_dir_bytes", _whole),
    "ensemble_id": ("zk_zkd_ensemble_id", str),
    "region": ("zk_zkd_region", str),
    "fed_by": ("zk_zkd_fed_by", int),
    "data_age_seconds": ("zk_zkd_data_age_seconds", _finite),
}
_PROCESS_METRIC: Final = re.compile(r"(.+)_zkd_process_(resident_bytes|cpu_seconds_total)")
