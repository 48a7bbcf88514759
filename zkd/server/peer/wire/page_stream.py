"""The snapshot that consists of the tree file's pages, and how a learner asks for it.

- The learner's SNAPPROGRESS lets the verification take longer than initLimit. The learner reads
  nothing then, so each report also postpones the sender's `TCP_USER_TIMEOUT`. While its disk writes
  the file, it repeats the total number of pages.
- After any failed snapshot, the learner does not ask for pages until one has succeeded. A damaged
  sender then reads its znodes, notices the damage, and hands over.
- Relays and observer masters send no pages. Their observer would try another server after a
  failure, and the damage would raise no alert.

Source: docs/development/quorum-protocol.md 6.5.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator
from struct import Struct
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import Malformed
from zkd.base.jute.quorum import LearnerInfo
from zkd.storage import formats

MAGIC: Final = b"\xffzkd"
"""Begins the stream. Apache ZooKeeper's begins with a count, which is never negative."""
RUN_MAX: Final = 4 << 20
"""The maximum length of one run of pages, in bytes."""
WHERE: Final = "the snapshot from the leader"
_KEY: Final = "pages"
_RUN: Final = Struct(">qi")


def asking_for_pages(data: bytes | None) -> bytes | None:
    """Return a learner's own LearnerInfo with the request for pages, if it states an identity."""
    info = LearnerInfo.read(data)
    if not info.identity:
        return data
    fields = json.loads(info.identity) | {_KEY: formats.TREE}
    return info._replace(identity=json.dumps(fields, separators=(",", ":")).encode()).encode()


def asks_for_pages(data: bytes | None) -> bool:
    """Return whether a LearnerInfo asks for pages of this server's storage format."""
    try:
        return bool(json.loads(LearnerInfo.read(data).identity).get(_KEY) == formats.TREE)
    except Malformed, ValueError, RecursionError:
        return False


def encode_runs(runs: Iterable[tuple[int, bytes]]) -> Iterator[bytes]:
    """Yield the pieces of the whole stream for these (offset, pages)."""
    yield MAGIC
    for offset, pages in runs:
        yield _RUN.pack(offset, len(pages)) + pages
    yield _RUN.pack(0, 0)


def decode_runs(take: Callable[[int], bytes]) -> Iterator[tuple[int, bytes]]:
    """Yield the (offset, pages) that follow MAGIC. `take` returns exactly so many bytes of the
    stream. Raises OperatorError."""
    received = 0
    while (run := _RUN.unpack(take(_RUN.size))) != (0, 0):
        offset, size = run
        if not (0 < size <= RUN_MAX and 0 <= offset <= received + RUN_MAX):
            what = f"invalid run of {size} bytes at offset {offset}"
            raise OperatorError(what, WHERE, code="file_damaged")
        received += size
        yield offset, take(size)
