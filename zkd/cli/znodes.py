"""Prints znodes, and the differences between two trees, as text and as JSON."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path

from zkd.base.escape import printable
from zkd.base.omitted import is_omitted
from zkd.cli import options
from zkd.ops.client.text import data_object, stat_object
from zkd.ops.diagnosis.znodes import (
    DiffCounts,
    Difference,
    acl_entries,
    acl_text,
    client_stat,
    field_text,
    type_text,
)
from zkd.plugins.api import SnapshotNode


def data_fields(data: bytes | None) -> Mapping[str, object]:
    """Return data for JSON. A value that the history omits has no field `data`."""
    return {"omitted": True} if is_omitted(data) else data_object(data)


def data_text(data: bytes | None) -> str:
    """Return data as one line: `data: ...`, or `data_base64: ...` if it is not text."""
    if is_omitted(data):
        return "data omitted (history.omit)"
    ((key, value),) = data_object(data).items()
    return "no data" if value is None else f"{key}: {printable(value)}"


def print_node(node: SnapshotNode, with_data: bool, as_json: bool) -> None:
    """Print a znode: path, type, Stat, ACL and, if asked for, data."""
    if not as_json:
        print(f"{printable(node.path)}\n  type = {type_text(node)}")
        for name, value in vars(client_stat(node)).items():
            print(f"  {name} = {field_text(name, value)}")
        print(f"  acl = {acl_text(node)}")
        if with_data:
            print(f"  {data_text(node.data)}")
        return
    shown = {
        "path": node.path,
        "type": type_text(node),
        "stat": stat_object(client_stat(node)),
        "acl": acl_entries(node),
    }
    options.print_json({**shown, **data_fields(node.data)} if with_data else shown, flush=False)


def difference_line(difference: Difference) -> str:
    """Return a difference as one line for a terminal."""
    path, only_in, changed = difference
    if only_in is not None:
        return f"only in {only_in.upper()}  {printable(path)}"
    what = ", ".join(f"{name} {before} -> {after}" for name, (before, after) in changed.items())
    return f"different  {printable(path)}  {what}"


def print_differences_json(
    changes: Iterable[Difference], counts: DiffCounts, trees: dict[str, tuple[Path, int]]
) -> None:
    """Print one JSON object, piece by piece. `trees`: file and zxid under the keys "a" and "b"."""
    head = {name: {"file": str(path), "zxid": hex(zxid)} for name, (path, zxid) in trees.items()}
    options.print_json_with_list(head, "differences", map(_difference_object, changes), counts)


def _difference_object(difference: Difference) -> dict[str, object]:
    path, only_in, changed = difference
    values = {name: {"a": before, "b": after} for name, (before, after) in changed.items()}
    return {"path": path, "only_in": only_in, "changed": values}
