"""Verifies the records of the table `node` and of its index, each in its stored order.

Facts that relate two records are compared through totals of hashes, so that no record is
looked up and memory does not grow. A defect raises ValueError or IndexError.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from librt.strings import BytesWriter, read_i32_be, read_i64_be, write_i32_be, write_i64_be

from zkd.base.checksums import adler32, crc32
from zkd.storage.treefile.btree import Records, StoredValue, columns_of, fingerprint, mixed
from zkd.storage.treefile.page_format import require
from zkd.tree.paths import SYSTEM_PREFIX
from zkd.tree.stat import CTIME, CZXID, DATA_LENGTH, MZXID, NUM_CHILDREN, OWNER, PZXID, STAT_BYTES

if TYPE_CHECKING:
    from mypy_extensions import i64

LAYOUTS: Final = 4096
"""The number of decoded headers that are kept, with about 1 kB each; a power of two."""
# The positions of the table's columns. The index has the first two, and then the row ID.
_PARENT: Final = 0
_NAME: Final = 1
_STAT: Final = 2
_STAT_SUM: Final = 3
_DATA_SUM: Final = 4
_ACL_SUM: Final = 5
_ACL: Final = 6
_DATA: Final = 7


class Layout:
    """A decoded header, with its fingerprint."""

    def __init__(self, key: i64, columns: list[StoredValue]) -> None:
        self.key = key
        self.columns = columns


class KeyTally(Records):
    """Counts and hashes the records of a b-tree whose first columns are parent and name."""

    def __init__(self, kinds: list[str]) -> None:
        """`kinds` are the valid sequences of `StoredValue.kind`."""
        self._kinds = kinds
        self._layouts = [Layout(-1, [])] * LAYOUTS
        self._parent_key: i64 = -1
        self.count: i64 = 0
        self.keys: i64 = 0
        """The XOR of the hashes of all (parent, row ID, name)."""

    def columns(self, buffer: bytes, at: i64, size: i64) -> list[StoredValue]:
        """Return the columns of a record, after checking their types and their total size."""
        end = at + buffer[at]
        key = fingerprint(buffer, at, end, 0)
        layout = self._layouts[key & (LAYOUTS - 1)]
        if layout.key != key:
            layout = Layout(key, columns_of(buffer[at:end]))
            require("".join([column.kind for column in layout.columns]) in self._kinds)
            self._layouts[key & (LAYOUTS - 1)] = layout
        require(layout.columns[-1].end == size)
        return layout.columns

    def add(self, columns: list[StoredValue], buffer: bytes, at: i64, rowid: i64) -> bool:
        """Count a record, and return whether its parent differs from the previous record's."""
        before = self._parent_key
        self._parent_key = columns[_PARENT].hashed(buffer, at, 0)
        self.keys ^= mixed(columns[_NAME].hashed(buffer, at, mixed(self._parent_key, rowid)), 0)
        self.count += 1
        return self._parent_key != before


class IndexTally(KeyTally):
    """Checks that the entries of the index are in order and unique."""

    def __init__(self) -> None:
        super().__init__(["tti"])
        self._parent = b""
        self._name = b""

    def take(self, buffer: bytes, at: i64, size: i64, rowid: i64) -> None:
        columns = self.columns(buffer, at, size)
        name = columns[_NAME].content(buffer, at)
        if self.add(columns, buffer, at, columns[-1].number(buffer, at)):
            parent = columns[_PARENT].content(buffer, at)
            require(parent > self._parent or self.count == 1)
            self._parent = parent
        else:
            require(name > self._name)
        self._name = name


class NodeTally(KeyTally):
    """Checks each znode against its checksums and its stat, and computes the tree's totals."""

    def __init__(self) -> None:
        super().__init__(["ttbinnnn", "ttbiinnb", "ttbinibn", "ttbiiibb"])
        self.data_bytes = 0
        self.digest = 0
        self.longest: i64 = 0
        """The size of the longest record."""
        self.owners = 0
        """The sum of the hashes of (owner, path), over the znodes that have an owner."""
        self._unclaimed = 0
        """The hash of each znode's parent, minus the hash of each path times its numChildren."""
        self._siblings = 0
        """The number of children of the present parent that `_unclaimed` lacks."""
        self._prefix = ""
        self._encoded_prefix = b""
        self._prefix_sum: Any = None  # a compiled int would be converted for each call
        self._has_digest = True
        self._digested = BytesWriter()

    def _enter(self, parent: bytes) -> None:
        """Compute what the following children of one parent have in common."""
        self._unclaimed += self._siblings * hash(self._prefix)
        self._siblings = 0
        self._encoded_prefix = parent + b"/"
        self._prefix = self._encoded_prefix.decode()
        self._prefix_sum = adler32(self._encoded_prefix)
        self._has_digest = not self._prefix.startswith(SYSTEM_PREFIX)

    def take(self, buffer: bytes, at: i64, size: i64, rowid: i64) -> None:
        columns = self.columns(buffer, at, size)
        if self.add(columns, buffer, at, rowid):
            self._enter(columns[_PARENT].content(buffer, at))
        name, data = columns[_NAME].content(buffer, at), columns[_DATA].content(buffer, at)
        self._check_values(columns, buffer, at, data)
        stat_at, text = at + columns[_STAT].start, name.decode()
        if len(name):
            self._siblings += 1
        else:
            require(self._prefix == "/")
        if self._has_digest:
            self._add_digest(name, data, buffer, stat_at)
        if children := read_i32_be(buffer, stat_at + NUM_CHILDREN):
            self._unclaimed -= int(children) * hash(f"{self._prefix}{text}/" if text else "/")
        if owner := read_i64_be(buffer, stat_at + OWNER):
            self.owners += owner_hash(owner, self._prefix + text)
        self.data_bytes += len(self._prefix) + len(text) + len(data)
        self.longest = max(self.longest, size)

    def _check_values(
        self, columns: list[StoredValue], buffer: bytes, at: i64, data: bytes
    ) -> None:
        """Check the lengths, and the checksums of sums.py. The stat directly follows the name."""
        stat = columns[_STAT]
        require(stat.end - stat.start == STAT_BYTES)
        require(int(read_i32_be(buffer, at + stat.start + DATA_LENGTH)) == len(data))
        summed: int = adler32(buffer[at + columns[_NAME].start : at + stat.end], self._prefix_sum)
        require(summed == columns[_STAT_SUM].number(buffer, at))
        if columns[_DATA].serial:
            summed = adler32(data)
            require(summed == columns[_DATA_SUM].number(buffer, at))
        if columns[_ACL].serial:
            summed = adler32(columns[_ACL].content(buffer, at))
            require(summed == columns[_ACL_SUM].number(buffer, at))

    def _add_digest(self, name: bytes, data: bytes, buffer: bytes, stat_at: i64) -> None:
        """Add what `node_digest` would return, with one call of CRC-32 instead of three."""
        out = self._digested
        out.truncate(0)
        if len(name):
            out.write(self._encoded_prefix)
            out.write(name)
        out.write(data)
        write_i64_be(out, read_i64_be(buffer, stat_at + CZXID))
        write_i64_be(out, read_i64_be(buffer, stat_at + MZXID))
        write_i64_be(out, read_i64_be(buffer, stat_at + PZXID))
        for field in range(stat_at + CTIME, stat_at + DATA_LENGTH, 4):
            write_i32_be(out, read_i32_be(buffer, field))
        digest: int = crc32(out.getvalue())
        self.digest += digest

    def has_all_parents(self) -> bool:
        """Return whether every parent exists, and every numChildren is right."""
        self._enter(b"")
        return self._unclaimed == 0


def owner_hash(owner: int, path: str) -> int:
    """Return what a znode adds to `NodeTally.owners`."""
    return hash(f"{owner} {path}")
