"""ACLs against a model that looks at one entry at a time, and has no index and no cache."""

from __future__ import annotations

import random

import pytest

from zkd.base.jute.codec import Reader
from zkd.base.jute.protocol import Err
from zkd.tree import acl as acls
from zkd.tree import acl_change
from zkd.tree.errors import BadForm, ClientRefusal, TooLong, Undecided

BITS = (1, 2, 4, 8, 16)
ANYONE, SUPER = ("world", "anyone"), ("super", "")
NAMES = [("digest", "ann:1"), ("digest", "bob:2"), ("ip", "a"), ("ldap", "ann"), ("ldap", "group")]
SLOW = ("slow", "a")
"""The provider of this scheme never answers in time."""
ZONES = [("zone", "/a"), ("zone", "/b"), ("zone", ""), ("zone", "late")]
"""An entry of this scheme grants the path that is its ID, but never DELETE."""
IN_ZONE = ("zone", "z")
ODD = [(None, "anyone"), ("world", None), ("ip", None), ("zone", None), ("other", None)]
INVALID = [("world", "some"), ("other", "anyone"), ("other", "/a"), ("digest", "no hash")]
PADDING = [(31, "other", f"somebody else {n}") for n in range(10)]
CROWD = tuple(("crowd", str(n)) for n in range(20))
SEEDS = range(4)


class Registry:
    def __init__(self, banned=None, path_schemes=("zone",)):
        self.banned, self.path_schemes, self.asked = banned, path_schemes, 0

    def knows(self, scheme):
        assert scheme is not None
        return scheme in ("digest", "ip", "ldap", "zone", "slow")

    def is_valid(self, scheme, id_):
        return self.knows(scheme) and (":" in id_ or scheme != "digest")

    def is_authenticated(self, scheme):
        return scheme in ("digest", "ldap")

    def is_group(self, scheme, id_):
        return (scheme, id_) == ("ldap", "group")

    def matches_any(self, identities, wanted):
        assert wanted
        assert all(None not in one for one in wanted)
        self.asked += 1
        common = set(identities) & set(wanted) - {self.banned}
        if common == {SLOW}:
            raise Undecided
        return bool(common)

    def matches_at(self, identity, id_, path, perm):
        assert (identity, type(id_), perm in BITS) == (IN_ZONE, str, True)
        if id_ == "late":
            raise Undecided
        return id_ == path and perm != 8


def outcome(call, *arguments):
    try:
        return call(*arguments)
    except TooLong as error:
        return error.key, error.limit
    except (BadForm, Undecided) as error:
        return type(error)
    except ClientRefusal as error:
        return error.err


def some_entries(chance, whom, most=4):
    perms = (0, 1, 1, 2, 8, 12, 17, 24, 31)
    return [(chance.choice(perms), *chance.choice(whom)) for _ in range(chance.randint(0, most))]


def entry_grants(entry, perm, identities, registry, path):
    perms, who = entry[0] & perm, entry[1:]
    if not perms or who == registry.banned:
        return False
    if who in ZONES and IN_ZONE in identities and registry.path_schemes and path:
        return Undecided if who[1] == "late" else who[1] == path and perms != 8
    if who in identities:
        return Undecided if who == SLOW else True
    return who == ANYONE


@pytest.mark.parametrize("seed", SEEDS)
def test_an_acl_grants_what_one_of_its_entries_grants(seed):
    chance = random.Random(seed)
    registries = [Registry(), Registry(banned=NAMES[0], path_schemes=())]
    for _ in range(60):
        entries = some_entries(chance, [*NAMES, *ZONES, *ODD, *INVALID, SLOW, SLOW, ANYONE], 8)
        entries += chance.choice(([], PADDING))
        acl = acls.encode(entries)
        for _ in range(4):
            identities = chance.sample([*NAMES, SLOW, IN_ZONE, IN_ZONE], 3)
            identities += [one for one in (SUPER, ("undecided", "x")) if chance.random() < 0.1]
            identities = (*identities, *chance.choice(((), CROWD)))
            for _ in range(4):
                perm, path = chance.choice((*BITS, 17, 24)), chance.choice(("/a", "/a", ""))
                question = perm, identities, chance.choice(registries), path
                answers = [entry_grants(entry, *question) for entry in entries]
                wanted = True in answers or SUPER in identities or not entries
                if not wanted and (Undecided in answers or ("undecided", "x") in identities):
                    wanted = Undecided
                assert outcome(acls.check, acl, *question) is wanted, (entries, question)


@pytest.mark.parametrize("late", range(6))
def test_a_late_scheme_does_not_hide_another_scheme_of_a_long_acl(late):
    """A set decides the order of the schemes, so several names are tried."""
    identities = (SLOW, (f"scheme {late}", "a"), (f"unlisted {late}", "a"))
    acl = acls.encode([*PADDING, *((1, *one) for one in identities[:2])])
    assert acls.check(acl, 1, identities, Registry(), "/a") is True


def test_an_empty_acl_with_trailing_bytes_and_the_open_acl_grant_everything():
    for acl in (None, acls.encode([]) + bytes(300)):
        assert acls.check(acl, 16, (), Registry(), "/a") is True


def test_a_verdict_for_many_identities_does_not_outlast_its_registry():
    acl, identities = acls.encode([(1, *NAMES[0])]), (*CROWD, NAMES[0])
    assert acls.check(acl, 1, identities, Registry(), "/a")
    assert not acls.check(acl, 1, identities, Registry(banned=NAMES[0]), "/a")


def test_a_null_acl_is_read_as_an_empty_one():
    assert acls.read(Reader(b"\xff" * 4)) == []


def stored(entries, identities, registry):
    """The entries that a client's ACL becomes, or its refusal."""
    for number, (perms, scheme, id_) in enumerate(entries):
        rivals = [other for own, other, _ in entries[:number] if own == perms]
        if (scheme is None and rivals) or (id_ is None and scheme in rivals):
            return BadForm
    logins = [one for one in identities if one[0] in ("digest", "ldap") and one[1] != "group"]
    result = []
    for perms, scheme, id_ in dict.fromkeys(entries):
        if scheme == "auth" and ("undecided", "ldap") in identities:
            return Undecided
        if id_ is None and (scheme == "world" or registry.knows(scheme)):
            return BadForm
        whom = logins if scheme == "auth" else {(scheme, id_)} & {*NAMES, ANYONE}
        if not whom:
            return Err.INVALID_ACL
        result += [(perms, *who) for who in whom]
    return result or Err.INVALID_ACL


@pytest.mark.parametrize("seed", SEEDS)
def test_a_clients_acl_is_stored_as_the_model_says_and_within_the_limits(seed):
    chance, registry = random.Random(seed), Registry()
    usual = [*NAMES, ANYONE, ("auth", ""), ("auth", ""), ("auth", None)]
    for _ in range(300):
        entries = some_entries(chance, chance.choice((usual, usual + ODD + INVALID)))
        identities = tuple(chance.sample([*NAMES, ("undecided", "ldap"), ("undecided", "ip")], 2))
        raw, wanted = acls.encode(entries), stored(entries, identities, registry)

        def accepted(count, size, raw=raw, identities=identities):
            return outcome(acls.accept, raw, identities, registry, acls.AclLimits(count, size))

        if not isinstance(wanted, list):
            assert accepted(0, 0) == wanted, (entries, identities)
            continue
        acl = acls.encode(wanted)
        count, size = max(len(entries), len(wanted)), max(len(raw), len(acl))
        result = None if wanted == [(31, *ANYONE)] else acl
        assert accepted(0, 0) == accepted(count, size) == result
        assert accepted(count - 1, 0) == (("acl.limit.entries", count - 1) if count > 1 else result)
        assert accepted(0, size - 1) == ("acl.limit.bytes", size - 1)
        assert accepted(0, 1) == ("acl.limit.bytes", 1)


@pytest.mark.parametrize(
    ("limits", "key"), [((3, 0), "acl.limit.entries"), ((0, 91), "acl.limit.bytes")]
)
def test_the_expansion_of_auth_stops_at_a_limit(limits, key):
    """The invalid entry at the end is not reached. Each login takes 23 bytes."""
    entries, who = [(1, "auth", ""), (2, "auth", ""), (1, "other", "")], tuple(NAMES[:2])
    assert outcome(acls.fix_up, entries, who, Registry(), acls.AclLimits(*limits))[0] == key
    assert outcome(acls.fix_up, entries, who, Registry(), acls.AclLimits(4, 92)) == Err.INVALID_ACL


@pytest.mark.parametrize("seed", SEEDS)
def test_an_encoded_acl_is_read_skipped_and_redacted(seed):
    chance = random.Random(seed)
    for _ in range(30):
        entries = some_entries(chance, [*NAMES, *ODD, ("digest", None), ("sasl", "a:b")])
        entries = chance.choice((entries, entries + PADDING, [(31, *ANYONE)]))
        acl, is_open = acls.encode(entries), entries == [(31, *ANYONE)]
        assert (acls.compact(acl) is None) is acls.is_open_at(b"ab" + acl + b"cd", 2) is is_open
        assert acls.expand(acls.compact(acl)) == acl
        assert list(acls.parse(acls.compact(acl))) == acls.read(Reader(acl)) == entries
        acls.skip(reader := Reader(acl + b"\0\0\0\7"))
        assert reader.int_() == 7
        hidden = {"ann:1": "ann:x", "bob:2": "bob:x"}
        shown = [(perms, scheme, hidden.get(id_, id_)) for perms, scheme, id_ in entries]
        assert acls.redact(acls.compact(acl)) == acls.encode(shown)


def test_long_acls_and_verdicts_on_them_are_kept_up_to_8_mb():
    first, registry = acls.encode([*PADDING, (1, "ip", "a")]), Registry()
    acls.parse(acls.encode([(1, "ip", "overfills the cache" * (1 << 19))]))
    acls.parse(acls.encode([*PADDING, (1, "ip", "empties the cache")]))
    entries = acls.parse(first)
    assert acls.parse(first) is entries
    assert acls.redact(first) is acls.redact(first)
    for login in NAMES[:2]:
        assert acls.check(first, 1, (("ip", "a"), login), registry, "/a")
    assert registry.asked == 1
    for number in range(9):
        assert not acls.check(first, 1, (("ip", str(number) * (1 << 20)),), registry, "/a")
    assert acls.parse(first) is not entries


def test_the_cache_of_long_acls_counts_each_acl_and_its_overhead():
    cache, acl = acls._Indexes(), acls.encode(PADDING)
    for _ in range(2):
        index = cache.of(acl)
        assert index.granting(1) is index.granting(1)
        cache.charge((8 << 20) - len(acl) - 3 * 64)
        cache.charge(0)
        cache.charge(0)
        assert cache.of(acl) is index, "it was exactly full"
        cache.charge(-64)
        assert cache.of(acl) is not index
        cache.charge(8 << 20)
        cache.charge(-64)


def test_the_verdicts_for_a_client_with_many_identities_are_bounded():
    many, registry = [acls.encode([(1, "ip", str(n))]) for n in range(130)], Registry()
    for count, asked in ((128, 128), (129, 258)):
        identities, registry.asked = (*CROWD, NAMES[0]), 0
        for acl in many[:count] * 2:
            assert not acls.check(acl, 1, identities, registry, "/a")
        assert registry.asked == asked
    assert not acls._LastClient().check(many[0], 1, CROWD, registry)


def rights(entries, who):
    """The permissions of an identity, as a set of bits."""
    own = [perms for perms, *named in entries if tuple(named) in (who, ANYONE)]
    return {bit for bit in BITS if not entries or any(perms & bit for perms in own)}


@pytest.mark.parametrize("seed", SEEDS)
def test_a_change_of_an_acl_is_judged_by_each_identitys_permissions(seed):
    chance, everybody = random.Random(seed), [*NAMES[:3], ANYONE]
    for _ in range(150):
        old, new = some_entries(chance, everybody), some_entries(chance, everybody)
        between, gained = acl_change.between(old, new), acl_change.gained(old, new)
        admits = all(1 in rights(new, who) for who in everybody if 1 in rights(old, who))
        assert acl_change.admits_readers_of(new, old) is admits
        assert all(entry[0] for entry in gained)
        for who in everybody:
            before, after = rights(old, who), rights(new, who)
            assert rights(between, who) - {1} == before - {1}
            assert rights(between, who) & {1} <= before & after
            assert admits or (1 in rights(between, who)) is (1 in before & after)
            added = rights([(0, *ANYONE), *gained], who)
            assert after - before <= added <= after
            assert before.isdisjoint(rights([(0, *who), *(e for e in gained if e[1:] == who)], who))
