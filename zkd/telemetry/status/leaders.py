"""The leaders of well-known applications, recognized by the paths and the data of their znodes.

A rule names only the last parts of a path, so it applies below any chroot. A path alone never
suffices: the data must be in the application's format. The caller supplies the `Tree`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, Protocol

from zkd.telemetry.status.locks import QUEUE, SINGLE, Contender, Lock, LockZnode, in_order

DATA_MAX: Final = 4096
"""A znode with more bytes of data names no member."""
MEMBER_MAX: Final = 200
"""Characters that are kept of a member's name."""
VOTES_MAX: Final = 1000
"""The most candidates of one election whose data is read."""


class Tree(Protocol):
    """The znodes that the caller may read."""

    def read(self, paths: Sequence[str]) -> Mapping[str, tuple[LockZnode, bytes]]:
        """The readable znodes among these, each with its data. Data may be cut after
        `DATA_MAX + 1` bytes."""

    def children(self, path: str) -> Sequence[LockZnode]:
        """The children of a znode, at least the ephemeral ones; none if it cannot be read."""


@dataclass(frozen=True, slots=True)
class LeaderRule:
    """The znodes of one kind of leader. Both paths begin at the application's root, and a part in
    braces stands for any name."""

    role: str
    holder: str
    """The leader's ephemeral znode; empty if the first candidate leads."""
    named_by_data: Callable[[bytes], str]
    """The member in the data of the leader's znode."""
    candidates: str = ""
    """The parent of the candidates' ephemeral znodes; empty if the candidates create none."""
    named_by_name: Callable[[str], str] = str
    """The member in the name of a candidate's znode."""
    ordered: bool = False
    """Whether the candidates lead in the order of their sequence numbers. Otherwise they race."""
    proof: Callable[[bytes], bool] | None = None
    """A test for the data of the leader's znode among the candidates, if `holder` has no format."""


# Each of these functions returns the member, such as "broker 2", or "" if the input is not in the
# application's format. Clients choose the input, so no function raises an exception.
_SOLR_CANDIDATE: Final = re.compile(r"-?[0-9]+-(.+)-n_[0-9]{10}")
_AUDITOR_VOTE: Final = re.compile(rb'bookieId: "([^"]+)"\s*')


def kafka_controller(data: bytes) -> str:
    record = _object(data)
    is_kafka = type(record.get("brokerid")) is int and {"version", "timestamp"} <= record.keys()
    return kafka_broker(str(record["brokerid"])) if is_kafka else ""


def kafka_broker(name: str) -> str:
    return f"broker {name}" if re.fullmatch("[0-9]{1,10}", name) else ""


def solr_overseer(data: bytes) -> str:
    return solr_candidate(_text(_object(data), "id"))


def solr_shard_leader(data: bytes) -> str:
    record = _object(data)
    replica, node = _text(record, "core_node_name"), _text(record, "node_name")
    return f"{replica} on {node}" if replica and node else ""


def solr_candidate(name: str) -> str:
    """The node or the replica in `SESSION-MEMBER-n_NUMBER`."""
    match = _SOLR_CANDIDATE.fullmatch(name)
    return match[1] if match else ""


def hbase_master(data: bytes) -> str:
    """The data is 0xFF, the writer's name with its length, `PBUF`, and the message `Master`."""
    if data.startswith(b"\xff"):
        data = data[5 + int.from_bytes(data[1:5], "big") :]
    server = _message(data[4:]).get(1) if data.startswith(b"PBUF") else None
    match _message(server) if isinstance(server, bytes) else {}:
        case {1: bytes(host), 2: int(port)}:
            return f"{_decoded(host)}:{port}"
    return ""


def hbase_server(name: str) -> str:
    """The address in `HOST,PORT,START_TIME`."""
    match = re.fullmatch("([^,]+),([0-9]+),[0-9]+", name)
    return f"{match[1]}:{match[2]}" if match else ""


def bookkeeper_vote(data: bytes) -> str:
    match = _AUDITOR_VOTE.fullmatch(data)
    return _decoded(match[1]) if match else ""


def helix_controller(data: bytes) -> str:
    record = _object(data)
    fields = record.get("simpleFields")
    return _text(record, "id") if isinstance(fields, dict) and "HELIX_VERSION" in fields else ""


def hadoop_namenode(data: bytes) -> str:
    """The data is the message `ActiveNodeInfo`: name service, NameNode, host and two ports."""
    match _message(data):
        case {1: bytes(), 2: bytes(name), 3: bytes(host), 4: int(port), 5: int()}:
            return f"{_decoded(name)} on {_decoded(host)}:{port}"
    return ""


def patroni_leader(data: bytes) -> str:
    return _decoded(data)


def is_patroni_member(data: bytes) -> bool:
    return {"api_url", "state"} <= _object(data).keys()


def _decoded(data: bytes) -> str:
    return data.decode("utf-8", "replace")


def _object(data: bytes) -> dict[str, Any]:
    try:
        record = json.loads(data)
    except ValueError, RecursionError:
        return {}
    return record if isinstance(record, dict) else {}


def _text(record: dict[str, Any], key: str) -> str:
    """A string of a JSON object. JSON allows lone surrogates, which cannot be encoded."""
    value = record.get(key)
    return value.encode("utf-8", "replace").decode() if isinstance(value, str) else ""


def _message(data: bytes) -> dict[int, int | bytes]:
    """The fields of a Protocol Buffers message by number. The result is empty if the message is
    malformed, or has a field that is neither a varint nor length-delimited."""
    fields: dict[int, int | bytes] = {}
    at = 0
    try:
        while at < len(data):
            key, at = _varint(data, at)
            value, at = _varint(data, at)
            if key & 7 == 0:
                fields[key >> 3] = value
            elif key & 7 == 2 and at + value <= len(data):
                fields[key >> 3] = data[at : at + value]
                at += value
            else:
                return {}
    except ValueError:
        return {}
    return fields


def _varint(data: bytes, at: int) -> tuple[int, int]:
    """The number at a position, and the position after it."""
    value = 0
    for count, byte in enumerate(data[at : at + 10]):
        value |= (byte & 0x7F) << 7 * count
        if byte < 0x80:
            return value, at + count + 1
    raise ValueError("the varint does not end")


RULES: Final = (
    LeaderRule("Kafka controller", "controller", kafka_controller,
         "brokers/ids", kafka_broker),
    LeaderRule("Solr overseer", "overseer_elect/leader", solr_overseer,
         "overseer_elect/election", solr_candidate, ordered=True),
    LeaderRule("Solr shard leader", "{collection}/leaders/{shard}/leader", solr_shard_leader,
         "{collection}/leader_elect/{shard}/election", solr_candidate, ordered=True),
    LeaderRule("HBase active master", "master", hbase_master,
         "backup-masters", hbase_server),
    LeaderRule("BookKeeper auditor", "", bookkeeper_vote,
         "underreplication/auditorelection", ordered=True),
    LeaderRule("Helix controller", "CONTROLLER/LEADER", helix_controller),
    LeaderRule("Hadoop active NameNode", "ActiveStandbyElectorLock", hadoop_namenode),
    LeaderRule("Patroni leader", "leader", patroni_leader,
         "members", proof=is_patroni_member),
)  # fmt: skip
_LAST_NAMES: Final = frozenset(rule.holder.rpartition("/")[2] for rule in RULES if rule.holder)


def may_lead(path: str) -> bool:
    """Whether an ephemeral znode has the name of a leader's znode."""
    return path.rpartition("/")[2] in _LAST_NAMES


def leader_at(path: str, tree: Tree) -> Lock | None:
    """The leadership whose znode or whose queue of candidates is at `path`, if a rule knows it."""
    for rule in RULES:
        for pattern in (rule.holder, rule.candidates if rule.ordered else ""):
            if places := _places(rule, pattern, path):
                find = _by_holder if rule.holder else _by_votes
                if lock := find(rule, path, *places, tree):
                    return lock
    return None


def beside(lock: Lock, leaders: Container[str]) -> Lock | None:
    """An ordinary lock as it is listed with these leaders. Their queues are marked with `part_of`.
    Their other candidates only look like locks, and give None."""
    for rule in RULES:
        for one in (lock.path, lock.path.rpartition("/")[0]):
            if (places := _places(rule, rule.candidates, one)) and places[0] in leaders:
                is_queue = rule.ordered and one == lock.path
                return replace(lock, part_of=places[0]) if is_queue else None
    return lock


def _places(rule: LeaderRule, pattern: str, path: str) -> tuple[str, str] | None:
    """The paths of a rule's holder and candidates, if `path` ends with `pattern`."""
    if not pattern or not path.endswith(pattern.rpartition("/")[2]):
        return None
    wanted = pattern.split("/")
    root, *parts = path.rsplit("/", len(wanted))
    if len(parts) != len(wanted):
        return None
    given = dict(zip(wanted, parts, strict=True))
    if any(name != part and not name.startswith("{") for name, part in given.items()):
        return None
    holder, candidates = (
        one and "/".join([root, *(given.get(name, name) for name in one.split("/"))])
        for one in (rule.holder, rule.candidates)
    )
    return holder, candidates


def _by_holder(rule: LeaderRule, path: str, holder: str, parent: str, tree: Tree) -> Lock | None:
    """The leadership of a member that has written its name into the znode `holder`."""
    znode, data = tree.read([holder]).get(holder, (None, b""))
    leader = _member(rule, data)
    if znode is None or not znode.owner or not leader:
        return None
    candidates = list(_candidates(rule, parent, tree)) if parent else []
    own = [one for one in candidates if f"{leader} on ".startswith(f"{one.member} on ")]
    if rule.proof:
        found = tree.read([one.path for one in own[:1]]).values()
        if not any(len(data) <= DATA_MAX and rule.proof(data) for _, data in found):
            return None
    excluded = set(own)
    waiters = tuple(one for one in candidates if one not in excluded)
    if path == holder:
        holds, recipe = _contender(holder, znode, leader), SINGLE
    elif own and own[0] == candidates[0]:
        holds, recipe = replace(own[0], member=leader), QUEUE
    else:
        return None
    return Lock(path, recipe, (holds,), waiters, rule.role, rule.ordered)


def _candidates(rule: LeaderRule, parent: str, tree: Tree) -> Iterator[Contender]:
    children = [one for one in tree.children(parent) if one.owner]
    by_age = sorted(children, key=lambda one: (one.created_ms, one.name))
    for one in in_order(children) if rule.ordered else by_age:
        if member := rule.named_by_name(one.name):
            yield _contender(f"{parent}/{one.name}", one, member)


def _by_votes(rule: LeaderRule, path: str, _: str, parent: str, tree: Tree) -> Lock | None:
    """The leadership of the first of the candidates, each of which has its name in its data."""
    queue = {f"{parent}/{one.name}": one for one in in_order(tree.children(parent))}
    votes = tree.read(list(queue)[:VOTES_MAX])
    contenders = [
        _contender(place, one, _member(rule, votes[place][1]) if place in votes else "")
        for place, one in queue.items()
    ]
    if not contenders or not contenders[0].member:
        return None
    return Lock(path, QUEUE, tuple(contenders[:1]), tuple(contenders[1:]), rule.role)


def _member(rule: LeaderRule, data: bytes) -> str:
    return rule.named_by_data(data)[:MEMBER_MAX] if len(data) <= DATA_MAX else ""


def _contender(path: str, znode: LockZnode, member: str) -> Contender:
    return Contender(path, znode.owner, znode.created_ms, "exclusive", member[:MEMBER_MAX])
