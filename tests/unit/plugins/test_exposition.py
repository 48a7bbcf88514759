"""A scrape that reuses earlier text equals the one that prometheus-client writes."""

from __future__ import annotations

import gzip
import random
from functools import partial
from math import inf, nan

import pytest
from prometheus_client.exposition import choose_encoder

from zkd.plugins.api import HistogramValue, MetricFamily, SummaryValue
from zkd_metrics_prometheus import ZkdCollector, by_names
from zkd_metrics_prometheus.exposition import Exposition

ACCEPTS = ("", "application/openmetrics-text;version=1.0.0", "text/plain;version=1.0.0")
KEYS = ("/a", "/a b", 'x"\\', "a\n# EOF\n", "é\u2028", "")


def some_families(chance: random.Random, reused: dict) -> list[MetricFamily]:
    def number() -> float:
        return chance.choice((0, 1, 1, 0.25, 12345678901, -3, inf, nan))

    def keys() -> list[str]:
        return chance.sample(KEYS, chance.choice((0, 2))) if chance.random() < 0.3 else KEYS

    reused[""] = number()
    quantiles = chance.choice(((), ((0.5, number()), (0.99, number()))))
    buckets = ((0.1, chance.randrange(2)), (inf, 2))
    return [
        MetricFamily("g", "gauge", chance.choice("aab"), "key", {k: number() for k in keys()}),
        MetricFamily("c", "counter", "two\nlines", "", {"": number()}),
        MetricFamily("zkd_c_total", "counter", "", "path", {k: number() for k in keys()}),
        MetricFamily("s", "summary", "", "", {"": SummaryValue(1, number(), 0, 1, quantiles)}),
        MetricFamily("h", "histogram", "", "op", {k: HistogramValue(buckets, 1) for k in keys()}),
        MetricFamily("of_a_plugin", chance.choice(("gauge", "counter")), "", "", reused),
    ][: chance.choice((3, 6, 6))]


@pytest.mark.parametrize("names", ["3.9", "3.10", "both"])
def test_each_scrape_has_the_text_of_the_library(names: str) -> None:
    chance, reused = random.Random(20), {}
    exposition = Exposition(partial(by_names, names=names))
    accept = ""
    for _ in range(300):
        accept = chance.choice(ACCEPTS) if chance.random() < 0.1 else accept
        families = some_families(chance, reused)
        encode, content_type = choose_encoder(accept)
        wanted = encode(ZkdCollector(families.copy, counters=names))
        assert exposition.answer(families, accept, "") == ([("Content-Type", content_type)], wanted)
    headers, packed = exposition.answer(families, accept, "deflate, gzip")
    assert (headers[1], gzip.decompress(packed)) == (("Content-Encoding", "gzip"), wanted)
