"""Who votes and who can lead, by a server's own member lists and by those that others report."""

from __future__ import annotations

from dataclasses import replace

import pytest
from role_support import configuration, relocated, weighted

from zkd.zab.electing import electorate as module
from zkd.zab.electing import lists
from zkd.zab.electing.electorate import Electorate
from zkd.zab.electing.lists import Served, text_with
from zkd.zab.electing.votes import Vote
from zkd.zab.quorum import OracleMajority, verifier_of


def sids(digits):
    return {int(digit) for digit in digits}


def members(voters, version=0):
    """A configuration with a voter for each digit. Server 4 observes unless it votes."""
    return configuration(version, sids(voters), {4} - sids(voters))


OWN, OTHER, FAR, NEXT = members("123"), members("125"), members("567"), members("124", 9)
UNGROUPED = replace(OWN, groups={1: (1,)})


def served(*memberships):
    return tuple(Served(one, epoch) for epoch, one in enumerate(memberships, 1))


def says(configured, *kept, proposed=None):
    return text_with(configured, served(*kept), proposed)


def verifiers(*memberships):
    return [verifier_of(one) for one in memberships]


def electorate(reports=(), *, sid=1, own=OWN, seen=None, kept=()):
    result = Electorate(sid, own, seen, served(*kept))
    for sender, text in dict(reports).items():
        result.hear(sender, text)
    return result


def votes(voters, leader):
    vote = Vote(leader, 0, 1, 0)
    return dict.fromkeys(sids(voters), vote), vote


# ---- the lists


def test_a_list_keeps_its_first_epoch_while_it_is_the_only_one():
    for before, earlier, epoch in [
        ((), (), 7),
        ((OWN,), (), 1),
        ((FAR,), (FAR,), 7),
        ((FAR, OWN), (FAR,), 7),
    ]:
        assert lists.established(served(*before), OWN, 7) == (Served(OWN, epoch),)
        assert lists.begun(served(*before), OWN, 7) == (*served(*earlier), Served(OWN, epoch))


def test_the_last_list_has_been_used_in_the_current_epoch():
    kept = served(OWN, OTHER, FAR)
    assert lists.used_until(kept, 9) == (*kept[:2], Served(FAR, 9))
    assert (lists.used_until(kept, 2), lists.used_until((), 9)) == (kept, ())


def test_epochs_distinguish_several_lists_but_not_a_single_one():
    kept, later = served(OWN, OTHER), Served(OWN, 9)
    assert lists.are_same(kept, served(OWN, OTHER))
    assert lists.are_same(kept[:1], [later])
    assert not lists.are_same(kept, [later, kept[1]])
    assert not lists.are_same(kept[1:], [later])


def test_a_voter_with_a_single_list_proves_older_lists_obsolete():
    kept = (FAR, OTHER, OWN)
    for theirs, epochs in [
        ([], [1, 2, 3]),
        ([Served(OTHER, 3)], [2, 3]),
        ([Served(OTHER, 4)], [2]),
        ([Served(NEXT, 4)], [1, 2, 3]),
        ([Served(OTHER, 4), Served(OWN, 5)], [1, 2, 3]),
    ]:
        needed = electorate({2: text_with(OWN, theirs)}, kept=kept).needed()
        assert [one.epoch for one in needed] == epochs


def test_addresses_are_compared_unless_they_are_wildcards():
    pair = configuration(0, (1, 2), ())
    for other, moved, shared in [
        (pair, False, True),
        (relocated(pair, 2, "new"), True, False),
        (relocated(pair, 2, "s2", port=2889), True, False),
        (relocated(pair, 2, "s2", "new"), False, True),
        (relocated(pair, 2, "new", "0.0.0.0"), False, False),
        (members("13"), False, False),
    ]:
        for one, another in (pair, other), (other, pair):
            assert lists.moved(2, one, served(one, another)) == moved
            assert lists.share_a_server(1, one, another) == shared
    assert not lists.moved(4, relocated(OWN, 4, "new"), served(OWN))


def test_lists_travel_as_comments():
    own, proposed, kept = (configuration(sid, (sid,), ()) for sid in (1, 2, 3))
    text = says(own, kept, proposed=proposed)
    assert text == (
        "server.1=s1:2888:3888:participant\nversion=1\n"
        "#proposed\n#server.2=s2:2888:3888:participant\n#version=2\n"
        "#served 1\n#server.3=s3:2888:3888:participant\n#version=3"
    )
    for form in (text, text.replace("=", " = ")):
        assert (lists.proposed_in(form), lists.lists_in(form)) == (proposed, served(kept))
    spaced = relocated(OWN, 2, "a host")
    assert lists.lists_in(says(OWN, spaced)) == served(spaced)
    for invalid in (
        text.replace("#server.2", " #server.2"),
        text.replace("version=2", "version=2X"),
        says(OWN, proposed=members("")),
        says(OWN, proposed=UNGROUPED),
        says(OWN, proposed=NEXT) * 2,
    ):
        with pytest.raises(ValueError, match=r"\w"):
            lists.proposed_in(invalid)


# ---- what other servers report


def test_a_report_is_news_once_for_each_version():
    voters = electorate()
    assert not voters.is_news(2, says(OWN))
    for text, unlike in [
        ("invalid", []),
        (says(NEXT), []),
        (says(members("")), []),
        (says(OWN), []),
        (says(OTHER), [OTHER]),
    ]:
        assert voters.is_news(2, text)
        voters.hear(2, text)
        assert (voters.is_news(2, text), voters.is_news(2, "")) == (False, False)
        assert list(voters.unlike(2)) == verifiers(*unlike)
    assert not voters.configured(OWN, NEXT, served(members("8")))
    assert voters.known == sids("123458")
    assert voters.configured(NEXT, None, ())
    assert voters.known == sids("124")


def test_each_differing_list_is_warned_of_once_up_to_a_limit(monkeypatch):
    monkeypatch.setattr(module, "REPORTS_MAX", 3)
    voters = electorate()
    for sid, text, warned, known in [
        (9, says(FAR), FAR, "123"),
        (2, says(OWN, FAR), None, "123567"),
        (2, says(OTHER), OTHER, "1235"),
        (2, says(OTHER, OWN), None, "1235"),
        (3, says(OTHER), OTHER, "1235"),
        (3, says(FAR), None, "123567"),
    ]:
        assert (voters.hear(sid, text), voters.known) == (warned, sids(known))
    monkeypatch.setattr(module, "parse_membership", pytest.fail)
    assert voters.hear(9, says(OTHER)) is None


@pytest.mark.parametrize(
    ("given", "eligible", "known", "leaders", "text"),
    [
        ({"kept": [OWN]}, "123", "123", "123", says(OWN)),
        ({"kept": [OTHER]}, "1235", "1235", "1235", says(OWN, OTHER)),
        ({"seen": NEXT}, "1234", "1234", "1234", says(OWN, proposed=NEXT)),
        ({"seen": members("123", 9)}, "123", "123", "123", says(OWN)),
        (
            {"kept": [OWN], "reports": {2: says(OTHER), 5: says(FAR)}},
            "123",
            "123567",
            "123567",
            says(OWN, OWN),
        ),
        ({"reports": {2: says(OWN, proposed=NEXT)}}, "123", "1234", "1234", says(OWN)),
        ({"own": weighted(OWN, 3)}, "12", "123", "12", says(weighted(OWN, 3))),
        (
            {"own": weighted(OWN, 3), "seen": NEXT, "reports": {2: says(weighted(FAR, 6))}},
            "124",
            "1234567",
            "12457",
            says(weighted(OWN, 3), proposed=NEXT),
        ),
    ],
    ids=["plain", "kept", "next", "alike", "reported", "proposed", "weights", "all"],
)
def test_who_votes_and_who_can_lead(given, eligible, known, leaders, text):
    voters = electorate(**given)
    assert (voters.known, voters.text) == (sids(known), text)
    assert set(filter(voters.is_eligible, range(9))) == sids(eligible)
    assert set(filter(voters.can_lead, range(9))) == sids(leaders)
    for sid in voters.known:
        assert voters.is_better(Vote(sid, 1, 1, 0), Vote(1, 0, 1, 0)) == (sid in sids(leaders))


def test_an_oracle_applies_only_to_configured_majorities():
    voters = electorate(seen=weighted(NEXT), kept=[FAR, OWN, FAR])
    own, *others = verifiers(OWN, weighted(NEXT), FAR)
    assert voters.verifiers == (own, *others)
    voters.hear_oracle("1")
    assert voters.verifiers == (OracleMajority(own, "1"), *others)


def test_an_observer_votes_if_a_pending_list_or_its_leader_says_so():
    for sid, seen, observes in (
        (4, None, True),
        (4, NEXT, False),
        (1, None, False),
        (9, None, False),
    ):
        assert electorate(sid=sid, seen=seen).observes == observes
    reports = {1: says(members("124")), 2: says(OWN, proposed=NEXT), 3: says(OWN, NEXT)}
    assert list(filter(electorate(reports, sid=4).is_to_vote_for, range(9))) == [1, 2]


def test_heirs_can_lead_by_their_own_lists():
    for reports, heirs in [
        ({2: "invalid"}, "123"),
        ({2: says(OTHER, OWN)}, "12"),
        ({2: says(weighted(OWN, 2))}, "13"),
        ({2: says(FAR)}, "13"),
    ]:
        assert electorate(reports).heirs(range(9)) == sids(heirs)


def test_a_preferred_heir_that_does_not_follow_leaves_the_others():
    assert electorate({2: says(members("245"))}).heirs(sids("123")) == sids("2")
    assert electorate({2: says(members("245"))}).heirs(sids("13")) == sids("13")


def test_any_list_gives_the_address_of_an_unlisted_server():
    kept, proposed = relocated(OTHER, 5, "kept"), members("8", 9)
    voters = electorate({2: says(FAR), 3: says(OWN, proposed=proposed)}, kept=[kept])
    lines = [None, kept.servers[5], FAR.servers[6], proposed.servers[8], None]
    assert [voters.line_of(sid) for sid in (2, 5, 6, 8, 9)] == lines


# ---- quorums


def test_an_election_needs_all_lists_but_one_list_proves_another_leader():
    voters = electorate({2: says(FAR, OWN, proposed=NEXT)}, kept=[OTHER])
    assert list(voters.unlike(2)) == verifiers(FAR, NEXT)
    for agreed, leader, elects, followers in [
        ("12", 1, True, "12"),
        ("13", 1, False, ""),
        ("1256", 2, True, "12"),
        ("12", 2, False, "12"),
        ("25", 2, False, "25"),
        ("67", 2, False, "67"),
        ("67", 3, False, ""),
    ]:
        assert voters.supporters(*votes(agreed, leader)).has_all_quorums() == elects
        tracker = voters.followers(*votes(agreed, leader))
        assert (tracker and tracker.acked) == (sids(followers) or None)


def test_another_voter_could_lead_only_by_lists_that_name_it():
    voters = electorate({2: says(OTHER), 3: says(FAR)})
    for agreed, could in ("12", True), ("23", False), ("356", False):
        assert voters.could_lead_instead(*votes(agreed, 1)) == could


def test_the_lists_by_which_others_may_have_committed():
    proposed = members("8", 9)
    reports = {1: says(FAR), 2: says(OWN, FAR, proposed=proposed), 5: says(FAR)}
    voters = electorate(reports, seen=NEXT, kept=[OTHER])
    for leader, heard, expected in [
        (1, True, [OTHER, NEXT]),
        (2, False, [FAR, proposed]),
        (3, True, [OTHER, NEXT]),
        (3, False, [OWN, NEXT, OTHER]),
        (5, True, [OWN]),
    ]:
        assert voters.served_by(leader, heard=heard) == verifiers(*expected)
