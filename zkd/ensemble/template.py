"""Commands for the machine of each member, made of one that has {host} and {id} in it. Pure.

What is put in is a number, or a name or address with no character that a shell or ssh would read as
something else, whatever quotes stand around it.
"""

from __future__ import annotations

import re

from zkd.base.errors import OperatorError
from zkd.ensemble.member import Member

PLACES = ("host", "id")
_HARMLESS = re.compile(r"[A-Za-z0-9_][A-Za-z0-9._:%-]*")


def check(template: str, option: str) -> None:
    """OperatorError if the command would be the same for every member."""
    if not any(f"{{{place}}}" in template for place in PLACES):
        raise OperatorError(
            "this command would be the same for every server",
            f"{option} {template!r}",
            "put {host} or {id} in the place of the server's name or number",
        )


def filled(template: str, member: Member) -> str:
    """The command for this member. Raises OperatorError if its host has a strange name."""
    host = member.host
    if "{host}" in template and not _HARMLESS.fullmatch(host):
        raise OperatorError(
            "this name of a host has characters that a shell might not take as a name",
            f"{member.name}: {host!r}",
            "use {id}, with a script that knows the hosts",
        )
    return template.replace("{host}", host).replace("{id}", str(member.id))
