"""Whom a certificate stands for."""

from __future__ import annotations

import pytest

from zkd.config.tls.names import stands_for

SUBJECT = ((("commonName", "zk9.example"),),)


@pytest.mark.parametrize(
    ("host", "stands"),
    [
        ("zk1.example", True),
        ("ZK1.Example.", True),
        ("a.pods.example", True),
        ("a.b.pods.example", False),
        ("pods.example", False),
        ("zk9.example", False),
        ("10.0.0.7", True),
        ("::ffff:10.0.0.7", True),
        ("10.0.0.8", False),
        ("2001:db8::1", True),
        ("", False),
    ],
)
def test_alternative_names(host: str, stands: bool) -> None:
    names = (
        ("DNS", "zk1.example"),
        ("DNS", "*.pods.example"),
        ("IP Address", "10.0.0.7"),
        ("IP Address", "2001:DB8:0:0:0:0:0:1"),
    )
    assert stands_for({"subject": SUBJECT, "subjectAltName": names}, host) is stands


def test_the_common_name_counts_if_there_are_no_others() -> None:
    assert stands_for({"subject": SUBJECT}, "zk9.example")
    assert stands_for({"subject": SUBJECT, "subjectAltName": (("URI", "x:y"),)}, "zk9.example")
    assert not stands_for({"subject": SUBJECT}, "zk1.example")
