"""The mark file, transactions.mark, which records what was durable, to detect a log's lost end.

It is written after every commit, without a sync: after a power loss it may be older, but it never
claims more than was durable. Two checksummed slots are written in turn, so a torn write leaves one.
`cut` counts the log's truncations, so that a zxid recorded before a truncation is ignored.

The committed zxid follows the slot's checksum, where earlier releases do not look. Its own checksum
also covers the other fields, so it is void once such a release has overwritten them.
"""

from __future__ import annotations

import os
import struct
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from librt.strings import BytesWriter, write_i32_be, write_i64_be

from zkd.base.checksums import crc32
from zkd.base.jute.codec import long, wrap_int
from zkd.storage.database import is_full
from zkd.storage.files import MARK_NAME, find_mark
from zkd.storage.txnlog.log import LogMeta, LogReader

SLOT: Final = 4096
MAGIC: Final = b"zkdm"
_MARK: Final = struct.Struct(">4s4xq16sqqqqqqq")
_CRC: Final = struct.Struct(">I")
_ZXID: Final = struct.Struct(">q")


@dataclass
class MarkClaims:
    """A record of what was durable, to detect data loss at startup. `zxid` is durable in the log,
    and `tree_synced` in the tree file. The other fields are copies from the log's `meta` table."""

    log_id: bytes = bytes(16)
    cut: int = 0
    incarnation: int = 0
    accepted_epoch: int = 0
    current_epoch: int = 0
    zxid: int = 0
    generation: int = 0
    tree_synced: int = 0
    committed: int = 0
    """A zxid up to which the log is known to be committed; not in the `meta` table."""


class Mark:
    """Writes the file that records the log's last durable zxid. `claims` is the content that the
    file had when it was opened, or None if that was invalid."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / MARK_NAME
        self.claims, self._seq = read_mark(self.path)
        self._fd = self._open()

    def _open(self) -> int:
        fd = os.open(self.path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
        if os.fstat(fd).st_size < 2 * SLOT:
            os.pwrite(fd, bytes(2 * SLOT), 0)
            os.fsync(fd)
        return fd

    def renew(self, claims: MarkClaims) -> None:
        """Recreate the removed mark file with `claims`, the record of what is durable, and sync."""
        fd = self._open()
        os.close(self._fd)
        self._fd = fd
        self.write(claims)
        self.sync()

    def write(self, claims: MarkClaims) -> None:
        """Write `claims`, the record of what is durable, to the mark file without an fsync."""
        self._seq = seq = self._seq + 1
        slot = BytesWriter()  # the layout of _MARK, which would take several times as long
        slot.write(MAGIC)
        write_i32_be(slot, 0)
        write_i64_be(slot, seq)
        slot.write(claims.log_id)
        write_i64_be(slot, claims.cut)
        write_i64_be(slot, claims.incarnation)
        write_i64_be(slot, claims.accepted_epoch)
        write_i64_be(slot, claims.current_epoch)
        write_i64_be(slot, claims.zxid)
        write_i64_be(slot, claims.generation)
        write_i64_be(slot, claims.tree_synced)
        crc: int = crc32(slot.getvalue())
        committed = long(claims.committed)
        write_i32_be(slot, wrap_int(crc))
        slot.write(committed)
        write_i32_be(slot, wrap_int(crc32(committed, crc)))
        try:
            os.pwrite(self._fd, slot.getvalue(), (seq & 1) * SLOT)
        except OSError as e:
            if not is_full(e):
                raise  # an overwrite can fail on a full disk; an older mark is still true

    def sync(self) -> None:
        """Sync the file, which is required after the log was deliberately shortened."""
        os.fdatasync(self._fd)

    def close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1


def read_mark(path: Path) -> tuple[MarkClaims | None, int]:
    """Return the mark file's record of what was durable and its write counter, or (None, 0)."""
    try:
        content = path.read_bytes()
    except FileNotFoundError:
        return None, 0
    best: MarkClaims | None = None
    best_seq = 0
    for at in (0, SLOT):
        slot = content[at : at + _MARK.size + _CRC.size]
        if len(slot) < _MARK.size + _CRC.size or slot[:4] != MAGIC:
            continue
        body = slot[: _MARK.size]
        if _CRC.unpack(slot[_MARK.size :])[0] != crc32(body):
            continue
        _, seq, *fields = _MARK.unpack(body)
        if seq > best_seq:
            best, best_seq = MarkClaims(*fields), seq
            rest = content[at + len(slot) : at + len(slot) + _ZXID.size + _CRC.size]
            if rest[_ZXID.size :] == _CRC.pack(crc32(body + rest[: _ZXID.size])):
                best.committed = _ZXID.unpack_from(rest)[0]
    return best, best_seq


def committed_in(claims: MarkClaims | None, meta: LogMeta) -> int:
    """Return the committed zxid of `claims`; 0 if the log was replaced or truncated since."""
    log = (meta.id, meta.cut, meta.generation)
    if claims is None or (claims.log_id, claims.cut, claims.generation) != log:
        return 0
    return claims.committed


def marked_committed(log_dir: Path, log: LogReader) -> int:
    """Return the last zxid in a member's log that its mark file calls committed, or 0."""
    try:
        claims, _ = read_mark(find_mark(log_dir))
    except OSError:
        return 0
    return min(committed_in(claims, log.meta()), log.last())
