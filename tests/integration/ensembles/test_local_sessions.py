"""Local sessions, asked of Apache ZooKeeper's servers and of zkd alike, on every member."""

from __future__ import annotations

import asyncio

import pytest

from tests.harness import wire
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.ensemble import APACHE
from tests.harness.wire import OPEN
from tests.integration.ensembles.scenes import cases
from zkd.base.jute.protocol import Err


def connect(members: AsyncEnsemble, sid: int, had: wire.Connected | None = None) -> wire.Client:
    host, port = members.address(sid)
    if had is None:
        return wire.Client(port, 10.0, host)
    return wire.Client(port, 10.0, host, session=had.session, password=had.password)


def session_at(members: AsyncEnsemble, sid: int, had: wire.Connected) -> int:
    """What its client is given there; 0: none."""
    client = connect(members, sid, had)
    client.drop()
    return client.session.session


def see(members: AsyncEnsemble, sid: int, upgrading: bool) -> None:
    client, other = connect(members, sid), sid % 3 + 1
    session = client.session
    assert session.session >> 56 == sid
    top, refused = f"/{sid}", 0 if upgrading else Err.EPHEMERAL_ON_LOCAL_SESSION
    in_multi = wire.multi([(wire.CREATE, wire.create(f"{top}/e3", b"", OPEN, 1))])

    assert client.call(wire.CREATE, wire.create(top, b"", OPEN, 0))[0] == 0
    assert client.call(wire.SET_DATA, wire.set_data(top, b"x", -1))[0] == 0
    assert session_at(members, other, session) == 0, "it is of its own server alone"
    assert client.call(wire.CREATE, wire.create(f"{top}/e1", b"", OPEN, 1))[0] == refused
    assert client.call(wire.CREATE2, wire.create(f"{top}/e2", b"", OPEN, 3))[0] == refused
    err, reply = client.call(wire.MULTI, in_multi)
    failed_result = wire.int_(-1) + b"\0"  # Apache's tells it as the result of the operation
    assert err == refused or (members.kinds[sid] == APACHE and reply.startswith(failed_result))
    assert client.call(wire.SYNC, wire.text("/"))[0] == 0
    _, children = client.call(wire.GET_CHILDREN, wire.watched(top))
    assert int.from_bytes(children[:4], "big") == (3 if upgrading else 0)

    if upgrading:
        moved = connect(members, other, session)
        assert moved.session.session == session.session
        moved.drop()
    else:
        assert session_at(members, other, session) == 0
    client.drop()
    back = connect(members, sid, session)
    assert back.session.session == session.session
    back.close()
    assert session_at(members, sid, session) == 0
    assert session_at(members, other, session) == 0


@cases("AAA", "ZZZ")
@pytest.mark.parametrize("upgrading", [False, True])
async def test_a_local_session_is_of_one_server_until_it_owns_an_ephemeral(
    kinds: str, upgrading: bool
) -> None:
    settings = {
        "localSessionsEnabled": "true",
        "localSessionsUpgradingEnabled": str(upgrading).lower(),
    }
    async with AsyncEnsemble(kinds, settings=settings) as members:
        await members.start_led_by(3)
        with members.awake():
            for sid in members.places:
                await asyncio.to_thread(see, members, sid, upgrading)
