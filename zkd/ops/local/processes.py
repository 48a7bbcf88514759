"""Queries a running server's processes over the bus, for an operator on the same machine.

The directory of the server's sockets belongs to its user alone, so whoever may open them may also
ask; no word needs to be on a whitelist. Works with the queries of zkd/base/bus/queries.py only.
"""

from __future__ import annotations

import glob
import itertools
import os
import re
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import Final

from zmq import ZMQError

from zkd.base import on_disk, releases
from zkd.base.bus.bus import Bus
from zkd.base.bus.messages import decode
from zkd.base.bus.open_queries import ANSWER_LIMIT_S, OpenQueries
from zkd.base.bus.places import place
from zkd.base.bus.queries import AskMembers, Flush, Query, Reply, Statistics
from zkd.base.errors import OperatorError
from zkd.base.jute.member_questions import pack_question, read_answer
from zkd.config import Config
from zkd.config.holder import SETTINGS
from zkd.config.runtime import of_a_running_server
from zkd.ops.archive.callers import Caller

CALLERS_WITHIN_S: Final = 2.0
TREE_AGE_S: Final = 2.0
"""How far the tree file may be behind for a reader, and so the least time between the flushes that
readers cause."""
FLUSH_WITHIN_S: Final = 5.0
FLUSH_POLL_S: Final = 0.05
RELEASE_WITHIN_S: Final = 1.0
"""How long a query is delayed by the question for the server's release, if nobody answers it."""
_SOCKET = re.compile(r"(frontend-\d+|peer|storage|admin)\.(\d+)")
_LAUNCHES: Final = itertools.count()
"""Numbers for the inboxes of queries. Each query has its own inbox, so that threads can ask at the
same time."""

Wait = Callable[[float, Collection[str]], dict[str, Reply]]
"""Waits for the named processes, and returns all answers so far. The timeout is in seconds, counted
from the query."""


def living(runtime_dir: Path, *kinds: str) -> dict[str, int]:
    """The newest launch of every process that has a socket, or of the processes of these kinds."""
    launches: dict[str, int] = {}
    for file in glob.glob("*", root_dir=runtime_dir):  # noqa: PTH207  see `_asking`
        if match := _SOCKET.fullmatch(file):
            name = match[1].replace("-", " ")
            if not kinds or name.split(" ")[0] in kinds:
                launches[name] = max(launches.get(name, 0), int(match[2]))
    return launches


def ask(config: Config, kinds: tuple[str, ...], query: Query) -> dict[str, Reply]:
    """The answers of the processes of these kinds, by name. OperatorError unless all answer."""
    return ask_at(folder_of_server(config), kinds, query)


def may_be_member(config: Config) -> bool:
    """Whether a server may be a member of an ensemble. Without a CONFIG, only myid suggests it."""
    return config.distributed or (
        config.source is None and on_disk.exists(config.data_dir / "myid")
    )


def committed_of(config: Config) -> int | None:
    """Return a member's last committed zxid, or None unless the member serves and answers. A server
    that is known to be standalone is not asked. The log may not have that zxid yet; see
    `wait_for_log`. Raises OperatorError if the member is too old."""
    if not may_be_member(config):
        return None
    try:
        answers = ask(config, ("frontend",), Statistics()).values()
    except (OperatorError, OSError, ZMQError) as error:
        if getattr(error, "code", "") == "release_too_old":  # its files may lack recent commits
            raise
        return None
    return max(
        (int(answer["applied"]) for answer in answers if answer.get("serving")), default=None
    )


def refresh_tree_file(
    config: Config, within_s: float = FLUSH_WITHIN_S, age_s: float = TREE_AGE_S
) -> bool:
    """Wait until the tree file has all changes older than `age_s`, for a reader that does not
    replay the log. Returns False after `within_s`, or if storage is stopped or does not answer."""
    deadline = time.monotonic() + within_s

    def ask_storage(query: Query) -> Reply:
        left_s = min(ANSWER_LIMIT_S, deadline - time.monotonic())
        return _ask(folder, living(folder, "storage"), query, left_s).get("storage", {})

    with suppress(OperatorError, OSError, ZMQError):
        folder = folder_of_server(config)
        answer = ask_storage(Flush(age_s))
        zxid = answer.get("flushing_to", 0)
        while answer.get("tree_zxid", zxid) < zxid:
            time.sleep(FLUSH_POLL_S)
            answer = ask_storage(Statistics())
        return bool(answer)
    return False


def recent_callers(config: Config) -> list[Caller]:
    """Return the callers that the front-ends have reported last, which the history's files may not
    have yet. A front-end that is stopped or does not answer contributes none."""
    try:
        folder = folder_of_server(config)
        launches = living(folder, "frontend")
        answers = _ask(folder, launches, Statistics(["callers"]), CALLERS_WITHIN_S)
    except OperatorError, OSError, ZMQError:
        return []
    return [Caller.of(row) for answer in answers.values() for row in answer.get("callers", ())]


def folder_of_server(config: Config) -> Path:
    """Where the sockets of the running server of this configuration are. Raises OperatorError."""
    folder = of_a_running_server(config.data_dir, config.runtime_dir)
    if folder is None:
        raise not_running(config.data_dir)
    return folder


def not_running(where: Path) -> OperatorError:
    """The error for a directory at which no server can be asked."""
    return OperatorError(
        "no server is running on this data directory, or this user cannot access it",
        str(where),
        "specify the CONFIG (or --data) that the server was started with, and run this as the "
        "server's user",
        code="not_running",
    )


def ask_at(folder: Path, kinds: tuple[str, ...], query: Query) -> dict[str, Reply]:
    """Return the answers of `ask` for the server that has its sockets in this directory."""
    launches = living(folder, *kinds)
    if {name.split(" ")[0] for name in launches} != set(kinds):
        raise not_running(folder)
    answers = _ask(folder, launches, query)
    if missing := sorted(set(launches) - set(answers)):
        raise OperatorError(
            f"no response from: {', '.join(missing)}",
            str(folder),
            "see the server's log; try again if a process has just restarted",
            code="no_answer",
        )
    return answers


def answers_at(folder: Path, query: Query, within_s: float) -> tuple[dict[str, Reply], list[str]]:
    """The answers of all processes that answer in time, by name, and the names of the others."""
    launches = living(folder)
    if not launches:
        raise not_running(folder)
    answers = _ask(folder, launches, query, within_s)
    return answers, sorted({*launches, "peer", "storage", "admin"} - answers.keys())


def _ask(
    folder: Path, launches: dict[str, int], query: Query, within_s: float = 5.0
) -> dict[str, Reply]:
    with asking(folder, launches, query) as wait:
        return wait(within_s, launches)


def asking(folder: Path, launches: dict[str, int], query: Query) -> AbstractContextManager[Wait]:
    """Send a query to these processes, and yield the wait for their answers. Raises OperatorError
    if the server is so old that its answers could be misread."""
    if not on_disk.exists(folder / SETTINGS) and (admin := living(folder, "admin")):
        # Releases before 1.2.0 lack this file, but so does a server that could not write it.
        question = AskMembers(pack_question("facts", None), RELEASE_WITHIN_S)
        with _asking(folder, admin, question) as wait:
            reply = wait(RELEASE_WITHIN_S, admin).get("admin")
        if reply is not None and _is_too_old(reply):
            what = "the running server's release is too old for this command"
            raise OperatorError(what, str(folder), releases.UPGRADE_FIRST, code="release_too_old")
    return _asking(folder, launches, query)


def _is_too_old(reply: Reply) -> bool:
    if "body" not in reply:  # it does not know questions
        return True
    facts = read_answer(reply["body"])
    return isinstance(facts, dict) and releases.too_old("it", facts["version"]) is not None


@contextmanager
def _asking(folder: Path, launches: dict[str, int], query: Query) -> Iterator[Wait]:
    name, launch = f"console {os.getpid()}", next(_LAUNCHES) % 1_000_000 + 1
    bus = Bus(name, launch, folder)
    bus.launches = launches
    open_queries = OpenQueries(bus)

    def wait(within_s: float, names: Collection[str]) -> dict[str, Reply]:
        end = began + within_s
        while not pending.missing.isdisjoint(names) and (left := end - time.monotonic()) > 0:
            if frame := bus.inbox.recv(left):
                open_queries.take_reply(decode(frame))
        return pending.answers

    try:
        if os.getuid() == 0:  # the server's user has to be able to answer
            owner = folder.stat()
            os.chown(place(folder, name, launch), owner.st_uid, owner.st_gid)
        pending = open_queries.ask(query, launches, lambda _: None)
        began = time.monotonic()
        yield wait
    finally:
        bus.close(linger_ms=0)
        Path(place(folder, name, launch)).unlink(missing_ok=True)
