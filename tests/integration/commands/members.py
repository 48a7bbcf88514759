"""An ensemble whose servers are started one by one, each with its own view of the members."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.harness import wire
from tests.harness.servers import Server, free_port
from tests.harness.waiting import until
from tests.harness.words import mode

SETTINGS = {
    "initLimit": "20",
    "syncLimit": "10",
    "reconfigEnabled": "true",
    "skipACL": "yes",
    "standaloneEnabled": "false",
}


class Members:
    """Servers of one kind, each of which knows the first three and itself."""

    def __init__(self, kind: type[Server], folder: Path) -> None:
        self.kind, self.folder = kind, folder
        self.servers: dict[int, Server] = {}
        self.ports = {sid: (free_port(), free_port(), free_port()) for sid in range(1, 6)}
        self.hosts = dict.fromkeys(self.ports, "127.0.0.1")

    def line(self, sid: int, role: str = "participant") -> str:
        (quorum, election, client), host = self.ports[sid], self.hosts[sid]
        return f"{host}:{quorum}:{election}:{role};{host}:{client}"

    def start(self, *sids: int, role: str = "participant", **settings: str) -> None:
        """Start servers, and wait until they serve."""
        self.spawn(*sids, role=role, **settings)
        for sid in sids:
            asyncio.run(self.servers[sid].ready())

    def spawn(
        self,
        *sids: int,
        role: str = "participant",
        known: tuple[int, ...] = (1, 2, 3),
        **settings: str,
    ) -> None:
        """Start servers that know these and themselves. What was in their folders stays there."""
        for sid in sids:
            lines = {f"server.{other}": self.line(other) for other in known}
            lines |= {f"server.{sid}": self.line(sid, role)}
            folder = self.folder / str(sid)
            server = self.kind(
                SETTINGS | settings | lines,
                folder=folder,
                address=(self.hosts[sid], self.ports[sid][2]),
            )
            kept = [one for one in server.config.read_text().split("\n") if "clientPort" not in one]
            server.config.write_text("\n".join(kept))
            (folder / "data" / "myid").write_text(f"{sid}\n")
            self.servers[sid] = server
            server.spawn()

    def start_with(self, sid: int, file: Path) -> None:
        """Start a server on an empty disk with the configuration that was written for it."""
        folder = self.folder / file.stem
        server = self.kind(folder=folder, address=(self.hosts[sid], self.ports[sid][2]))
        text = re.sub("dataDir=.*", f"dataDir={folder}/data", file.read_text())
        server.config.write_text(re.sub("runtime.dir=.*", f"runtime.dir={folder}/run", text))
        (folder / "data" / "myid").write_text(f"{sid}\n")
        self.servers[sid] = server
        server.start()

    def age(self, sid: int, epochs: int, writes: int = 0) -> None:
        """Give a server the data from another ensemble, of which it was the only member. They have
        no identity, like Apache ZooKeeper's."""
        self.spawn(sid, known=())
        server = self.servers.pop(sid)
        asyncio.run(server.ready())
        for _ in range(epochs - 1):
            server.restart()
        with wire.Client(server.port) as client:
            for number in range(writes):
                client.call(wire.CREATE, wire.create(f"/old{number}", b"", wire.OPEN, 0))
            client.close()
        server.stop()
        for path in server.folder.rglob("identity.json"):
            path.unlink()

    def leader(self) -> int:
        def look() -> int:
            return next((s for s in self.servers if mode(self.ports[s][2]) == "leader"), 0)

        found: int = until(look)
        return found


@contextmanager
def members(kind: type[Server], folder: Path) -> Iterator[Members]:
    with ExitStack() as stack:
        found = Members(kind, folder)
        stack.callback(lambda: [server.stop() for server in found.servers.values()])
        yield found
