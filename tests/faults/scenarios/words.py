"""Packets and votes as the words of a scenario file, and back.

    PROPOSAL 1:26      PROPOSAL 1:26-29      PROPOSAL+COMMIT 1:26-29      ACKEPOCH 1:25, epoch -1

A message has a name, its zxid if it has one of its own, and fields behind commas. What a line does
not say is not compared; of a message that the file plays, it has its usual value.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from zkd.base.jute import quorum as q
from zkd.base.jute.protocol import Op
from zkd.base.jute.quorum import Kind, LearnerInfo, Packet
from zkd.config.servers import Membership, parse_membership
from zkd.zab.electing.votes import NOBODY, Notification, ServerState

KINDS = {name: kind for kind, name in q.NAMES.items()}
OPS = {key.lower().replace("_", ""): value for key, value in vars(Op).items() if key.isupper()}
OP_NAMES = {value: key for key, value in OPS.items()}
OF_NO_ZXID = {
    Kind.UP_TO_DATE: -1,
    Kind.SYNC: 0,
    Kind.REQUEST: -1,
    Kind.REVALIDATE: -1,
    Kind.HAND_OVER: 0,
}
ACTIVATES = (Kind.COMMIT_AND_ACTIVATE, Kind.INFORM_AND_ACTIVATE)

Fields = dict[str, str]


class Unreadable(ValueError):
    """A line that is no line of a scenario."""


# ---- zxids


def zxid_text(zxid: int) -> str:
    return "nothing" if zxid < 0 else f"{zxid >> 32}:{zxid & 0xFFFFFFFF}"


def runs_text(zxids: Iterable[int]) -> str:
    """`1:26-29 2:1`."""
    runs: list[list[int]] = []
    for zxid in zxids:
        if runs and zxid == runs[-1][1] + 1:
            runs[-1][1] = zxid
        else:
            runs.append([zxid, zxid])
    told = []
    for first, last in runs:
        told.append(zxid_text(first) + (f"-{last & 0xFFFFFFFF}" if last > first else ""))
    return " ".join(told)


def read_zxid(text: str) -> int:
    if text == "nothing":
        return -1
    match = re.fullmatch(r"(\d+):(\d+)", text)
    if match is None:
        raise Unreadable(f"{text!r} is no zxid")
    return int(match[1]) << 32 | int(match[2])


def read_runs(text: str) -> list[int]:
    zxids: list[int] = []
    for run in text.split():
        first, _, last = run.partition("-")
        start = read_zxid(first)
        zxids += range(start, (start >> 32 << 32 | int(last)) + 1 if last else start + 1)
    return zxids


def body_of(zxid: int) -> bytes:
    """Of a transaction that nobody looks into."""
    return b"%x" % zxid


# ---- packets


def fields_of(packet: Packet) -> Fields:
    """What its data says."""
    kind, _, data, authinfo = packet
    if kind in (Kind.FOLLOWER_INFO, Kind.OBSERVER_INFO):
        if data is None:
            return {"data": "null"}
        info = LearnerInfo.read(data)
        said = {"sid": str(info.sid), "version": hex(info.protocol_version)}
        return said | {"config": f"{info.config_version:x}"}
    if kind == Kind.LEADER_INFO:
        return {"version": hex(q.read_int(data, "LEADERINFO"))}
    if kind == Kind.ACK_EPOCH:
        return {"epoch": str(q.read_int(data, "ACKEPOCH"))}
    if kind == Kind.NEW_LEADER:
        return {"config": f"{parse_membership((data or b'').decode()).version:x}"}
    if kind in ACTIVATES:
        return {"leader": str(q.read_long(data, "leader"))}
    if kind == Kind.HAND_OVER and data is not None:
        return {"leader": str(q.read_long(data, "leader"))}
    if kind == Kind.DIFFERS:
        return {"digest": f"{q.read_differs(data):x}"}
    if kind == Kind.PING:
        return {"sessions": sessions_text(q.read_touches(data)), "data": _presence(data)}
    if kind == Kind.REVALIDATE and data is not None:
        if len(data) == 12:
            session, timeout_ms = q.read_revalidate(data)
            return {"session": hex(session), "timeout": str(timeout_ms)}
        session, valid = q.read_revalidated(data)
        return {"session": hex(session), "valid": "yes" if valid else "no"}
    if kind == Kind.REQUEST:
        session, cxid, op, _ = q.read_request(data)
        said = {"session": hex(session), "cxid": str(cxid), "op": OP_NAMES[op]}
        return said | {"ids": ids_text(authinfo)}
    return {}


def _presence(data: bytes | None) -> str:
    return "null" if data is None else "empty" if not data else "some"


def ids_text(authinfo: q.Authinfo) -> str:
    return "none" if authinfo is None else " ".join(f"{s}:{i}" for s, i in authinfo)


def sessions_text(touched: Iterable[tuple[int, int]]) -> str:
    return " ".join(f"{session:#x}/{timeout_ms}" for session, timeout_ms in touched)


def read_sessions(text: str) -> dict[int, int]:
    pairs = [pair.split("/") for pair in text.split()]
    return {int(session, 16): int(timeout_ms) for session, timeout_ms in pairs}


def packet_text(packet: Packet) -> str:
    kind, zxid = packet[:2]
    said = [] if kind in OF_NO_ZXID else [zxid_text(zxid)]
    fields = [f"{key} {value}" for key, value in fields_of(packet).items() if value]
    return " ".join([q.name(kind), ", ".join([*said, *fields])]).strip()


def read_fields(parts: Sequence[str]) -> Fields:
    fields = {}
    for part in parts:
        key, _, value = part.strip().partition(" ")
        fields[key] = value.strip()
    return fields


def read_message(text: str) -> tuple[list[tuple[int, int]], Fields]:
    """Kinds and zxids of one line, and what it says of their data."""
    head, *rest = text.split(",")
    name, _, where = head.strip().partition(" ")
    fields = read_fields(rest)
    kinds = []
    for one in name.split("+"):
        if one not in KINDS:
            raise Unreadable(f"{one!r} is no packet")
        kinds.append(KINDS[one])
    if kinds[0] in OF_NO_ZXID:
        if where:
            fields |= read_fields([where])
        return [(kind, OF_NO_ZXID[kind]) for kind in kinds], fields
    return [(kind, zxid) for zxid in read_runs(where) for kind in kinds], fields


def make_packet(kind: int, zxid: int, fields: Fields, *, sid: int, members: Membership) -> Packet:
    """As a server that the file plays would send it."""
    data: bytes | None = None
    if kind in (Kind.FOLLOWER_INFO, Kind.OBSERVER_INFO) and fields.get("data") != "null":
        version = int(fields.get("version", "0x10000"), 16)
        config = int(fields.get("config", "0"), 16)
        data = LearnerInfo(int(fields.get("sid", sid)), version, config).encode()
    elif kind == Kind.LEADER_INFO:
        data = (0x10000).to_bytes(4, "big")
    elif kind == Kind.ACK_EPOCH:
        data = int(fields["epoch"]).to_bytes(4, "big", signed=True)
    elif kind == Kind.NEW_LEADER:
        version = int(fields.get("config", "0"), 16)
        data = Membership(members.servers, members.groups, members.weights, version).text().encode()
    elif kind in (Kind.PROPOSAL, Kind.INFORM):
        data = body_of(zxid)
    elif kind in ACTIVATES:
        body = body_of(zxid) if kind == Kind.INFORM_AND_ACTIVATE else b""
        data = q.designate(int(fields["leader"]), body)
    elif kind == Kind.PING and "sessions" in fields:
        data = q.touches(read_sessions(fields["sessions"]))
    elif kind == Kind.DIFFERS:
        data = q.differs(int(fields["digest"], 16))
    elif kind == Kind.REVALIDATE:
        session = int(fields["session"], 16)
        if "timeout" in fields:
            data = q.revalidate(session, int(fields["timeout"]))
        else:
            data = q.revalidated(session, fields["valid"] == "yes")
    elif kind == Kind.REQUEST:
        return kind, zxid, *read_request(fields)
    return kind, zxid, data, None


def read_request(fields: Fields) -> tuple[bytes, q.Authinfo]:
    op = OPS[fields["op"].lower()]
    ids = fields.get("ids", "none")
    authinfo = None
    if ids != "none":
        authinfo = tuple((s, i) for s, _, i in (one.partition(":") for one in ids.split()))
    return q.request(int(fields["session"], 16), int(fields["cxid"]), op, b""), authinfo


# ---- votes


def vote_text(vote: Notification) -> str:
    who = "nobody" if vote.leader == NOBODY else f"{vote.leader} at {zxid_text(vote.zxid)}"
    epoch = "" if vote.leader == NOBODY else f", epoch {vote.peer_epoch}"
    return f"vote {who}, round {vote.round}{epoch}, {vote.state.name}"


def read_vote(text: str) -> Notification:
    match = re.fullmatch(
        r"vote (?:(\d+) at (\S+)|nobody), round (\d+)(?:, epoch (\d+))?, (\w+)", text
    )
    if match is None:
        raise Unreadable(f"{text!r} is no vote")
    state = ServerState[match[5]]
    if match[1] is None:
        return Notification(state, NOBODY, NOBODY, int(match[3]), NOBODY)
    zxid, epoch = read_zxid(match[2]), int(match[4])
    return Notification(state, int(match[1]), zxid, int(match[3]), epoch)
