"""Starts and stops the commit observers. Each has a thread, so one that blocks or fails delays no
other."""

from __future__ import annotations

import time
from collections.abc import Sequence

from zkd.plugins.api import CommitObserver, MetricFamily, Page
from zkd.plugins.guard import PluginFaults
from zkd.plugins.loader import Loaded
from zkd.server.admin.observers.delivery import Delivery, ObserverContext


def pages_of(observers: Sequence[Loaded[CommitObserver]], faults: PluginFaults) -> dict[str, Page]:
    """Return the observers' pages by path. If two observers have the same path, the first one gets
    it. This function may block."""
    pages: dict[str, Page] = {}
    for loaded in observers:
        try:
            for page in loaded.item.pages():
                pages.setdefault(page.path, page)
        except (Exception, SystemExit) as error:  # noqa: BLE001  a plugin call
            faults.report(loaded.source, "raised", "raised an exception in pages", error)
    return pages


class ObserverRunner:
    """Runs all observers. All methods are for the thread of the owner."""

    def __init__(
        self, observers: Sequence[Loaded[CommitObserver]], context: ObserverContext
    ) -> None:
        self._deliveries: list[Delivery] = []
        context.cursor_dir.mkdir(parents=True, exist_ok=True)
        for loaded in observers:
            name = loaded.item.name
            if any(delivery.name == name for delivery in self._deliveries):
                text = f"is not used: an observer named {name} already exists"
                context.faults.report(loaded.source, "hook", text)
            else:
                self._deliveries.append(Delivery(loaded, context))

    def start(self, first_zxid: int) -> None:
        """Start the threads. An observer without a position begins after `first_zxid`."""
        for delivery in self._deliveries:
            delivery.start(first_zxid)

    def committed(self, zxid: int) -> None:
        """Everything up to `zxid` is committed and can be read from the log."""
        for delivery in self._deliveries:
            delivery.committed(zxid)

    def stop(self, timeout_s: float = 2.0, *, for_good: bool = True) -> None:
        """End the threads. An observer that does not return in time is logged and left behind. With
        `for_good` the observers are closed; otherwise another runner continues with them."""
        for delivery in self._deliveries:
            delivery.ask_to_stop(for_good)
        deadline = time.monotonic() + timeout_s
        for delivery in self._deliveries:
            delivery.join(max(0.0, deadline - time.monotonic()))

    def handled(self) -> dict[str, int]:
        """Return the last zxid that each observer has handled, by the observer's name."""
        return {delivery.name: delivery.zxid for delivery in self._deliveries}

    def metrics(self) -> list[MetricFamily]:
        """Return the metric families of all observers, without the invalid ones (families.py). Only
        one thread may call this method at a time."""
        return [family for delivery in self._deliveries for family in delivery.metrics()]
