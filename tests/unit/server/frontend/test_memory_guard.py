"""A front-end near the memory limit of its control group."""

from __future__ import annotations

from collections.abc import Callable

from one_process import PASSWORD, SESSION, InOneProcess

from tests.harness import wire
from zkd.base.system.cgroup import Memory
from zkd.server.frontend.connections import states
from zkd.server.frontend.flow.admission import MemoryGuard

MIB = 1 << 20


def guarded(front: InOneProcess) -> Callable[[int], None]:
    """A function that makes the guard see so many of 100 MB in use."""
    frontend, seen = front.frontend, []
    guard = MemoryGuard(
        frontend.config, frontend.log, frontend.replica, frontend.admission, lambda: seen[-1]
    )

    def use(megabytes: int) -> None:
        seen.append(Memory(100 * MIB, megabytes * MIB))
        guard.check(len(seen))

    return use


def gets_a_session(front: InOneProcess, *session: object) -> bool:
    client = front.connect()
    known = dict(zip(("session", "password"), session, strict=False))
    client.send(wire.frame(wire.connect_request(**known)))
    return client.state == states.STARTING


def test_the_cache_grows_only_into_free_memory(begin: Callable[..., InOneProcess]) -> None:
    front = begin(**{"cache.bytes": "32MB"})
    use, cache = guarded(front), front.frontend.replica.cache
    whole, limits = cache.limit, []
    for megabytes in (10, 60, 85, 10):
        use(megabytes)
        limits.append(cache.limit)
    assert limits == [whole, 10 * MIB, whole // 8, whole]


def test_the_cache_is_emptied_and_reads_stay_right(front: InOneProcess) -> None:
    use, cache, client = guarded(front), front.frontend.replica.cache, front.client()
    request = wire.watched("/zookeeper")
    answer = client.ask(wire.GET_DATA, request)
    client.ask(wire.GET_CHILDREN, request)
    listings = front.frontend.replica.view.listings
    use(89)
    assert min(cache.bytes, listings.bytes) > 0
    use(90)
    assert cache.bytes == listings.bytes == 0
    assert client.ask(wire.GET_DATA, request) == answer


def test_only_new_sessions_are_refused_until_there_is_room(front: InOneProcess) -> None:
    use, served = guarded(front), []
    for megabytes in (94, 95, 91, 89):
        use(megabytes)
        served.append(gets_a_session(front))
        assert gets_a_session(front, SESSION, PASSWORD)
    assert served == [True, False, False, True]


def test_it_can_be_switched_off(begin: Callable[..., InOneProcess]) -> None:
    front = begin(**{"memory.shed": "false"})
    guarded(front)(99)
    assert gets_a_session(front)
