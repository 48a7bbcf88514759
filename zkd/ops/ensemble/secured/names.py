"""The names of an ensemble directory's files, and the checks of host and user names. Pure."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable
from typing import Final

from zkd.base.errors import OperatorError
from zkd.config.tls.ca_directory import CA_CERTIFICATE as CA_CERTIFICATE
from zkd.config.tls.ca_directory import CA_KEY as CA_KEY

TEMPLATE: Final = "template.cfg"
CONFIG: Final = "zoo.cfg"
MYID: Final = "myid"
SERVER_CERTIFICATE: Final = "server.pem"
SESSION_KEY: Final = "session.key"
USERS_FILE: Final = "users.yaml"
PROFILE: Final = "profile"
OPERATOR: Final = "operator"
"""The SASL user to whom no ACL applies."""
OPERATOR_PASSWORD: Final = f"{OPERATOR}.password"
MEMBER_PREFIX: Final = "server."
"""The beginning of the common name in a member's certificate."""
PROMETHEUS: Final = "prometheus"
"""The directory with the scraper's certificate and targets."""
USERS: Final = "users"
"""The directory with one subdirectory for each application."""
INSTALLED: Final = "installed"
"""The directory into which members on loopback addresses are installed by default."""
SHARED_FILES: Final = "shared_files"
"""The directory with the files that the further settings name. No host can have this name."""
OF_A_MEMBER: Final = frozenset({
    CONFIG, MYID, CA_CERTIFICATE, SERVER_CERTIFICATE, USERS_FILE, SESSION_KEY, PROFILE,
    OPERATOR_PASSWORD,
})  # fmt: skip
"""The generated files in a member's directory."""

_FILES: Final = frozenset({
    TEMPLATE, CA_CERTIFICATE, CA_KEY, SESSION_KEY, USERS_FILE, PROFILE, f"{OPERATOR}.pem",
    OPERATOR_PASSWORD, PROMETHEUS, f"{PROMETHEUS}.yml", USERS, INSTALLED,
})  # fmt: skip
_LABEL: Final = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
_HOST_MAX: Final = 253
_USER: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,63}")
_RESERVED_USERS: Final = {
    OPERATOR: "it is the operator's user name",
    PROMETHEUS: "it is the name in the scraper's certificate",
    "super": "this SASL user matches every sasl: entry of an ACL",
    "zookeeper": "the znode /zookeeper belongs to the servers",
    "ca": f"its certificate would have the file name {CA_CERTIFICATE}",
}
_MEMBERS_NAME: Final = f"the names in the members' certificates start with {MEMBER_PREFIX}"


def host_name(text: str) -> str:
    """A host name in lower case, or an IP address in its short form. Raises OperatorError."""
    try:
        address = ipaddress.ip_address(text.removeprefix("[").removesuffix("]"))
    except ValueError:
        return _dns_name(text)
    if address.is_unspecified or address.is_multicast or "%" in text:
        mend = "specify the address that the other members use to reach this member"
        raise OperatorError(
            "this is not the address of a single machine", repr(text), mend, code="invalid_address"
        )
    return str(address)


def _dns_name(text: str) -> str:
    name = text.lower().removesuffix(".")
    labels = name.split(".")
    if len(name) > _HOST_MAX or not all(map(_LABEL.fullmatch, labels)) or labels[-1].isdigit():
        mend = "a host name consists of letters, digits, hyphens and dots"
        if "," in text:
            mend = "separate the hosts with spaces"
        elif re.search(r":\d+$", text):
            mend = "omit the port; set ports with --client-port and the other port options"
        raise OperatorError(
            "this is neither a host name nor an IP address",
            repr(text),
            mend,
            code="invalid_address",
        )
    if name in _FILES:
        what = "a member's directory cannot have this name, because another file uses it"
        raise OperatorError(
            what, repr(text), "specify the fully qualified host name", code="reserved_name"
        )
    return name


def user_name(text: str) -> str:
    """The name of an application's login. Raises OperatorError."""
    if not _USER.fullmatch(text):
        mend = "use at most 64 letters, digits, dots, hyphens and underscores"
        raise OperatorError("this is not a valid user name", repr(text), mend, code="invalid_value")
    is_member = text.startswith(MEMBER_PREFIX)
    if reason := _MEMBERS_NAME if is_member else _RESERVED_USERS.get(text.lower()):
        raise OperatorError(
            f"this user name is reserved: {reason}",
            text,
            "choose another name",
            code="reserved_name",
        )
    return text


def refuse_duplicates(names: Iterable[str]) -> None:
    """Raise OperatorError if a name occurs twice."""
    seen: set[str] = set()
    for name in names:
        if name in seen:
            raise OperatorError(
                "this name is specified twice",
                name,
                "specify each name only once",
                code="duplicate_name",
            )
        seen.add(name)
