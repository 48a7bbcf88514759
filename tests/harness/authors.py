"""The authors of changes as a member shows them, and as it has stored them."""

from __future__ import annotations

import json
import re
from contextlib import closing
from pathlib import Path
from typing import Any

from click.testing import CliRunner

from tests.harness import wire
from tests.harness.waiting import until
from zkd.cli.history import history
from zkd.ops.archive.history import ArchiveHistory
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.archive.timeline import timelines
from zkd.storage.txnlog.log import MAX_ZXID

Author = tuple[str, str, int]
"""The host, the identity and the server."""


def create(client: wire.Client, path: str) -> None:
    client.ask(wire.CREATE, wire.create(path, b"", wire.OPEN, 0))


def log_in(client: wire.Client, user: str) -> None:
    client.begin(wire.AUTH, wire.auth("digest", f"{user}:secret".encode()))
    assert client.next().err == 0


def moved(client: wire.Client, port: int, source: str) -> wire.Client:
    """The client's session on another connection."""
    client.drop()
    session = client.session
    return wire.Client(port, source=source, session=session.session, password=session.password)


def shown(server: object, *options: str) -> dict[str, Author | str]:
    """Return the author that `zkd history` prints for each path. For an unknown author, return the
    reason's code and the servers that the reason names, such as "no_answer 2"."""
    arguments = ["/", str(server), "-R", "--op", "create", "--json", *options]
    done = CliRunner().invoke(history, arguments, catch_exceptions=False)
    return {
        one["path"]: _reason(one)
        or (one["address"].partition(":")[0], one["identity"], one["server"])
        for one in map(json.loads, done.stdout.splitlines())
    }


def _reason(change: dict[str, Any]) -> str:
    if change["author_unknown"] is None:
        return ""
    servers = re.findall(r"server (\d+)", change["author_unknown"])
    return " ".join([change["author_unknown_code"], *servers[:1]])


def stored(data_dir: Path) -> dict[str, Author | None]:
    """By path: the author that a member's own files name."""
    with closing(ServerTimeline(data_dir, data_dir, MAX_ZXID)) as present:
        earlier = [one for one in timelines(present.store) if one.name != present.name]
        return {
            one.path: (who := one.caller)
            and (who.address.partition(":")[0], who.identity, who.server)
            for one in ArchiveHistory([*earlier, present], "").changes("/", recursive=True)
            if one.op == "create"
        }


def wait_until_stored(data_dir: Path, authors: dict[str, Author]) -> None:
    until(lambda: authors.items() <= stored(data_dir).items(), why=lambda: stored(data_dir))


def wait_until_shown(server: object, authors: dict[str, Author | str], *options: str) -> None:
    until(
        lambda: authors.items() <= shown(server, *options).items(),
        why=lambda: shown(server, *options),
    )
