"""Sign-ins by redirect that have begun, and the addresses that they use. Pure.

    POST /api/v1/sign-in          the page gets the provider's URL; the browser gets a cookie
    GET  /api/v1/sign-in/return   the browser comes back with `state` and that cookie

Only the page knows its address behind a proxy, so the page reports that address. The way back to
the page is a relative URL, which cannot lead to another site.
"""

from __future__ import annotations

import hmac
import re
from collections import OrderedDict
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import quote

BEGIN_PATH: Final = "/sign-in"
RETURN_PATH: Final = f"{BEGIN_PATH}/return"
"""Both are below the prefix of the API."""
CONSOLE_FROM_RETURN: Final = "../../../console/"
WITHIN_S: Final = 600
"""How long the user may stay at the identity provider."""
BEGUN_MAX: Final = 10_000
BEGUN_OF_ADDRESS_MAX: Final = 100
FRAGMENT_MAX: Final = 2000
_PAGE: Final = re.compile(
    r"(https?://[\w.:\[\]-]+)((?:/[\w.~%-]+)*?)/console/(?:index\.html)?(?:\?[^#]*)?(?:#(.*))?",
    re.ASCII,
)


@dataclass(frozen=True, slots=True)
class ConsolePage:
    """The address of the console as a browser sees it. `prefix` is the path of a proxy, or ""."""

    origin: str
    prefix: str
    fragment: str

    @classmethod
    def of(cls, url: str) -> ConsolePage | None:
        """The parts of a URL; None if it is not an address of the console."""
        match = _PAGE.fullmatch(url)
        if match is None:
            return None
        fragment = quote(match[3] or "", safe="/?&=%+*:@,", errors="replace")
        return cls(match[1], match[2], fragment if len(fragment) <= FRAGMENT_MAX else "")

    @property
    def is_https(self) -> bool:
        return self.origin.startswith("https:")

    @property
    def way_back(self) -> str:
        """The address of this page, relative to RETURN_PATH."""
        return CONSOLE_FROM_RETURN + (f"#{self.fragment}" if self.fragment else "")


@dataclass(frozen=True, slots=True)
class Begun:
    """A sign-in whose browser is at the identity provider. `browser`: the hash of the cookie that
    binds the sign-in to its browser. `replaces`: the hash of the cookie of the browser's earlier
    sign-in. `at`: seconds of the monotonic clock. `fresh`: whether it follows a sign-out."""

    scheme: str
    page: ConsolePage
    address: str
    at: float
    browser: bytes = field(repr=False)
    replaces: bytes = field(repr=False)
    context: object = field(repr=False)
    fresh: bool = False


class Redirects:
    """The sign-ins that have begun, by their `state`. It is for one thread."""

    def __init__(self) -> None:
        self._begun: OrderedDict[str, Begun] = OrderedDict()

    def add(self, state: str, begun: Begun) -> None:
        """Keep a sign-in. At a limit, the oldest sign-in of its address or of all is dropped."""
        kept = self._begun
        while kept and begun.at - next(iter(kept.values())).at >= WITHIN_S:
            kept.popitem(last=False)
        same = [key for key, other in kept.items() if other.address == begun.address]
        if len(same) >= BEGUN_OF_ADDRESS_MAX:
            del kept[same[0]]
        elif len(kept) >= BEGUN_MAX:
            kept.popitem(last=False)
        kept[state] = begun

    def take(self, state: str, browser: bytes, now: float) -> Begun | None:
        """Remove and return a sign-in; None if it is unknown, too old or of another browser."""
        begun = self._begun.get(state)
        if begun is None or not hmac.compare_digest(begun.browser, browser):
            return None
        del self._begun[state]
        return begun if now - begun.at < WITHIN_S else None
