"""The host names of this machine, which requests may have in their Host header."""

from __future__ import annotations

import socket
import threading


def add_machine_names(names: set[str]) -> None:
    """Add them to `names` as soon as they are known. A thread asks, because DNS may take long."""

    def ask() -> None:
        names.add(socket.gethostname().lower())
        names.add(socket.getfqdn().lower())

    threading.Thread(target=ask, name="host names", daemon=True).start()
