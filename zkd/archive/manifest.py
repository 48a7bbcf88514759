"""The description of a timeline: which server it comes from, and up to where it is complete."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field
from typing import Final

from zkd.archive.packing import Damaged
from zkd.ensemble_identity import EnsembleIdentity
from zkd.errors import OperatorError

FORMAT: Final = 1
"""The version of all files of an archive."""


@dataclass(frozen=True, slots=True)
class Origin:
    """A server. `members`: the quorum addresses of its ensemble as HOST:PORT, none if it runs
    alone. `server`: its number, 0 if it has none."""

    host: str
    data_dir: str
    server: int = 0
    members: tuple[str, ...] = ()

    def same_ensemble(self, other: Origin) -> bool:
        """Whether both are the same server, or have a member in common."""
        same = (self.host, self.data_dir) == (other.host, other.data_dir)
        return same or not set(self.members).isdisjoint(other.members)

    def __str__(self) -> str:
        number = f"server {self.server}, " if self.members else ""
        return f"{number}{self.host}:{self.data_dir}"


@dataclass(frozen=True, slots=True)
class Manifest:
    """The timeline has every transaction up to `zxid`, and there was no later one until `time_ms`
    (ms since 1970). Both are 0 where that is not known. `ensemble`: whose data these are."""

    origin: Origin
    zxid: int = 0
    time_ms: int = 0
    ensemble: EnsembleIdentity = field(default_factory=EnsembleIdentity)

    def encode(self) -> bytes:
        """A line of JSON."""
        fields = {"format": FORMAT, **asdict(self), "ensemble": self.ensemble.fields()}
        return json.dumps(fields).encode() + b"\n"

    @classmethod
    def decode(cls, text: bytes, where: str) -> Manifest:
        """What `encode` was given. Raises OperatorError, Damaged if the text is no manifest."""
        try:
            found = json.loads(text)
            require_format(found["format"], where)
            given = found["origin"]
            members = tuple(map(str, given["members"]))
            origin = Origin(
                str(given["host"]), str(given["data_dir"]), int(given["server"]), members
            )
            ensemble = EnsembleIdentity.from_fields(found.get("ensemble", {}))
            return cls(origin, int(found["zxid"]), int(found["time_ms"]), ensemble)
        except (ValueError, KeyError, TypeError) as error:
            raise Damaged("this file is incomplete or damaged", where) from error


def require_format(found: object, where: str) -> None:
    """Raises OperatorError unless this version of zkd reads files of that format."""
    if found != FORMAT:
        what = f"this file has the archive format {found!r}, this version of zkd reads {FORMAT}"
        raise OperatorError(what, where, "use the version of zkd that wrote it")
