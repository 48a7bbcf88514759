"""Checks a configuration against this machine: its plugins, data, memory, users and network."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path

from zkd.base.errors import OperatorError
from zkd.config import Config, Examination, Finding, Level, examine, memory
from zkd.config.advice import advise
from zkd.diagnosis.measure import measure
from zkd.local import own_address
from zkd.local.service_files import closed_files
from zkd.plugins.loader import check_required
from zkd.storage.apache_log import refuse_folders
from zkd.storage.files import find_log
from zkd.system.cgroup import ControlGroup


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
    found = (*examined.findings, *_findings(config))
    if measured and config.distributed:
        found = (*found, *advise(config, measure(config)))
    return replace(examined, findings=found)


def _findings(config: Config) -> Iterator[Finding]:
    try:
        if not find_log(config.data_log_dir).exists():
            refuse_folders(config.data_dir, config.data_log_dir)
    except OperatorError as error:  # the server would refuse to start on these data
        yield Finding(Level.WARNING, "dataDir", error.what, error.where, error.mend)
    except OSError:  # only the server's user may read its directories
        pass
    yield from memory.findings(config, ControlGroup().memory())
    for one in closed_files(config):
        yield Finding(Level.ERROR, "permissions", one.what, str(one.path), one.command)
    yield from own_address.findings(config)
