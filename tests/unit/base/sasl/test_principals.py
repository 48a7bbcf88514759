"""How clients are called: principals, auth_to_local rules, shortened names."""

from __future__ import annotations

import pytest

from tests.harness.errors import raises
from zkd.base.sasl.principals import Naming, Principal, parse, parse_rules

RULES = """
    RULE:[1:$1@$0](.*@OTHER\\.ORG)s/@.*//
    RULE:[2:$1;$2](^solr;.*$)s/^(.).*;(.*)$/$1-$2/
    RULE:[2:$1$2](weird)s/e/E/g
    DEFAULT
"""


def test_the_parts_of_a_principal() -> None:
    assert parse("ann") == Principal("ann")
    assert parse("ann/host") == Principal("ann/host")
    assert parse("ann@R") == Principal("ann", None, "R")
    assert parse("ann/host@R") == Principal("ann", "host", "R")
    for wrong in ("a@b@c", "a/b/c@d"):
        with raises(ValueError, wrong, "principal"):
            parse(wrong)


@pytest.mark.parametrize(
    ("name", "host", "realm", "identity"),
    [
        ("ann", False, False, "ann"),
        ("ann@HOME", False, False, "ann@HOME"),
        ("ann/h@HOME", False, False, "ann/h@HOME"),
        ("ann/h@HOME", True, False, "ann@HOME"),
        ("ann/h@HOME", False, True, "ann/h"),
        ("ann/h@HOME", True, True, "ann"),
        ("eve@ELSEWHERE", True, True, "eve@ELSEWHERE"),
    ],
)
def test_a_client_is_called(name: str, host: bool, realm: bool, identity: str) -> None:
    """A stranger's name, for which there is no rule, is never shortened to that of a friend."""
    naming = Naming(default_realm="HOME", remove_host=host, remove_realm=realm)
    assert naming.identity(name) == identity


@pytest.mark.parametrize(
    ("name", "identity"),
    [
        ("bob@OTHER.ORG", "bob"),
        ("solr/h1@ANY", "s-h1"),
        ("we/ird@ANY", "wEird"),
        ("ann@HOME", "ann"),
        ("ann@ELSEWHERE", "ann@ELSEWHERE"),
    ],
)
def test_rules(name: str, identity: str) -> None:
    naming = Naming(parse_rules(RULES), "HOME", remove_host=True, remove_realm=True)
    assert naming.identity(name) == identity


@pytest.mark.parametrize(
    "rules",
    ["RULE", "RULE:[1:$2]", "RULE:[1:$1]/L", "RULE:[1:$1](()", "RULE:[1:$1]s/a/$1/", "default"],
)
def test_a_wrong_rule_is_named(rules: str) -> None:
    with pytest.raises(ValueError, match=r".+"):
        parse_rules(f"DEFAULT {rules}")
