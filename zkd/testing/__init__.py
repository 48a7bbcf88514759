"""Temporary zkd servers and ensembles for testing your own software.

    import zkd.testing

    with zkd.testing.server(tickTime=500) as zookeeper:
        client = zookeeper.client()
        client.create("/a")

With pytest, no import is needed: the fixtures `zookeeper` and `zookeeper_ensemble` are available
once zkd is installed (see `zkd.testing.plugin`). Because every pytest run then loads this module,
it imports the server only when a test requests one.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from zkd.testing.auth_contract import AuthCase, AuthProviderContract
    from zkd.testing.members import Ensemble, Member
    from zkd.testing.metrics_contract import MetricsCase, MetricsExporterContract
    from zkd.testing.observer_contract import CommitObserverContract, ObserverCase
    from zkd.testing.snapshot_contract import SnapshotCase, SnapshotFormatContract
    from zkd.testing.throwaway import Server, ServerFailed

__all__ = [
    "AuthCase",
    "AuthProviderContract",
    "CommitObserverContract",
    "Ensemble",
    "Member",
    "MetricsCase",
    "MetricsExporterContract",
    "ObserverCase",
    "Server",
    "ServerFailed",
    "SnapshotCase",
    "SnapshotFormatContract",
    "ensemble",
    "server",
]

_CLASSES_OF_MODULE = {
    "auth_contract": ("AuthCase", "AuthProviderContract"),
    "members": ("Ensemble", "Member"),
    "metrics_contract": ("MetricsCase", "MetricsExporterContract"),
    "observer_contract": ("CommitObserverContract", "ObserverCase"),
    "snapshot_contract": ("SnapshotCase", "SnapshotFormatContract"),
    "throwaway": ("Server", "ServerFailed"),
}


def __getattr__(name: str) -> Any:
    """Import a class on first use."""
    for module, classes in _CLASSES_OF_MODULE.items():
        if name in classes:
            return getattr(import_module(f"{__name__}.{module}"), name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def server(
    settings: Mapping[str, object] | None = None, /, **more: object
) -> AbstractContextManager[Server]:
    """Return a context manager that runs a standalone server on a free loopback port.

    Settings use the key names of zoo.cfg. Pass them as keyword arguments, or in a dict if a name is
    not an identifier ({"4lw.commands.whitelist": "srvr"}). The server is ready when the context is
    entered. It is stopped and its temporary data directory is removed when the context exits, or
    when this process is killed.

    The thread that enters the context must outlive the server, because the kernel treats the exit
    of that thread as the death of the server's parent. Raises ServerFailed if the server does not
    start.
    """
    from zkd.testing.throwaway import Server

    return Server({**(settings or {}), **more})


def ensemble(
    voters: int,
    /,
    observers: int = 0,
    settings: Mapping[str, object] | None = None,
    *,
    ports: Sequence[int] = (),
    **more: object,
) -> AbstractContextManager[Ensemble]:
    """Return a context manager that runs an ensemble on loopback, with temporary directories.

    Voters have the server IDs 1 to `voters`, and observers have the following IDs. Settings are
    passed as for `server` and apply to all members. The notes on threads and errors in `server`
    also apply. All members are serving when the context is entered.

    `ports` lists one client port per member in server ID order; by default, free ports are chosen.
    Raises ValueError if the number of ports is wrong.
    """
    from zkd.testing.members import Ensemble

    return Ensemble(voters, observers, {**(settings or {}), **more}, ports)
