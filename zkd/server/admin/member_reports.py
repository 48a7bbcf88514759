"""The reports of a member about itself. member_answers.py has the rules for these functions."""

from __future__ import annotations

import socket
import time
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from zkd.base.addresses import WILDCARDS, is_loopback
from zkd.base.bus.queries import Statistics
from zkd.config import Config
from zkd.config.derived import reachable
from zkd.config.servers import Endpoint
from zkd.ops.backup.summary import summary
from zkd.ops.ensemble.reports import Gauges
from zkd.ops.local.tenants import tenants_in
from zkd.ops.reasons import reason_fields
from zkd.server.admin.author_collector import AuthorCollector
from zkd.server.admin.history import Recorder
from zkd.server.admin.own_views import OwnViews, fullest_disk
from zkd.server.admin.thread_queries import ThreadQueries
from zkd.telemetry.metrics.registry import merge
from zkd.telemetry.status.answers import Gathered
from zkd.telemetry.status.contacts import contacts_in
from zkd.telemetry.status.environment import full_version
from zkd.telemetry.status.four_letter_words import latencies
from zkd.telemetry.status.problems import problems


@dataclass(frozen=True, slots=True)
class MemberState:
    """The parts of the admin process from which each topic is answered. They also exist without
    the admin server."""

    config: Config
    admin_port: int
    """The port of the admin server; 0 if it is not known."""
    queries: ThreadQueries
    recorder: Recorder
    runtime_dir: Callable[[], Path]
    """Returns the present directory of the server's sockets."""
    views: OwnViews
    authors: AuthorCollector


# -- the topics "contacts", "tenants", "credentials" and "backups" ---------------------------------


def contacts(state: MemberState, _: Any) -> dict[str, Any]:
    """When this server has lost its leader and the other members."""
    return contacts_in(state.views.timeline.get(0.0), int(time.time() * 1000)).as_object()


def tenants(state: MemberState, _: Any) -> dict[str, Any]:
    """The rows of `zkd tenants`, and whether this server enforces the limits of storage."""
    answers = state.queries.wait(Statistics(["metrics", "scrape"]))
    if missing := [name for name in answers.missing if name != "storage"]:
        raise TimeoutError(f"no response from: {', '.join(missing)}")
    rows = tenants_in(merge(answer.get("metrics", {}) for answer in answers.by_name.values()))
    leads = answers.by_name.get("peer", {}).get("mode") in ("leader", "standalone")
    return {"leads": leads, "tenants": [asdict(row) for row in rows]}


def credentials(state: MemberState, asked: Any) -> dict[str, Any]:
    """Whether this server depends on a password or a CA that is to be withdrawn."""
    from zkd.ops.local.credentials import report  # imports YAML and cryptography

    return report(state.config, asked)


def backups(state: MemberState, _: Any) -> dict[str, Any]:
    """The backups, the snapshots and the history of this server."""
    report, now_ms = summary(state.config), int(time.time() * 1000)
    events = state.views.timeline.get(0.0)
    failures = [event.time_ms for event in events if event.event == "snapshot.failed"]
    newest_ms = report["snapshots"]["newest_ms"] or 0
    report["snapshots"]["failed_ms"] = max((ms for ms in failures if ms > newest_ms), default=None)
    report["history"] = state.recorder.extent() if state.config.history_retain else None
    return {"time_ms": now_ms, **report}


# -- the topic "facts": for the verdict and the cards of the console -------------------------------


def facts(state: MemberState, arguments: Any) -> dict[str, Any]:
    """Return the time, the version, the console and client addresses, and the fullest disk.
    The argument `role` adds `role`, `serving` and the load. The argument `problems` adds these and
    all else that the verdict needs, at the cost of all metrics."""
    config = state.config
    report: dict[str, Any] = {
        "version": full_version().partition(",")[0],
        "console_url": console_url(config, state.admin_port),
        "client_addresses": _client_addresses(config),
        **fullest_disk(config),
    }
    if isinstance(arguments, dict) and arguments.get("problems"):
        gathered, seen = state.views.standing.own()
        report |= _load(gathered) | {
            "serving": bool(seen.role) and seen.serving,
            "problems": list(map(asdict, problems(seen))),
            "gauges": asdict(Gauges.of(seen.metrics)),
            "membership": config.membership.text() if config.distributed else None,
            "settings": state.views.standing.settings.read(seen),
        }
    elif isinstance(arguments, dict) and arguments.get("role"):
        report |= _load(Gathered.of(state.queries.wait(Statistics()).by_name, config.frontends))
    return report | {"time_ms": int(time.time() * 1000)}


def _load(seen: Gathered) -> dict[str, Any]:
    """The role and the figures of `srvr`, which a member without a plain client port does not show
    to the other consoles."""
    peer: Mapping[str, Any] = seen.peer or {}
    frontends = seen.answered
    return {
        "role": peer.get("mode"),
        "serving": peer.get("serving"),
        **reason_fields("reason", seen.blocker),
        "zxid": peer.get("zxid"),
        "connections": sum(f["connection_count"] for f in frontends) if frontends else None,
        "latency_ms": latencies(frontends)[1] if frontends else None,
    } | {name: peer.get(name) for name in ("leader_id", "uptime_ms", "fed_by", "data_age_seconds")}


def console_url(config: Config, port: int, *, local: bool = False) -> str | None:
    """Return the address of the console; None if there is no console. Unless the address is for a
    `local` user, it is also None if the console listens only on the loopback address of a machine
    that other members reach by another address."""
    if not (config.admin_enable_server and config.console_enabled and port):
        return None
    host = _host(config, config.admin_server_address)
    if (
        not local
        and config.distributed
        and is_loopback(host)
        and not is_loopback(_host(config, ""))
    ):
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
    return next((host for host in hosts if host and host not in WILDCARDS), socket.gethostname())
