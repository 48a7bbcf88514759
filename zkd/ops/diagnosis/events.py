"""Reads the notable events of servers and of support bundles, for `zkd timeline`."""

from __future__ import annotations

import tarfile
import time
import zlib
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.ops.client.target import Target
from zkd.ops.local import views
from zkd.ops.local.members import Replies
from zkd.ops.local.processes import folder_of_server
from zkd.ops.local.server_files import is_configuration
from zkd.telemetry.logs.event_file import FILE_BYTES_MAX, FILE_NAME
from zkd.telemetry.status.events import TimelineEvent, judged, parse_events, place_in_time

BYTES_MAX: Final = 16 * FILE_BYTES_MAX
_MEND: Final = "specify a server's CONFIG, its dataDir, or a bundle from `zkd doctor bundle`"


def events_of(
    target: Target,
    sources: Sequence[str],
    since_ms: int,
    until_ms: int | None,
    *,
    of_all: bool = False,
) -> tuple[list[TimelineEvent], Replies]:
    """Return the events of all sources, each a server or a bundle, between two Unix times. The
    target is a source if it is named, or if there is no other. With `of_all`, the first source that
    is a running member adds the events of the other members. Raises OperatorError."""
    targets = [replace(target, given=source, data=None) for source in sources]
    if target.is_named or not sources:
        targets.append(target)
    read = [_content(target) for target in targets]
    timelines = [_events(content, folder, since_ms, until_ms) for content, folder in read]
    pairs = zip(targets, read, strict=True)
    members = (
        target for target, (_, folder) in pairs if folder and on_disk.exists(folder / "myid")
    )
    sockets = next(filter(None, map(_sockets_of, members)), None) if of_all else None
    if sockets is None:
        return merged(timelines), Replies()
    try:
        timeline = views.timeline(views.all_members(sockets, views.LONG_S), since_ms, until_ms)
    except OperatorError as error:
        target.warn(f"the other members were not asked: {error.what}")
        return merged(timelines), Replies()
    others = [event for sid, event in timeline.events if sid != timeline.replies.own_id]
    return merged([*timelines, others]), views.of_others(timeline.replies)


def _events(
    content: bytes, data_dir: Path | None, since_ms: int, until_ms: int | None
) -> list[TimelineEvent]:
    """The events of a source. This host's clock judges only the events in a data directory."""
    events, now_ms = parse_events(content, since_ms, until_ms), int(time.time() * 1000)
    return events if data_dir is None else [judged(event, now_ms) for event in events]


def _sockets_of(target: Target) -> Path | None:
    """The directory of the sockets of a source; None unless its server runs."""
    with suppress(OperatorError, OSError):
        return folder_of_server(target.files)
    return None


def merged(timelines: Iterable[Sequence[TimelineEvent]]) -> list[TimelineEvent]:
    """Sort the events of all timelines by time. An event that two have is listed once."""
    groups: dict[tuple[int, str, str], list[TimelineEvent]] = {}
    for events in timelines:
        own: dict[tuple[int, str, str], list[TimelineEvent]] = {}
        for event in events:
            own.setdefault((event.time_ms, event.server, event.event), []).append(event)
        for key, same in own.items():  # an older bundle has only the beginning of a storm
            groups[key] = max(
                groups.get(key, []), same, key=lambda some: sum(e.count for e in some)
            )
    return sorted((event for same in groups.values() for event in same), key=place_in_time)


def _content(target: Target) -> tuple[bytes, Path | None]:
    """Return the bytes of the timeline of a server or in a bundle, and the data directory if
    they are from one."""
    source = target.path
    if source is not None and on_disk.is_file(source):
        with source.open("rb") as file:
            head = file.read(16)
        if head.startswith(b"\x1f\x8b"):
            return _of_bundle(source), None
        if head.startswith(b'{"time_ms":'):
            return source.read_bytes(), None
        if not is_configuration(source):
            raise OperatorError(
                "this file is neither a configuration nor a bundle", str(source), _MEND
            )
    if source is None or on_disk.is_file(source):
        source = target.files.data_dir
    try:
        return (source / FILE_NAME).read_bytes(), source
    except FileNotFoundError, NotADirectoryError:
        what = "there is no such directory"
        if on_disk.is_dir(source):
            what = f"this directory has no {FILE_NAME}"
        raise OperatorError(what, str(source), _MEND) from None


def _of_bundle(path: Path) -> bytes:
    try:
        with tarfile.open(path, "r:gz") as bundle:
            for member in bundle:
                if member.isfile() and member.name.rpartition("/")[2] == FILE_NAME:
                    if member.size > BYTES_MAX:
                        what = f"its {FILE_NAME} is larger than the limit of {BYTES_MAX} bytes"
                        raise OperatorError(what, str(path), _MEND)
                    file = bundle.extractfile(member)
                    return file.read() if file is not None else b""
    except (tarfile.TarError, EOFError, zlib.error, OSError) as error:
        raise OperatorError(f"this bundle cannot be read: {error}", str(path), _MEND) from None
    raise OperatorError(f"this bundle has no {FILE_NAME}", str(path), "its README.txt says why")
