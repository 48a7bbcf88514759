"""Records the data directory, the history and the backup of one release of zkd.

    git clone REPOSITORY old && git -C old checkout COMMIT && cd old
    PYTHONPATH=. unshare --uts --mount PYTHON ../tests/vectors/folders/record_archives.py TARGET

PYTHON has zkd's dependencies. The namespaces, which need root, give the files a neutral host name
and neutral paths. Each archive holds `data`, `backup` and `seen.json`: the whole tree at several
moments of two timelines, and the sessions that were open at the end (id, password, timeout in ms).
"""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path
from typing import Any

from tests.harness import wire
from tests.harness.trees import furnish, read_tree
from tests.harness.wire import Client
from zkd import cli, testing

ROOT = Path("/srv")
SETTINGS = {"extendedTypesEnabled": "true", "reserve.bytes": "0", "maxSessionTimeout": "600000"}
APART_S = 1.5
"""No transaction is this close to a recorded time. The history has also caught up by then."""


class Recording:
    """One server with its backup, and what its clients have seen."""

    def __init__(self, server: Any) -> None:
        self.server = server
        self.backup = server.folder / "backup"
        self.backup.mkdir()
        self.config = server.folder / "zoo.cfg"
        settings = [word for word in server._arguments()[2:] if word != "--set"]
        self.config.write_text("\n".join([*settings, f"backup.to={self.backup}", ""]))
        self.moments: dict[str, Any] = {}

    def zkd(self, command: str, *options: str) -> None:
        assert cli.main([command, str(self.config), *options]) == 0

    def write(self, name: str, count: int) -> None:
        """Change the tree, and remember the result under a name."""
        address = (self.server.host, self.server.port)
        with Client(address[1], 30.0, address[0]) as client:
            for number in range(count):
                body = wire.create(f"/{name}-{number}", name.encode(), wire.OPEN, 0)
                assert client.call(wire.CREATE, body)[0] == 0
            assert (
                client.call(wire.SET_DATA, wire.set_data("/furnished", name.encode(), -1))[0] == 0
            )
        tree = read_tree(address)
        time.sleep(APART_S)
        self.moments[name] = {
            "zxid": tree["/furnished"].stat[1],
            "time": int(time.time()),
            "tree": {
                path: [None if node.data is None else node.data.hex(), node.stat, node.acl.hex()]
                for path, node in tree.items()
            },
        }
        time.sleep(APART_S)

    def first_timeline(self) -> None:
        furnish((self.server.host, self.server.port), "/furnished")
        self.zkd("backup")
        self.write("early", 2)
        self.zkd("snapshot")
        self.write("late", 5)
        self.zkd("backup")
        self.server.stop()

    def second_timeline(self, target: Path) -> None:
        self.server.start()
        self.zkd("backup")
        self.write("second", 2)
        client = Client(self.server.port, 30.0, self.server.host, timeout_ms=600_000)
        assert client.call(wire.CREATE, wire.create("/mine", b"mine", wire.OPEN, 1))[0] == 0
        self.write("last", 1)
        self.zkd("backup")
        self.server.stop()
        session = client.session
        client.drop()
        seen = self.server.folder / "seen.json"
        sessions = [[session.session, session.password.hex(), session.timeout_ms]]
        tree = self.moments["last"]["tree"]
        seen.write_text(json.dumps({"tree": tree, "sessions": sessions, "moments": self.moments}))
        with tarfile.open(target, "w:xz", preset=9) as archive:
            archive.add(self.server.data_dir, "data")
            archive.add(self.backup, "backup")
            archive.add(seen, "seen.json")


def standalone(folder: Path) -> None:
    """A restore to the moment "early" begins the second timeline, which uses zxids again."""
    with testing.server(SETTINGS) as server:
        recording = Recording(server)
        recording.first_timeline()
        recording.zkd("restore", "--to-zxid", hex(recording.moments["early"]["zxid"]), "--replace")
        recording.second_timeline(folder / "standalone.tar.xz")


def member(folder: Path) -> None:
    """One of three. It loses its tree and its log, and the leader's snapshot begins the second
    timeline."""
    with testing.ensemble(3, settings=SETTINGS) as ensemble:
        follower = next(one for one in ensemble.members.values() if one is not ensemble.leader())
        recording = Recording(follower)
        recording.first_timeline()
        follower.start()  # a start puts the log into the history
        time.sleep(2 * APART_S)
        follower.stop()
        for pattern in ("tree-*", "transactions.*"):
            for path in follower.data_dir.glob(pattern):
                path.unlink()
        recording.second_timeline(folder / "member.tar.xz")


def main() -> None:
    if Path("/proc/self/ns/uts").readlink() == Path(f"/proc/{os.getppid()}/ns/uts").readlink():
        sys.exit("run this under `unshare --uts --mount`")
    socket.sethostname("zk.example.org")
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", ROOT], check=True)
    tempfile.tempdir = str(ROOT)
    for record in (standalone, member):
        record(Path(sys.argv[1]))


if __name__ == "__main__":
    main()
