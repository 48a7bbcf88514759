"""Members compare the settings that must be equal."""

from __future__ import annotations

import json

import pytest

from zkd.config import keys, load
from zkd.config.fingerprints import of_config
from zkd.ops.ensemble.differences import NAMED_MAX, differences

HASH = "mJvzVcqpK5OgFmgyVbsd0HPOTmk="
OTHER_HASH = "D/InIHSb7yEEbrWz8b9l71RjZJU="


def named(*members, leader=None):
    """The keys that are reported, by member. None stands for a member that reports no settings."""
    settings = {
        sid: {} if own is None else of_config(load(None, own)) for sid, own in enumerate(members, 1)
    }
    found = differences(settings, leader)
    return {one.member: one.text.partition(": ")[2].removesuffix(".") for one in found}


def test_every_shared_key_is_in_the_table():
    assert {key.name for key in keys.TABLE if key.attribute} >= keys.SHARED


@pytest.mark.parametrize(
    ("usual", "odd", "name"),
    [
        (
            {},
            {"acl.default.pay.path": "/pay", "acl.default.pay.acl": "ip:10.0.0.1:r"},
            "acl.default.pay.*",
        ),
        (
            {"tenant.shop.paths": "/shop"},
            {"tenant.shop.paths": "/shop", "tenant.shop.znodes": "5"},
            "tenant.shop.*",
        ),
        ({"tenant.shop.paths": "/shop"}, {}, "tenant.shop.*"),
        (
            {"role.admin": f"digest:ann:{HASH}"},
            {"role.admin": f"digest:ann:{OTHER_HASH}"},
            "role.admin",
        ),
        ({"superUser.a": "ann"}, {"superUser.a": "bob"}, "superUser.a"),
        ({}, {"jute.maxbuffer": "2000000"}, "jute.maxbuffer"),
        ({"leader.preferred": "1,2"}, {"leader.preferred": "2,1"}, "leader.preferred"),
        (
            {"SASLAuthenticationProvider.superPassword": "hunter2"},
            {"SASLAuthenticationProvider.superPassword": "hunter3"},
            "SASLAuthenticationProvider.superPassword",
        ),
    ],
)
def test_the_odd_member_and_its_key_are_named(usual, odd, name):
    assert named(usual, odd, usual) == {2: name}
    assert named(odd, usual, usual, leader=1) == {1: name}


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ({}, {"tickTime": "3000", "enforceQuota": "false"}),
        (
            {"tenant.a.paths": "/a,/b", "tenant.a.bytes": "1MB"},
            {"tenant.a.bytes": "1048576", "tenant.a.paths": "/b, /a"},
        ),
        ({"role.monitor": "sasl:a,sasl:b"}, {"zookeeper.role.monitor": "sasl:b, sasl:a"}),
        ({"maxClientCnxns": "10", "frontends": "1"}, {"maxClientCnxns": "20", "frontends": "2"}),
    ],
)
def test_spelling_and_the_limits_of_a_machine_do_not_count(one, other):
    assert named(one, other) == {}


def test_in_a_tie_the_leader_is_right():
    assert named({}, {"skipACL": "yes"}, leader=2) == {1: "skipACL"}
    assert named({}, {"skipACL": "yes"}) == {2: "skipACL"}


def test_a_member_without_a_report_has_no_say():
    tenant = {"tenant.shop.paths": "/shop"}
    assert named(None, None, tenant) == {}
    assert named(None, {}, tenant, leader=3) == {2: "tenant.shop.*"}


def test_many_differences_are_counted():
    tenants = {f"tenant.t{n:02}.paths": f"/t{n}" for n in range(NAMED_MAX + 5)}
    assert named({}, {}, tenants)[3].endswith("tenant.t07.*, and 5 more")


def test_no_value_is_sent():
    secrets = {"SASLAuthenticationProvider.superPassword": "hunter2", "superUser": "root-user"}
    sent = json.dumps(of_config(load(None, secrets | {"role.admin": f"digest:ann:{HASH}"})))
    assert not [value for value in (*secrets.values(), HASH) if value in sent]
