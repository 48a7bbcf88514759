"""The identity of an ensemble, which says whose data a directory, snapshot or backup holds.

A standalone server is an ensemble of one. docs/development/zab.md, "Identity", describes how the
members agree on an identity; `zkd/storage/identity.py` stores it on disk.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Any, Final

EPOCH_JUMP: Final = 1024
"""A restore, a recovery, or a leader of a wiped quorum skips this many epochs, for elections that
its data has missed."""

EPOCH_MAX: Final = 2**31 - 1

REMEMBERED: Final = 32
"""The number of earlier IDs that an identity keeps."""

_ID: Final = re.compile(r"[0-9a-f]{16}")


@dataclass(frozen=True, slots=True)
class EnsembleIdentity:
    """The identity that is stored with the data. The default is for data without an identity."""

    id: str = ""
    """16 hexadecimal digits; empty until the data is first served."""
    settled: bool = False
    """A majority of the voters has stored `id`, so it cannot change. Until then it is provisional
    and says nothing about other data."""
    epoch: int = 0
    """The epoch of the leader that proposed a provisional `id`; 0 if no leader did."""
    former: tuple[str, ...] = ()
    """The IDs that a restore or a recovery has ended, the oldest first."""
    copy_of: tuple[str, ...] = ()
    """The IDs of the ensemble from which `zkd ensemble fork` has separated this data."""
    floor: int = 0
    """New transactions get an epoch above this one, so that zxids do not go back."""
    unanimous: bool = False
    """Every voter has stored the settled `id`, so data without it is foreign. This ends when a
    server of Apache ZooKeeper becomes a follower."""

    @property
    def known(self) -> str:
        """The ID if it is settled, otherwise an empty string."""
        return self.id if self.settled else ""

    def named(self, new_id: str, *, settled: bool, epoch: int = 0) -> EnsembleIdentity:
        """Return a copy of this identity with the ID `new_id`."""
        return replace(self, id=new_id, settled=settled, epoch=0 if settled else epoch)

    def renewed(
        self, highest_zxid: int, replaced: Iterable[EnsembleIdentity] = ()
    ) -> EnsembleIdentity:
        """The identity of this data after a restore or a recovery. It gets its ID when the data is
        first served. `replaced`: the identities of the later data that is given up. `highest_zxid`:
        the highest zxid that any of them is known to have reached."""
        ended = (self, *replaced)
        former = _last(name for one in ended for name in (*one.former, one.known))
        floor = max(highest_zxid >> 32, *(one.floor for one in ended)) + EPOCH_JUMP
        return EnsembleIdentity(former=former, copy_of=self.copy_of, floor=floor)

    def forked(self, epoch: int = 0) -> EnsembleIdentity:
        """The identity of a copy that becomes an ensemble of its own, after this epoch."""
        originals = _last((*self.copy_of, *self.former, self.id))
        return EnsembleIdentity(copy_of=originals, floor=max(self.floor, epoch))

    def excludes(self, other: EnsembleIdentity) -> bool:
        """Whether servers with these two identities must stay apart."""
        if self.settled and other.settled:
            return self.id != other.id
        if self.id in other._left or other.id in self._left:
            return True
        return self._is_unrelated_to(other) or other._is_unrelated_to(self)

    def disowns(self, other: EnsembleIdentity) -> bool:
        """Whether data with the identity `other` is foreign, as it lacks this unanimous ID. An
        observer may lack the ID after a restore or a fork, and is known by the ID that it left."""
        return self.unanimous and other.id != self.id and self._left.isdisjoint(other._left)

    @property
    def _left(self) -> frozenset[str]:
        return frozenset((*self.former, *self.copy_of))

    def _is_unrelated_to(self, other: EnsembleIdentity) -> bool:
        """Restored or forked data belongs only with data that has left the same ensemble."""
        if self.settled or not self._left or not (other.settled or other._left):
            return False
        if self.former:
            return set(self.former).isdisjoint(other.former)
        return set(self.copy_of).isdisjoint(other.copy_of)

    def fields(self) -> dict[str, Any]:
        """The fields that differ from their defaults, for JSON."""
        found = {name: getattr(self, name) for name in self.__slots__}
        return {name: value for name, value in found.items() if value}

    def text(self) -> str:
        """One line of JSON."""
        return json.dumps(self.fields(), separators=(",", ":"))

    @classmethod
    def from_fields(cls, found: object) -> EnsembleIdentity:
        """The reverse of `fields`. Unknown fields are ignored. Raises ValueError."""
        if not isinstance(found, dict):
            raise ValueError("an identity must be a JSON object")  # noqa: TRY004 (bad input)
        own = _ids([found["id"]] if found.get("id") else [])
        if found.get("settled") and not own:
            raise ValueError("a settled identity must have an ID")
        return cls(
            own[0] if own else "",
            found.get("settled") is True,
            _epoch(found.get("epoch", 0)),
            _ids(found.get("former", ())),
            _ids(found.get("copy_of", ())),
            _epoch(found.get("floor", 0)),
            found.get("settled") is True and found.get("unanimous") is True,
        )

    @classmethod
    def parse(cls, text: str | bytes) -> EnsembleIdentity:
        """The reverse of `text`. Raises ValueError."""
        try:
            return cls.from_fields(json.loads(text))
        except RecursionError:
            raise ValueError("the identity is nested too deeply") from None

    def __str__(self) -> str:
        if self.id:
            return self.id if self.settled else f"{self.id} (provisional)"
        if self.former:
            return f"none yet (successor of {self.former[-1]})"
        return f"none yet (fork of {self.copy_of[-1]})" if self.copy_of else "none yet"


@dataclass(frozen=True, slots=True)
class Extent:
    """The size and the age of a tree, by which an operator tells two ensembles apart."""

    znodes: int
    since_ms: int = 0
    """The time at which its oldest znode was created; 0 if no client has created one."""


def _last(names: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(name for name in names if name))[-REMEMBERED:]


def _ids(found: object) -> tuple[str, ...]:
    if not isinstance(found, list | tuple) or len(found) > REMEMBERED:
        raise ValueError(f"a list in an identity must have at most {REMEMBERED} IDs")
    if not all(isinstance(name, str) and _ID.fullmatch(name) for name in found):
        raise ValueError("an ensemble ID must have 16 hexadecimal digits")
    return tuple(found)


def _epoch(found: object) -> int:
    if not isinstance(found, int) or not 0 <= found < EPOCH_MAX:
        raise ValueError(f"an epoch must be a number from 0 to {EPOCH_MAX - 1}")
    return found
