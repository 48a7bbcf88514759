"""Finds the callers and the members that still use an old password or an old CA."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from zkd.base.sasl.digest import Keys
from zkd.config.tls.anchors import UNKNOWN_ISSUER, issuer_text
from zkd.ops.client.target import Target
from zkd.ops.local import credentials, views
from zkd.ops.local.callers import read_callers
from zkd.telemetry.status.caller_table import CallerRow


@dataclass
class RemainingUse:
    """Who uses an old credential. `obstacles` has a sentence for each member that needs it, and for
    each gap in the list of `callers`. `unchecked` says what even a complete list does not cover."""

    callers: list[CallerRow] = field(default_factory=list)
    obstacles: list[str] = field(default_factory=list)
    unchecked: list[str] = field(default_factory=list)


def of_password(group: str, user: str, keys: Keys, target: Target, since_ms: int) -> RemainingUse:
    """Ask the ensemble who uses the old password among a user's `keys`. Raises OperatorError."""
    use = RemainingUse()
    answers = _answers(target, {"group": group, "user": user}, use)
    seal = credentials.seal(target.files, keys)
    # Such a member logs in with the old password, and cannot tell its callers that use it.
    lacking = (sid for sid, answer in answers.items() if answer["seal"] != seal)
    use.obstacles += (f"server {sid} does not have the new password" for sid in lacking)
    if group == "clients":
        logins = {("sasl", answer["identity"]) for answer in answers.values()}
        rows = [row for row in _rows(target, since_ms, use) if row[1:3] in logins]
        # A member that has already withdrawn it has another word for it. Kerberos has none.
        use.callers = [row for row in rows if row.credential not in ("", credentials.PASSWORD)]
        use.unchecked.append("logins over HTTP were not checked")
    return use


def of_cas(cas: Sequence[x509.Certificate], target: Target, since_ms: int) -> RemainingUse:
    """Ask the ensemble who uses a certificate from these CAs. Raises OperatorError."""
    use = RemainingUse()
    pem = "".join(ca.public_bytes(Encoding.PEM).decode() for ca in cas)
    answers = _answers(target, {"cas": pem}, use)
    if not any(answer["trusts"] for answer in answers.values()):
        use.obstacles.append("no server that answered trusts this CA; is it the right ensemble?")
    for sid, answer in answers.items():
        if stores := ", ".join(answer["stores"]):
            use.obstacles.append(f"server {sid} has a certificate from this CA in {stores}")
    issuers = {UNKNOWN_ISSUER, *(issuer_text(ca.public_bytes(Encoding.DER)) for ca in cas)}
    use.callers = [row for row in _rows(target, since_ms, use) if row.issuer in issuers]
    use.unchecked.append("clients of the admin port and of the metrics port were not checked")
    return use


def _answers(target: Target, question: dict[str, str], use: RemainingUse) -> dict[int, Any]:
    replies = views.all_members(target.sockets, views.LONG_S)("credentials", question)
    for sid, silence in replies.silent.items():
        use.obstacles.append(f"server {sid} did not answer: {silence.text}")
    return replies.answers


def _rows(target: Target, since_ms: int, use: RemainingUse) -> list[CallerRow]:
    known = read_callers(target.sockets, since_ms)
    lines = use.unchecked if known.is_complete else use.obstacles
    warnings = (line.removeprefix("warning: ") for line in known.warnings())
    lines += [line for line in warnings if line not in lines]
    return known.rows
