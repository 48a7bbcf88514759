"""The registry of schemes: built-in ones, providers, and the fence around them."""

from __future__ import annotations

import logging
import re
import threading
import time
from collections.abc import Callable, Sequence
from typing import Any

import pytest

from zkd.plugins import loader
from zkd.plugins.api import AuthFailed, AuthProvider, Disconnect, Identity, Origin
from zkd.plugins.auth import KEPT_CHARS_MAX, LATE_MAX, OFF_S, AuthRegistry
from zkd.plugins.loader import PluginSet
from zkd.tree.errors import Undecided

ORIGIN = Origin("10.1.2.3", 4711)
Make = Callable[..., PluginSet]


class Token(AuthProvider):
    scheme = "token"

    def authenticate(self, data: bytes, origin: Origin) -> Sequence[Identity]:
        if data == b"wrong":
            raise AuthFailed
        return [("token", data.decode())]

    def is_valid(self, acl_id: str) -> bool:
        return acl_id.isalpha()


def registry(
    make: Make, *providers: AuthProvider, limit_s: float = 30.0, **options: Any
) -> AuthRegistry:
    """Only tests of what is late give a short limit: a machine that stands still makes calls so."""
    return AuthRegistry(make(*providers, **options), limit_s=limit_s)


def faults(schemes: AuthRegistry) -> dict[str, int]:
    """The number of faults of each kind that the only plugin has had."""
    return {what: count for (_, what), count in schemes._faults.counts.items()}


def undecided(call: Callable[..., object], *arguments: object) -> bool:
    try:
        call(*arguments)
    except Undecided:
        return True
    return False


def test_world_anyone_is_everybody_and_nothing_else_of_world_is_valid() -> None:
    schemes = AuthRegistry(PluginSet())
    assert schemes.is_valid("world", "anyone")
    assert schemes.matches((), "world", "anyone")
    assert not schemes.is_valid("world", "someone")
    assert not schemes.matches((("world", "someone"),), "world", "someone")
    assert not schemes.is_authenticated("world")


@pytest.mark.parametrize("scheme", ["super", "auth", "nobody"])
def test_super_auth_and_unknown_schemes_cannot_be_written_into_an_acl(scheme: str) -> None:
    schemes = AuthRegistry(PluginSet())
    assert not schemes.is_valid(scheme, "")
    assert not schemes.matches((("super", ""),), scheme, "")
    with pytest.raises(AuthFailed):
        schemes.authenticate(scheme, b"", ORIGIN)
    assert schemes.user_name(scheme, "x") is None
    assert schemes.redact(scheme, "x:y") == "x:y"


def test_identities_match_only_entries_of_their_own_scheme(third_party: Make) -> None:
    schemes = registry(third_party, Token())
    mine = (("ip", "10.0.0.1"), ("token", "ann"))
    assert schemes.matches(mine, "token", "ann")
    assert not schemes.matches(mine, "token", "bob")
    assert not schemes.matches((("ip", "ann"),), "token", "ann")
    assert schemes.is_valid("token", "ann")
    assert not schemes.is_valid("token", "4711")
    assert schemes.is_authenticated("token")


def test_authenticate_gives_identities_or_raises_what_the_client_gets(third_party: Make) -> None:
    schemes = registry(third_party, Token())
    assert schemes.authenticate("token", b"ann", ORIGIN) == (("token", "ann"),)
    with pytest.raises(AuthFailed):
        schemes.authenticate("token", b"wrong", ORIGIN)
    with pytest.raises(AuthFailed):
        schemes.authenticate("token", b"\xff", ORIGIN)
    assert faults(schemes)["raised"] == 1


class Guard(Token):
    def authenticate(self, data: bytes, origin: Origin) -> Sequence[Identity]:
        raise Disconnect


def test_a_provider_may_close_the_connection_without_an_answer(third_party: Make) -> None:
    with pytest.raises(Disconnect):
        registry(third_party, Guard()).authenticate("token", b"other cluster", ORIGIN)


class Broken(Token):
    """Every method does what `how` does."""

    def __init__(self, how: Callable[[], Any]) -> None:
        self.how = how

    def authenticate(self, data: bytes, origin: Origin) -> Any:
        return self.how()

    def on_connect(self, origin: Origin) -> Any:
        return self.how()

    def is_valid(self, acl_id: str) -> Any:
        return self.how()

    def matches(self, identity_id: str, acl_id: str) -> Any:
        return self.how()

    def user_name(self, identity_id: str) -> Any:
        return self.how()

    def redact(self, acl_id: str) -> Any:
        return self.how()


def boom() -> Any:
    raise KeyError("boom")


def leave() -> Any:
    raise SystemExit(1)


class Shy(Token):
    @property
    def is_authenticated(self) -> bool:  # type: ignore[override]
        raise KeyError("not now")


def test_a_provider_that_cannot_say_whether_it_authenticates_does_not(third_party: Make) -> None:
    schemes = registry(third_party, Shy())
    assert schemes.is_authenticated("token") is False
    assert faults(schemes)["raised"] == 1


class Sleepy(Token):
    @property
    def is_authenticated(self) -> bool:  # type: ignore[override]
        time.sleep(0.2)
        return True


def test_a_provider_has_time_to_say_whether_it_authenticates(third_party: Make) -> None:
    """It is asked only once, and perhaps while the machine is busy with a start."""
    assert registry(third_party, Sleepy(), limit_s=0.05).is_authenticated("token")


@pytest.mark.parametrize("shipped", [False, True])
@pytest.mark.parametrize("how", [boom, leave, lambda: 7, lambda: None, lambda: [("token",)]])
def test_what_raises_or_answers_rubbish_means_no(
    third_party: Make, how: Callable[[], Any], shipped: bool
) -> None:
    schemes = registry(third_party, Broken(how), shipped=shipped)
    assert schemes.is_valid("token", "ann") is False
    assert schemes.matches((("token", "ann"),), "token", "ann") is False
    assert schemes.on_connect(ORIGIN) == ()
    assert schemes.user_name("token", "ann:secret") == ""
    assert schemes.redact("token", "ann:secret") == "x"
    with pytest.raises(AuthFailed):
        schemes.authenticate("token", b"", ORIGIN)


def test_faults_are_counted_and_logged_without_a_flood(
    third_party: Make, caplog: pytest.LogCaptureFixture
) -> None:
    schemes = registry(third_party, Broken(boom))
    with caplog.at_level(logging.ERROR):
        for n in range(100):
            schemes.matches((("token", "ann"),), "token", f"id{n}")
    assert faults(schemes)["raised"] == 100
    assert len(caplog.records) == 7  # the 1st, 2nd, 4th, ... 64th
    said = "plugin auth.p0 (acme-0 1.2) raised an exception in matches: KeyError: 'boom'"
    assert said in caplog.text


def test_a_call_that_never_ends_is_cut_off_and_the_third_puts_the_provider_off(
    third_party: Make, caplog: pytest.LogCaptureFixture
) -> None:
    """Also a call that waits and cannot be interrupted."""
    forever = threading.Event()
    schemes = registry(third_party, Broken(lambda: forever.wait(30)), limit_s=0.05)
    begin = time.monotonic()
    with caplog.at_level(logging.ERROR):
        for n in range(10):
            assert undecided(schemes.matches, (("token", "ann"),), "token", f"id{n}")
    took = time.monotonic() - begin
    forever.set()
    assert took < 5
    assert faults(schemes) == {"late": LATE_MAX, "off": 1}
    assert re.search(r"suspended .*minute.* scheme token .*OPERATIONTIMEOUT", caplog.text)
    assert undecided(schemes.is_valid, "token", "ann")
    assert schemes.on_connect(ORIGIN) == (("undecided", "token"),)
    assert (schemes.user_name("token", "a:b"), schemes.redact("token", "a:b")) == ("", "x")


def test_a_busy_loop_is_stopped_not_only_left_behind(third_party: Make) -> None:
    turning = threading.Event()

    def spin() -> bool:
        turning.set()
        while True:
            pass

    before = set(threading.enumerate())
    schemes = registry(third_party, Broken(spin), limit_s=0.5)
    assert undecided(schemes.is_valid, "token", "ann")
    assert turning.is_set()
    deadline = time.monotonic() + 10
    while set(threading.enumerate()) - before:
        assert time.monotonic() < deadline
        threading.Event().wait(0.01)


class Slow(Token):
    """Does not answer `is_valid` before `end` is called."""

    def __init__(self) -> None:
        self.gate = threading.Event()
        self.before = threading.enumerate()

    def is_valid(self, acl_id: str) -> bool:
        return self.gate.wait(30)

    def end(self) -> None:
        """...all calls that wait, and their threads."""
        self.gate.set()
        for thread in set(threading.enumerate()) - set(self.before):
            thread.join(10)


def test_a_provider_that_was_off_is_asked_again(
    third_party: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A machine that stands still now and then must not cost a scheme until the next restart."""
    provider = Slow()
    schemes = registry(third_party, provider, limit_s=0.05)
    for n in range(LATE_MAX):
        assert undecided(schemes.is_valid, "token", f"id{n}")
    assert faults(schemes)["off"] == 1
    began = time.monotonic()
    monkeypatch.setattr(time, "monotonic", lambda: began + OFF_S)
    assert undecided(schemes.is_valid, "token", "ann"), "its calls have not ended"
    provider.end()
    monkeypatch.setattr(time, "monotonic", lambda: began + 3 * OFF_S)
    assert schemes.is_valid("token", "ann")


def test_late_calls_far_apart_do_not_put_a_provider_off(
    third_party: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    provider = Slow()
    schemes = registry(third_party, provider, limit_s=0.05)
    began = time.monotonic()
    for n in range(2 * LATE_MAX):
        provider.gate.clear()
        monkeypatch.setattr(time, "monotonic", lambda n=n: began + n * OFF_S)
        assert undecided(schemes.is_valid, "token", f"id{n}")
        provider.end()
    assert "off" not in faults(schemes)


def test_the_answer_of_a_shipped_provider_counts_also_when_it_is_late(
    third_party: Make, caplog: pytest.LogCaptureFixture
) -> None:
    """Three ACLs of a megabyte, or a process that stood still, put digest off for everybody."""

    def slow() -> bool:
        end = time.perf_counter() + 0.06
        while time.perf_counter() < end:
            pass
        return True

    schemes = registry(third_party, Broken(slow), shipped=True, limit_s=0.05)
    for n in range(LATE_MAX):
        assert schemes.is_valid("token", f"id{n}")
    assert "off" not in faults(schemes)
    assert faults(schemes)["late"] == LATE_MAX
    assert {record.levelname for record in caplog.records} == {"WARNING"}


def test_answers_of_third_parties_are_kept(third_party: Make) -> None:
    calls: list[int] = []

    def count() -> bool:
        calls.append(1)
        return True

    schemes = registry(third_party, Broken(count))
    for _ in range(5):
        assert schemes.matches((("token", "ann"),), "token", "ann")
    assert len(calls) == 1


def test_answers_of_one_method_are_none_of_another(third_party: Make) -> None:
    """Whoever is called as a method was everybody: the answer of `is_valid` was taken."""
    schemes = registry(third_party, Token())
    assert schemes.is_valid("token", "ann")
    assert schemes.redact("token", "ann") == "ann"
    assert not schemes.matches((("token", "is_valid"), ("token", "redact")), "token", "ann")


def test_answers_to_long_questions_are_not_kept(third_party: Make) -> None:
    """Anybody may ask them, by an ACL that is refused."""
    calls: list[int] = []

    def count() -> bool:
        calls.append(1)
        return False

    schemes = registry(third_party, Broken(count))
    for _ in range(3):
        assert not schemes.is_valid("token", "x" * KEPT_CHARS_MAX)
    assert len(calls) == 3


def test_identities_at_connect_come_from_all_providers(third_party: Make) -> None:
    class Address(Token):
        scheme = "address"

        def on_connect(self, origin: Origin) -> Sequence[Identity]:
            return (("address", origin.address),)

    schemes = registry(third_party, Token(), Address())
    assert schemes.on_connect(ORIGIN) == (("address", "10.1.2.3"),)


@pytest.mark.parametrize("scheme", ["world", "auth", "super"])
def test_a_built_in_scheme_cannot_be_taken(third_party: Make, scheme: str) -> None:
    provider = Token()
    provider.scheme = scheme
    assert AuthRegistry(third_party(provider)).schemes == ()


def test_of_two_providers_of_a_scheme_the_one_that_the_configuration_names_serves(
    third_party: Make,
) -> None:
    first, second = Token(), Broken(lambda: True)
    assert not registry(third_party, first, second).is_valid("token", "47")
    config = {"authProvider.1": "plugin:p1"}
    named = AuthRegistry(third_party(first, second), config, limit_s=30.0)
    assert named.is_valid("token", "47")


def test_users_joins_the_names_that_there_are(third_party: Make) -> None:
    schemes = registry(third_party, Token())
    assert schemes.users((("token", "ann"), ("super", ""), ("token", " "), ("token", "bob"))) == (
        "ann,bob"
    )
    assert schemes.users((("super", ""),)) is None


class Counted(Token):
    """Counts how often `matches` is asked."""

    def __init__(self) -> None:
        self.asked: list[tuple[str, str]] = []

    def matches(self, identity_id: str, acl_id: str) -> bool:
        self.asked.append((identity_id, acl_id))
        return identity_id == acl_id


class Listed(Counted):
    def acl_ids(self, identity_id: str) -> Sequence[str]:
        return (identity_id, "everybody")


MANY = tuple(("token", f"own{n}") for n in range(100))
LONG = [("token", f"id{n}") for n in range(1000)]


@pytest.mark.parametrize("shipped", [False, True])
def test_a_provider_that_lists_its_acl_ids_is_not_asked_for_each_pair(
    third_party: Make, shipped: bool
) -> None:
    provider = Listed()
    schemes = registry(third_party, provider, shipped=shipped)
    assert not schemes.matches_any(MANY, LONG)
    assert schemes.matches_any(MANY, [*LONG, ("token", "own99")])
    assert schemes.matches_any(MANY, [*LONG, ("token", "everybody")])
    assert not schemes.matches_any(MANY, [("other", "own99")])
    assert provider.asked == []


@pytest.mark.parametrize("shipped", [False, True])
def test_a_provider_that_overrides_matches_is_asked(third_party: Make, shipped: bool) -> None:
    """Also one that inherits an `acl_ids` which does not know of it."""

    class Narrower(Listed):
        def matches(self, identity_id: str, acl_id: str) -> bool:
            return super().matches(identity_id, acl_id) and identity_id != "own1"

    for provider in (Counted(), Narrower()):
        schemes = registry(third_party, provider, shipped=shipped)
        assert schemes.matches_any(MANY[:3], [("token", "a"), ("token", "own2")])
        assert provider.asked[-1] == ("own2", "own2")
        assert not schemes.matches_any(MANY[:2], [("token", "a"), ("other", "own0")])
    assert not schemes.matches_any(MANY[:2], [("token", "own1")])
    assert not schemes.matches_any(MANY[:2], [("token", "everybody")])


@pytest.mark.parametrize("how", [boom, lambda: "own0", lambda: [7], lambda: None])
def test_matches_is_asked_where_acl_ids_fails(third_party: Make, how: Callable[[], Any]) -> None:
    class Wrong(Counted):
        def acl_ids(self, identity_id: str) -> Any:
            return how()

    schemes = registry(third_party, Wrong())
    assert schemes.matches_any(MANY[:1], [("token", "own0")])
    assert not schemes.matches_any(MANY[:1], [("token", "o")])


def test_a_provider_that_is_off_keeps_its_answers_and_its_logins(third_party: Make) -> None:
    class Both(Slow, Listed):
        def __init__(self) -> None:
            Slow.__init__(self)
            Listed.__init__(self)

    provider = Both()
    schemes = registry(third_party, provider, limit_s=0.05)
    assert schemes.matches_any(MANY, MANY)
    for n in range(LATE_MAX):
        assert undecided(schemes.is_valid, "token", f"id{n}")
    assert schemes.matches_any(MANY, MANY)
    assert not schemes.matches_any(MANY, LONG)
    new = tuple(schemes.authenticate("token", b"new", ORIGIN))
    assert undecided(schemes.matches_any, new, new)
    assert schemes.matches_any(new, [*new, ("world", "anyone")])
    provider.end()


def test_the_shipped_providers_list_what_they_match() -> None:
    config = {
        "authProvider.1": "plugin:sasl",
        "authProvider.2": "plugin:x509",
        "letAnySaslUserDoX": "all",
        "X509AuthenticationProvider.superUser": "root",
    }
    schemes = loader.load(config, "frontend").auth
    assert {one.item.scheme for one in schemes} >= {"digest", "ip", "sasl", "x509"}
    ids = ("ann:x", "bob:y", "super", "root", "all", "CN=a", "10.0.0.1")
    for one in schemes:
        for own in ids:
            listed = one.item.acl_ids(own)
            if one.item.scheme == "ip":
                continue  # overrides `matches` alone
            for acl_id in ids:
                assert listed is None or (acl_id in listed) is one.item.matches(own, acl_id)
