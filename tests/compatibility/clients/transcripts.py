"""Runs the programs in java/ and go/ on one ensemble, all at the same time.

A program prints a line `what: result` for each operation. With a line `? request` it asks for a
fault, or for its turn to have the ensemble for itself, and then waits for a line of input.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack
from pathlib import Path

from tests.compatibility.applications import stage
from tests.compatibility.clients import builds
from tests.compatibility.conformance.servers import SUPER_DIGEST
from tests.harness import process_tree
from tests.harness.apache import Reference
from tests.harness.servers import free_port

GO = "go-zookeeper"
CLIENTS = [*(f"java-{version}" for version in builds.JAVA_CLIENTS), GO]
WITHIN_S = 200.0
SETTINGS = {
    "maxSessionTimeout": "100000",
    "syncLimit": "40",
    "initLimit": "40",
    "znode.container.checkIntervalMs": "200",
    "reconfigEnabled": "true",
    "DigestAuthenticationProvider.superDigest": SUPER_DIGEST,
    "authProvider.sasl": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
    "fips-mode": "false",
}
JAAS = """\
Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_sam="secret"; };
Client {
    org.apache.zookeeper.server.auth.DigestLoginModule required username="sam" password="secret";
};
"""
HOSTS = "127.0.0.1 localhost 127.0.0.1/<unresolved>\n"
"""On Java 17 the client 3.4 looks up the second name in place of the address."""


class Members(stage.Members):
    apache = Reference  # starts faster than the applications' control


class Client:
    """A running program, and the lines that it has printed."""

    def __init__(self, process: asyncio.subprocess.Process, log: Path) -> None:
        self.process = process
        self.log = log
        self.lines: list[str] = []

    async def proceed(self, request: str | None) -> None:
        """Let the program run until it makes this request or ends. A failure becomes the last
        line of its transcript, so that the other programs go on."""
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        if self.process.returncode is not None:
            return
        if self.lines:
            self.process.stdin.write(b"\n")
        while line := await asyncio.wait_for(self.process.stdout.readline(), WITHIN_S):
            self.lines.append(line.decode().rstrip())
            if self.lines[-1] == f"? {request}":
                return
        status = await self.process.wait()
        self.lines.append(f"failed: {self.log.read_text()[-3000:]}" if status else "end")

    async def close(self) -> None:
        if self.process.returncode is None:
            self.process.kill()
        await self.process.communicate()


def transcripts(kind: str, directory: Path, names: Sequence[str]) -> dict[str, list[str]]:
    """What each of these clients prints with three servers of this kind."""
    (directory / "jaas.conf").write_text(JAAS)
    (directory / "hosts").write_text(HOSTS)
    jaas = {"java.security.auth.login.config": str(directory / "jaas.conf")}
    members = Members(kind * 3, folder=directory, settings=SETTINGS | jaas)
    hosts = ",".join(f"{host}:{port}" for host, port in members.addresses())
    commands = {name: _command(name, hosts, directory) for name in names}
    return asyncio.run(_play(members, commands))


def _command(name: str, hosts: str, directory: Path) -> list[str]:
    observer = f"server.9=127.0.0.1:{free_port()}:{free_port()}:observer;127.0.0.1:{free_port()}"
    if name == GO:
        return [str(builds.go_client()), hosts, f"/{name}", observer]
    version = name.removeprefix("java-")
    return [
        *builds.JVM, "-Dfile.encoding=UTF-8", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
        f"-Djava.security.auth.login.config={directory}/jaas.conf", "-Dzookeeper.fips-mode=false",
        f"-Djdk.net.hosts.file={directory}/hosts", "-cp", builds.java_client(version),
        "clients.Operations", hosts, f"/{name}", version.split(".")[1], observer,
    ]  # fmt: skip


async def _play(members: Members, commands: Mapping[str, Sequence[str]]) -> dict[str, list[str]]:
    clients: dict[str, Client] = {}

    async def proceed(request: str) -> None:
        await asyncio.gather(*(client.proceed(request) for client in clients.values()))

    async with AsyncExitStack() as stack:
        stack.push_async_callback(members.close)
        await members.start()
        for name, command in commands.items():
            clients[name] = await _start(command, members.folder / f"{name}.log")
            stack.push_async_callback(clients[name].close)
        await proceed("restart")
        await members.stop(*members.voters)
        for server in members.servers.values():
            server.spawn()
        await members.serving()
        await proceed("election")
        leader = await members.leader()
        members.kill(leader)
        await members.leader(*(sid for sid in members.voters if sid != leader))
        members.servers[leader].spawn()
        await members.serving()
        await members.caught_up()
        await proceed("turn")
        for client in clients.values():
            await client.proceed(None)
        assert not list(members.complaints())
    return {name: client.lines for name, client in clients.items()}


async def _start(command: Sequence[str], log: Path) -> Client:
    with log.open("wb") as errors:
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=errors,
            preexec_fn=process_tree.die_with_parent,
        )
    return Client(process, log)
