"""`zkd config check`: runs those steps of a server's startup that can reject a configuration. No
step leaves a file or keeps a port, so the check can run beside a running server."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, nullcontext, suppress
from functools import partial
from itertools import combinations
from pathlib import Path

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.system import network, rights, service_user
from zkd.base.system.network import SocketAddress
from zkd.base.system.service_user import ServiceUser
from zkd.config import Config, Finding, Level, exposures, runtime
from zkd.config.derived import own_addresses, serves_tls, storage_settings
from zkd.config.logins import check_schemes
from zkd.config.tls.contexts import Stores, admin_context, server_context
from zkd.config.trial_rules import TrialRules
from zkd.ops.local import data_folders
from zkd.ops.local.units import STATE
from zkd.plugins import loader
from zkd.plugins.auth import AuthRegistry
from zkd.plugins.configuration import plugin_config
from zkd.server.frontend.ports import tls
from zkd.server.peer import session_passwords
from zkd.server.peer.member import settings as member_settings
from zkd.server.supervisor import client_ports
from zkd.server.supervisor.client_ports import overlap
from zkd.storage import identity
from zkd.storage.errors import LogMissing
from zkd.storage.files import find_log
from zkd.storage.repair import lost_log, recovery
from zkd.telemetry.logs import settings as log_settings

PRIVILEGED_BELOW = 1024
UNIT_DIRECTORIES = (STATE, Path("/run/zkd"))


def findings(config: Config, *, with_plugins: bool) -> Iterator[Finding]:
    """Try the steps of a server's startup. Yield an error for each problem that would stop it, and
    a warning for lesser ones. With `with_plugins` false, skip the step that loads auth plugins."""
    if owner := _other_owner(config):
        what = f"the server's files were not checked, because only {owner} can use dataDir"
        mend = f"run the check as {owner} or as root"
        yield Finding(
            Level.WARNING, "dataDir", what, str(config.data_dir), mend, code="not_checked"
        )
        return
    steps: list[tuple[Level, str, Callable[[Config], object]]] = [
        (Level.ERROR, "log.config", _log),
        (Level.ERROR, "dataDir", partial(data_folders.prepare, make=rights.try_making)),
        (Level.ERROR, "dataDir", _open_files),
        (Level.WARNING, "dataDir", _files_to_close),
        (Level.ERROR, "dataDir", _data),
        (Level.WARNING, "ensemble.join", _founding),
        (Level.ERROR, "clientPort", _ports),
        # A unit may grant the other user a capability.
        (Level.WARNING if _service_user(config) else Level.ERROR, "clientPort", _low_ports),
        (Level.ERROR, "runtime.dir", _runtime_dir),
        (Level.ERROR, "session.key", _session_key),
        (Level.ERROR, "authProvider", _client_logins if with_plugins else lambda _: None),
        (Level.ERROR, "acl.trial", _trial),
        (Level.ERROR, "ssl", _client_tls),
        (Level.ERROR, "ssl.quorum", _quorum_security),
        (Level.WARNING, "admin", _admin_tls),
        (Level.WARNING, "metricsProvider.ssl", _metrics_tls),
    ]
    reported = set()
    for level, key, step in steps:
        try:
            step(config)
        except OperatorError as error:
            if error.where not in reported:  # several steps may need one file
                shown = Level.WARNING if _is_left_to_systemd(error) else level
                yield Finding(shown, key, error.what, error.where, error.mend, error.code)
            reported.add(error.where)


def _other_owner(config: Config) -> str:
    """Return the name of dataDir's owner (not root) if we cannot write there; otherwise ""."""
    with suppress(OSError):
        owner = config.data_dir.stat().st_uid
        if owner not in (0, os.geteuid()) and not os.access(config.data_dir, os.W_OK):
            return rights.user_name(owner)
    return ""


def _is_left_to_systemd(error: OperatorError) -> bool:
    """Return whether the error is a denied system call in a directory that systemd will provide."""
    if error.code != "permission_denied" or not isinstance(error.__context__, PermissionError):
        return False
    made = next(
        (folder for folder in UNIT_DIRECTORIES if Path(error.where).is_relative_to(folder)), None
    )
    return made is not None and (not on_disk.exists(made) or made.stat().st_uid == 0)


def _service_user(config: Config) -> ServiceUser | None:
    return service_user.user_of(config.data_dir, config.source)


def _as_server(config: Config) -> AbstractContextManager[None]:
    user = _service_user(config)
    return nullcontext() if user is None else user.assumed()


def _log(config: Config) -> None:
    if config.log_config is not None:
        for output in log_settings.read_settings(config.log_config).outputs:
            with _as_server(config):
                log_settings.try_sink(output, config.name)


def _open_files(config: Config) -> None:
    with _as_server(config), suppress(OSError):  # root could close more files than this user
        exposures.refuse_open_files(config)


def _files_to_close(config: Config) -> None:
    with suppress(OSError):  # `prepare` has reported an OSError
        exposures.refuse_open_files(config, after_closing=True)


def _data(config: Config) -> None:
    settings = storage_settings(config)
    tolerated = (LogMissing,) if lost_log.is_replaceable(settings) else ()
    with suppress(OSError, *tolerated):  # `prepare` has reported an OSError
        if not on_disk.exists(find_log(config.data_log_dir)):
            recovery.refuse_without_log(config.data_dir, config.data_log_dir, settings)


def _founding(config: Config) -> None:
    founds = config.distributed and config.ensemble_join is False
    if founds and identity.read_or_empty(config.data_dir).settled:
        raise OperatorError(
            "the ensemble exists, and with ensemble.join=false a majority that loses its disks "
            "would serve an empty tree",
            str(config.source or config.data_dir),
            "remove the key",
            code="founding_allowed",
        )


def _ports(config: Config) -> None:
    """Check that the server's addresses resolve and do not overlap. They need not be free now."""
    wanted = client_ports.resolve(config)
    if config.distributed:
        wanted |= _member_ports(config)
    for (key, places), (other_key, others) in combinations(wanted.items(), 2):
        if shared := [place for place in places if any(overlap(place, other) for other in others)]:
            what = f"{key} and {other_key} use the same address and port"
            raise OperatorError(
                what,
                network.show(shared[0].address),
                "choose different ports",
                code="port_in_use",
            )


def _low_ports(config: Config) -> None:
    ports = [config.listen_port, config.secure_listen_port]
    for address in own_addresses(config) if config.distributed else ():
        ports += [address.quorum_port, address.election_port]
    for port in (port for port in ports if 0 < port < PRIVILEGED_BELOW):
        anywhere = network.local(network.resolve("", port))
        try:
            with _as_server(config):
                network.unused(anywhere)
        except PermissionError:
            mend = "choose a port from 1024, or grant the capability CAP_NET_BIND_SERVICE"
            what = "the server's user cannot bind this port"
            raise OperatorError(what, str(port), mend, code="privileged_port") from None
        except OSError:
            continue


def _member_ports(config: Config) -> dict[str, list[SocketAddress]]:
    """Resolve this member's quorum and election addresses; OperatorError if none is local."""
    key = f"server.{config.my_id}"
    quorum: list[SocketAddress] = []
    election: list[SocketAddress] = []
    refusals = []
    for address in own_addresses(config):
        host = "" if config.quorum_listen_on_all_ips else address.host
        try:
            places = network.places_to_bind(host, address.election_port, f"the host of {key}")
        except OperatorError as refusal:
            refusals.append(refusal)
        else:
            election += places
            quorum += [place.at(address.quorum_port) for place in places]
    if not election and config.election_port_bind_retry > 0:  # otherwise the member waits
        raise refusals[0]
    return {f"the quorum port of {key}": quorum, f"the election port of {key}": election}


def _runtime_dir(config: Config) -> None:
    if "runtime.dir" in config.raw:  # the default has fallbacks
        with _as_server(config):
            runtime.try_runtime_dir(config.runtime_dir, config.data_dir)


def _session_key(config: Config) -> None:
    is_generated = not config.servers and os.access(config.session_key, os.F_OK)
    if "session.key" in config.raw or is_generated:
        session_passwords.read_key(config.session_key)


def _client_logins(config: Config) -> None:
    settings = plugin_config(config, ("auth",))
    with closing(loader.load(settings, "peer")) as plugins:  # an audit sink would create files
        auth = AuthRegistry(plugins, settings)
        check_schemes(config, auth.schemes)
        if serves_tls(config):
            tls.require_provider(config, auth)


def _trial(config: Config) -> None:
    with _as_server(config):
        TrialRules(config)


def _client_tls(config: Config) -> None:
    if serves_tls(config):
        Stores(config.client_tls, "ssl.").accepting()


def _quorum_security(config: Config) -> None:
    if config.distributed:
        with closing(asyncio.new_event_loop()) as loop:
            security = member_settings.security(config, loop)
        if security.client_tls is not None:
            security.client_tls()


def _admin_tls(config: Config) -> None:
    if config.admin_enable_server:
        admin_context(config)


def _metrics_tls(config: Config) -> None:
    if config.metrics_https_port > 0:
        server_context(config.metrics_tls, "metricsProvider.ssl.")
