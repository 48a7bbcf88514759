"""A metrics exporter for StatsD and DogStatsD, over UDP.

Gauges are sent as values (`|g`), and counters as the increase since the last push (`|c`). A summary
or histogram is sent as `_count` and `_sum`, and the quantiles of a summary as gauges. A label
becomes a tag in DogStatsD (`|#key:a`) and part of the name in plain StatsD. Distinct labels remain
distinct: delimiters in a tag are escaped, and a name that collides with the name for another label
gets a suffix derived from the label.

StatsD reads a gauge with a sign as a change, so a negative gauge is first set to 0. A value that is
not finite is left out, because it would spoil a sum for good.

Settings: `plugin.metrics.statsd.address` (127.0.0.1:8125), `.interval` (10s), `.prefix`
(zookeeper.), `.tags` (`env:test,team:a`, for each metric), `.dialect` (dogstatsd or plain).
"""

from __future__ import annotations

import math
import re
import socket
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final
from zlib import crc32

from zkd.plugins.api import (
    SERVER_ID,
    Config,
    HistogramValue,
    MetricFamily,
    MetricsExporter,
    PushingExporter,
    SummaryValue,
    hookimpl,
    settings,
)
from zkd.plugins.support import destinations, interval_s

PACKET_BYTES: Final = 1432
"""The payload size that fits in one Ethernet frame."""
_UNFIT: Final = re.compile(r"[\s:|@#,\x00-\x1f\x7f]")
"""The characters that end a tag or a line. Labels contain no other unprintable characters."""
_UNFIT_NAME: Final = re.compile(r"[^A-Za-z0-9_\-]+")


@dataclass(frozen=True, slots=True)
class Point:
    """One value. If `grows` is true, only its increase is sent."""

    name: str
    labels: tuple[tuple[str, str], ...]
    value: float
    grows: bool


def points(families: Sequence[MetricFamily]) -> Iterator[Point]:
    """Yield all values of the metrics."""
    for family in families:
        for key, value in family.samples.items():
            labels = tuple(family.labels(key).items())
            if isinstance(value, SummaryValue):
                yield Point(family.name + "_count", labels, value.count, True)
                yield Point(family.name + "_sum", labels, value.sum, True)
                for quantile, found in value.quantiles:
                    labelled = (*labels, ("quantile", f"{quantile:g}"))
                    yield Point(family.name, labelled, found, False)
            elif isinstance(value, HistogramValue):
                yield Point(family.name + "_count", labels, value.buckets[-1][1], True)
                yield Point(family.name + "_sum", labels, value.sum, True)
            else:
                yield Point(family.name, labels, value, family.kind == "counter")


class StatsdExporter(PushingExporter):
    name = "statsd"

    def __init__(
        self, address: tuple[str, int], interval_s: float, prefix: str, tags: str, *, dog: bool
    ) -> None:
        super().__init__(interval_s)
        self._address = address
        self._prefix = prefix
        self._tags = [tag.strip() for tag in tags.split(",") if tag.strip()]
        self._dog = dog
        self._before: dict[tuple[str, tuple[tuple[str, str], ...]], float] = {}
        """The previous value of each counter."""
        self._owners: dict[str, str] = {}
        """The labels that own each plain StatsD metric name."""

    def push(self, families: Sequence[MetricFamily]) -> None:
        family, address = destinations(*self._address)[0]
        with socket.socket(family, socket.SOCK_DGRAM) as out:
            for packet in packets(self.lines(families)):
                out.sendto(packet, address)

    def lines(self, families: Sequence[MetricFamily]) -> Iterator[str]:
        """Yield the lines to send. Two lines that must share a packet are one item.

        A counter that has decreased was reset (by srst or a restart). A counter that appears after
        the first push, for a new label, is assumed to have started at 0.
        """
        first = not self._before
        for point in points(families):
            value, kind = point.value or 0, "g"  # -0.0 would be sent with its sign
            if not math.isfinite(value):
                continue
            if point.grows:
                key = (point.name, point.labels)
                before = self._before.get(key, value if first else 0)
                self._before[key] = value
                if value == before:
                    continue
                value, kind = value - before if value > before else value, "c"
            line = self._line(point, value, kind)
            yield f"{self._line(point, 0, kind)}\n{line}" if kind == "g" and value < 0 else line

    def _line(self, point: Point, value: float, kind: str) -> str:
        if self._dog:
            own = [f"{label}:{_UNFIT.sub(_escaped, text)}" for label, text in point.labels]
            tags = ",".join([*self._tags, *own])
            return f"{self._prefix}{point.name}:{value:.15g}|{kind}" + (f"|#{tags}" if tags else "")
        return f"{self._prefix}{self._plain_name(point)}:{value:.15g}|{kind}"

    def _plain_name(self, point: Point) -> str:
        """Return the metric name with its labels. After a collision, the first label keeps it."""
        texts = [text for _, text in point.labels]
        name = ".".join([point.name, *(_UNFIT_NAME.sub("_", text) for text in texts)])
        key = "\0".join(texts)
        if self._owners.setdefault(name, key) == key:
            return name
        return f"{name}-{crc32(key.encode('utf-8', 'surrogatepass')):08x}"


def _escaped(found: re.Match[str]) -> str:
    code = ord(found[0])
    return f"\\x{code:02x}" if code <= 0xFF else f"\\u{code:04x}"


def packets(lines: Iterator[str]) -> Iterator[bytes]:
    """Yield packets that each contain as many lines as fit."""
    packet = b""
    for line in lines:
        raw = line.encode()
        if packet and len(packet) + 1 + len(raw) > PACKET_BYTES:
            yield packet
            packet = b""
        packet += b"\n" + raw if packet else raw
    if packet:
        yield packet


def _filled(text: str, config: Config) -> str:
    """Replace {id} with the server ID and {host} with the host name in a setting."""
    host = _UNFIT_NAME.sub("_", socket.gethostname())
    return text.replace("{id}", config.get(SERVER_ID, "0")).replace("{host}", host)


@hookimpl
def zkd_metrics_exporters(config: Config) -> list[MetricsExporter]:
    own = settings(config, "metrics.statsd")
    host, _, port = own.get("address", "127.0.0.1:8125").strip().rpartition(":")
    dialect = own.get("dialect", "dogstatsd").strip().lower()
    if not host or not port.isdigit():
        raise ValueError("plugin.metrics.statsd.address is not HOST:PORT")
    if dialect not in ("dogstatsd", "plain"):
        raise ValueError("plugin.metrics.statsd.dialect is neither dogstatsd nor plain")
    tags = own.get("tags", "")
    if SERVER_ID in config and "server_id:" not in tags:
        tags += ",server_id:{id}"
    return [
        StatsdExporter(
            (host.strip("[]"), int(port)),
            interval_s(own.get("interval")),
            _filled(own.get("prefix", "zookeeper."), config),
            _filled(tags, config),
            dog=dialect == "dogstatsd",
        )
    ]
