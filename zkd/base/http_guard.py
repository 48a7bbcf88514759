"""Rejection of cross-site requests from browsers. Pure.

A browser reaches all ports that its user's machine reaches, and runs pages of strangers. Two ways
lead from such a page to this server:

    a name of the page's own site now means this server's address (DNS rebinding): the browser takes
    both for one site and lets the page read answers. Only the Host header shows it.
    the page has the browser send a request to this server's address: it cannot read the answer, but
    the request is carried out. Origin, Sec-Fetch-Site and Referer show it.

Programs send none of the last three headers. A link that a user follows to a page that only shows
something is answered, because the other site cannot read it. Requests over TLS need no check of
Host: the browser has compared the name with the certificate.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from ipaddress import ip_address
from typing import Final
from urllib.parse import SplitResult, urlsplit

from zkd.base.escape import printable

PRIVATE: Final = (".localhost", ".internal", ".svc", ".cluster.local")
"""Domains in which no public site can have a name: containers and Kubernetes use them."""
PORTS: Final = {"http": 80, "https": 443}
BROWSER: Final = "Mozilla/"
"""How User-Agent begins in every browser; a page cannot change it in a request to another site."""


@dataclass(frozen=True, slots=True)
class HttpRefusal:
    """The answer to a rejected request. `status` is 403, or 421 for another server's host name."""

    status: int
    text: str


@dataclass(frozen=True, slots=True)
class GuardedRequest:
    """The parts of a request that the guard examines. The names in `headers` have their usual
    case."""

    method: str
    headers: Mapping[str, str]
    tls: bool = False
    harmless: bool = False
    """The answer holds states and numbers alone, so health checks and scrapers get it under any
    name of the server."""
    changes: bool = False
    """Whether the request changes something in the server."""


def refusal(
    asked: GuardedRequest, own: Collection[str], trusted: Iterable[str]
) -> HttpRefusal | None:
    """Why a request is refused; None if it is not.

    `own`: names of this machine and of the configuration. `trusted`: `admin.hosts`, which are names
    of this server, and sites whose pages may use it.
    """
    host, trusted = asked.headers.get("Host", ""), tuple(trusted)
    if host and not asked.tls and not asked.harmless and not is_own(host, own, trusted):
        return HttpRefusal(
            421,
            f"Host: {printable(host)} is not a name of this server. Use its address or host "
            "name, or add the name to the key admin.hosts.",
        )
    if header := _foreign(asked, host, trusted):
        shown = f"{header}: {printable(asked.headers[header])}"
        return HttpRefusal(
            403,
            f"{shown}: cross-site requests are not allowed. If the site is yours, add its host "
            "name to the key admin.hosts.",
        )
    if asked.changes and _is_unknown_page(asked.headers):
        return HttpRefusal(
            403,
            "A browser can make changes only from a page of this server, such as the list of "
            "commands, and must send a Referer header. This does not apply to other programs.",
        )
    return None


def is_own(host: str, own: Collection[str], trusted: Iterable[str]) -> bool:
    """Whether a Host header names this server. An address always does: a page that a browser takes
    for one site with this server has a name in public DNS."""
    name = _name(host)
    return (
        _is_address(name)
        or (bool(name) and "." not in name)
        or name.endswith(PRIVATE)
        or name in own
        or _matches(name, trusted)
    )


def _foreign(asked: GuardedRequest, host: str, trusted: tuple[str, ...]) -> str:
    """The name of the header that shows another site as the origin; "" if there is none."""
    headers = asked.headers
    if origin := headers.get("Origin"):
        known = _is_same(origin, host) or _matches(_split(origin).hostname or "", trusted)
        return "" if known else "Origin"
    if site := headers.get("Sec-Fetch-Site"):
        if asked.changes:
            return "" if site in ("same-origin", "none") else "Sec-Fetch-Site"
        followed = asked.method == "GET" and headers.get("Sec-Fetch-Dest") == "document"
        return "Sec-Fetch-Site" if site == "cross-site" and not followed else ""
    referer = headers.get("Referer", "")
    return "Referer" if asked.changes and referer and not _is_same(referer, host) else ""


def _is_unknown_page(headers: Mapping[str, str]) -> bool:
    """Return whether a browser has sent the request without naming its origin, which any page can
    make it do."""
    shown = any(name in headers for name in ("Origin", "Sec-Fetch-Site", "Referer"))
    return not shown and headers.get("User-Agent", "").startswith(BROWSER)


def _split(url: str) -> SplitResult:
    """Return the parts of a URL. All parts are empty if the URL is invalid."""
    try:
        parts = urlsplit(url)
        parts.port  # noqa: B018  raises ValueError for a port that is no number
        return parts
    except ValueError:
        return SplitResult("", "", "", "", "")


def _name(host: str) -> str:
    """The name in a Host header, without port and final dot, in small letters."""
    return (_split(f"//{host}").hostname or "").rstrip(".")


def _is_same(url: str, host: str) -> bool:
    """Whether a URL has the name and the port of a Host header."""
    there = _split(url)
    here = _split(f"{there.scheme}://{host}")
    port = PORTS.get(there.scheme)
    if there.hostname is None or there.hostname != here.hostname:
        return False
    return (there.port or port) == (here.port or port)


def _matches(name: str, patterns: Iterable[str]) -> bool:
    return bool(name) and any(fnmatchcase(name, pattern.lower()) for pattern in patterns)


def _is_address(name: str) -> bool:
    try:
        ip_address(name.partition("%")[0])
    except ValueError:
        return False
    return True
