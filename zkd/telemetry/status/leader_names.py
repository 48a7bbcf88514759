"""Extracts the member names that applications store in the data and the names of znodes.

Each function returns the member, such as "broker 2", or "" if the input is not in the application's
format. Clients choose the input, so no function raises an exception.
"""

from __future__ import annotations

import json
import re
from typing import Any, Final

_SOLR_CANDIDATE: Final = re.compile(r"-?[0-9]+-(.+)-n_[0-9]{10}")
_AUDITOR_VOTE: Final = re.compile(rb'bookieId: "([^"]+)"\s*')


def kafka_controller(data: bytes) -> str:
    found = _object(data)
    is_kafka = type(found.get("brokerid")) is int and {"version", "timestamp"} <= found.keys()
    return kafka_broker(str(found["brokerid"])) if is_kafka else ""


def kafka_broker(name: str) -> str:
    return f"broker {name}" if re.fullmatch("[0-9]{1,10}", name) else ""


def solr_overseer(data: bytes) -> str:
    return solr_candidate(_text(_object(data), "id"))


def solr_shard_leader(data: bytes) -> str:
    found = _object(data)
    replica, node = _text(found, "core_node_name"), _text(found, "node_name")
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
    found = _object(data)
    fields = found.get("simpleFields")
    return _text(found, "id") if isinstance(fields, dict) and "HELIX_VERSION" in fields else ""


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
        found = json.loads(data)
    except (ValueError, RecursionError):
        return {}
    return found if isinstance(found, dict) else {}


def _text(found: dict[str, Any], key: str) -> str:
    """A string of a JSON object. JSON allows lone surrogates, which cannot be encoded."""
    value = found.get(key)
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
