"""Asks the other members whether they have data, with the TLS and the login of this member.

A member answers any server that is not a voter with its vote. An open port proves nothing, because
a proxy or a frozen server accepts connections too.
"""

import asyncio
import dataclasses
import random
from collections.abc import Generator
from pathlib import Path
from types import SimpleNamespace

from zkd.base.jute.election import LOOKING, WireNotification
from zkd.config import load
from zkd.server.peer.member import settings
from zkd.server.peer.wire.election_port import ElectionNet
from zkd.zab import identities

EMPTY, DATA, SILENT = "is empty", "has data", "has not answered"
OUTSIDERS = range(1_000_000, 2_000_000)
"""The server IDs under which a pod asks, so that no member takes the question for a vote."""
INTERVAL_S = 1
_NO_VOTE = -(1 << 63)
_QUESTION = WireNotification(LOOKING, _NO_VOTE, _NO_VOTE, 0, _NO_VOTE, version=0).encode()


def answer_in(message: bytes) -> str:
    vote = WireNotification.read(message)
    if vote is None:
        return SILENT
    # A member that cannot lead may vote for an empty one, but it still states its own ensemble.
    _, identity = identities.split(vote.config)
    if vote.zxid or vote.peer_epoch or (identity and (identity.settled or identity.former)):
        return DATA
    return EMPTY if vote.state == LOOKING else SILENT


def answers(file: Path) -> Generator[dict[int, str]]:
    """Yield every second, without an end, each other pod's answer on its present connection."""
    config = load(file)
    others = settings.election_addresses(config.servers)
    del others[config.my_id]
    with asyncio.Runner() as runner:
        loop = runner.get_loop()
        own = settings.election_settings(config, settings.security(config, loop))
        own = dataclasses.replace(own, my_id=random.choice(OUTSIDERS))
        events = SimpleNamespace(on_message=lambda *_: None)
        port = ElectionNet(loop, own, others, events, random.Random())
        try:
            while True:
                for sid in others:
                    port.send(sid, _QUESTION)
                runner.run(asyncio.sleep(INTERVAL_S))
                yield {sid - 1: answer_in(port.last_notification(sid)) for sid in others}
        finally:
            runner.run(port.close())
