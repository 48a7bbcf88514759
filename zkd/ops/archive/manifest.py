"""A timeline's manifest: the server it belongs to, and how far it is complete.

Each round of a backup updates it after it has sent its files, so it shows which files are missing.
It cannot show a loss if it was rolled back together with them.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field
from typing import Final

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.errors import BAD_JSON, OperatorError
from zkd.ops.archive.packing import Damaged

FORMAT: Final = 1
"""The version of all files of an archive. Readers ignore keys that they do not know."""


@dataclass(frozen=True, slots=True)
class ServerOrigin:
    """A server, for messages and for release 0.2, which compares origins. `members`: the quorum
    addresses of its ensemble as HOST:PORT, none if it is standalone. `server`: its number, or 0."""

    host: str
    data_dir: str
    server: int = 0
    members: tuple[str, ...] = ()

    def __str__(self) -> str:
        number = f"server {self.server}, " if self.members else ""
        return f"{number}{self.host}:{self.data_dir}"


@dataclass(frozen=True, slots=True)
class Manifest:
    """The description of a timeline: its server, how far it is complete, and its relatives.

    The timeline has every transaction up to `zxid`, and there was no later one until `time_ms` (ms
    since 1970). Both are 0 if that is not known. `follows`, `peers` and `rivals` name other
    timelines of the archive. They record what the writer knew and identities do not say
    (lineage.py).
    """

    origin: ServerOrigin
    zxid: int = 0
    time_ms: int = 0
    ensemble: EnsembleIdentity = field(default_factory=EnsembleIdentity)
    """The identity of the timeline's data."""
    follows: tuple[str, ...] = ()
    """The timelines that this timeline has replaced."""
    peers: tuple[str, ...] = ()
    """The timelines that lack an identity but belong to the same ensemble, judging by their
    data."""
    rivals: tuple[str, ...] = ()
    """The timelines of copies of this data that have diverged."""
    first: int | None = None
    """The zxid from which the timeline could be restored at its beginning (timeline.py)."""

    def encode(self) -> bytes:
        """Return the manifest as a line of JSON."""
        fields = {"format": FORMAT, **asdict(self), "ensemble": self.ensemble.fields()}
        return json.dumps(fields).encode() + b"\n"

    @classmethod
    def decode(cls, text: bytes, where: str) -> Manifest:
        """Parse the output of `encode`. Raises Damaged if the text is not a manifest, and
        OperatorError for an unknown format."""
        try:
            fields = json.loads(text)
            require_format(fields["format"], where)
            given = fields["origin"]
            members = tuple(map(str, given["members"]))
            return cls(
                ServerOrigin(
                    str(given["host"]), str(given["data_dir"]), int(given["server"]), members
                ),
                int(fields["zxid"]),
                int(fields["time_ms"]),
                EnsembleIdentity.from_fields(fields.get("ensemble", {})),
                tuple(map(str, fields.get("follows", ()))),
                tuple(map(str, fields.get("peers", ()))),
                tuple(map(str, fields.get("rivals", ()))),
                None if fields.get("first") is None else int(fields["first"]),
            )
        except BAD_JSON as error:
            raise Damaged("this file is incomplete or damaged", where) from error


def require_format(version: object, where: str) -> None:
    """Raise OperatorError unless this version of zkd reads the archive format `version`."""
    if version != FORMAT:
        what = (
            f"this file uses archive format {version!r}, but this version of zkd reads format "
            f"{FORMAT}"
        )
        raise OperatorError(
            what, where, "use the version of zkd that wrote it", code="unknown_format"
        )
