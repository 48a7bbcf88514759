"""Znode values for the measurements: varied JSON, and random bytes as the worst case."""

from __future__ import annotations

import json
import random
import uuid
from collections.abc import Iterator
from typing import Any

SERVICES = (
    "accounts", "billing", "cart", "catalog", "checkout", "fraud", "gateway", "inventory",
    "ledger", "mailer", "orders", "payments", "pricing", "profiles", "reviews", "search",
)  # fmt: skip
ZONES = ("eu-central-1a", "eu-central-1b", "eu-west-1a", "us-east-1c", "ap-south-1b")
RANDOM_BYTES = 1000


def _host(rng: random.Random) -> str:
    return f"10.{rng.randrange(8)}.{rng.randrange(256)}.{rng.randrange(256)}"


def _time_ms(rng: random.Random) -> int:
    return 1_790_000_000_000 + rng.randrange(10**9)


def _instance(rng: random.Random) -> dict[str, Any]:
    """A registration in the style of Curator's service discovery."""
    name = rng.choice(SERVICES)
    return {
        "name": name,
        "id": str(uuid.UUID(int=rng.getrandbits(128), version=4)),
        "address": _host(rng),
        "port": rng.randrange(20000, 32768),
        "sslPort": rng.choice((None, 8443)),
        "payload": {
            "@class": f"com.example.{name}.InstanceDetails",
            "version": f"{rng.randrange(1, 5)}.{rng.randrange(30)}.{rng.randrange(10)}",
            "zone": rng.choice(ZONES),
            "weight": rng.randrange(1, 101),
            "dependencies": rng.sample(SERVICES, rng.randrange(5)),
        },
        "registrationTimeUTC": _time_ms(rng),
        "serviceType": "DYNAMIC",
        "enabled": rng.random() < 0.95,
    }


def _topic(rng: random.Random) -> dict[str, Any]:
    """Partition assignments in the style of Kafka."""
    count = rng.choice((3, 6, 12, 24, 48))
    return {
        "version": 3,
        "topic_id": rng.randbytes(11).hex(),
        "partitions": {str(number): rng.sample(range(1, 25), 3) for number in range(count)},
        "adding_replicas": {},
        "removing_replicas": {},
    }


def _collection(rng: random.Random) -> dict[str, Any]:
    """The state of a collection in the style of Solr."""
    name = f"{rng.choice(SERVICES)}_{rng.randrange(10000)}"

    def replica(shard: int, number: int) -> dict[str, Any]:
        host = _host(rng)
        return {
            "core": f"{name}_shard{shard}_replica_n{number}",
            "node_name": f"{host}:8983_solr",
            "base_url": f"http://{host}:8983/solr",
            "state": rng.choices(("active", "recovering", "down"), (18, 1, 1))[0],
            "type": rng.choice(("NRT", "TLOG", "PULL")),
        }

    shards = {
        f"shard{shard}": {
            "range": f"{rng.getrandbits(16):04x}0000-{rng.getrandbits(16):04x}ffff",
            "state": "active",
            "replicas": {f"core_node{n}": replica(shard, n) for n in rng.sample(range(40), 2)},
        }
        for shard in range(1, rng.randrange(2, 6))
    }
    return {name: {"router": {"name": "compositeId"}, "replicationFactor": 2, "shards": shards}}


def _settings(rng: random.Random) -> dict[str, Any]:
    """The configuration of an application."""
    return {
        "revision": rng.randbytes(6).hex(),
        "updatedAt": _time_ms(rng),
        "upstreams": {
            name: {
                "timeoutMs": 50 * rng.randrange(1, 100),
                "retries": rng.randrange(4),
                "sampleRate": round(rng.random(), 3),
                "circuitBreaker": rng.random() < 0.7,
            }
            for name in rng.sample(SERVICES, rng.randrange(1, 9))
        },
    }


def json_values(seed: int = 1) -> Iterator[bytes]:
    """Documents of four kinds without white space, of about 100 to 2000 bytes."""
    rng = random.Random(seed)
    while True:
        document = rng.choice((_instance, _topic, _collection, _settings))(rng)
        yield json.dumps(document, separators=(",", ":")).encode()


def random_values(seed: int = 1) -> Iterator[bytes]:
    """Values that cannot be compressed."""
    rng = random.Random(seed)
    while True:
        yield rng.randbytes(RANDOM_BYTES)
