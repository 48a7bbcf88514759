"""Resolves the server of a command, and the ways to reach it: client port, sockets and files.

A server is identified by its addresses, its CONFIG or its data directory. If the server runs on
this host, each of these leads to the others.

The default server is the first of: the server in the profile, the server with data in ./zkd-data,
the installed service, and the defaults of `zkd serve`.

These exceptions keep a command from acting on the wrong server. A command that uses the client port
skips the service if it cannot read its file, or if another server has taken its port. A command
that uses files refuses the service if the profile lists only other servers. `zkd import` and `zkd
restore SOURCE` need the service's CONFIG on the command line; `zkd purge` and `zkd restore --undo`
also accept it from the profile. Commands that create, replace or remove files, `zkd backup` and
`zkd snapshot --scheduled` accept no address, because the CONFIG determines which files they keep.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING, Final

from zkd import config as configuration
from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.config import Config, holder, running
from zkd.config.loader import examine
from zkd.ops.client import addresses
from zkd.ops.client.access import Access
from zkd.ops.client.profile import Profile, named_profile
from zkd.ops.client.text import checked
from zkd.ops.local import listeners
from zkd.ops.local.server_files import folders_of, has_tree, is_binary, is_configuration
from zkd.storage.database import leaving_no_trace

if TYPE_CHECKING:
    from zkd.ops.archive.history import ArchiveHistory
    from zkd.plugins.trees import CurrentTree

SERVICE_CONFIG: Final = Path("/etc/zkd/zoo.cfg")
_ALTERS: Final = "this command removes or replaces files, so it does not"


@dataclass(frozen=True, kw_only=True)
class Target(Access):
    """The server of a command. `given` is SERVER; `data` and `log_dir` are --data and --log-dir.

    Nothing is resolved before it is needed, so every property and method may raise OperatorError.
    """

    data: Path | None = None
    log_dir: Path | None = None
    profile_file: str | None = None
    """--profile, which is not read yet if the command line names files."""
    format_file: Path | None = None
    """--config of a command that reads a snapshot."""

    @property
    def is_named(self) -> bool:
        """Whether the command line names the server; otherwise it is the default server."""
        return (self.given, self.data, self.log_dir) != (None, None, None)

    @property
    def path(self) -> Path | None:
        """The existing file or directory that SERVER names, or --data."""
        if self.given is None:
            return self.data
        try:
            os.lstat(self.given)
        except PermissionError:  # whoever opens the file reports it
            if addresses.names_no_file(self.given):
                return None
        except OSError:
            return None
        return Path(self.given)

    @property
    def stored(self) -> Path | None:
        """The path in SERVER if it is neither a CONFIG nor a data directory, but for example a
        backup, a snapshot or a log; otherwise None."""
        path = self.path if self.given is not None else None
        if path is None or not os.access(path, os.R_OK):
            return None
        return path if (not has_tree(path) if on_disk.is_dir(path) else is_binary(path)) else None

    # -- the client port -----------------------------------------------------------------------

    @cached_property
    def server(self) -> str:
        """The connect string or CONFIG that leads to the client port."""
        if self.names_data:
            return self._address_of(self.files)
        if self.given is not None or self._profile.servers or self._profile.config:
            return super().server
        with suppress(OperatorError, PermissionError):  # stopped, unreadable, or its port is taken
            if _has_data_here() and not _is_default_port_taken():
                return self._address_of(configuration.load(None, {}))
            if (service := _service_config()) is not None:
                of_service = replace(self, given=str(service))
                if of_service.hosts and not _hides_default_port(of_service.files):
                    return str(service)
        return "localhost"

    @property
    def names_data(self) -> bool:
        """Whether the command line names a data directory. A name that is also a host's means the
        host, unless the command reads files."""
        if self.given is None:
            return self.is_named
        return self.path is not None and has_tree(self.path) and not addresses.is_host(self.given)

    def _address_of(self, config: Config) -> str:
        """The client port of the server that runs on the data directory of `config`."""

        stated = holder.whereabouts(_sockets_of(config))
        host, port = stated.tls if self._wants_tls(self._profile) else stated.plain
        if port == -1:
            has_plain = stated.plain[1] != -1
            mend = "omit --ca and --cert" if has_plain else "specify --ca, or the server's CONFIG"
            raise OperatorError(
                "the server has no such client port",
                str(config.data_dir),
                mend,
                code="no_client_port",
            )
        host = "localhost" if host in addresses.ANY_HOST else host
        listeners.require_own(config, host, port)  # a container's server states its port there
        return addresses.joined(host, port)

    # -- the sockets of its processes ----------------------------------------------------------

    @cached_property
    def sockets(self) -> Path:
        """The directory of the sockets of the server, which has to run on this machine."""
        if (
            self.given is not None
            and not self.names_data
            and addresses.config_in(self.given) is None
        ):
            if len((parts := addresses.split(self.hosts))[0]) > 1 or parts[1]:
                mend = "specify HOST:PORT of the server on this host"
                mend += f", and put {parts[1]} before each znode's path" * bool(parts[1])
                what = "this command takes neither several servers nor a chroot"
                raise OperatorError(what, self.given, mend, code="invalid_address")
            return listeners.folder_of(*addresses.address_of(self.hosts))
        if self.is_named or self._profile.config is not None or self._profile.servers is None:
            return _sockets_of(self.files)
        sockets = self._sockets_in_profile()
        if len(sockets) == 1:
            return sockets.pop()
        if sockets:
            what = "several servers of the profile are running on this host"
            raise OperatorError(
                what,
                str(self._profile.path),
                "specify HOST:PORT or the CONFIG of one server",
                code="server_ambiguous",
            )
        raise OperatorError(
            "no server of the profile is running on this host, or this user cannot access it",
            str(self._profile.path),
            "run the command on a server's host, as the server's user or as root",
            code="not_running",
        )

    def on_this_host(self) -> tuple[Target, str]:
        """If SERVER is a connect string, return the first of its servers that runs on this machine,
        and its chroot. Otherwise return this target and an empty text."""
        given = self.given
        if not given or self.path is not None or not {",", "/"} & set(given):
            return self, ""
        servers, chroot = addresses.split(given)
        is_address = any(":" in server for server in servers) or addresses.is_host(servers[0])
        if not is_address:
            return self, ""
        chroot = checked(chroot.rstrip("/") or "/").rstrip("/")
        reasons = []
        for server in servers:
            try:
                listeners.folder_of(*addresses.address_of(self.with_ports(server)))
            except OperatorError as error:
                reasons.append(f"{server}: {error.what}")
            else:
                return replace(self, given=self.with_ports(server)), chroot
        raise OperatorError(
            f"none of these servers is running on this host ({'; '.join(reasons)})",
            given,
            "run the command on a server's host, as the server's user or as root",
            code="not_running",
        )

    def _sockets_in_profile(self) -> set[Path]:
        directories = set()
        for server in self.addresses:
            with suppress(OperatorError):
                directories.add(listeners.folder_of(*addresses.address_of(server)))
        return directories

    # -- its files -----------------------------------------------------------------------------

    @cached_property
    def files(self) -> Config:
        """The configuration of the server, which says where its files are. It has only the default
        settings if the server is named by an address or a data directory."""
        return self.files_with({})

    def files_with(self, settings: Mapping[str, str]) -> Config:
        """Return `files` with `settings` applied, which override the configuration as --set
        does."""
        file, directories = (
            self.source if self.is_named or "dataDir" not in settings else (None, {})
        )
        return running.load(file, {**directories, **settings})

    @property
    def source(self) -> tuple[Path | None, Mapping[str, str]]:
        """The server's CONFIG, if it has one, and the directories that override the CONFIG. Unlike
        `files`, this also works if the configuration cannot be loaded."""
        file, directories = self.source_if_any
        if self._profile.servers and not (file or directories or self._is_profile_here()):
            if self._sockets_in_profile():
                _directories_at(self.sockets)  # raises why the servers here lead to no files
            raise OperatorError(
                "this command needs a server's files, but the profile contains only addresses",
                str(self._profile.path),
                "run it on a server's host, or specify that server's CONFIG",
                code="config_required",
            )
        return file, directories

    @cached_property
    def source_if_any(self) -> tuple[Path | None, Mapping[str, str]]:
        """Like `source`, but without an error on a machine that has no server."""
        if not self.is_named:
            return self._default_source()
        path, directories = self.path, {}
        if self.given is not None and path is None:
            if ":" not in self.given and not addresses.is_host(self.given):
                mend = "specify the server's CONFIG, its data directory, or HOST:PORT"
                raise OperatorError(
                    "there is no such file or directory", self.given, mend, code="not_found"
                )
            directories = _directories_at(self.sockets)
        elif path is not None and (self.given is None or os.path.isdir(path)):  # noqa: PTH112
            with leaving_no_trace():
                directories = folders_of(path)
            path = None
        if self.log_dir is not None:
            directories["dataLogDir"] = str(self.log_dir)
        return path, directories

    @property
    def config_file(self) -> Path:
        """The CONFIG, for a command that needs more of it than the directories. It is not read."""
        is_address = self.path is None and ":" in (self.given or "")
        file = self.source[0] if self.given is None else Path(self.given)
        if file is None or is_address or on_disk.is_dir(file):
            what = "this command requires the server's configuration file"
            raise OperatorError(
                what, self.given or "", "specify the server's CONFIG", code="config_required"
            )
        return file

    def _is_profile_here(self) -> bool:
        """Whether ./zkd-data is the data of the profile's server. If no server of the profile runs
        on this host, an address of this host is taken for that server."""
        if not _has_data_here():
            return False
        if sockets := self._sockets_in_profile():
            here = configuration.load(None, {}).data_dir
            return len(sockets) == 1 and holder.holds(sockets.pop(), here)
        return any(listeners.is_this_host(addresses.address_of(one)[0]) for one in self.addresses)

    def _default_source(self) -> tuple[Path | None, Mapping[str, str]]:
        profile, service = self._profile, _service_config()
        if profile.config is not None or profile.servers is None:
            return profile.config or service, {}
        if service is not None and _is_among(service, profile.servers):
            return service, {}
        if len(directory := self._sockets_in_profile()) == 1:
            with suppress(OperatorError):  # `source` reports it, if the command needs a server
                return None, {} if self._is_profile_here() else _directories_at(directory.pop())
        if service is not None:
            raise OperatorError(
                f"the profile does not list the server of {service}",
                str(profile.path),
                "this command must run on a server's host: run it there, or specify a CONFIG",
                code="server_not_in_profile",
            )
        return None, {}

    @property
    def files_to_alter(self) -> Config:
        """`files` for a command that removes or replaces files. The service has to be named by an
        argument or by the profile's `config`, and an address does not name a server."""
        self.refuse_address()
        file = self.source[0]
        if file is not None and not self.is_named and self._profile.config is None:
            raise OperatorError(
                f"{_ALTERS} default to the service",
                "",
                f"specify {file} as CONFIG",
                code="config_required",
            )
        return self.files

    def refuse_address(self) -> None:
        """Raise OperatorError if the files were found by an address. For a command that removes
        files: an address does not tell which files the server's CONFIG keeps."""
        directories = self.source_if_any[1]
        if self.path is None and "dataDir" in directories:
            mend = f"specify the server's CONFIG, or --data {directories['dataDir']}"
            raise OperatorError(
                f"{_ALTERS} find a server by its address",
                self.given or "",
                mend,
                code="config_required",
            )

    @property
    def files_to_fill(self) -> Config:
        """`files` for a command that creates a server's files. Its default is the server that `zkd
        serve` starts in the current directory, and never the service."""
        return self.files_to_alter if self.is_named else configuration.load(None, {})

    def format_config(self) -> Config | None:
        """The configuration with the settings of snapshot formats: --config, or the CONFIG of this
        server, or the CONFIG of the default server if this user can read it."""
        if self.format_file is not None:
            return _text_of(self.format_file)
        if self.path is not None and is_configuration(self.path):
            return self.files
        with suppress(OperatorError, OSError):
            profile = self.named or named_profile(self.profile_file) or Profile()
            if (file := profile.config or _service_config()) is not None:
                return _text_of(file)
        return None

    def current_tree(self, warn: Callable[[str], None]) -> CurrentTree:
        """The tree with every change that the server has acknowledged; see `acknowledged_tree`."""
        from zkd.ops.local.acknowledged import acknowledged_tree

        return acknowledged_tree(self.files, warn)

    @contextmanager
    def history(self, *, from_backup: bool = False) -> Iterator[ArchiveHistory]:
        """The history of the server, or with `from_backup` its backup. SERVER may also be the
        directory of a backup."""
        from zkd.ops.archive.store import FolderStore
        from zkd.ops.backup.destination import configured_store
        from zkd.ops.local.histories import backup_history, server_history

        if self.stored is not None and on_disk.is_dir(self.stored):
            yield backup_history(FolderStore(self.stored))
        elif from_backup:
            yield backup_history(configured_store(self.files))
        else:
            with server_history(self.files) as history:
                yield history

    @property
    def _profile(self) -> Profile:
        """The profile that was named. Unlike `profile`, it does not depend on the server."""
        return self.named or Profile()


def _text_of(file: Path) -> Config:
    """Load a CONFIG, also on a machine that lacks the server's files."""
    return examine(file, text_only=True).valid_config(file)


def _sockets_of(config: Config) -> Path:
    from zkd.ops.local.processes import folder_of_server

    return folder_of_server(config)


def _directories_at(sockets: Path) -> dict[str, str]:
    """dataDir and dataLogDir of the server that has these sockets. Any user can start a server, so
    the data directory has to confirm what the server states."""
    stated = holder.whereabouts(sockets)
    directories = {"dataDir": stated.data_dir, "dataLogDir": stated.log_dir}
    if not _sockets_of(configuration.load(None, directories)).samefile(sockets):
        what = "another server is running on this server's data directory"
        raise OperatorError(what, stated.data_dir, "specify the server's CONFIG")
    return directories


def _service_config() -> Path | None:
    """The CONFIG of the installed service, unless the current directory has a server's data."""
    return SERVICE_CONFIG if os.access(SERVICE_CONFIG, os.F_OK) and not _has_data_here() else None


def _has_data_here() -> bool:
    try:
        return any(configuration.load(None, {}).data_dir.iterdir())
    except OSError:  # also sudo -u zkd, in the home directory of another user
        return False


def _is_among(path: Path, servers: str) -> bool:
    """Whether one of the addresses is a client port of this CONFIG on this machine."""
    try:
        config = running.load(path, {})
    except OperatorError:  # the command reports it
        return True
    ports = (config.listen_port, config.secure_listen_port)
    for server, default in product(
        addresses.split(servers)[0], (addresses.DEFAULT_PORT, addresses.DEFAULT_TLS_PORT)
    ):
        host, port = addresses.address_of(server, default)
        with suppress(OperatorError):
            if port in ports and listeners.local_addresses(host):
                return True
    return False


def _hides_default_port(config: Config) -> bool:
    """Whether another server listens at localhost:2181, where a ZooKeeper client connects."""
    is_own = addresses.DEFAULT_PORT in (config.listen_port, config.secure_listen_port)
    return not is_own and _is_default_port_taken()


def _is_default_port_taken() -> bool:
    return bool(listeners.users_at(listeners.local_addresses("localhost"), addresses.DEFAULT_PORT))
