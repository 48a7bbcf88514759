"""The topic "facts": what a member says about itself on the console's cards and in `zkd doctor`."""

from __future__ import annotations

import shutil
import socket
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict
from typing import TYPE_CHECKING, Any

from zkd.base.addresses import WILDCARDS, parse_ip
from zkd.base.bus.queries import Statistics
from zkd.config.derived import reachable
from zkd.config.servers import Endpoint
from zkd.server.admin.member_state import MemberState
from zkd.telemetry.metrics.registry import merge
from zkd.telemetry.status.answers import Gathered
from zkd.telemetry.status.environment import full_version
from zkd.telemetry.status.events import Event, read_events
from zkd.telemetry.status.four_letter_words import latencies
from zkd.telemetry.status.problems import Symptoms, problems

if TYPE_CHECKING:
    from zkd.config import Config


def facts(state: MemberState, arguments: Any) -> dict[str, Any]:
    """Return the time, the version, the console and client addresses, and the fullest disk.
    The argument `role` adds `role`, `serving` and the load. The argument `problems` adds `role`,
    `serving` and `problems`, at the cost of all metrics."""
    config = state.config
    found: dict[str, Any] = {
        "version": full_version().partition(",")[0],
        "console_url": console_url(config, state.admin_port),
        "client_addresses": _client_addresses(config),
        "disk_free_bytes": None,
        "disk_total_bytes": None,
    }
    with suppress(OSError):
        disks = map(shutil.disk_usage, (config.data_dir, config.data_log_dir))
        disk = min(disks, key=lambda one: one.free)
        found |= {"disk_free_bytes": disk.free, "disk_total_bytes": disk.total}
    if isinstance(arguments, dict) and arguments.get("problems"):
        seen = _symptoms(state)
        found |= {"role": seen.role or None, "serving": bool(seen.role) and seen.serving}
        found["problems"] = list(map(asdict, problems(seen)))
    elif isinstance(arguments, dict) and arguments.get("role"):
        found |= _load(state)
    return found | {"time_ms": int(time.time() * 1000)}


def _load(state: MemberState) -> dict[str, Any]:
    """The role and the figures of `srvr`, which a member without a plain client port does not show
    to the other consoles."""
    seen = Gathered.of(state.questions.wait(Statistics()).by_name, state.config.frontends)
    peer: Mapping[str, Any] = seen.peer or {}
    frontends = seen.answered
    return {
        "role": peer.get("mode"),
        "serving": peer.get("serving"),
        "zxid": peer.get("zxid"),
        "connections": sum(one["connection_count"] for one in frontends) if frontends else None,
        "latency_ms": latencies(frontends)[1] if frontends else None,
    } | {name: peer.get(name) for name in ("uptime_ms", "fed_by", "data_age_seconds")}


def console_url(config: Config, port: int) -> str | None:
    """Return the address of the console; None if there is no console, or if it listens only on the
    loopback address of a machine that other members reach by another address."""
    if not (config.admin_enable_server and config.console_enabled and port):
        return None
    host = _host(config, config.admin_server_address)
    if config.distributed and _is_loopback(host) and not _is_loopback(_host(config, "")):
        return None
    return f"{'https' if config.admin_force_https else 'http'}://{Endpoint(host, port)}/console/"


def _client_addresses(config: Config) -> list[str]:
    plain = config.listen_address, config.listen_port
    secure = config.secure_listen_address, config.secure_listen_port
    return [str(Endpoint(_host(config, host), port)) for host, port in (plain, secure) if port > 0]


def _host(config: Config, listened: str | None) -> str:
    """The host of a port that listens on this address: for a wildcard, the host of the server."""
    line = reachable(config).servers.get(config.my_id or 0) if config.distributed else None
    hosts = (listened, line.addresses[0].host if line is not None else "")
    return next((one for one in hosts if one and one not in WILDCARDS), socket.gethostname())


def _is_loopback(host: str) -> bool:
    address = parse_ip(host)
    return host == "localhost" or (address is not None and address.is_loopback)


def _symptoms(state: MemberState) -> Symptoms:
    answers = state.questions.wait(Statistics(["metrics"])).by_name
    events: list[Event] = []
    with suppress(OSError):
        events = read_events(state.config.data_dir)
    return Symptoms.of(
        Gathered.of(answers, state.config.frontends),
        metrics=merge(one["metrics"] for one in answers.values() if "metrics" in one),
        events=events,
        time_ms=int(time.time() * 1000),
    )
