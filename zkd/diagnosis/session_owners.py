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
from zkd.client.access import Access
from zkd.client.addresses import address_of
from zkd.client.server_status import ask
from zkd.ensemble.survey import survey
from zkd.local.listeners import folder_of
from zkd.local.processes import answers_at

_CONNECTION: Final = re.compile(r"^ [^/\n]*/(\S+:\d+)\[\w+\]\(.*?\bsid=0x([0-9a-f]+)", re.MULTILINE)
"""A line of the answer to `cons`."""


@dataclass(frozen=True, slots=True)
class Owner:
    """A connected client. `user` is empty if it has not logged in, or the server does not say."""

    address: str
    user: str = ""


def owners_of(sessions: Collection[int], hosts: str, access: Access) -> dict[int, Owner]:
    """The clients of those sessions that a server names. `hosts` is a connect string.

    The other members of the ensemble are asked only for sessions that `hosts` do not have.
    """
    given = [one.strip() for one in hosts.partition("/")[0].split(",")]
    found: dict[int, Owner] = {}

    def ask_each(servers: list[str]) -> None:
        for server in servers:
            if wanted := [one for one in sessions if one not in found]:
                found.update(_by_sockets(server, wanted, access) or _by_word(server, access))

    ask_each(given)
    if any(one not in found for one in sessions):
        with suppress(OperatorError):
            members = survey(",".join(given), access).members
            serving = [one.status.server for one in members if one.status.serving]
            ask_each([server for server in serving if server not in given])
    return {session: found[session] for session in sessions if session in found}


def _by_sockets(server: str, sessions: list[int], access: Access) -> dict[int, Owner]:
    """Ask a zkd server of this machine, which needs no word on a whitelist."""
    try:
        query = Statistics(owners=sessions)
        answers, _ = answers_at(folder_of(*address_of(server)), query, access.timeout_s)
    except (OperatorError, OSError, ZMQError):
        return {}
    owners = (answer.get("owners", {}) for answer in answers.values())
    return {session: Owner(*owner) for some in owners for session, owner in some.items()}


def _by_word(server: str, access: Access) -> dict[int, Owner]:
    try:
        text = ask(*address_of(server), "cons", access.timeout_s, access.context())
    except OSError:
        return {}
    return {
        int.from_bytes(bytes.fromhex(session.zfill(16)), "big", signed=True): Owner(address)
        for address, session in _CONNECTION.findall(text)
    }
