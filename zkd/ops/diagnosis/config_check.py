"""Checks a configuration against this host: its plugins, data, memory, users and network."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from statistics import median

from zkd.base.errors import OperatorError
from zkd.base.system import network
from zkd.base.system.cgroup import ControlGroup
from zkd.config import Config, Examination, Finding, Level, examine, memory
from zkd.config.advice import Measured, advise
from zkd.config.servers import ServerLine
from zkd.ops.diagnosis import strictness
from zkd.ops.local import own_address
from zkd.ops.local.service_files import closed_files
from zkd.plugins.checking import check_plugins, with_contradictions
from zkd.plugins.loader import check_required
from zkd.storage.files import TREES

_CONNECTS = 3
_TIMEOUT_S = 3.0


def examine_here(
    file: Path, overrides: Mapping[str, str], *, strict: bool, measured: bool
) -> Examination:
    """Examine a file, and add the findings that depend on this machine.

    `measured`: also connect to the other members, and recommend the ensemble's timeouts."""
    examined = examine(file, overrides, strict=strict)
    if (config := examined.config) is None:
        return examined
    try:
        check_required(examined.raw)
    except OperatorError as error:  # a plugin that the file names is missing
        finding = Finding(Level.ERROR, error.where, error.what, error.where, error.mend)
        return replace(examined, config=None, findings=(*examined.findings, finding))
    plugins = check_plugins(config.raw)
    placed = (
        replace(one, where=one.where or examined.where.get(one.key, ""))
        for one in with_contradictions(config, plugins)
    )
    found = (*examined.findings, *placed, *_findings(config, plugins.files))
    if measured and config.distributed:
        found = (*found, *advise(config, _measure(config)))
    return replace(examined, findings=found, plugin_keys=plugins.keys)


def _findings(config: Config, files: Iterable[tuple[str, Path]]) -> Iterator[Finding]:
    yield from memory.findings(config, ControlGroup().memory())
    for one in closed_files(config, files):
        yield Finding(Level.ERROR, "permissions", one.what, str(one.path), one.command)
    yield from own_address.findings(config)
    yield from strictness.findings(config)


def _measure(config: Config) -> Measured:
    """Measure the size of the tree, and the round trip to each other server's election port."""
    others = {sid: line for sid, line in config.servers.items() if sid != config.my_id}
    trees = config.data_dir.glob(TREES)
    size = max((path.stat().st_size for path in trees), default=0)
    return Measured({sid: _round_trip_ms(line) for sid, line in others.items()}, size)


def _round_trip_ms(line: ServerLine) -> float | None:
    """The round trip to the first of a server's addresses that answers; None if none does."""
    for address in line.addresses:
        with contextlib.suppress(OSError):
            port = address.election_port
            with network.connect(address.host, port, _TIMEOUT_S) as first:
                host = first.getpeername()[0]  # the lookup is no part of the round trip
            return median(_connect_ms(host, port) for _ in range(_CONNECTS))
    return None


def _connect_ms(host: str, port: int) -> float:
    began = time.perf_counter()
    with network.connect(host, port, _TIMEOUT_S):
        return (time.perf_counter() - began) * 1000
