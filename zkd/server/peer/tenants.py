"""Tracks the usage and the refused writes of tenants, which are subtrees with limits.

A subtree's usage is measured when the tree is loaded, or when a configuration reload adds the
subtree. A thread queries the tree file for this, without the GIL, so writes do not wait.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from time import monotonic
from typing import Final

import apsw

from zkd.base.errors import OperatorError
from zkd.base.units import hexadecimal
from zkd.config import Config
from zkd.storage.treefile.reader import TreeReader, open_tree
from zkd.telemetry.logs import Log
from zkd.telemetry.metrics.registry import Metrics
from zkd.tree.base import SubtreeCount
from zkd.tree.errors import ClientRefusal
from zkd.tree.tenant_usage import TenantRefusal, TenantUsage
from zkd.tree.tenants import Tenant

READER_CACHE_BYTES: Final = 1 << 20
WAIT_S: Final = 0.02
"""How long the peer waits for tenants' znodes to be counted, so that the limits of a small subtree
apply to the first write."""


class PeerTenants:
    """Applies the configured tenants to the tree, and exports their usage and refused writes."""

    def __init__(self, config: Config, log: Log, metrics: Metrics) -> None:
        self._config = config
        self._log = log
        self._book: TenantUsage | None = None
        self._tenants: tuple[Tenant, ...] = ()
        self._refused = metrics.counter_set("zkd_tenant_writes_refused_total")
        metrics.gauge_set("zkd_tenant_znodes", lambda: self._usage(0))
        metrics.gauge_set("zkd_tenant_bytes", lambda: self._usage(1))
        metrics.gauge_set("zkd_tenant_znodes_limit", lambda: self._limits(lambda t: t.znodes))
        metrics.gauge_set("zkd_tenant_bytes_limit", lambda: self._limits(lambda t: t.data_bytes))

    def use(self, book: TenantUsage | None) -> None:
        """Switch to `book`, the tenants' usage in a newly loaded tree; None without a tree."""
        self._book = book
        self.configure()

    def configure(self) -> None:
        """Apply the configured tenants, and start counting their new subtrees."""
        config = self._config
        self._tenants = config.tenants
        for tenant in self._tenants:
            self._refused.add(tenant.name, 0)
        counts = self._book.configure(self._tenants) if self._book is not None else []
        if counts:
            reader = open_tree(config.data_dir, config.data_log_dir, cache_bytes=READER_CACHE_BYTES)
            thread = threading.Thread(
                target=self._count, args=(counts, reader), name="tenants", daemon=True
            )
            thread.start()
            thread.join(WAIT_S)

    def _count(self, counts: list[SubtreeCount], reader: TreeReader) -> None:
        began = monotonic()
        try:
            for count in counts:
                try:
                    count.run(reader)
                except (ClientRefusal, OperatorError, apsw.Error) as error:
                    self._log.error("tenant.not_counted", path=count.path, error=str(error))
        finally:
            reader.close()
        took_ms = round((monotonic() - began) * 1000)
        self._log.info("tenant.counted", subtrees=len(counts), ms=took_ms)

    def refused(self, session: int, path: str, refusal: TenantRefusal) -> None:
        """Log and count a write that was refused because of a tenant's limit."""
        tenant = refusal.tenant
        self._refused.add(tenant.name)
        self._log.warning(
            "tenant.refused",
            per=tenant.name,
            tenant=tenant.name,
            key=tenant.key(refusal.setting),
            limit=refusal.limit,
            path=path,
            session=hexadecimal(session),
        )

    def _usage(self, place: int) -> dict[str, int]:
        book = self._book
        usages = {t.name: book.usage(t) for t in self._tenants if t.paths and book is not None}
        return {name: usage[place] for name, usage in usages.items() if usage is not None}

    def _limits(self, limit_of: Callable[[Tenant], int]) -> dict[str, int]:
        return {tenant.name: limit_of(tenant) for tenant in self._tenants if limit_of(tenant)}
