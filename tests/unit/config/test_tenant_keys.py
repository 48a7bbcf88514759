"""The keys `tenant.NAME.*`: what they amount to, and what `zkd config check` says of faults."""

from __future__ import annotations

import pickle

import pytest

from tests.harness.errors import matches
from zkd.config import differences, load
from zkd.config.findings import ConfigError
from zkd.tree.tenants import Tenant, TenantIdentities


def tenants(*lines: str) -> tuple[Tenant, ...]:
    return load(None, dict(f"tenant.{line}".split("=", 1) for line in lines)).tenants


def test_all_keys_of_a_tenant() -> None:
    found = tenants(
        "shop.paths= /shop , /apps/cart,",
        "shop.identities=Digest:alice, x509:CN=shop,O=Example, ip:10.1.0.0/16,ip:::1",
        "shop.requests=500",
        "shop.znodes=10",
        "shop.bytes=2MB",
        "shop.watches=0",
    )
    identities = (
        ("digest", "alice"),
        ("x509", "CN=shop,O=Example"),
        ("ip", "10.1.0.0/16"),
        ("ip", "::1/128"),
    )
    assert found == (Tenant("shop", ("/shop", "/apps/cart"), identities, 500, 10, 2 << 20, 0),)


@pytest.mark.parametrize(
    ("lines", "message"),
    [
        (["a.path=/a"], "tenant.a.path tenant.NAME."),
        (["paths=/a"], "tenant.paths tenant.NAME."),
        (["a.b.paths=/a"], "'a.b' 64"),
        (["a.paths=a"], "tenant.a.paths 'a'"),
        (["a.paths=/a/"], "tenant.a.paths '/a/'"),
        (["a.paths=/"], "tenant.a.paths /"),
        (["a.paths=/zookeeper/quota"], "tenant.a.paths /zookeeper/quota"),
        (["a.paths=/a", "a.requests=many"], "tenant.a.requests 'many'"),
        (["a.paths=/a", "a.bytes=-1"], "tenant.a.bytes '-1'"),
        (["a.identities=alice"], "'alice' SCHEME:ID"),
        (["a.identities=sasl:alice,bob"], "'sasl:alice,bob'"),
        (["a.identities=world:anyone"], "tenant.a.identities world"),
        (["a.identities=ip:10.1.2.3/8"], "10.1.2.3/8"),
        (["a.requests=5"], "tenant.a.paths tenant.a.identities"),
        (["a.identities=sasl:a", "a.znodes=5"], "tenant.a.znodes tenant.a.paths"),
        (["a.paths=/a,/a-b", "b.paths=/a/b"], "tenant.b.paths /a/b tenant.a"),
        (["a.identities=sasl:x", "b.identities=sasl:x"], "sasl:x tenant.a.identities"),
    ],
)
def test_a_fault_names_its_key(lines: list[str], message: str) -> None:
    with pytest.raises(ConfigError) as raised:
        tenants(*lines)
    (finding,) = raised.value.findings
    assert matches(finding, "invalid_value", *message.split())
    assert finding.mend
    assert finding.where


def test_a_reload_can_send_the_keys_to_other_processes() -> None:
    config = load(None, {})
    changed, fixed = differences(config, load(None, {"tenant.a.paths": "/a"}))
    config.take(pickle.loads(pickle.dumps(changed.values)))
    assert (config.tenants, fixed) == ((Tenant("a", ("/a",)),), ())


@pytest.mark.parametrize(
    ("identities", "name"),
    [
        ([("ip", "10.2.0.1")], "wide"),
        ([("ip", "10.1.0.1")], "narrow"),
        ([("ip", "10.1.0.1"), ("digest", "alice:hash")], "narrow"),
        ([("ip", "10.1.0.1"), ("digest", "bob:right")], "bob"),
        ([("digest", "alice:hash"), ("digest", "bob:right")], "bob"),
        ([("digest", "alice:hash")], None),
        ([("digest", "bob:right"), ("digest", "alice:hash")], "bob"),
        ([("digest", "bob:wrong")], None),
        ([("ip", "fe80::1%eth0"), ("ip", "no address"), ("sasl", "alice")], None),
    ],
)
def test_the_tenant_of_a_client(identities: list[tuple[str, str]], name: str | None) -> None:
    known = tenants(
        "wide.identities=ip:10.0.0.0/8",
        "narrow.identities=ip:10.1.0.0/16",
        "alice.identities=digest:alice",
        "bob.identities=digest:bob:right",
    )
    found = TenantIdentities(known).tenant_of(identities)
    assert (found and found.name) == name


@pytest.mark.parametrize(
    ("key", "value", "said"),
    [
        ("tenant.a.paths", "/b/*", "doubtful_value '/b/*' pattern"),
        ("tenant.a.paths", "/b /c", "doubtful_value '/b comma"),
        ("tenant.a.paths", "/b;/c", "doubtful_value '/b;/c' comma"),
        ("tenant.a.identities", "digest:batch", "doubtful_value digest:batch:HASH"),
        ("TENANT.A.PATHS", "/b", "unknown_key tenant.a.paths"),
        ("Tenant.Shop.paths", "/b", "unknown_key tenant.Shop.paths"),
    ],
)
def test_a_doubtful_key_gets_a_warning(tmp_path, key: str, value: str, said: str) -> None:
    file = tmp_path / "zoo.cfg"
    file.write_text(
        f"dataDir=/d\nclientPort=2181\ntenant.b.identities=digest:b:hash\n{key}={value}\n"
    )
    (warning,) = (one for one in load(file).warnings if one.key.lower().startswith("tenant"))
    assert matches(warning, *said.split())
