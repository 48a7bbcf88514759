"""SIGHUP: what may change while a server runs, does, in every process; the rest is told.

Every key that the table calls reloadable is changed at once, and where one can be seen from outside
its effect is looked at.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness import wire
from tests.harness.errors import codes_in
from tests.harness.process_tree import processes
from tests.harness.servers import free_port
from tests.harness.waiting import until
from tests.harness.words import four_letters
from zkd.base.jute.protocol import Err
from zkd.config import keys
from zkd.config.keys import is_pending

FIRST = {
    "clientPortAddress": "127.0.0.1",
    "frontends": "2",
    "admin.enableServer": "false",
    "4lw.commands.whitelist": "ruok",
    "maxClientCnxns": "100",
}


class Served:
    """A server of a file, which a test rewrites."""

    def __init__(self, folder: Path) -> None:
        self.port = free_port()
        self.collector = f"http://127.0.0.1:{free_port()}"
        self.folder = folder
        self.path = folder / "zoo.cfg"
        self.log = folder / "log"
        self.write()
        with self.log.open("wb") as out:
            command = [sys.executable, "-m", "zkd", "serve", str(self.path)]
            self.process = subprocess.Popen(command, stdout=out, stderr=out)
        until(lambda: "server.ready" in self.told())

    def told(self) -> str:
        return self.log.read_text()

    def write(self, **changes: str) -> None:
        own = {"clientPort": str(self.port), "dataDir": str(self.folder / "data")}
        own["plugin.traces.otlp.endpoint"] = self.collector
        lines = [f"{key}={value}" for key, value in (own | FIRST | changes).items()]
        self.path.write_text("\n".join(lines) + "\n")

    def reload(self, event: str = "reload.done") -> str:
        """The line that the server logs when it has reloaded, or why it has not."""
        before = self.told()
        os.kill(self.process.pid, signal.SIGHUP)
        until(lambda: event in self.told()[len(before) :])
        text = self.told()[len(before) :]
        return next(line for line in text.splitlines() if event in line)

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(10)


@pytest.fixture(name="served")
def _served(tmp_path: Path) -> Iterator[Served]:
    served = Served(tmp_path)
    try:
        yield served
    finally:
        served.stop()


def test_limits_and_whitelists_change_at_once_in_every_front_end(served: Served) -> None:
    assert "not in the whitelist" in four_letters(served.port, "stat")
    changes = {
        "4lw.commands.whitelist": "ruok,stat",
        "4lw.operators": "*",
        "maxClientCnxns": "2",
        "slow.request.ms": "0",
        "watch.limit.connection": "1",
        "flush.interval": "20ms",
    }
    served.write(**changes)
    line = served.reload()
    assert [key for key in changes if key not in line] == []
    for _ in range(8):  # both front-ends have heard of it by the time that one of them says so
        until(lambda: "Mode: standalone" in four_letters(served.port, "stat"))
    # A word that is answered counts in the other front-end for a moment more.
    clients = [until(lambda: wire.Client(served.port)) for _ in range(2)]
    until(lambda: refused(served))
    client = clients[0]
    assert client.call(wire.CREATE, wire.create("/n", b"", wire.OPEN, 0))[0] == 0
    until(lambda: "request.slow" in served.told())
    assert client.call(wire.EXISTS, wire.watched("/n", 1))[0] == 0
    assert client.call(wire.EXISTS, wire.watched("/other", 1))[0] == Err.QUOTA_EXCEEDED
    for one in clients:
        one.close()


def refused(served: Served) -> bool:
    connection = wire.Wire(served.port)
    connection.send(wire.connect_request())
    closed = connection.receive() is None
    connection.drop()
    return closed


def test_what_needs_a_restart_is_told_and_a_fault_changes_nothing(served: Served) -> None:
    served.write(tickTime="1234", maxClientCnxns="2")
    assert "tickTime" in served.reload("reload.needs_restart")
    served.write(tickTime="soon", maxClientCnxns="1")
    assert "tickTime" in served.reload("reload.refused")
    for key, text in {"snapshot.keep.manual": "3M", "console.write": "no"}.items():
        served.write(**{key: text}, maxClientCnxns="1")
        line = served.reload("reload.refused")
        assert (codes_in(line), key in line) == (["invalid_value"], True)
    served.path.unlink()
    assert codes_in(served.reload("reload.refused")) == ["not_found"]
    clients = [wire.Client(served.port) for _ in range(2)]
    until(lambda: refused(served))
    assert clients[0].call(wire.CREATE, wire.create("/n", b"", wire.OPEN, 0))[0] == 0
    assert clients[1].call(wire.EXISTS, wire.watched("/n"))[0] == 0
    for one in clients:
        one.close()


def test_every_reloadable_key_changes_at_once_and_the_server_goes_on(served: Served) -> None:
    """All of them together; a process that is started afterwards has them, too."""
    (served.folder / "log.yaml").write_text("level: debug\n")
    (served.folder / "shop.yaml").write_text("znodes: {/shop: {acl: 'world:anyone:r'}}\n")
    special = {
        "acl.trial": str(served.folder / "shop.yaml"),
        "enforce.auth.trial": "digest",
        "enforce.auth.schemes": "ip",
        "log.config": str(served.folder / "log.yaml"),
        "4lw.loopback.networks": "127.0.0.0/8",
        "address.connections.rate": "1000",
        "address.requests.rate": "1000",
        "address.rate.exempt": "10.0.0.0/8",
        "trusted.proxies": "10.0.0.0/8",
        "4lw.loopback.whitelist": "ruok",
        "4lw.commands.whitelist": "ruok,stat",
        "4lw.operators": "*",
        "autopurge.purgeInterval": "2h",
        "history.retain": "1d",
        "console.login.timeout": "1h",
        "tenant.*": "/shop",
        "acl.default.*": "/shop",
        **dict.fromkeys(("role.monitor", "role.backup", "role.admin"), "sasl:ops"),
        # A busy machine takes more than the 77 ms of the other keys to open a session.
        "nio.sessionlessCnxnTimeout": "7777",
        "throttled_op_wait_time": "7777",
    }
    wanted = [key for key in keys.TABLE if key.reloadable and not is_pending(key)]
    wanted = [key for key in wanted if key.name != "sessionRequireClientSASLAuth"]  # has no users
    changes = {key.name: special.get(key.name) or another(key) for key in wanted}
    examples = {"tenant.*": "tenant.shop.paths", "acl.default.*": "acl.default.shop.path"}
    lines = {examples.get(name, name): text for name, text in changes.items()}
    lines["acl.default.shop.acl"] = "ip:127.0.0.1:cdrwa"
    served.write(**lines)
    line = served.reload()
    assert [key for key in changes if key not in line] == []
    front_end = processes(served.process.pid)["frontend 1"]
    os.kill(front_end, signal.SIGKILL)
    until(lambda: served.told().count("frontend.joined") >= 1)
    for _ in range(4):
        until(lambda: "Mode: standalone" in four_letters(served.port, "stat"))
    client = wire.Client(served.port)
    assert client.call(wire.CREATE, wire.create("/n", b"", wire.OPEN, 0))[0] == 0
    client.close()
    assert served.told().count("process.died") == 1


def another(key: keys.Key) -> str:
    """A value that is not the default."""
    if isinstance(key.default, bool):
        return "false" if key.default else "true"
    return "0.5" if isinstance(key.default, float) else "77"
