"""The drill of docs/restore.md, timed: clients write for an hour, a subtree is deleted, found in
the history and brought back, while the clients continue to write.

    python -m tests.performance.bench.drill --minutes 60 --rate 500

One write in ten goes to the subtree until it is deleted. Exit status 1 if it comes back otherwise
than it was, or if a write of the clients fails.
"""

from __future__ import annotations

import json
import random
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.harness import wire
from tests.harness.ensemble import Ensemble
from tests.harness.moments import content, served
from tests.runner import CommandLine, run_program
from zkd.testing import Server

BATCH = 100


class Clients:
    """Random sets at a rate, in /b and, while `in_shop` is set, in /shop."""

    def __init__(self, port: int, znodes: int, rate: int) -> None:
        self.writes = 0
        self.longest_s = 0.0
        """The longest time that a batch has taken since this was last set to 0."""
        self.in_shop = self.go_on = True
        self.batch = threading.Lock()
        self._port, self._znodes, self._rate = port, znodes, rate
        with wire.Client(port, 60) as client:
            for top in ("/shop", "/b"):
                paths = [top, *(f"{top}/{group}" for group in range(100))]
                paths += [f"{top}/{number % 100}/{number}" for number in range(znodes)]
                for at in range(0, len(paths), BATCH):
                    creates = [
                        wire.create(one, b"", wire.OPEN, 0) for one in paths[at : at + BATCH]
                    ]
                    client.ask(wire.MULTI, wire.multi((wire.CREATE, one) for one in creates))

    def run(self) -> None:
        dice = random.Random(1)
        began = time.monotonic()
        with wire.Client(self._port, 60) as client:
            while self.go_on:
                with self.batch:
                    sent = time.monotonic()
                    for _ in range(BATCH):
                        number = dice.randrange(self._znodes)
                        top = "/shop" if self.in_shop and dice.random() < 0.1 else "/b"
                        data = json.dumps({"item": number, "stock": dice.randbytes(37).hex()})
                        path = f"{top}/{number % 100}/{number}"
                        client.begin(wire.SET_DATA, wire.set_data(path, data.encode(), -1))
                    assert not any(client.next().err for _ in range(BATCH))
                    self.longest_s = max(self.longest_s, time.monotonic() - sent)
                    self.writes += BATCH
                time.sleep(max(0.0001, began + self.writes / self._rate - time.monotonic()))


def typed(*arguments: object) -> list[str]:
    """Run `zkd`, and print the command with its time; the lines of its output."""
    began = time.monotonic()
    command = [sys.executable, "-m", "zkd", *map(str, arguments)]
    lines = subprocess.run(
        command, stdout=subprocess.PIPE, text=True, check=True
    ).stdout.splitlines()
    print(f"{time.monotonic() - began:6.1f} s  zkd {' '.join(command[3:])}")
    print("".join(f"          {line}\n" for line in lines[-1:]), end="")
    return lines


def drill(server: Server, clients: Clients) -> bool:
    """Delete /shop and bring it back; whether it is as it was."""
    data: Path = server.data_dir
    with clients.batch:
        clients.in_shop = False
    before = content(served(server.port), "/shop")
    typed("shell", "-s", server.hosts, "--auth", "digest:ops:secret", "-y", "deleteall", "/shop")
    clients.longest_s, began = 0.0, time.monotonic()
    session = typed("history", "/shop", data, "--op", "delete")[-1].split()[3]
    first = typed("history", "/shop", data, "-R", "--op", "delete", "--session", session)[
        1
    ].split()[1]
    typed("restore", "--data", data, "--path", "/shop", "--before", first, "--plan")
    typed("restore", "--data", data, "--path", "/shop", "--before", first)
    print(f"{time.monotonic() - began:6.1f} s  from the first question to the restored subtree")
    size = sum(path.stat().st_size for path in (data / "history").iterdir())
    print(f"{clients.writes} writes, {size >> 20} MB of history, {len(before)} znodes restored")
    print(f"the clients' slowest {BATCH} writes meanwhile: {clients.longest_s * 1000:.0f} ms")
    return content(served(server.port), "/shop") == before


def main(command: CommandLine) -> bool:
    command.option("--minutes", 60.0, "of writes before the deletion")
    command.option("--rate", 500, "writes a second")
    command.option("--znodes", 10_000, "in the subtree")
    options = command.parse_args()
    with Ensemble(3, tickTime=2000) as ensemble, ThreadPoolExecutor(1) as pool:
        follower = next(one for sid, one in ensemble.servers.items() if sid != ensemble.leader())
        clients = Clients(follower.port, options.znodes, options.rate)
        running = pool.submit(clients.run)
        try:
            time.sleep(options.minutes * 60)
            equal = drill(follower, clients)
        finally:
            clients.go_on = False
        running.result()
    print("the subtree is as it was" if equal else "THE SUBTREE DIFFERS")
    return equal


if __name__ == "__main__":
    run_program(main)
