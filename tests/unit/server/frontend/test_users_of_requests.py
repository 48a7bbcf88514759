"""Whom the requests of a client count for."""

from __future__ import annotations

import pytest

from zkd.plugins.api import Identity
from zkd.server.frontend.reporting.request_metrics import user_of

ADDRESS = ("ip", "10.0.0.7")
APP = ("x509", "CN=app,O=acme")


@pytest.mark.parametrize(
    ("identities", "user"),
    [
        ([ADDRESS], "10.0.0.7"),
        ([ADDRESS, ("digest", "ann:h")], "ann"),
        ([ADDRESS, ("digest", "ann:h"), ("digest", "bob:h")], "bob"),
        ([ADDRESS, APP], "CN=app,O=acme"),
        ([ADDRESS, APP, ("digest", "CN=boss:h")], "CN=app,O=acme"),
        ([("digest", "x:h"), ("sasl", "ann@ACME"), ADDRESS], "ann@ACME"),
        ([ADDRESS, ("digest", "CN=boss:h")], "digest:CN=boss"),
        ([("super", ""), ("digest", "super:h")], "super"),
        ([("super", "")], None),
    ],
)
def test_requests_count_for_the_identity_that_was_proved(
    identities: list[Identity], user: str | None
) -> None:
    def name(scheme: str, own_id: str) -> str | None:
        if scheme == "super":
            return None
        return own_id.partition(":")[0] if scheme == "digest" else own_id

    assert user_of(identities, name) == user
