"""Reads a snapshot in a plugin's format into a temporary tree file."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

import apsw

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.config import Config
from zkd.config.redaction import CONCEALED
from zkd.ops.snapshots.formats import formats_of
from zkd.plugins import loader
from zkd.plugins.api import SnapshotFormat, SnapshotSource
from zkd.plugins.guard import described
from zkd.storage import database
from zkd.storage.identity import META_KEY
from zkd.storage.snapshots import recognition
from zkd.storage.snapshots.recognition import NoSnapshot
from zkd.storage.snapshots.snapshot import opened
from zkd.storage.treefile.generation import GenerationWriter
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.schema import put_meta
from zkd.tree.settings import TreeSettings

NATIVE: Final = ("zkd", "apache")
"""The formats that zkd/storage/snapshots/snapshot.py reads."""

FindConfig = Callable[[], Config | None]
"""Returns the configuration with the settings of the formats. It is called only if a plugin may be
needed, and may raise OperatorError."""


@contextmanager
def opened_snapshot(
    path: Path, find_config: FindConfig, settings: TreeSettings | None = None
) -> Iterator[TreeReader]:
    """Open a snapshot of any installed format. Raises OperatorError and apsw errors."""
    settings = settings or TreeSettings()
    with (
        tempfile.TemporaryDirectory(prefix="zkd-") as scratch,
        native_file(path, find_config, settings) as file,
        opened(file, Path(scratch), settings) as reader,
    ):
        yield reader


@contextmanager
def native_file(path: Path, find_config: FindConfig, settings: TreeSettings) -> Iterator[Path]:
    """A file of a native format with the tree of the snapshot `path`; `path` itself unless a plugin
    reads it. Raises OperatorError."""
    if not on_disk.is_file(path):
        yield path
        return
    unknown = _not_native(path)
    if unknown is None and not loader.third_party({}, "snapshot"):
        yield path
        return
    config = find_config()
    plugins = formats_of(config)
    forms = [plugin.item for plugin in plugins.snapshots if plugin.item.name not in NATIVE]
    named = [form for form in forms if _has_suffix(path, form)]
    failures = []
    for form in named or (forms if unknown else []):
        try:
            form.verify(path)
            source = form.read(path)
        except Exception as error:
            if named and unknown:
                raise _unreadable(form, path, error, config) from error
            failures.append(f"format {form.name} cannot read it: {_why(error)}")
            continue
        with tempfile.TemporaryDirectory(prefix="zkd-") as scratch:
            try:
                converted = _written(source, Path(scratch), settings)
            except Exception as error:
                raise _unreadable(form, path, error, config) from error
            yield converted
            return
    causes = [*loader.unused(plugins), *failures]
    if causes and unknown is not None and unknown.code == NoSnapshot.code:
        raise NoSnapshot(
            f"no format can read this file: {'; '.join(causes)}",
            str(path),
            f"if a plugin has written it: {_advice(config)}. Otherwise, {unknown.what}",
        )
    yield path


def _advice(config: Config | None) -> str:
    if config is None or config.source is None:
        return "specify the CONFIG that has the plugin's settings with --config"
    return f"check the plugin's settings in {config.source}, or specify another file with --config"


def _has_suffix(path: Path, form: SnapshotFormat) -> bool:
    return bool(form.suffix) and path.name.endswith(form.suffix)


def _why(error: Exception) -> str:
    """Describe a format's error, which may quote the format's key."""
    return CONCEALED.text(described(error))


def _unreadable(
    form: SnapshotFormat, path: Path, error: Exception, config: Config | None
) -> OperatorError:
    if isinstance(error, apsw.Error | OSError) and database.is_full(error):
        mend = "this requires as much free space as the tree; set TMPDIR to use another directory"
        return OperatorError("the disk is full", tempfile.gettempdir(), mend, code="disk_full")
    return OperatorError(
        f"format {form.name} cannot read this snapshot: {_why(error)}",
        str(path),
        f"use another snapshot, or {_advice(config)}; `zkd plugins` shows the format's plugin",
    )


def _not_native(path: Path) -> NoSnapshot | None:
    """Return why a file has no native format, or None if it has one."""
    try:
        recognition.recognize_file(path)
    except NoSnapshot as error:
        return error
    return None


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
