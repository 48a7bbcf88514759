"""An ensemble makes its own session key, and uses it while all its members can check it."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.compatibility.contract.record import RELEASES
from tests.harness import wire
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.releases import unpack_sources
from tests.harness.servers import free_port
from tests.harness.waiting import until_async
from zkd.storage import session_key
from zkd.storage.files import KEY_NAME
from zkd.storage.snapshots.separation import fork
from zkd.zab.sessions.tracker import password_of

TIMEOUT_MS = 600_000
"""No session expires during a test, although no client keeps it alive."""
LASTING = {"maxSessionTimeout": str(TIMEOUT_MS)}


@dataclass(frozen=True)
class Session:
    id: int
    password: bytes

    @property
    def guessed(self) -> Session:
        """This session with the password that anybody can compute."""
        return Session(self.id, password_of(self.id))

    @property
    def is_secret(self) -> bool:
        return self != self.guessed


NONE = Session(0, bytes(16))


def handshake(address: tuple[str, int], asked: Session = NONE) -> Session:
    """Open or resume a session, and disconnect. NONE if the server refuses it."""
    host, port = address
    with wire.Client(
        port, 30.0, host, timeout_ms=TIMEOUT_MS, session=asked.id, password=asked.password
    ) as client:
        return Session(client.session.session, client.session.password)


def opened(members: AsyncEnsemble, *sids: int) -> list[Session]:
    """A new session on each of these members, or on all."""
    return [handshake(address) for address in members.addresses(*sids)]


def assert_move(members: AsyncEnsemble, sessions: list[Session], *sids: int) -> None:
    """Each session can move to each member, with its own password only."""
    for address in members.addresses(*sids):
        for session in sessions:
            assert not session.is_secret or handshake(address, session.guessed) == NONE
            assert handshake(address, session) == session


def data(members: AsyncEnsemble, sid: int) -> Path:
    return members.member_folder(sid) / "data"


async def protected(members: AsyncEnsemble, *sids: int, wanted: bool = True) -> list[Session]:
    """Wait until these members open sessions with secret passwords, or without; one of each."""

    def sessions() -> list[Session]:
        found = opened(members, *sids)
        return found if all(session.is_secret == wanted for session in found) else []

    found: list[Session] = await until_async(sessions)
    return found


async def restart(members: AsyncEnsemble, sid: int, sources: Path | None = None) -> None:
    """Restart a member with these sources, or with the present ones."""
    await members.stop(sid)
    members.sources.pop(sid, None)
    if sources is not None:
        members.sources[sid] = sources
    await members.start(sid)
    await members.serving(*(other for other, one in members.servers.items() if one.running))


@pytest.fixture
def old(tmp_path: Path) -> Path:
    """The last release whose ensembles make no key."""
    return unpack_sources(RELEASES["1.3.0"], tmp_path / "old")


async def test_a_new_ensemble_has_secret_passwords_from_its_first_session_on() -> None:
    """The observer starts late. The key outlasts a leader, a disk, its own file and a restart."""
    async with AsyncEnsemble("ZZZZ", observers=[4], settings=LASTING) as members:
        await members.start(1, 2, 3)
        sessions = opened(members, 1, 2, 3)
        await members.start(4)
        sessions += opened(members, 4)
        assert all(session.is_secret for session in sessions)
        assert_move(members, sessions)

        leader = await members.leader()
        others = [sid for sid in members.voters if sid != leader]
        members.kill(leader)
        await members.leader(*others)
        await members.serving(*others)
        sessions += opened(members, *others)
        members.drop_data(leader)
        await members.start(leader)
        await members.serving()
        assert_move(members, sessions)

        await members.at_rest()
        members.kill(*members.places)
        (data(members, 3) / KEY_NAME).unlink()
        await members.start(2, 3)
        assert await members.leader() == 3
        await members.start(1, 4)
        sessions += opened(members)
        assert all(session.is_secret for session in sessions)
        assert_move(members, sessions)

        secret = session_key.read(data(members, 1)).secret
        await members.stop(*members.places)
        for sid in members.places:
            assert (data(members, sid) / KEY_NAME).stat().st_mode & 0o777 == 0o600
            files = [path for path in members.member_folder(sid).rglob("*") if path.is_file()]
            assert [path.name for path in files if secret.encode() in path.read_bytes()] == [
                KEY_NAME
            ]

        fork(data(members, 1), data(members, 1))
        assert not session_key.read(data(members, 1)).secret


@pytest.mark.needs("git")
async def test_an_upgrade_begins_the_use_of_a_key_and_a_rollback_ends_it(old: Path) -> None:
    async with AsyncEnsemble("ZZZ", settings=LASTING) as members:
        members.sources = dict.fromkeys(members.places, old)
        await members.start()
        before = opened(members)
        await restart(members, 1)
        await restart(members, 2)
        await members.stop(3)
        await members.leader(1, 2)
        await members.serving(1, 2)
        before += opened(members, 1, 2)
        await members.start(3)
        assert not any(session.is_secret for session in before)
        assert_move(members, before)

        await restart(members, 3)
        secret = await protected(members)
        assert_move(members, before + secret)

        await restart(members, 1, old)
        assert_move(members, before + await protected(members, wanted=False))
        assert_move(members, secret, 2, 3)
        assert handshake(members.address(1), secret[0]) == NONE

        await restart(members, 1)
        assert_move(members, before + secret + await protected(members))


@pytest.mark.needs("git")
async def test_a_prepared_rollback_keeps_the_sessions_with_secret_passwords(old: Path) -> None:
    """The steps follow docs/operations.md."""
    async with AsyncEnsemble("ZZZ", settings=LASTING) as members:
        await members.start()
        sessions = opened(members)
        members.settings["session.key"] = KEY_NAME
        for sources in (None, old):
            for sid in members.places:
                await restart(members, sid, sources)
                sessions += opened(members)
                assert_move(members, sessions)
        assert all(session.is_secret for session in sessions)


@pytest.mark.needs("git")
async def test_an_observer_behind_a_master_counts_and_an_unlisted_server_does_not(
    old: Path,
) -> None:
    """Only one server is an observer master, because the members share their address."""
    async with AsyncEnsemble("ZZZZZ", observers=[4, 5], settings=LASTING) as members:
        stranger = members.places.pop(5)
        await members.start(1, 2, 3)
        leader = await members.leader()
        master = next(sid for sid in members.voters if sid != leader)
        members.settings["observerMasterPort"] = str(free_port())
        await restart(members, master)
        members.sources[4] = old
        await members.start(4)
        assert_move(members, await protected(members, wanted=False))

        await restart(members, 4)
        assert (await members.monitor(leader))["zk_learners"] == "2"
        assert_move(members, await protected(members))

        del members.settings["observerMasterPort"]
        members.places[5], members.sources[5] = stranger, old
        await members.start(5)
        await members.caught_up(5)
        assert all(session.is_secret for session in opened(members, 1, 2, 3, 4))


@pytest.mark.needs("git")
async def test_a_standalone_server_with_a_server_line_makes_a_key(old: Path) -> None:
    """`zkd migrate` gives a standalone server such a line."""
    async with AsyncEnsemble("Z", settings=LASTING) as members:
        members.sources[1] = old
        await members.start()
        [before] = opened(members)
        await restart(members, 1)
        [after] = opened(members)
        assert (before.is_secret, after.is_secret) == (False, True)
        await restart(members, 1)
        assert_move(members, [before, after])


@pytest.mark.needs("apache")
async def test_a_migration_begins_the_use_of_a_key_and_its_rollback_ends_it() -> None:
    async with AsyncEnsemble("AZZ", settings=LASTING) as members:
        await members.start()
        with members.awake():
            before = await protected(members, wanted=False)
            assert_move(members, before)

        await members.replace(1, "Z")
        await members.serving()
        secret = await protected(members)
        assert_move(members, before + secret)

        await members.replace(1, "A", keep=True)
        await members.serving()
        with members.awake():
            assert_move(members, before + await protected(members, wanted=False))
        assert_move(members, secret, 2, 3)
