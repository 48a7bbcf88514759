"""A made-up web shop whose services use an ensemble, as the load for screenshots."""

from __future__ import annotations

import contextlib
import gzip
import itertools
import json
import math
import random
import threading
import time
from typing import Self

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.handlers.threading import KazooTimeoutError
from kazoo.security import make_digest_acl

from tests.harness import wire
from tests.harness.admin import ask
from tests.harness.ensemble import Ensemble
from tests.harness.process_tree import still

CONFIG = "/shop/config/checkout"
SERVICES = {"checkout": 4, "catalog": 3, "billing": 2, "search": 2, "mailer": 1}
SETTINGS = ["billing", "catalog", "features", "limits", "mailer", "routes.gz", "search"]
READ = [CONFIG, "/shop/config/features", "/shop/config/routes.gz", "/shop/services/catalog"]
READ += ["/shop/config/limits", "/shop/services/billing", "/shop/config/search"]
WRITTEN = [f"/shop/offsets/{name}" for name in ("orders", "payments", "stock", "mails", "returns")]
LOCKS = {"billing": "invoice-run", "catalog": "reindex", "checkout": "scheduler-leader"}
ORDERS = 12_000


class Shop:
    """A context manager. Most clients use the member `sid`, whose admin server has `port`."""

    def __init__(self, ensemble: Ensemble, sid: int, port: int) -> None:
        self._ensemble, self._sid, self._port = ensemble, sid, port
        self._deploy = self._client("deploy", sid)
        self._clients: list[KazooClient] = []
        self._ended = threading.Event()
        self._threads = [threading.Thread(target=work) for work in (self._load, self._look)]
        self._rollout = itertools.count(10, 5)

    def __enter__(self) -> Self:
        self._fill()
        self._start_services()
        for _ in range(2):
            with wire.Client(self._ensemble.servers[self._sid].port, timeout_ms=1000) as lost:
                lost.ask(wire.CREATE, wire.create("/shop/services/mailer/lost-", b"", wire.OPEN, 3))
        self._write_slowly()
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._ended.set()
        for thread in self._threads:
            thread.join()

    def session(self) -> str:
        return hex(self._clients[0].client_id[0])

    def change_features(self) -> None:
        text = f"new-checkout={next(self._rollout)}%\nrecommendations=on\n"
        self._deploy.set("/shop/config/features", text.encode())

    def delete_rules(self) -> None:
        """Creates /shop/pricing, and deletes its rules by mistake."""
        client, rules = self._deploy, "/shop/pricing/rules"
        client.create(f"{rules}/editor", ephemeral=True, makepath=True)
        client.create("/shop/pricing/tax", b"19")
        batch = client.transaction()
        for number in range(1200):
            batch.create(f"{rules}/rule-{number}", b"discount=5")
        batch.commit()
        staff = [make_digest_acl(user, "secret", all=True) for user in ("ops", "deploy")]
        client.set_acls("/shop/pricing/tax", staff)
        client.set("/shop/pricing/tax", b"21")
        self._client("cleanup", self._sid).delete(rules, recursive=True)
        client.create(f"{rules}/default", makepath=True)

    def _client(self, user: str, sid: int) -> KazooClient:
        return self._ensemble.client(sid, timeout_s=30, auth_data=[("digest", f"{user}:secret")])

    def _fill(self) -> None:
        client = self._deploy
        for path in [*WRITTEN, "/shop/orders", *(f"/shop/config/{name}" for name in SETTINGS)]:
            client.create(path, b"enabled=true\n", makepath=True)
        client.create("/vault", b"", [make_digest_acl("vault", "secret", all=True)])
        routes = {"/cart": "checkout", "/items": "catalog", "/find": "search"}
        client.set("/shop/config/routes.gz", gzip.compress(json.dumps(routes).encode()))
        self.change_features()
        config = {
            "database": {"host": "db-1.shop.internal", "port": 5432, "pool": 16},
            "timeout_ms": 2500,
            "retries": 2,
            "currencies": ["EUR", "USD", "GBP"],
            "maintenance": False,
        }
        client.create(CONFIG, json.dumps(config).encode())
        database = {"host": "db-2.shop.internal", "port": 5432, "pool": 32}
        ops = self._client("ops", self._sid)
        for author, change in [
            (client, {"retries": 3}),
            (client, {"timeout_ms": 1500}),
            (ops, {"database": database}),
        ]:
            config |= change
            author.set(CONFIG, json.dumps(config).encode())
        for first in range(0, ORDERS, 1000):
            orders = client.transaction()
            for number in range(first, first + 1000):
                orders.create("/shop/orders/order-", b"\x08\x00\xa7order%d" % number, sequence=True)
            orders.commit()
        quota = "/zookeeper/quota/shop"
        client.create(f"{quota}/zookeeper_limits", b"count=50000,bytes=2000000", makepath=True)
        client.create(f"{quota}/zookeeper_stats", b"count=0,bytes=0")

    def _start_services(self) -> None:
        others = itertools.cycle(set(self._ensemble.servers) - {self._sid})
        for name, instances in SERVICES.items():
            for number in range(instances):
                client = self._client(name, self._sid if number < 3 else next(others))
                path = f"/shop/services/{name}/{name}-{number + 1}"
                client.create(path, b"port=8443", ephemeral=True, makepath=True)
                for watched in READ[: 1 + instances + number % 2]:
                    client.DataWatch(watched, lambda data, stat: None)
                if name in LOCKS:
                    lock = f"/shop/locks/{LOCKS[name]}/lock-"
                    client.create(lock, ephemeral=True, sequence=True, makepath=True)
                self._clients.append(client)
        self._clients += [self._client("reports", next(others)) for _ in range(5)]

    def _write_slowly(self) -> None:
        """Holds up a few writes, for the list of slow requests."""
        for number, path in enumerate(WRITTEN):
            with still(self._ensemble.servers[self._sid], "peer"):
                write = self._clients[number].set_async(path, b"0")
                time.sleep(0.15 + number / 20)
            write.get()

    def _load(self) -> None:
        """Reads and writes in waves, with a few busy paths and clients."""
        dice, began = random.Random(1), time.monotonic()

        def skewed(items: list) -> object:
            return dice.choices(items, [1 / (rank + 1) for rank in range(len(items))])[0]

        while not self._ended.wait(0.02):
            passed = time.monotonic() - began
            size = 40 + 12 * math.sin(passed / 9) + 6 * math.sin(passed / 2.3)
            clients = [client for client in self._clients if client.connected] or self._clients
            answers = [skewed(clients).get_async(skewed(READ)) for _ in range(int(size))]
            answers += [
                skewed(clients).set_async(skewed(WRITTEN), b"%d" % passed)
                for _ in range(int(size / 6))
            ]
            answers.append(self._deploy.create_async("/shop/orders/order-", b"{}", sequence=True))
            for answer in answers:
                with contextlib.suppress(KazooException, KazooTimeoutError):
                    answer.get(timeout=0 if self._ended.is_set() else 5)

    def _look(self) -> None:
        """Asks for samples as an open console does, so that there is one for each second."""
        while not self._ended.wait(1):
            with contextlib.suppress(OSError):
                ask(self._port, f"/api/v1/series?since_ms={int(time.time() * 1000)}")
