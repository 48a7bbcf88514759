"""Reads a snapshot in a plugin's format into a temporary tree file."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

import apsw

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.plugins import loader
from zkd.plugins.api import SnapshotFormat, SnapshotSource
from zkd.storage import database
from zkd.storage.identity import META_KEY
from zkd.storage.snapshots import recognition
from zkd.storage.snapshots.snapshot import opened
from zkd.storage.treefile.generation import GenerationWriter
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.schema import put_meta
from zkd.tree.settings import TreeSettings

NATIVE: Final = ("zkd", "apache")
"""The formats that zkd/storage/snapshots/snapshot.py reads."""


@contextmanager
def opened_snapshot(path: Path, server: Config | None = None) -> Iterator[TreeReader]:
    """Open a snapshot of any installed format, with the plugins and settings of `server`. Raises
    OperatorError and apsw errors."""
    raw, settings = (server.raw, tree_settings(server)) if server else ({}, TreeSettings())
    with (
        tempfile.TemporaryDirectory(prefix="zkd-") as scratch,
        native_file(path, raw, settings) as file,
        opened(file, Path(scratch), settings) as reader,
    ):
        yield reader


@contextmanager
def native_file(path: Path, raw: Mapping[str, str], settings: TreeSettings) -> Iterator[Path]:
    """A file of a native format with the tree of the snapshot `path`; `path` itself unless a plugin
    reads it. `raw`: the configuration for the plugins. Raises OperatorError."""
    if on_disk.is_file(path):
        for form in _candidates(path, raw):
            with tempfile.TemporaryDirectory(prefix="zkd-") as scratch:
                if (converted := _converted(form, path, Path(scratch), settings)) is not None:
                    yield converted
                    return
    yield path


def _candidates(path: Path, raw: Mapping[str, str]) -> list[SnapshotFormat]:
    """The formats whose suffix the file has. Without one, all formats for a file of no native
    format."""
    forms = [plugin.item for plugin in loader.load(raw, "snapshot").snapshots]
    forms = [form for form in forms if form.name not in NATIVE]
    named = [form for form in forms if _has_suffix(path, form)]
    return named or ([] if _is_native(path) else forms)


def _has_suffix(path: Path, form: SnapshotFormat) -> bool:
    return bool(form.suffix) and path.name.endswith(form.suffix)


def _converted(
    form: SnapshotFormat, path: Path, folder: Path, settings: TreeSettings
) -> Path | None:
    """Convert a snapshot of the format `form` to a tree file in `folder`, and return that file.
    Return None if the snapshot has another format."""
    try:
        try:
            form.verify(path)
            source = form.read(path)
        except Exception:
            if _has_suffix(path, form) and not _is_native(path):
                raise
            return None
        return _written(source, folder, settings)
    except Exception as error:
        if isinstance(error, apsw.Error | OSError) and database.is_full(error):
            mend = (
                "this requires as much free space as the tree; set TMPDIR to use another directory"
            )
            raise OperatorError("the disk is full", str(folder), mend, code="disk_full") from error
        why = error.what if isinstance(error, OperatorError) else f"{type(error).__name__}: {error}"
        raise OperatorError(
            f"format {form.name} cannot read this snapshot: {why}",
            str(path),
            "use another snapshot, or see the documentation of its plugin (`zkd plugins` shows "
            "which plugin)",
        ) from error


def _is_native(path: Path) -> bool:
    try:
        recognition.recognize_file(path)
    except recognition.NoSnapshot:
        return False
    return True


def _written(source: SnapshotSource, folder: Path, settings: TreeSettings) -> Path:
    """Write a plugin's snapshot to a tree file. Raises ValueError if the znodes do not match the
    source's digest."""
    writer = GenerationWriter(folder, 0, os.urandom(16), settings)
    with closing(writer.db):
        writer.nodes((node.path, node.data, node.stat, node.acl) for node in source.nodes())
        writer.sessions(source.sessions().items())
        if source.ensemble:
            put_meta(writer.db, {META_KEY: source.ensemble})
        digest = writer.finish(source.zxid)
    if source.digest and source.digest != digest:
        raise ValueError(
            f"its recorded digest is {source.digest:x}, but the digest of its znodes is {digest:x}"
        )
    return writer.path.rename(folder / "converted.zkd")
