"""Finds the address and the user of the client that has a session, as far as servers say it."""

from __future__ import annotations

import re
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from zmq import ZMQError

from zkd.base.errors import OperatorError
from zkd.bus.queries import Statistics
from zkd.client.addresses import address_of
from zkd.client.target import Target
from zkd.client.words import ask
from zkd.diagnosis.readings import sockets_at
from zkd.ensemble.survey import survey
from zkd.local.processes import answers_at
from zkd.storage.schema import signed

_CONNECTION: Final = re.compile(r"^ [^/\n]*/(\S+:\d+)\[\w+\]\(.*?\bsid=0x([0-9a-f]+)", re.MULTILINE)
"""A line of the answer to `cons`."""


@dataclass(frozen=True, slots=True)
class Owner:
    """A connected client. `user` is empty if it has not logged in, or the server does not say."""

    address: str
    user: str = ""


def owners_of(sessions: Collection[int], target: Target) -> dict[int, Owner]:
    """Return the client of each session that a server names.

    The other members of the ensemble are asked only for sessions that the target does not have.
    """
    given = target.addresses
    found: dict[int, Owner] = {}

    def ask_each(servers: list[str]) -> None:
        for server in servers:
            if wanted := [one for one in sessions if one not in found]:
                found.update(_by_sockets(server, wanted, target) or _by_word(server, target))

    ask_each(given)
    if any(one not in found for one in sessions):
        with suppress(OperatorError):
            members = survey(",".join(given), target).members
            serving = [one.status.server for one in members if one.status.serving]
            ask_each([server for server in serving if server not in given])
    return {session: found[session] for session in sessions if session in found}


def _by_sockets(server: str, sessions: list[int], target: Target) -> dict[int, Owner]:
    """Ask a zkd server of this machine, which needs no word on a whitelist."""
    try:
        query = Statistics(owners=sessions)
        answers, _ = answers_at(sockets_at(target, server), query, target.timeout_s)
    except (OperatorError, OSError, ZMQError):
        return {}
    owners = (answer.get("owners", {}) for answer in answers.values())
    return {session: Owner(*owner) for some in owners for session, owner in some.items()}


def _by_word(server: str, target: Target) -> dict[int, Owner]:
    try:
        text = ask(*address_of(server), "cons", target.timeout_s, target.context())
    except OSError:
        return {}
    return {signed(int(sid, 16)): Owner(address) for address, sid in _CONNECTION.findall(text)}
