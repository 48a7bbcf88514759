"""All runs, in the order of the table."""

from __future__ import annotations

from tests.compatibility.applications import bookkeeper, hadoop, hbase, helix, kafka, patroni, solr

RUNS = [run for one in (kafka, solr, hbase, bookkeeper, helix, hadoop, patroni) for run in one.RUNS]
