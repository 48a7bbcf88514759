"""The list for `zkd plugins`: what a running server has loaded, or what this process can load."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from zmq import ZMQError

from zkd import config as configuration
from zkd.base.bus.queries import Statistics
from zkd.base.errors import OperatorError
from zkd.config.findings import Finding
from zkd.ops.client.target import Target
from zkd.ops.local.processes import answers_at
from zkd.plugins import inventory, loader, states
from zkd.plugins.api import KINDS
from zkd.plugins.configuration import plugin_config
from zkd.plugins.states import PluginRow
from zkd.telemetry.metrics.registry import merge

ANSWER_S: Final = 5.0
"""As long as other commands wait for a server's processes."""


@dataclass(frozen=True, slots=True)
class PluginList:
    """The plugins, and what the list is about."""

    rows: Sequence[PluginRow]
    why_not_server: str = ""
    """Why the list is about this environment; empty if it is about the running server."""
    findings: Sequence[Finding] = ()
    silent: Sequence[str] = ()
    """The server's processes that did not answer."""
    pending: Sequence[str] = ()
    """The kinds on which the server has not reported yet."""


def list_plugins(target: Target) -> PluginList:
    """Ask the target's server. If that fails, import the plugins here. Raises OperatorError."""
    try:
        answers, silent = answers_at(target.sockets, Statistics(["metrics"]), ANSWER_S)
    except OperatorError, OSError, ZMQError:
        return _of_environment(target, "no server is running, or this user cannot access it")
    reported = states.rows_in(merge(answer.get("metrics", {}) for answer in answers.values()))
    if not reported:
        return _of_environment(target, "the running server has not reported its plugins")
    rows = inventory.with_unseen(reported, (one.source for one in loader.installed({})))
    kinds = {row.kind for row in reported}
    return PluginList(rows, silent=silent, pending=[one for one in KINDS if one not in kinds])


def _of_environment(target: Target, why: str) -> PluginList:
    has_config = target.is_named or (target.named is not None and target.named.config is not None)
    config = plugin_config(configuration.load(target.config_file if has_config else None))
    return PluginList(inventory.rows(config), why, list(loader.unclaimed(config)))
