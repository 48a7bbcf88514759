"""The lists of the members of roles."""

from __future__ import annotations

import pytest

from tests.harness.errors import raises
from zkd.base.errors import OperatorError
from zkd.config import load
from zkd.config.redaction import shown

HASH = "aYXlLOpEooaV1cRAvUL1fp9Qt7E="


@pytest.mark.parametrize(
    ("text", "members"),
    [
        ("", []),
        ("sasl:a, ldap:@Domain Admins,", ["sasl:a", "ldap:@Domain Admins"]),
        ("x509:CN=a, O=b,x509:CN=c,ip:::1", ["x509:CN=a,O=b", "x509:CN=c", "ip:::1"]),
        (r"x509:CN=Doe\, J,O=b,oidc:group:ops", [r"x509:CN=Doe\, J,O=b", "oidc:group:ops"]),
        (f"digest:a:{HASH},ip:10.0.0.0/8", [f"digest:a:{HASH}", "ip:10.0.0.0/8"]),
    ],
)
def test_commas_separate_entries_except_in_a_distinguished_name(text, members):
    found = load(None, {"role.admin": text}).role_admin
    assert [f"{one.scheme}:{one.id}" for one in found] == members


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("ops", "entry 1 SCHEME:ID"),
        ("sasl:a,b", "entry 2 SCHEME:ID"),
        ("sasl:", "entry 1 SCHEME:ID"),
        ("world:anyone", "scheme world"),
        ("auth:x", "scheme auth"),
        ("SASL:a", "entry 1 sasl"),
        ("ldap:a ldap:b", "SCHEME:ID comma"),
        ("x509:CN=a;x509:CN=b", "SCHEME:ID comma"),
        ("sasl:asasl:b", "sasl:USER"),
        ("ldap:a # the operators", "comment"),
        ("x509:ops", "x509:CN=ops,O=Example"),
        ("ip:host", "ip:10.0.0.0/8"),
        ("ip:0.0.0.0/0", "entry 1 address"),
        ("digest:a:hunter2", "digest:USER:HASH"),
        (f"digest:a:{HASH}:cdrwa", "digest:USER:HASH"),
    ],
)
def test_a_mistake_is_refused_without_quoting_a_secret(text, problem):
    with raises(OperatorError, *problem.split()) as error:
        load(None, {"role.monitor": text})
    assert "role.monitor" in str(error.value)
    assert "hunter2" not in str(error.value)
    assert HASH not in str(error.value)


def test_a_hash_is_not_shown():
    text = f"sasl:a,digest:b:{HASH},sasl:c"
    assert shown("role.backup", text) == "sasl:a,digest:b:***,sasl:c"
    assert HASH not in repr(load(None, {"role.backup": text}))
