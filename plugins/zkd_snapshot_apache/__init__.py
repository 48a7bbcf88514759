"""Apache ZooKeeper's snapshot format, for migrating back and for use with its tools.

The file is named `snapshot.ZXID` (in hexadecimal), followed by `.gz` or `.snappy` according to
`snapshot.compression.method`. To start an Apache ZooKeeper server from it, put it in
`dataDir/version-2`. Do not rename it, because Apache ZooKeeper takes the zxid from the name.

Settings: `snapshot.compression.method` (none; gz, snappy) and `serializeLastProcessedZxid.enabled`
(true: the file ends with the zxid, which a restore over HTTP requires in Apache ZooKeeper 3.9).
"""

from __future__ import annotations

from typing import Final

from zkd.plugins.api import Config, SnapshotFormat, flag, hookimpl
from zkd.plugins.formats import ApacheFormat

SUFFIXES: Final = {"": "", "gz": ".gz", "snappy": ".snappy"}
"""The file name suffix for each `snapshot.compression.method`."""


@hookimpl
def zkd_snapshot_formats(config: Config) -> list[SnapshotFormat]:
    method = config.get("snapshot.compression.method", "").strip().lower()
    last_zxid = flag(config, "serializeLastProcessedZxid.enabled", True)
    return [ApacheFormat(SUFFIXES.get(method, ""), last_zxid=last_zxid)]
