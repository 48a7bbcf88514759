"""What logins by plugins cost, and whether a server without them is as fast as an earlier release.

    python -m tests.performance.bench.logins --before ../0.8.0/.venv/bin/python --members 3

A client with a plugin's login is compared with an anonymous client on open znodes, and with a
digest login on znodes that an ACL protects. The two sides of a pair run at the same time and share
the cores, because runs in turn differ by more than the 10% that is to be measured.
"""

from __future__ import annotations

import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace

import click

from tests.harness.plugins import installed
from tests.integration.logins.identity_provider import IdentityProvider
from tests.integration.logins.slapd import Slapd
from tests.performance.bench import compare, servers
from tests.performance.bench.compare import Contender, Row
from tests.performance.bench.generator import Case, Timing, build, parse_case, run

CASES = ("get@64x1:100:1000", "set@64x1:100:1000")


def client(server: Contender, name: str, login: str, acl: str = "world:anyone") -> Contender:
    """The same servers for a client that logs in, and that has znodes of its own with this ACL."""
    return replace(server, name=name, options=("--root", f"/{name}", "--auth", login, "--acl", acl))


def pairs(stack: ExitStack, members: int, before: str | None) -> list[tuple[Contender, Contender]]:
    """Start the servers. The first of each pair is the reference."""

    def start(name: str, command: list[str], settings: dict[str, str]) -> Contender:
        return stack.enter_context(servers.ensemble(name, [command] * members, settings))

    directory, provider = stack.enter_context(Slapd()), stack.enter_context(IdentityProvider())
    directory.add_user("app", "secret")
    directory.set_group("ops", "app")
    path = os.pathsep.join(str(installed(name)) for name in ("zkd-auth-ldap", "zkd-auth-oidc"))
    with_plugins = ["env", f"PYTHONPATH={path}", *servers.zkd_command()]
    plain = start("plain", servers.zkd_command(), {})
    plugins = start("plugins", with_plugins, directory.settings() | provider.settings())
    digest = client(plain, "digest-acl", "digest:app:secret", "auth:")
    token = provider.token("app", ["ops"], lasts_s=86400)
    found = [
        (plain, client(plugins, "ldap-open", "ldap:app:secret")),
        (digest, client(plugins, "ldap-acl", "ldap:app:secret", "ldap:@ops")),
        (digest, client(plugins, "oidc-acl", f"oidc:{token}", "oidc:@ops")),
    ]
    if before:
        found.insert(0, (start("before", [before, "-I", "-m", "zkd", "serve"], {}), plain))
    return found


def together(pair: tuple[Contender, Contender], case: Case, timing: Timing, rounds: int) -> Row:
    """Run a case on both sides at once, `rounds` times. The sides take turns to start first."""
    row = Row(case, {one.name: [] for one in pair})

    def measure(one: Contender) -> None:
        result = run(one.servers, case, timing, pids=one.pids, options=one.options)
        row.runs[one.name].append(result)

    with ThreadPoolExecutor(2) as threads:
        for number in range(rounds):
            list(threads.map(measure, reversed(pair) if number % 2 else pair))
    return row


@click.command(help=__doc__.split("\n\n", 1)[0])
@click.option("--before", metavar="PYTHON", help="The Python of an earlier release, compiled.")
@click.option("--members", default=1, show_default=True)
@click.option("--rounds", default=9, show_default=True)
@click.option("--seconds", default=2.0, show_default=True)
def main(before: str | None, members: int, rounds: int, seconds: float) -> None:
    build()
    began, timing, bad = time.time(), Timing(seconds, 0.2), 0
    with ExitStack() as stack:
        for base, other in pairs(stack, members, before):
            rows = [together((base, other), parse_case(case), timing, rounds) for case in CASES]
            click.echo(compare.table(rows, base.name, other.name) + "\n")
            bad += sum(row.bad for row in rows)
    click.echo(f"{rounds} rounds of {seconds:g} s, both sides at once; {time.time() - began:.0f} s")
    sys.exit(1 if bad else 0)


if __name__ == "__main__":
    main()
