"""The same `reconfig` requests to an ensemble of Apache ZooKeeper and to one of zkd.

    python -m tests.compatibility.conformance.reconfigs --a apache39 --seed 7 --requests 1000

The ensembles run one after the other on the same ports. Error codes and new configurations must be
equal. Each member has to show each new configuration; zkd's members must also accept their files
after each change, and serve again after a restart of all.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from tests.compatibility.conformance import servers
from tests.compatibility.conformance.reconfig_requests import (
    ANY,
    LENIENT,
    SIDS,
    STALE,
    STRICTER,
    Generator,
    Ports,
    Request,
)
from tests.harness import wire
from tests.harness.ensemble import FOUNDING
from tests.harness.servers import Server, folder_for
from tests.harness.trees import CONFIG
from tests.harness.waiting import until
from tests.harness.words import four_letters_async
from tests.runner import CommandLine, run_program
from zkd.config import load
from zkd.testing.ports import stable_ports

MARSHALLING_ERROR, BAD_ARGUMENTS, NO_QUORUM, NO_AUTH = -5, -8, -13, -102
WELL_FORMED = (NO_QUORUM, NO_AUTH)
"""The answers to a client without rights whose request has no mistake."""
WITHIN_S = 60.0
PING_S = 0.05

Answer = tuple[int, tuple[str, ...]]
"""The error code, and the lines of the new configuration."""


@dataclass(slots=True)
class Outcome:
    """`found`: differences. `allowed`: the documented ones, by kind. `answers`: zkd's,
    by form of the request and error code."""

    found: list[str] = field(default_factory=list)
    allowed: Counter[str] = field(default_factory=Counter)
    answers: Counter[tuple[str, int]] = field(default_factory=Counter)


def compare(kind: str, seed: int, count: int, running: int = 3) -> Outcome:
    """Send `count` requests to `running` servers of `kind`, then to as many of zkd. Odd seeds allow
    several addresses; at two seeds of four an ensemble needs two voters."""
    free = iter(stable_ports(3 * len(SIDS)))
    ports = {sid: (next(free), next(free), next(free)) for sid in SIDS}
    generator = Generator(seed, ports, running)
    requests = [generator.request() for _ in range(count)]
    settings = {
        "multiAddress.enabled": str(seed % 2 == 1).lower(),
        "standaloneEnabled": str(running > 1 and seed % 4 >= 2).lower(),
    }
    with _ensemble(kind, ports, running, settings) as members:
        expected = list(_answers(members, requests))
    outcome = Outcome()
    with _ensemble("zkd", ports, running, settings) as members:
        with contextlib.closing(_answers(members, requests)) as answers:
            for number, (request, theirs) in enumerate(zip(requests, expected, strict=True)):
                ours = next(answers)
                outcome.answers[request.form, ours[0]] += 1
                if reason := _allowed(request, theirs[0], ours[0]):
                    outcome.allowed[reason] += 1
                elif ours != theirs:
                    outcome.found.append(f"{number}: {request}\n  {kind}: {theirs}\n  zkd: {ours}")
                    if 0 in (ours[0], theirs[0]):
                        return outcome  # the ensembles differ from here on
                if ours[0] == 0:
                    for member in members:
                        load(member.config)
        _restart(members)
        outcome.found += [line for member in members for line in member.complaints()]
    return outcome


def _allowed(request: Request, theirs: int, ours: int) -> str:
    """Why two different error codes are no fault; empty if they are one, or are equal."""
    if (theirs, ours) == (MARSHALLING_ERROR, BAD_ARGUMENTS):
        return "-8 in place of -5"
    if request.differs == STRICTER and theirs in WELL_FORMED and ours == BAD_ARGUMENTS:
        return STRICTER
    if request.differs == LENIENT and theirs == BAD_ARGUMENTS and ours in WELL_FORMED:
        return LENIENT
    return ""


@contextlib.contextmanager
def _ensemble(
    kind: str, ports: Ports, running: int, more: dict[str, str]
) -> Iterator[list[Server]]:
    """Servers that serve; the last one leads, because it is among the first majority."""
    settings = servers.SETTINGS | FOUNDING | more
    settings |= {"tickTime": "2000", "initLimit": "30", "syncLimit": "15"}
    settings["reconfigEnabled"] = "true"
    for sid in range(1, running + 1):
        settings[f"server.{sid}"] = "127.0.0.1:{}:{};127.0.0.1:{}".format(*ports[sid])
    with folder_for("reconfigs") as folder, contextlib.ExitStack() as stack:
        members = []
        for sid in range(1, running + 1):
            address = ("127.0.0.1", ports[sid][2])
            members.append(servers.KINDS[kind](settings, folder=folder / str(sid), address=address))
            (folder / str(sid) / "data" / "myid").write_text(f"{sid}\n")
            stack.callback(members[-1].kill)
        late = (running - 1) // 2
        _start(members[late:])
        _start(members[:late])
        assert _mode(members[-1]) == "leader"
        try:
            yield members
        except BaseException:
            print(*(member.tail() for member in members), sep="\n----\n")
            raise


def _start(members: Sequence[Server]) -> None:
    for member in members:
        member.spawn()
    for member in members:
        asyncio.run(member.ready())


def _restart(members: Sequence[Server]) -> None:
    before = until(lambda: _shown(members[-1]))
    for member in members:
        member.stop()
    _start(members)
    _settle(members, before, leads=False)


def _answers(members: Sequence[Server], requests: Sequence[Request]) -> Iterator[Answer]:
    """Send each request to the leader when all members have the result of the last one."""
    port = members[-1].port
    with (
        wire.Client(port, WITHIN_S, timeout_ms=40_000) as admin,
        wire.Client(port, WITHIN_S, timeout_ms=40_000) as anybody,
        _awake(port),
    ):
        admin.ask(wire.AUTH, wire.auth("digest", servers.SUPER_PASSWORD.encode()))
        text = admin.ask(wire.GET_DATA, wire.watched(CONFIG)).string()
        for request in requests:
            version = int(text.rpartition("=")[2], 16)
            version = {ANY: -1, STALE: version - 1}.get(request.version, version)
            parts = (request.joining, request.leaving, request.members)
            body = b"".join(map(wire.text, parts)) + wire.long(version)
            err, reply = (admin if request.rights else anybody).call(wire.RECONFIG, body)
            (anybody if request.rights else admin).call(wire.PING)
            if err:
                yield err, ()
                continue
            answer = wire.Body(reply)
            text, stat = answer.string(), answer.stat()
            assert (stat.version, stat.mzxid) == (-1, int(text.rpartition("=")[2], 16))
            _settle(members, text, leads=True)
            yield 0, _lines(text)


@contextlib.contextmanager
def _awake(port: int) -> Iterator[None]:
    """Apache ZooKeeper 3.8.0 may not notice a commit until another request comes
    (ZOOKEEPER-4537)."""
    ended = threading.Event()

    def ping() -> None:
        with wire.Client(port, WITHIN_S, timeout_ms=40_000) as client:
            while not ended.wait(PING_S):
                client.call(wire.PING)

    thread = threading.Thread(target=ping)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def _settle(members: Sequence[Server], text: str, *, leads: bool) -> None:
    """Wait until the members show this configuration, each in its role. `leads`: the last member
    has just answered with it."""
    for sid, member in enumerate(members[:-1] if leads else members, 1):
        observes = re.search(rf"^server\.{sid}=.*:observer", text, re.M) is not None

        def has_it(member: Server = member, observes: bool = observes) -> bool:
            mode = _mode(member)
            in_role = bool(mode) and (mode == "observer") == observes
            return in_role and _lines(_shown(member)) == _lines(text)

        until(has_it, WITHIN_S, lambda sid=sid: f"server {sid} does not show {text}")


def _mode(member: Server) -> str:
    found = re.search(
        r"^Mode: (\w+)", asyncio.run(four_letters_async(member.address, "srvr")), re.M
    )
    return found[1] if found else ""


def _shown(member: Server) -> str:
    """The member's /zookeeper/config after a sync; empty while it does not serve."""
    try:
        with wire.Client(member.port, 3.0) as client:
            client.call(wire.SYNC, wire.text("/"))
            text = client.ask(wire.GET_DATA, wire.watched(CONFIG)).string()
            client.close()
    except OSError, wire.ServerSilent:
        return ""
    return text


def _lines(text: str) -> tuple[str, ...]:
    """A configuration without its version, with short IPv6 addresses, and in a defined order."""
    short = text.replace("[0:0:0:0:0:0:0:1]", "[::1]").replace("[0:0:0:0:0:0:0:0]", "[::]")
    short = re.sub(r"(\[::1\]:\d+:\d+)\|(127\.0\.0\.1:\d+:\d+)", r"\2|\1", short)
    return tuple(sorted(short.split("\n")[:-1]))


def main(command: CommandLine) -> bool:
    command.option("--a", servers.REFERENCE, "the reference", choices=("apache", "apache39"))
    command.option("--seed", [], "default: 0 to 3", type=int)
    command.option("--requests", 1000, "for each seed")
    command.option("--servers", 3, "the size of each ensemble", choices=(1, 3))
    given = command.parse_args()
    command.require(servers.missing(given.a))
    failed = False
    for seed in given.seed or range(4):
        outcome = compare(given.a, seed, given.requests, given.servers)
        codes: Counter[int] = Counter()
        for (_, err), count in outcome.answers.items():
            codes[err] += count
        print(f"{given.a}, seed {seed}: {len(outcome.found)} differences", *outcome.found, sep="\n")
        print(f"  answers {dict(codes)}\n  allowed {dict(outcome.allowed)}", flush=True)
        failed = failed or bool(outcome.found)
    return not failed


if __name__ == "__main__":
    run_program(main)
