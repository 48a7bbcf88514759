"""The member lists that other servers use for majorities, as reported in their notifications.

Only lists of the same version are looked at, which operators have written. Configurations of other
versions come from reconfigurations, and the election sees to them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from typing import Final

from zkd.config.servers import Membership, parse_membership
from zkd.zab.electing.lists import Served, lists_in, proposed_in
from zkd.zab.quorum import Verifier, counts_alike, verifier_of

REPORTS_MAX: Final = 100
"""This many lists of others are reported: whoever reaches the election port can send any."""


@dataclass(frozen=True, slots=True)
class Heard:
    """The lists of one server: the list in its files first, then those that it keeps."""

    text: str
    memberships: tuple[Membership, ...] = ()
    verifiers: tuple[Verifier, ...] = ()
    kept: tuple[Served, ...] = ()
    proposed: Membership | None = None
    """The configuration of a reconfiguration that it has logged and does not know to be committed.
    It needs a majority of that one, too."""


class ReportedLists:
    """What this server has heard, by who said it."""

    def __init__(self) -> None:
        self._heard: dict[int, Heard] = {}
        self._reported: set[tuple[int, str]] = set()

    def is_news(self, sid: int, text: str, own: str) -> bool:
        """Does a server say something else than before? At first: than this one says (`own`)."""
        before = self._heard.get(sid)
        return bool(text) and text != (own if before is None else before.text)

    def hear(self, sid: int, text: str, ours: Membership, known: AbstractSet[int]) -> bool:
        """Whether the list of a server's files is another than ours, and was not reported before.
        It is remembered if the server is among the `known`."""
        if sid not in known and len(self._reported) >= REPORTS_MAX:
            return False
        heard = _read(text, ours.version)
        if sid in known:
            self._heard[sid] = heard
        if not heard.verifiers or counts_alike(heard.verifiers[0], verifier_of(ours)):
            return False
        report = (sid, heard.memberships[0].text())
        if report in self._reported or len(self._reported) >= REPORTS_MAX:
            return False
        self._reported.add(report)
        return True

    def forget(self) -> None:
        """The configuration has another version."""
        self._heard.clear()

    def of(self, sid: int) -> tuple[Verifier, ...]:
        """By what a server counts; nothing if it has not said."""
        heard = self._heard.get(sid)
        return heard.verifiers if heard is not None else ()

    def kept_by(self, sid: int) -> tuple[Served, ...]:
        """The lists that a server keeps, if it has said so."""
        heard = self._heard.get(sid)
        return heard.kept if heard is not None else ()

    def next_of(self, sids: Iterable[int]) -> list[Verifier]:
        """By what any of these servers counts because of a reconfiguration under way."""
        heard = [self._heard[sid].proposed for sid in sids if sid in self._heard]
        return [verifier_of(one) for one in heard if one is not None]

    def of_all(self, sids: Iterable[int]) -> list[Verifier]:
        """By what any of these servers counts."""
        return [one for sid in sids for one in self.of(sid)]

    def sids(self) -> AbstractSet[int]:
        """Who has said anything."""
        return self._heard.keys()

    def memberships(self) -> Iterator[Membership]:
        """All lists that were heard."""
        for heard in self._heard.values():
            yield from heard.memberships
            if heard.proposed is not None:
                yield heard.proposed


def _read(text: str, version: int) -> Heard:
    try:
        membership = parse_membership(text)
        if membership.version != version or not membership.voters():
            return Heard(text)
        kept = lists_in(text)
        lists = (membership, *(one.membership for one in kept))
        verifiers = tuple(verifier_of(one) for one in lists)
        return Heard(text, lists, verifiers, kept, proposed_in(text))
    except ValueError:
        return Heard(text)  # it counts by no list that this server could look at
