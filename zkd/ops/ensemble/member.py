"""One member of an ensemble, as described by its server line and its own responses. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from zkd.base.releases import release_in
from zkd.config.servers import PARTICIPANT, Membership, ServerLine
from zkd.ops.client.server_status import ServerStatus

_RELEASE = re.compile(r"[\d.]*\d")


@dataclass(slots=True)
class MemberInfo:
    """One server of a survey: its server line, its status, and its distance from the leader.

    `line` is None for a server that belongs to no ensemble. `epoch` is the epoch of the leader that
    the member follows. `lag` is the number of transactions that the leader had applied a moment
    before, and the member had not. Both are None if they are not known.
    """

    line: ServerLine | None
    status: ServerStatus
    lag: int | None = None
    epoch: int | None = None

    @property
    def id(self) -> int | None:
        return self.line.id if self.line is not None else self.status.facts.get("server_id")

    @property
    def name(self) -> str:
        """The member's name in messages."""
        address = self.status.server
        return address if self.line is None else f"server {self.line.id} ({address})"

    @property
    def host(self) -> str:
        """The host to which the other members connect."""
        if self.line is not None:
            return self.line.addresses[0].host
        return self.status.server.rpartition(":")[0].strip("[]")

    @property
    def votes(self) -> bool:
        return self.line is None or self.line.role == PARTICIPANT

    @property
    def mode(self) -> str:
        """The member's mode, such as leader, follower or observer; empty if it fails to serve."""
        if self.status.only_leads:
            return "leader"
        return str(self.status.facts.get("mode", "")) if self.status.serving else ""

    @property
    def waits(self) -> bool:
        """Whether the member runs but has no leader yet, and therefore serves no client."""
        return self.status.waits

    @property
    def zxid(self) -> int | None:
        """The zxid of the last transaction that the member has applied. A leader without
        clients reports only the last one that it has logged."""
        facts = self.status.facts
        if self.status.only_leads and "logged_zxid" in facts:
            return max(int(facts["logged_zxid"], 16), int(facts["logged_epoch"]) << 32)
        text = facts.get("zxid")
        return int(text, 16) if text else None

    @property
    def version(self) -> str:
        """The release alone: "zkd 1.3.0", or "3.8.0" of Apache ZooKeeper."""
        return short_version(str(self.status.facts.get("version", "")))

    @property
    def disk_bytes(self) -> int | None:
        """The size of the member's log and of its tree or snapshots."""
        facts = self.status.facts
        tree, log = int(facts.get("tree_bytes", -1)), int(facts.get("log_bytes", -1))
        if tree < 0 or log < 0:  # a server reports -1 if its storage process does not answer
            return None
        one_folder = facts.get("data_dir") == facts.get("data_log_dir")
        if one_folder and not release_in(str(facts.get("version", ""))):
            return max(tree, log)  # Apache ZooKeeper counts the whole directory both times
        return tree + log

    def as_object(self) -> dict[str, Any]:
        """Return the fields of `zkd status --json`, and the member's fields in the ensemble."""
        return {
            "id": self.id,
            "line": None if self.line is None else str(self.line),
            "votes": self.votes,
            "lag": self.lag,
            "epoch": self.epoch,
            "disk_bytes": self.disk_bytes,
        } | self.status.as_object()


def short_version(text: str) -> str:
    """The release in a server's version, which also tells when it was built."""
    if own := release_in(text):
        return f"zkd {own}"
    release = _RELEASE.match(text)
    return release[0] if release else text


@dataclass(slots=True)
class Survey:
    """The members, ordered by ID, and the configuration that names them. `current`: whether a
    running server reported the configuration; a file's may be old. `given`: the addresses through
    which the members were found. `witness`: a member that has shown a quorum to exist, although
    too few voters have answered."""

    membership: Membership
    members: list[MemberInfo]
    current: bool = True
    given: tuple[str, ...] = ()
    witness: int | None = None

    @property
    def leader(self) -> MemberInfo | None:
        return next(iter(self.leaders), None)

    @property
    def leaders(self) -> list[MemberInfo]:
        """The members that lead: several only if their lists of servers differ."""
        return [member for member in self.members if member.mode == "leader"]

    def working(self) -> frozenset[int]:
        """The numbers of the healthy members."""
        return ids(member for member in self.members if member.status.healthy)

    def unasked(self) -> frozenset[int]:
        """The numbers of the members at whose presumed address another member has answered."""
        return ids(member for member in self.members if member.status.other_id is not None)

    def member(self, sid: int) -> MemberInfo | None:
        return next(
            (member for member in self.members if member.line and member.line.id == sid), None
        )


def ids(members: Iterable[MemberInfo]) -> frozenset[int]:
    return frozenset(member.line.id for member in members if member.line is not None)
