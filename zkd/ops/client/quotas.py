"""Reading, setting and removing quotas, as zkCli does it.

A quota is two znodes below /zookeeper/quota/<path>: zookeeper_limits holds the limits, and the
server keeps zookeeper_stats up to date. Their text is `StatsTrack` of Apache ZooKeeper:
"count=10,bytes=-1", with hard limits after an extra "=" that old readers stop at. -1: no limit.
A path may not have a quota above or below another one.
"""

from __future__ import annotations

import re

from zkd.base.jute.protocol import CreateMode, Err
from zkd.base.jute.records import WORLD_ALL
from zkd.ops.client.session import Client, ignoring
from zkd.ops.client.subtree.reading import walk
from zkd.ops.client.text import NotSent, Tolerated
from zkd.tree.paths import QUOTA
from zkd.tree.quota import LIMITS_NODE, STATS_NODE, render

COUNT, BYTES, COUNT_HARD, BYTES_HARD = "count", "bytes", "countHardLimit", "byteHardLimit"

Track = dict[str, int]


def parse_track(text: str) -> Track:
    """Return the values in the text of a quota's znode. Raises ValueError for other text."""
    values = {}
    for pair in re.split("[,;]+", text):
        if pair:
            key, _, value = pair.partition("=")
            value = value.partition("=")[0]  # old readers stop at the second "="
            values[key] = int(value) if value else -1
    return values


def _below(path: str) -> str:
    return QUOTA if path == "/" else QUOTA + path


def _track(client: Client, path: str) -> Track:
    data, _ = client.get(path)
    try:
        return parse_track((data or b"").decode())
    except ValueError:
        raise NotSent(f"the data of {path} is not a quota: {data!r}") from None


def limits_path(path: str) -> str:
    """Return the path of the znode that holds the limits of `path`."""
    return f"{_below(path)}/{LIMITS_NODE}"


def limits_and_usage(client: Client, path: str) -> tuple[Track, Track]:
    """Read the quota of a path. Raises NotSent if it has none."""
    with ignoring(Err.NO_NODE):
        return _track(client, limits_path(path)), _track(client, f"{_below(path)}/{STATS_NODE}")
    raise Tolerated(f"quota for {path} does not exist.")


def set_limits(client: Client, path: str, wanted: Track) -> Track:
    """Create or change the quota of a path. Return the usage of each kind that exceeds a limit."""
    if client.exists(path) is None:
        raise NotSent(f"{path} does not exist.")
    refuse_nested(client, path)
    stats_path = f"{_below(path)}/{STATS_NODE}"
    if client.exists(limits_path(path)) is None:
        _make_parents(client, path)
        limits = dict.fromkeys((COUNT, BYTES, COUNT_HARD, BYTES_HARD), -1) | wanted
        for node, values in ((limits_path(path), limits), (stats_path, {COUNT: 0, BYTES: 0})):
            client.create(node, render(values), WORLD_ALL, CreateMode.PERSISTENT)
    else:
        limits = _track(client, limits_path(path)) | wanted
        client.set(limits_path(path), render(limits))
    usage = _track(client, stats_path)
    return {
        soft: usage[soft]
        for soft, hard in ((COUNT, COUNT_HARD), (BYTES, BYTES_HARD))
        if any(-1 < limits.get(limit, -1) < usage.get(soft, -1) for limit in (soft, hard))
    }


def remove(client: Client, path: str, limit: str | None = None) -> None:
    """Remove one limit of a quota, or else the quota and the znodes that only it needs."""
    if client.exists(limits_path(path)) is None:
        raise Tolerated(f"Quota does not exist for {path}")
    if limit is not None:
        limits = _track(client, limits_path(path)) | {limit: -1}
        client.set(limits_path(path), render(limits))
        return
    node = _below(path)
    for name in (LIMITS_NODE, STATS_NODE):
        client.delete(f"{node}/{name}")
    while node != QUOTA and not client.children(node)[0]:
        client.delete(node)
        node = node.rpartition("/")[0]


def refuse_nested(client: Client, path: str) -> None:
    """Raise NotSent if a path above or below this one has a quota."""
    below = []
    with ignoring(Err.NO_NODE):
        below = [node for node in walk(client, _below(path)) if node.endswith("/" + LIMITS_NODE)]
    for node in below:
        if node != limits_path(path):
            other = node[len(QUOTA) : -len(LIMITS_NODE) - 1]
            raise NotSent(f"{path} has a child {other} which has a quota")
    names = path.split("/")[1:]
    for depth in range(len(names)):
        parent = "/" + "/".join(names[:depth])
        if parent != path and client.exists(limits_path(parent)) is not None:
            raise NotSent(f"{path} has a parent {parent} which has a quota")


def _make_parents(client: Client, path: str) -> None:
    node = QUOTA
    for name in path.split("/")[1:] if path != "/" else []:
        node += "/" + name
        with ignoring(Err.NO_AUTH):
            if client.exists(node) is not None:  # a refused create would stay in the log
                continue
        with ignoring(Err.NODE_EXISTS):
            client.create(node, None, WORLD_ALL, CreateMode.PERSISTENT)
