"""An application beside a page's commands: a kazoo client that holds a lock and writes.

    python3 -m tests.project.systemd.application HOSTS PATH

Files in the current directory control it. It creates NAME.ready when it has written, where NAME is
the last part of PATH. It moves to the servers in NAME.hosts, and removes that file once it has
written there. When NAME.stop exists, it stores a JSON report in NAME.json, and ends.
"""

from __future__ import annotations

import json
import socket
import sys
import time
from contextlib import suppress
from pathlib import Path

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.handlers.threading import KazooTimeoutError

SESSION_S = 120
"""Outlasts two restarts on a very busy machine."""
PAUSE_S = 0.5
"""A longer wait for a write is reported as a pause."""


class Application:
    def __init__(self, hosts: str, path: str) -> None:
        retry = {"max_tries": -1, "delay": 0.1, "backoff": 1}
        self.client = KazooClient(hosts, timeout=SESSION_S, connection_retry=retry)
        self.client.start(60)
        self.path = path
        self.client.ensure_path(f"{path}/writes")
        self.session = 0
        self.tokens: list[int] = []
        """The fencing token of the lock, once for each session."""
        self.acknowledged: list[str] = []
        self.times: list[float] = []

    def write(self) -> None:
        """Write once. A new session first takes the lock, and registers."""
        with suppress(KazooException, KazooTimeoutError):
            write = self.client.create_async(f"{self.path}/writes/", sequence=True)
            self.acknowledged.append(write.get(timeout=1).rpartition("/")[2])
            self.times.append(time.monotonic())
            if (session := (self.client.client_id or [self.session])[0]) != self.session:
                lock = self.client.Lock(f"{self.path}/lock")
                assert lock.acquire(timeout=60)
                self.client.create(f"{self.path}/online", ephemeral=True)
                self.tokens.append(self.client.exists(f"{lock.path}/{lock.node}").czxid)
                self.session = session

    def move(self, hosts: str) -> None:
        """kazoo uses new hosts only when it has lost or tried all of the earlier ones."""
        self.client.set_hosts(hosts)
        wanted = {socket.gethostbyname(host) for host, _ in self.client.hosts}
        while True:
            count = len(self.acknowledged)
            while len(self.acknowledged) == count:
                self.write()
            connection = self.client._connection._socket
            if connection.getpeername()[0] in wanted:
                return
            connection.shutdown(socket.SHUT_RDWR)

    def report(self) -> dict[str, object]:
        self.client.sync(self.path)
        locks = [f"lock/{name}" for name in self.client.get_children(f"{self.path}/lock")]
        owners = [self.client.exists(f"{self.path}/{name}") for name in (*locks, "online")]
        stored = self.client.get_children(f"{self.path}/writes")
        waits = (after - before for before, after in zip(self.times, self.times[1:], strict=False))
        return {
            "sessions": len(self.tokens),
            "tokens_grow": self.tokens == sorted(set(self.tokens)),
            "holds": [stat.ephemeralOwner for stat in owners] == [self.session] * 2,
            # a lost write would also let its sequence number appear twice
            "lost": len(self.acknowledged) - len(set(self.acknowledged).intersection(stored)),
            "writes": len(self.acknowledged),
            "pauses_s": [round(wait, 1) for wait in waits if wait > PAUSE_S],
        }


def main(hosts: str, path: str) -> None:
    name = Path(Path(path).name)
    application = Application(hosts, path)
    while not name.with_suffix(".stop").exists():
        application.write()
        if application.tokens:
            name.with_suffix(".ready").touch()
        if (moved := name.with_suffix(".hosts")).exists() and (given := moved.read_text().strip()):
            application.move(given)
            moved.unlink()
        time.sleep(0.02)  # the pace of the load
    name.with_suffix(".json").write_text(json.dumps(application.client.retry(application.report)))
    application.client.stop()
    application.client.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
